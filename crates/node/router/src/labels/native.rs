//! Parses Gantry's native `gantry.http.*` labels.

use super::error::LabelError;
use super::named::Scope;
use super::{EntryPoints, NamedMiddlewares, Route, Scheme, ServiceRoutes, Target};
use crate::auth::Users;
use crate::backend_tls;
use crate::compress::Compress;
use crate::middleware::{Middleware, Redirect};
use crate::rate::RateLimit;
use crate::rule::{self, Rule};
use gantry_model::error::chain;
use gantry_model::http_ingress::HttpIngressService;
use std::sync::Arc;

const PREFIX: &str = "gantry.http.";
/// Value added to the priority of routes defined by `gantry.http.*` labels. If such a route and a Traefik
/// route have rules of the same length, the Gantry route wins.
const BASE_PRIORITY: u64 = 1;

/// Parses a service's `gantry.http.*` labels. If even one label is invalid, every route defined by these
/// labels rejects all requests.
pub fn read(service: &HttpIngressService, named: &NamedMiddlewares, options: &mut ServiceRoutes) {
    let mut form = RouteOptions::default();
    let mut closed = None;
    for (key, value) in &service.labels {
        let Some(name) = key.strip_prefix(PREFIX) else { continue };
        match form.set(name, value.trim(), &service.name) {
            Ok(true) => {}
            // Fail closed, since this may be a misspelled security label.
            Ok(false) => {
                let reason = format!("unknown label {key}");
                options.warnings.push(format!("{reason}; the route is disabled until you fix the label"));
                closed = Some(reason);
            }
            Err(error) => {
                let reason = format!("label {key}: {}", chain(&error));
                options.warnings.push(format!("{reason}; the route is disabled until you fix the label"));
                closed = Some(reason);
            }
        }
    }
    match named.expand(&form.shared, Scope::Shared, &mut options.warnings) {
        Ok(shared) => form.middlewares.extend(shared),
        Err(error) => {
            let reason = format!("label {PREFIX}middlewares: {}", chain(&error));
            options.warnings.push(format!("{reason}; the route is disabled until then"));
            closed = Some(reason);
        }
    }
    form.middlewares.extend(form.compress.take());
    if form.places.is_empty() {
        if form.is_used {
            options.warnings.push(format!("missing label {PREFIX}host"));
        }
        return;
    }
    if form.target.scheme != Scheme::Https && form.target.tls != backend_tls::BackendTls::default() {
        options.warnings.push(format!("the {PREFIX}backend-tls labels require {PREFIX}scheme=https"));
    }
    for place in form.places {
        let mut middlewares = form.middlewares.clone();
        let dir = place.find('/').map(|at| place[at..].trim_end_matches('/')).filter(|path| !path.is_empty());
        if let Some(dir) = dir.filter(|_| form.strips) {
            middlewares.push(Arc::new(Middleware::StripPrefix(vec![dir.to_owned()])));
        }
        let host = place.split('/').next().unwrap_or_default().to_ascii_lowercase();
        let host = match host.strip_prefix("*.") {
            Some(domain) => match rule::pattern(&format!("^[^.]+\\.{}$", regex::escape(domain))) {
                Ok(pattern) => Rule::HostPattern(pattern),
                Err(_) => continue,
            },
            None => Rule::Host(host),
        };
        let rule = match dir {
            Some(dir) => Rule::All(vec![host, Rule::Below(dir.to_owned())]),
            None => host,
        };
        options.routes.push(Route {
            name: service.name.clone(),
            rule,
            priority: BASE_PRIORITY + place.len() as u64,
            entry_points: form.entry_points,
            middlewares,
            target: form.target.clone(),
            backend: None,
            unresolved: None,
            text: place.clone(),
            closed: closed.clone(),
        });
    }
}

/// The route settings collected from a service's `gantry.http.*` labels.
struct RouteOptions {
    places: Vec<String>,
    target: Target,
    entry_points: EntryPoints,
    middlewares: Vec<Arc<Middleware>>,
    /// Names of shared middlewares.
    shared: Vec<String>,
    /// This comes after the shared middlewares, so that it overrides them.
    compress: Option<Arc<Middleware>>,
    strips: bool,
    is_used: bool,
}

impl Default for RouteOptions {
    fn default() -> Self {
        let (places, middlewares) = (Vec::new(), Vec::new());
        Self {
            places,
            target: Target::default(),
            entry_points: EntryPoints::Best,
            middlewares,
            shared: Vec::new(),
            compress: None,
            strips: false,
            is_used: false,
        }
    }
}

impl RouteOptions {
    /// Applies one label. Returns whether its name is recognized.
    fn set(&mut self, name: &str, value: &str, service: &str) -> Result<bool, LabelError> {
        let list = || value.split(',').map(str::trim).filter(|value| !value.is_empty());
        // The timeout also applies to Traefik routes, so it does not require a host label.
        self.is_used |= name != "wait-timeout";
        match name {
            "host" => {
                let is_host = |place: &&str| {
                    let host = place.split('/').next().unwrap_or_default();
                    let host = host.strip_prefix("*.").unwrap_or(host);
                    !host.is_empty()
                        && host.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_'))
                };
                if let Some(bad) = list().find(|place| !is_host(place)) {
                    return Err(LabelError::value(
                        bad,
                        "hostname (for example, shop.example.org or shop.example.org/path)",
                    ));
                }
                self.places = list().map(str::to_owned).collect();
            }
            "port" => {
                let port = value.parse().ok().filter(|port| *port != 0);
                self.target.port = Some(port.ok_or_else(|| LabelError::value(value, "port"))?);
            }
            "scheme" => {
                self.target.scheme = match value {
                    "http" => Scheme::Http,
                    "https" => Scheme::Https,
                    "h2c" | "grpc" => Scheme::H2c,
                    _ => return Err(LabelError::Scheme(value.to_owned())),
                }
            }
            "backend-tls.server-name" => {
                rustls::pki_types::ServerName::try_from(value)
                    .map_err(|_| LabelError::value(value, "hostname"))?;
                self.target.tls.server_name = Some(value.to_owned());
            }
            "backend-tls.ca" => {
                backend_tls::certificates(value).next().ok_or(LabelError::BackendCa)?;
                self.target.tls.root_cas = vec![value.to_owned()];
            }
            "backend-tls.insecure-skip-verify" => {
                self.target.tls.insecure_skip_verify =
                    value.parse().map_err(|_| LabelError::value(value, "boolean"))?;
            }
            "weight" => {
                self.target.weight =
                    value.parse().map_err(|_| LabelError::value(value, "non-negative integer"))?;
            }
            "sticky" => {
                self.target.sticky = match value {
                    "false" => None,
                    "true" => Some("gantry-task".to_owned()),
                    name if name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_')) => {
                        Some(name.to_owned())
                    }
                    _ => return Err(LabelError::Sticky(value.to_owned())),
                }
            }
            "tls" => {
                let (scheme, port, is_permanent) = ("https".to_owned(), None, true);
                if value == "only" {
                    self.middlewares.insert(
                        0,
                        Arc::new(Middleware::Redirect(Redirect::Scheme { scheme, port, is_permanent })),
                    );
                }
                self.entry_points = match value {
                    "auto" => EntryPoints::Best,
                    "only" => EntryPoints::Both,
                    "off" => EntryPoints::Plain,
                    "both" => EntryPoints::Both,
                    _ => return Err(LabelError::TlsMode(value.to_owned())),
                }
            }
            "wait-timeout" => {
                crate::wait::parse_timeout(value)
                    .ok_or_else(|| LabelError::value(value, "positive duration (for example, 5m)"))?;
            }
            "strip" => self.strips = value == "true",
            "maintenance" if value == "false" => {}
            "maintenance" => {
                let text =
                    if matches!(value, "true" | "") { "this site is down for maintenance" } else { value };
                self.middlewares.insert(0, Arc::new(Middleware::Maintenance(text.to_owned())));
            }
            "middlewares" => self.shared = list().map(str::to_owned).collect(),
            "users" => self.middlewares.push(Arc::new(Middleware::Login(Users::parse(list(), service)?))),
            "allow" => {
                let networks = list().map(rule::network).collect::<Result<Vec<_>, _>>()?;
                self.middlewares.insert(0, Arc::new(Middleware::Allow(networks)));
            }
            "limit" => {
                let average: f64 =
                    value.parse().map_err(|_| LabelError::value(value, "number of requests per second"))?;
                let rate = RateLimit::new(service, average, average.max(1.0))?;
                self.middlewares.insert(0, Arc::new(Middleware::Limit(rate)));
            }
            "compress" => {
                let is_on = value.parse().map_err(|_| LabelError::value(value, "boolean"))?;
                self.compress = Some(Arc::new(Middleware::Compress(Compress::new(is_on))));
            }
            "max-body" => {
                let size = gantry_model::size::parse(value)
                    .map_err(|_| LabelError::value(value, "size (for example, 10m)"))?;
                self.middlewares.push(Arc::new(Middleware::MaxBody(size)));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }
}
