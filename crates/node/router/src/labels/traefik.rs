//! Parses Traefik v2 and v3 labels.

use super::error::LabelError;
use super::tree::Tree;
use super::{EntryPoints, NamedMiddlewares, Route, Scheme, ServiceRoutes, Target, TcpRoute, bare_name};
use crate::middleware::Middleware;
use crate::rule::Rule;
use gantry_model::error::chain as describe;
use gantry_model::http_ingress::HttpIngressService;
use std::sync::Arc;

/// Parses the Traefik routers in a service's labels.
pub fn read(service: &HttpIngressService, named: &NamedMiddlewares, options: &mut ServiceRoutes) {
    let labels = Tree::from_labels(&service.labels, "traefik");
    if labels.is_empty() || labels.text("enable").is_some_and(|value| value.eq_ignore_ascii_case("false")) {
        return;
    }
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
        match tcp_route(name, router, &labels) {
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
        let target = target(&labels, None);
        match target {
            Ok(target) => options.routes.push(Route {
                name: service.name.clone(),
                rule: Rule::Host(service.name.to_ascii_lowercase().replace('_', "-")),
                priority: 0,
                entry_points: EntryPoints::Both,
                middlewares: Vec::new(),
                target,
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
        text,
        closed: None,
    };
    let made = complete(open.clone(), router, labels, (named, &service.name), warnings);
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
    named: (&NamedMiddlewares, &str),
    warnings: &mut Vec<String>,
) -> Result<Route, LabelError> {
    for leaf in router.leaves() {
        let is_known =
            matches!(leaf.as_str(), "rule" | "entrypoints" | "middlewares" | "service" | "priority" | "tls")
                || leaf == "rulesyntax"
                || leaf == "tls.certresolver"
                || leaf.starts_with("tls.domains")
                || leaf.starts_with("observability");
        if !is_known {
            return Err(LabelError::Unsupported(leaf));
        }
    }
    priority(router)?;
    let has_tls = !router.at("tls").is_empty()
        && router.text("tls").is_none_or(|value| !value.eq_ignore_ascii_case("false"));
    let (mut middlewares, mut left) = (Vec::new(), MAX_MIDDLEWARES);
    for reference in router.list("middlewares") {
        for step in chain(&bare_name(reference), named, warnings, &mut left)? {
            middlewares.push(step);
        }
    }
    let doors = entry_points(&router.list("entrypoints"), has_tls)?;
    Ok(Route { entry_points: doors, middlewares, target: target(labels, router.text("service"))?, ..route })
}

fn priority(router: &Tree) -> Result<Option<u64>, LabelError> {
    let number = |value: &str| {
        value.parse().map_err(|_| LabelError::option_value("priority", value, "non-negative integer"))
    };
    router.text("priority").filter(|value| *value != "0").map(number).transpose()
}

/// Maximum number of middleware per route, including the members of chains. The limit is needed because
/// nested chains can expand exponentially.
const MAX_MIDDLEWARES: usize = 100;

/// Resolves a middleware name, expanding chains recursively.
fn chain(
    name: &str,
    (named, service): (&NamedMiddlewares, &str),
    warnings: &mut Vec<String>,
    left: &mut usize,
) -> Result<Vec<Arc<Middleware>>, LabelError> {
    *left = left
        .checked_sub(1)
        .ok_or_else(|| LabelError::ChainTooLong { name: name.to_owned(), limit: MAX_MIDDLEWARES })?;
    let mut all = Vec::new();
    for step in named.resolve(name, service)? {
        match &**step {
            Middleware::Chain(names) => {
                for name in names {
                    all.extend(chain(name, (named, service), warnings, left)?);
                }
            }
            Middleware::Nothing(reason) => warnings.push(format!("middleware {name}: {reason}")),
            _ => all.push(Arc::clone(step)),
        }
    }
    Ok(all)
}

/// Maps Traefik entry point names to the HTTP and HTTPS listeners. Traefik users can choose any names, but
/// only conventional names such as `web` and `websecure` are recognized here. Any other name is an error.
fn entry_points(names: &[&str], has_tls: bool) -> Result<EntryPoints, LabelError> {
    let mut entry_points = (false, false);
    for name in names {
        match name.to_ascii_lowercase().as_str() {
            "web" | "http" | "insecure" => entry_points.0 = true,
            "websecure" | "web-secure" | "web_secure" | "https" | "secure" => entry_points.1 = true,
            _ => return Err(LabelError::UnknownEntryPoint((*name).to_owned())),
        }
    }
    Ok(match entry_points {
        // A route with TLS is never served over plain HTTP.
        _ if has_tls => EntryPoints::Secure,
        (true, false) => EntryPoints::Plain,
        (false, true) => EntryPoints::Secure,
        _ => EntryPoints::Both,
    })
}

/// Parses the backend settings. `name` selects a Traefik service, since the labels may define several.
fn target(labels: &Tree, name: Option<&str>) -> Result<Target, LabelError> {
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
        ..Target::default()
    })
}

fn port(service: &Tree) -> Result<Option<u16>, LabelError> {
    let number = |text: &str| text.parse().map_err(|_| LabelError::value(text, "port"));
    service.text("server.port").map(number).transpose()
}

fn tcp_route(name: &str, router: &Tree, labels: &Tree) -> Result<TcpRoute, LabelError> {
    // These can restrict access (an IP allowlist, client certificates), so they must not be ignored.
    if let Some(option) = ["middlewares", "tls.options"].into_iter().find(|key| !router.at(key).is_empty()) {
        return Err(LabelError::Unsupported(option.to_owned()));
    }
    let text = router.text("rule").ok_or(LabelError::NoTcpRule)?;
    let mut names = Vec::new();
    for part in text.split("||") {
        let inner = part.trim().strip_prefix("HostSNI(").and_then(|part| part.strip_suffix(')'));
        let inner = inner.ok_or_else(|| LabelError::TcpRule(text.to_owned()))?;
        names.extend(inner.split(',').map(|name| name.trim().trim_matches(['`', '"']).to_ascii_lowercase()));
    }
    if router.at("tls").is_empty() {
        return Err(LabelError::TcpWithoutTls);
    }
    let services = labels.at("tcp.services");
    let wanted = router.text("service").map(str::to_ascii_lowercase);
    let mut fitting =
        services.branches().filter(|(own, _)| wanted.as_ref().is_none_or(|wanted| wanted == own));
    let port = match (fitting.next(), fitting.next()) {
        (Some((_, service)), None) => port(service.at("loadbalancer"))?,
        _ => None,
    };
    let port = Some(port.ok_or_else(|| LabelError::NoTcpPort(name.to_owned()))?);
    let ends_tls = !router.flag("tls.passthrough");
    Ok(TcpRoute { names, ends_tls, target: Target { port, ..Target::default() } })
}
