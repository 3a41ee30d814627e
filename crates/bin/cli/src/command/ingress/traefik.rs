//! Converts Traefik's options to an ingress configuration, without I/O.
//!
//! The conversion removes each option that it understands, and reports those that are left.

use super::{bare_names, networks};
use crate::error::{Error, Result};
use gantry_model::ingress_config::{
    DEFAULT_NAME, EntryPointConfig, HttpsRedirect, IngressConfig, MiddlewareOptions, ServersTransport,
};
use gantry_model::subnet::Subnet;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The advice for options that are not imported, by key prefix.
const HINTS: [(&str, &str); 7] = [
    ("certificatesresolvers", "run `gantry ingress update --acme-email ADDRESS` instead"),
    ("accesslog", "set http-ingress-access-log in daemon.json instead"),
    ("tls.options", "client certificates and TLS restrictions will NOT be enforced"),
    ("tls.", "store certificates as secrets with the label gantry.http.certificate"),
    ("http.routers", "routes can only be defined by service labels"),
    ("http.services", "routes can only lead to services of the cluster"),
    ("providers.file", "pass these files as arguments too"),
];

/// Traefik's options by lowercase dotted key, which is the form that files, flags and labels have in common.
/// Each value is a scalar or an array of scalars.
#[derive(Debug, Default, PartialEq)]
pub struct Options(pub BTreeMap<String, Value>);

/// A Traefik installation.
#[derive(Debug, Default)]
pub struct Source {
    /// The static and dynamic options.
    pub options: Options,
    /// The published ports of Traefik's container, by container port.
    pub published: BTreeMap<u16, u16>,
    /// The full service names for the hostnames in Traefik's Compose project.
    pub services: BTreeMap<String, String>,
    /// The entry points that the user selected for HTTP and HTTPS.
    pub entry_points: [Option<String>; 2],
    /// The middlewares to leave out.
    pub skipped: Vec<String>,
}

impl Options {
    /// Flattens a YAML or TOML document.
    pub fn from_document(document: &Value) -> Self {
        let mut options = Self::default();
        for (key, value) in document.as_object().into_iter().flatten() {
            options.add(key.to_ascii_lowercase(), value);
        }
        options
    }

    fn add(&mut self, key: String, value: &Value) {
        match value {
            // An empty table enables a feature, as in `http.middlewares.NAME.compress: {}`.
            Value::Object(table) if table.is_empty() && key.split('.').count() <= 4 => {
                self.0.insert(key, Value::Bool(true));
            }
            Value::Object(table) => {
                for (name, value) in table {
                    self.add(format!("{key}.{}", name.to_ascii_lowercase()), value);
                }
            }
            _ => drop(self.0.insert(key, value.clone())),
        }
    }

    /// Parses `--key=value`, `--key value` and `--key`. A repeated flag extends a list.
    pub fn from_flags(arguments: &[String]) -> Self {
        let (mut options, mut arguments) = (Self::default(), arguments.iter().peekable());
        while let Some(argument) = arguments.next() {
            let Some(flag) = argument.strip_prefix("--") else { continue };
            let (key, value) = flag.split_once('=').unwrap_or_else(|| {
                (flag, arguments.next_if(|next| !next.starts_with('-')).map_or("true", String::as_str))
            });
            let key = key.to_ascii_lowercase();
            let is_list = ["middlewares", "trustedips", "rootcas"].iter().any(|list| key.ends_with(list));
            let earlier = options.take(&key).filter(|_| is_list);
            options.0.insert(key, earlier.map_or(value.to_owned(), |list| format!("{list},{value}")).into());
        }
        options
    }

    /// Removes a scalar option.
    pub fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).as_ref().map(text)
    }

    /// Removes an option that is an array or a comma-separated list.
    pub fn take_list(&mut self, key: &str) -> Vec<String> {
        match self.0.remove(key).unwrap_or_default() {
            Value::Array(items) => items.iter().map(text).collect(),
            other => text(&other)
                .split(',')
                .map(str::trim)
                .filter(|item| !item.is_empty())
                .map(str::to_owned)
                .collect(),
        }
    }

    fn take_bool(&mut self, key: &str) -> Option<bool> {
        self.take(key).map(|value| matches!(value.to_ascii_lowercase().as_str(), "true" | "t" | "1"))
    }

    /// Returns the options below `prefix`, without the prefix.
    pub fn below(&self, prefix: &str) -> Vec<(&str, &Value)> {
        self.0
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.strip_prefix('.')?, value)))
            .collect()
    }

    /// Returns the names of the tables below `prefix`.
    pub fn names(&self, prefix: &str) -> BTreeSet<String> {
        self.below(prefix)
            .into_iter()
            .filter_map(|(key, _)| Some(key.split_once('.')?.0.to_owned()))
            .collect()
    }

    fn remove_below(&mut self, prefix: &str) {
        self.0.retain(|key, _| !key.strip_prefix(prefix).is_some_and(|rest| rest.starts_with('.')));
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

/// Adds the settings of `source` to `config`, and returns a warning for everything that is not imported or
/// that is removed from `config`.
pub fn convert(mut source: Source, config: &mut IngressConfig) -> Result<Vec<String>> {
    let mut warnings = Vec::new();
    let before = config.clone();
    entry_points(&mut source, config, &mut warnings)?;
    warnings.extend(removals(&before, config));
    for name in source.options.names("http.middlewares") {
        let options = middleware(&mut source, &format!("http.middlewares.{name}"));
        if options.values().any(|value| value.contains("{{")) {
            warnings.push(format!("not imported: http.middlewares.{name}: Go templates are not supported"));
        } else if !source.skipped.contains(&name) {
            config.middlewares.insert(name, options);
        }
    }
    let options = &mut source.options;
    let named = options
        .names("http.serverstransports")
        .into_iter()
        .map(|name| (format!("http.serverstransports.{name}"), name));
    for (prefix, name) in named.chain([("serverstransport".to_owned(), DEFAULT_NAME.to_owned())]) {
        if !options.below(&prefix).is_empty() {
            let transport = ServersTransport {
                server_name: options.take(&format!("{prefix}.servername")).unwrap_or_default(),
                insecure_skip_verify: options.take_bool(&format!("{prefix}.insecureskipverify"))
                    == Some(true),
                root_cas: options.take_list(&format!("{prefix}.rootcas")),
            };
            config.servers_transports.insert(name, transport);
        }
    }
    let exposed = ["docker", "swarm"].map(|provider| {
        // These only tell Traefik how to reach the containers.
        for option in ["", ".endpoint", ".network", ".watch", ".swarmmode"] {
            options.take(&format!("providers.{provider}{option}"));
        }
        options.take_bool(&format!("providers.{provider}.exposedbydefault"))
    });
    config.exposed_by_default = exposed.into_iter().flatten().min().unwrap_or(config.exposed_by_default);
    warnings.extend(options.0.keys().map(|key| not_imported(key)).collect::<BTreeSet<_>>());
    Ok(warnings)
}

/// Describes the settings that are lost when the entry points of `after` replace those of `before`.
fn removals(before: &IngressConfig, after: &IngressConfig) -> Vec<String> {
    fn missing<T: PartialEq + ToString>(old: &[T], new: &[T]) -> String {
        Vec::from_iter(old.iter().filter(|item| !new.contains(item)).map(T::to_string)).join(", ")
    }
    let mut removed = Vec::new();
    for (name, old, new) in [("http", &before.http, &after.http), ("https", &before.https, &after.https)] {
        for (what, flag, items) in [
            ("default middlewares", "middleware", missing(&old.middlewares, &new.middlewares)),
            ("trusted proxies", "trusted-proxy", missing(&old.trusted_proxies, &new.trusted_proxies)),
            ("PROXY protocol senders", "proxy-protocol", missing(&old.proxy_protocol, &new.proxy_protocol)),
        ] {
            if !items.is_empty() {
                removed.push(format!(
                    "the import removes {what} from the {name} entry point: {items}. To restore them, use \
                     `gantry ingress update --entry-point {name} --{flag}`"
                ));
            }
        }
    }
    if before.https_redirect != HttpsRedirect::Off && after.https_redirect == HttpsRedirect::Off {
        removed.push(
            "the import removes the redirect to HTTPS. To restore it, use `gantry ingress update --https-redirect`"
                .to_owned(),
        );
    }
    removed
}

/// Describes an option or its section, without the value, which may be a secret.
fn not_imported(key: &str) -> String {
    let depth = match key.split('.').next() {
        _ if key.contains("serverstransport") => usize::MAX,
        Some("entrypoints") => 5,
        Some("http" | "tcp" | "udp" | "tls" | "providers") => 3,
        _ => 1,
    };
    let section = Vec::from_iter(key.split('.').take(depth)).join(".");
    match HINTS.iter().find(|(prefix, _)| key.starts_with(prefix)) {
        Some((_, hint)) => format!("not imported: {section}: {hint}"),
        None => format!("not imported: {section}"),
    }
}

/// Returns the names of Traefik's entry points that become the HTTP and the HTTPS entry point.
fn select_entry_points(source: &Source) -> Result<[Option<String>; 2]> {
    let names = source.options.names("entrypoints");
    let port = |name: &String| {
        let address = text(source.options.0.get(&format!("entrypoints.{name}.address"))?);
        let port: u16 = address.trim_end_matches("/tcp").rsplit_once(':')?.1.parse().ok()?;
        Some(source.published.get(&port).copied().filter(|it| [80, 443].contains(it)).unwrap_or(port))
    };
    let ambiguous = || {
        Error::invalid(format!(
            "cannot tell which of Traefik's entry points ({}) are public. Select them with \
             --http-entry-point and --https-entry-point",
            Vec::from_iter(names.iter().map(String::as_str)).join(", ")
        ))
    };
    let select = |given: &Option<String>, number: u16| {
        let mut found = names.iter().filter(|name| match given {
            Some(given) => name.eq_ignore_ascii_case(given),
            None => port(name) == Some(number),
        });
        match (found.next(), found.next()) {
            (only, None) if only.is_some() || given.is_none() => Ok(only.cloned()),
            _ => Err(ambiguous()),
        }
    };
    match [select(&source.entry_points[0], 80)?, select(&source.entry_points[1], 443)?] {
        [None, None] => Err(ambiguous()),
        selected => Ok(selected),
    }
}

fn entry_points(source: &mut Source, config: &mut IngressConfig, warnings: &mut Vec<String>) -> Result<()> {
    let names = source.options.names("entrypoints");
    if names.is_empty() {
        return Ok(());
    }
    let [http, https] = select_entry_points(source)?;
    let options = &mut source.options;
    let defaults: Vec<&String> = names
        .iter()
        .filter(|name| options.take_bool(&format!("entrypoints.{name}.asdefault")) == Some(true))
        .collect();
    // A listener that Traefik did not have must not serve its routers without their default middlewares.
    config.http = EntryPointConfig { as_default: false, ..EntryPointConfig::default() };
    (config.https, config.https_redirect) = (config.http.clone(), HttpsRedirect::Off);
    for name in &names {
        let key = |option: &str| format!("entrypoints.{name}.{option}");
        let entry_point = if http.as_ref() == Some(name) {
            let redirect = |option: &str| key(&format!("http.redirections.entrypoint.{option}"));
            if let Some(to) = options.take(&redirect("to")) {
                let scheme = options.take(&redirect("scheme"));
                if (to != ":443" && https != Some(to.to_ascii_lowercase()))
                    || scheme.is_some_and(|it| it != "https")
                {
                    warnings
                        .push(format!("entry point {name} will redirect to HTTPS on port 443, not to {to}"));
                }
                config.https_redirect = match options.take_bool(&redirect("permanent")) {
                    Some(false) => HttpsRedirect::Temporary,
                    _ => HttpsRedirect::Permanent,
                };
            }
            &mut config.http
        } else if https.as_ref() == Some(name) {
            // This entry point always has TLS, and there is only one certificate resolver.
            options.take(&key("http.tls"));
            options.take(&key("http.tls.certresolver"));
            &mut config.https
        } else {
            options.remove_below(&format!("entrypoints.{name}"));
            warnings.push(format!("not imported: entrypoints.{name}: routes that name it are disabled"));
            continue;
        };
        let address = options.take(&key("address")).unwrap_or_default();
        if ![":", "0.0.0.0:", "[::]:"].iter().any(|any| address.starts_with(any)) {
            warnings.push(format!(
                "not imported: {}: to listen on one address only, set http-ingress-listen or \
                 http-ingress-tls-listen in daemon.json",
                key("address")
            ));
        }
        let mut middlewares = bare_names(&options.take_list(&key("http.middlewares")));
        middlewares.retain(|name| !source.skipped.contains(name));
        *entry_point = EntryPointConfig {
            names: vec![name.clone()],
            as_default: defaults.is_empty() || defaults.contains(&name),
            middlewares,
            trusted_proxies: trusted(options, &key("forwardedheaders"), warnings)?,
            proxy_protocol: trusted(options, &key("proxyprotocol"), warnings)?,
        };
    }
    Ok(())
}

fn trusted(options: &mut Options, prefix: &str, warnings: &mut Vec<String>) -> Result<Vec<Subnet>> {
    // Traefik's allowlists ignore forwarded headers by default. Here, trusting everyone would open them.
    if options.take_bool(&format!("{prefix}.insecure")) == Some(true) {
        warnings.push(format!(
            "not imported: {prefix}.insecure: any client could forge its address. List your \
             proxies with `gantry ingress update`"
        ));
    }
    let key = format!("{prefix}.trustedips");
    networks(&key, &options.take_list(&key))
}

/// Removes the options of a middleware, and returns them in label syntax.
fn middleware(source: &mut Source, prefix: &str) -> MiddlewareOptions {
    let mut options = MiddlewareOptions::new();
    let chain = format!("{prefix}.chain.middlewares");
    if source.options.0.contains_key(&chain) {
        let mut members = bare_names(&source.options.take_list(&chain));
        members.retain(|name| !source.skipped.contains(name));
        options.insert("chain.middlewares".to_owned(), members.join(","));
    }
    for (key, value) in source.options.below(prefix) {
        match value.as_array().map(|items| Vec::from_iter(items.iter().map(text))) {
            Some(items) if items.iter().any(|item| item.contains(',')) => {
                options.extend(
                    items.into_iter().enumerate().map(|(index, item)| (format!("{key}[{index}]"), item)),
                );
            }
            Some(items) => drop(options.insert(key.to_owned(), items.join(","))),
            None => drop(options.insert(key.to_owned(), text(value))),
        }
    }
    source.options.remove_below(prefix);
    // A shared middleware belongs to no application or network, so it needs the full name of a service.
    if let Some(address) = options.get_mut("forwardauth.address")
        && let Some(rest) = address.strip_prefix("http://")
        && let (host, rest) = rest.split_at(rest.find([':', '/', '?']).unwrap_or(rest.len()))
        && let Some(service) = source.services.get(host)
    {
        *address = format!("http://{service}{rest}");
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn import(options: Options) -> Result<(IngressConfig, Vec<String>)> {
        let mut config = IngressConfig::default();
        let warnings = convert(Source { options, ..Source::default() }, &mut config)?;
        Ok((config, warnings))
    }

    fn flags(line: &str) -> Options {
        Options::from_flags(&Vec::from_iter(line.split(' ').map(str::to_owned)))
    }

    #[test]
    fn private_entry_points_do_not_become_public() {
        let line = "--entryPoints.tls.address :443 --entrypoints.web.address=:8080 --entrypoints.tls.forwardedHeaders.insecure";
        let (config, warnings) = import(flags(line)).unwrap();
        assert!(config.http.names.is_empty() && !config.http.as_default && config.https.as_default);
        assert!(config.https.trusted_proxies.is_empty());
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        assert!(
            import(flags("--entrypoints.a.address=10.0.0.1:443 --entrypoints.b.address=192.0.2.1:443"))
                .is_err()
        );
    }

    #[test]
    fn list_elements_keep_their_commas_and_warnings_omit_values() {
        let document = json!({
            "http": {"middlewares": {"Strip": {"stripPrefixRegex": {"regex": ["/a{1,3}"]}}}},
            "metrics": {"influxDB2": {"token": "secret"}},
        });
        let (config, warnings) = import(Options::from_document(&document)).unwrap();
        assert_eq!(config.middlewares["strip"]["stripprefixregex.regex[0]"], "/a{1,3}");
        assert_eq!(warnings, ["not imported: metrics"]);
    }

    #[test]
    fn an_import_names_the_settings_that_it_removes() {
        let stored = json!({"Middlewares": ["auth"], "TrustedProxies": ["10.0.0.0/8", "192.0.2.0/24"],
            "ProxyProtocol": ["10.1.0.0/16"]});
        let mut config = IngressConfig {
            http: serde_json::from_value(stored).unwrap(),
            https_redirect: HttpsRedirect::Permanent,
            ..IngressConfig::default()
        };
        let line = "--entrypoints.web.address=:80 --entrypoints.web.forwardedHeaders.trustedIPs=10.0.0.0/8";
        let mut import =
            || convert(Source { options: flags(line), ..Source::default() }, &mut config).unwrap();
        assert_eq!(
            Vec::from_iter(import().iter().filter_map(|warning| warning.split(". ").next())),
            [
                "the import removes default middlewares from the http entry point: auth",
                "the import removes trusted proxies from the http entry point: 192.0.2.0/24",
                "the import removes PROXY protocol senders from the http entry point: 10.1.0.0/16",
                "the import removes the redirect to HTTPS",
            ]
        );
        assert!(import().is_empty());
    }
}
