//! Parses Traefik v2 and v3 labels.

use super::error::LabelError;
use super::named::Scope;
use super::tree::Tree;
use super::{
    BackendTls, EntryPoints, NamedMiddlewares, Route, Scheme, ServiceRoutes, Target, TcpRoute, bare_name,
};
use crate::middleware::Middleware;
use crate::rule::Rule;
use gantry_model::error::chain as describe;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::ingress_config::{DEFAULT_NAME, IngressConfig};
use std::sync::Arc;

/// Parses the Traefik routers in a service's labels.
pub fn read(service: &HttpIngressService, named: &NamedMiddlewares, options: &mut ServiceRoutes) {
    let Some(labels) = named.traefik_labels(service) else { return };
    let routers = labels.at("http.routers");
    for (name, router) in routers.branches() {
        match route(name, router, &labels, service, named, &mut options.warnings) {
            Ok(route) => options.routes.push(route),
            Err(error) => options.warnings.push(format!("route {name}: {}", describe(&error))),
        }
    }
    for (path, known) in [
        ("", ["enable", "http", "tcp", "udp", "docker", "swarm"].as_slice()),
        ("http", &["routers", "services", "middlewares", "serverstransports"]),
    ] {
        let tree = if path.is_empty() { &labels } else { labels.at(path) };
        for (name, _) in tree.branches().filter(|(name, _)| !known.contains(name)) {
            let key = ["traefik", path, name]
                .into_iter()
                .filter(|word| !word.is_empty())
                .collect::<Vec<_>>()
                .join(".");
            options.warnings.push(format!("unknown labels {key}… (Traefik 1 labels are not supported)"));
        }
    }
    let tcp = labels.at("tcp.routers");
    for (name, router) in tcp.branches() {
        match tcp_route(name, router, &labels, named.config()) {
            Ok(route) => options.tcp.push(route),
            Err(error) => options.warnings.push(format!("TCP route {name}: {}", describe(&error))),
        }
    }
    if !labels.at("udp").is_empty() {
        options.warnings.push(
            "UDP routes are not supported. To expose a UDP service, publish the port instead".to_owned(),
        );
    }
    // Like Traefik, create a default route for an enabled service that defines none.
    if routers.is_empty() && tcp.is_empty() && labels.flag("enable") {
        let entry_points = entry_points(&[], false, named.config());
        match entry_points.and_then(|entry_points| Ok((entry_points, target(&labels, None, named.config())?)))
        {
            Ok((entry_points, target)) => options.routes.push(Route {
                name: service.name.clone(),
                rule: Rule::Host(service.name.to_ascii_lowercase().replace('_', "-")),
                priority: 0,
                entry_points,
                middlewares: Vec::new(),
                target,
                backend: None,
                unresolved: None,
                text: service.name.clone(),
                closed: None,
            }),
            Err(error) => options.warnings.push(describe(&error)),
        }
    }
}

fn route(
    name: &str,
    router: &Tree,
    labels: &Tree,
    service: &HttpIngressService,
    named: &NamedMiddlewares,
    warnings: &mut Vec<String>,
) -> Result<Route, LabelError> {
    let text = match router.text("rule") {
        Some(text) => text.to_owned(),
        None => format!("Host(`{}`)", service.name.replace('_', "-")),
    };
    let rule = Rule::parse(&text).map_err(|source| LabelError::Rule { text: text.clone(), source })?;
    let name = name.to_owned();
    let open = Route {
        // Keep the priority even if the route is disabled, because permission checks parse it without other
        // services' middleware.
        priority: priority(router).ok().flatten().unwrap_or(text.len() as u64),
        name: name.clone(),
        rule,
        entry_points: EntryPoints::Both,
        middlewares: Vec::new(),
        target: Target::default(),
        backend: None,
        unresolved: None,
        text,
        closed: None,
    };
    let made = complete(open.clone(), router, labels, (named, service), warnings);
    Ok(made.unwrap_or_else(|error| {
        let reason = describe(&error);
        warnings.push(format!("route {name}: {reason}; the route is disabled until you fix its labels"));
        Route { closed: Some(reason), ..open }
    }))
}

/// Completes `route` with a Traefik router's remaining options, such as its entry points, TLS, middleware and
/// service.
fn complete(
    route: Route,
    router: &Tree,
    labels: &Tree,
    (named, service): (&NamedMiddlewares, &HttpIngressService),
    warnings: &mut Vec<String>,
) -> Result<Route, LabelError> {
    for leaf in router.leaves() {
        let is_known =
            is_common_option(router, &leaf) || leaf == "middlewares" || leaf.starts_with("observability");
        if !is_known {
            return Err(LabelError::Unsupported(leaf));
        }
    }
    priority(router)?;
    let mut middlewares =
        named.expand(&router.list("middlewares"), Scope::Service(&service.name), warnings)?;
    let entry_points = entry_points(&router.list("entrypoints"), has_tls(router), named.config())?;
    let name = router.text("service");
    if name.is_some_and(|name| bare_name(name) == "noop") {
        // A request that the middlewares do not redirect must not reach the containers.
        middlewares.push(Arc::new(Middleware::Maintenance("this route has no service".to_owned())));
    }
    let (backend, target) = match target(labels, name, named.config()) {
        Err(LabelError::UndefinedService(missing)) if name.is_some_and(is_from_labels) => {
            let (id, labels) = named.backend(&service.application, missing)?;
            (Some(id.clone()), target(labels, name, named.config())?)
        }
        own => (None, own?),
    };
    Ok(Route { entry_points, middlewares, target, backend, ..route })
}

/// Returns whether a reference names a provider that reads labels, unlike `api@internal`.
fn is_from_labels(reference: &str) -> bool {
    reference.split_once('@').is_none_or(|(_, provider)| matches!(provider, "docker" | "swarm"))
}

/// Returns whether HTTP and TCP routers both support the option `leaf`. Other options must not be ignored,
/// because they may restrict access.
fn is_common_option(router: &Tree, leaf: &str) -> bool {
    matches!(
        leaf,
        "rule" | "rulesyntax" | "entrypoints" | "service" | "priority" | "tls" | "tls.certresolver"
    ) || leaf.starts_with("tls.domains")
        || leaf == "tls.options" && router.text(leaf).is_some_and(|name| bare_name(name) == "default")
}

fn has_tls(router: &Tree) -> bool {
    !router.at("tls").is_empty()
        && router.text("tls").is_none_or(|value| !value.eq_ignore_ascii_case("false"))
}

fn priority(router: &Tree) -> Result<Option<u64>, LabelError> {
    let number = |value: &str| {
        value.parse().map_err(|_| LabelError::option_value("priority", value, "non-negative integer"))
    };
    router.text("priority").filter(|value| *value != "0").map(number).transpose()
}

/// Maps Traefik entry point names to the HTTP and HTTPS listeners. An unknown name is an error, because that
/// entry point may have been private.
fn entry_points(names: &[&str], has_tls: bool, config: &IngressConfig) -> Result<EntryPoints, LabelError> {
    let [mut http, mut https] =
        [&config.http, &config.https].map(|it| Vec::from_iter(it.names.iter().map(String::as_str)));
    if http.is_empty() && https.is_empty() {
        http = vec!["web", "http", "insecure"];
        https = vec!["websecure", "web-secure", "web_secure", "https", "secure"];
    }
    let mut entry_points =
        if names.is_empty() { (config.http.as_default, config.https.as_default) } else { (false, false) };
    for name in names {
        match name.to_ascii_lowercase() {
            name if http.contains(&name.as_str()) => entry_points.0 = true,
            name if https.contains(&name.as_str()) => entry_points.1 = true,
            name => {
                let known: Vec<&str> = http.first().into_iter().chain(https.first()).copied().collect();
                return Err(LabelError::UnknownEntryPoint { name, expected: known.join(" or ") });
            }
        }
    }
    Ok(match entry_points {
        (false, false) => return Err(LabelError::NoEntryPoint),
        // A route with TLS is never served over plain HTTP.
        _ if has_tls => EntryPoints::Secure,
        (true, false) => EntryPoints::Plain,
        (false, true) => EntryPoints::Secure,
        _ => EntryPoints::Both,
    })
}

/// Parses the backend settings. `name` selects a Traefik service, since the labels may define several.
fn target(labels: &Tree, name: Option<&str>, config: &IngressConfig) -> Result<Target, LabelError> {
    let services = labels.at("http.services");
    let own = match name.map(bare_name) {
        Some(name) if name == "noop" => return Ok(Target::default()),
        Some(name) => services
            .branches()
            .find(|(own, _)| *own == name)
            .ok_or_else(|| LabelError::UndefinedService(name.clone()))?,
        None => match services.branches().collect::<Vec<_>>().as_slice() {
            [] => return Ok(Target::default()),
            [one] => *one,
            _ => return Err(LabelError::AmbiguousService),
        },
    };
    let (name, service) = (own.0, own.1.at("loadbalancer"));
    for leaf in own.1.leaves() {
        let is_known = leaf.starts_with("loadbalancer.healthcheck")
            || leaf.starts_with("loadbalancer.sticky")
            || matches!(
                leaf.as_str(),
                "loadbalancer.server.port"
                    | "loadbalancer.server.scheme"
                    | "loadbalancer.server.weight"
                    | "loadbalancer.passhostheader"
                    | "loadbalancer.responseforwarding.flushinterval"
                    | "loadbalancer.serverstransport"
                    | "loadbalancer.strategy"
            );
        if leaf.starts_with("weighted.") {
            // Routing to another service's containers would bypass that service's labels.
            return Err(LabelError::WeightedService { service: name.to_owned(), option: leaf });
        }
        if !is_known {
            return Err(LabelError::UnsupportedServiceOption { service: name.to_owned(), option: leaf });
        }
    }
    let scheme = match service.text("server.scheme").unwrap_or("http").to_ascii_lowercase().as_str() {
        "http" => Scheme::Http,
        "https" => Scheme::Https,
        "h2c" => Scheme::H2c,
        other => return Err(LabelError::ServerScheme(other.to_owned())),
    };
    let weight = service.text("server.weight").unwrap_or("1");
    let weight: u16 =
        weight.parse().map_err(|_| LabelError::option_value("weight", weight, "non-negative integer"))?;
    let sticky = service.at("sticky");
    let cookie = sticky.text("cookie.name").unwrap_or("gantry-task").to_owned();
    let is_sticky = !sticky.is_empty() && sticky.text("cookie").is_none_or(|value| value != "false");
    Ok(Target {
        port: port(service)?,
        scheme,
        sticky: is_sticky.then_some(cookie),
        passes_host: service.text("passhostheader").is_none_or(|value| !value.eq_ignore_ascii_case("false")),
        // Scale the weight, because Traefik's default is 1.
        weight: u32::from(weight) * Target::default().weight,
        tls: backend_tls(service.text("serverstransport").unwrap_or(DEFAULT_NAME), config)?,
    })
}

/// Returns the settings of the servers transport that `reference` names.
fn backend_tls(reference: &str, config: &IngressConfig) -> Result<BackendTls, LabelError> {
    let name = bare_name(reference);
    match config.servers_transports.get(&name) {
        Some(transport) => Ok(BackendTls {
            server_name: Some(transport.server_name.clone()).filter(|name| !name.is_empty()),
            root_cas: transport.root_cas.clone(),
            insecure_skip_verify: transport.insecure_skip_verify,
        }),
        None if name == DEFAULT_NAME => Ok(BackendTls::default()),
        None => Err(LabelError::UndefinedTransport(name)),
    }
}

fn port(service: &Tree) -> Result<Option<u16>, LabelError> {
    let number = |text: &str| text.parse().map_err(|_| LabelError::value(text, "port"));
    service.text("server.port").map(number).transpose()
}

fn tcp_route(
    name: &str,
    router: &Tree,
    labels: &Tree,
    config: &IngressConfig,
) -> Result<TcpRoute, LabelError> {
    let is_known = |leaf: &str| is_common_option(router, leaf) || leaf == "tls.passthrough";
    if let Some(option) = router.leaves().into_iter().find(|leaf| !is_known(leaf)) {
        return Err(LabelError::Unsupported(option));
    }
    let text = router.text("rule").ok_or(LabelError::NoTcpRule)?;
    let mut names = Vec::new();
    for part in text.split("||") {
        let inner = part.trim().strip_prefix("HostSNI(").and_then(|part| part.strip_suffix(')'));
        let inner = inner.ok_or_else(|| LabelError::TcpRule(text.to_owned()))?;
        names.extend(inner.split(',').map(|name| name.trim().trim_matches(['`', '"']).to_ascii_lowercase()));
    }
    if !has_tls(router) {
        return Err(LabelError::TcpWithoutTls);
    }
    entry_points(&router.list("entrypoints"), true, config)?;
    let services = labels.at("tcp.services");
    let wanted = router.text("service").map(bare_name);
    let mut fitting =
        services.branches().filter(|(own, _)| wanted.as_ref().is_none_or(|wanted| wanted == own));
    let port = match (fitting.next(), fitting.next()) {
        (Some((name, service)), None) => {
            let is_known =
                |leaf: &str| matches!(leaf, "loadbalancer.server.port" | "loadbalancer.terminationdelay");
            if let Some(option) = service.leaves().into_iter().find(|leaf| !is_known(leaf)) {
                return Err(LabelError::UnsupportedServiceOption { service: name.to_owned(), option });
            }
            port(service.at("loadbalancer"))?
        }
        _ => None,
    };
    let port = Some(port.ok_or_else(|| LabelError::NoTcpPort(name.to_owned()))?);
    let ends_tls = !router.flag("tls.passthrough");
    Ok(TcpRoute { names, ends_tls, target: Target { port, ..Target::default() } })
}
