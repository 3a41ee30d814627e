//! The definitions that a route can refer to: those in the labels of other services, and those in the
//! cluster's ingress configuration.

use super::error::LabelError;
use super::tree::Tree;
use super::{bare_name, middleware};
use crate::backend_tls::certificates;
use crate::middleware::Middleware;
use gantry_model::error::chain as describe;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::id::ServiceId;
use gantry_model::ingress_config::IngressConfig;
use rustls::pki_types::ServerName;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of middleware per route, including the members of chains. The limit is needed because
/// nested chains can expand exponentially.
const MAX_MIDDLEWARES: usize = 100;

type Middlewares = Vec<Arc<Middleware>>;

/// Named middleware definitions, which any service's routes can reference, and the ingress configuration.
#[derive(Debug, Default)]
pub struct NamedMiddlewares {
    config: IngressConfig,
    shared: BTreeMap<String, Result<Middlewares, LabelError>>,
    middlewares: BTreeMap<String, Vec<Definition>>,
    /// The ID and the Traefik labels of each service, by application.
    applications: BTreeMap<String, Vec<(ServiceId, Tree)>>,
}

/// One service's definition of a middleware.
#[derive(Debug)]
struct Definition {
    service: String,
    labels: Tree,
    middlewares: Result<Middlewares, LabelError>,
}

/// Where a reference to a middleware is written.
#[derive(Clone, Copy)]
pub(super) enum Scope<'a> {
    /// In the Traefik labels of this service.
    Service(&'a str),
    /// Anywhere else. Only shared middlewares are visible, so that no service can replace them.
    Shared,
}

impl NamedMiddlewares {
    /// Collects the definitions from the labels of `services`, with the default ingress configuration.
    pub fn from_services<'s>(services: impl Iterator<Item = &'s HttpIngressService>) -> Self {
        Self::new(&IngressConfig::default(), services)
    }

    /// Collects the definitions from `config` and from the labels of `services`.
    pub fn new<'s>(config: &IngressConfig, services: impl Iterator<Item = &'s HttpIngressService>) -> Self {
        let services: Vec<_> = services.collect();
        let mut named = Self { config: config.clone(), ..Self::default() };
        for (name, options) in &config.middlewares {
            let parsed = match options.is_empty() {
                true => Err(LabelError::EmptyMiddleware(name.clone())),
                false => middleware::read(
                    name,
                    &Tree::from_options(options),
                    &HttpIngressService::default(),
                    &services,
                ),
            };
            named.shared.insert(name.clone(), parsed);
        }
        for service in &services {
            let Some(labels) = named.traefik_labels(service) else { continue };
            for (name, labels) in labels.at("http.middlewares").branches() {
                let middlewares = middleware::read(name, labels, service, &services);
                let definition =
                    Definition { service: service.name.clone(), labels: labels.clone(), middlewares };
                named.middlewares.entry(name.to_owned()).or_default().push(definition);
            }
            if !service.application.is_empty() {
                named
                    .applications
                    .entry(service.application.clone())
                    .or_default()
                    .push((service.id.clone(), labels));
            }
        }
        named
    }

    /// Returns the error of each invalid shared middleware by name, and the warnings for the others.
    pub fn check_shared(&self) -> (BTreeMap<String, String>, Vec<String>) {
        let (mut errors, mut warnings) = (BTreeMap::new(), Vec::new());
        for name in self.shared.keys() {
            match self.expand(&[name], Scope::Shared, &mut warnings) {
                Ok(middlewares) => warnings.extend(unresolved(&middlewares)),
                Err(error) => drop(errors.insert(name.clone(), describe(&error))),
            }
        }
        warnings.sort();
        warnings.dedup();
        (errors, warnings)
    }

    /// Returns the name and the error of an invalid servers transport, if there is one.
    pub fn invalid_transport(&self) -> Option<(&str, String)> {
        self.config.servers_transports.iter().find_map(|(name, transport)| {
            let host = transport.server_name.as_str();
            let is_bad_host = !host.is_empty() && ServerName::try_from(host).is_err();
            // Viewers can read transports, so a file that also holds the key must not be stored.
            let is_bad_ca = |pem: &String| certificates(pem).next().is_none() || pem.contains("PRIVATE KEY");
            let error = match is_bad_host {
                true => LabelError::value(host, "hostname"),
                false => transport.root_cas.iter().any(is_bad_ca).then_some(LabelError::TransportCa)?,
            };
            Some((name.as_str(), error.to_string()))
        })
    }

    pub(crate) fn config(&self) -> &IngressConfig {
        &self.config
    }

    /// Returns the default middlewares of the HTTP and the HTTPS entry point.
    pub(crate) fn defaults(&self) -> Result<[Middlewares; 2], LabelError> {
        let expand = |names: &[String]| {
            let each = names.iter().map(|name| self.expand(&[name], Scope::Shared, &mut Vec::new()));
            each.collect::<Result<Vec<_>, _>>().map(|lists| lists.concat())
        };
        Ok([expand(&self.config.http.middlewares)?, expand(&self.config.https.middlewares)?])
    }

    /// Returns a service's Traefik labels, unless they are disabled.
    pub(super) fn traefik_labels(&self, service: &HttpIngressService) -> Option<Tree> {
        let labels = Tree::from_labels(&service.labels, "traefik");
        let is_enabled = match labels.text("enable") {
            // Traefik reads this with Go's `ParseBool`.
            Some(value) => matches!(value.to_ascii_lowercase().as_str(), "true" | "t" | "1"),
            None => self.config.exposed_by_default,
        };
        (is_enabled && !labels.is_empty()).then_some(labels)
    }

    /// Returns the ID and labels of the service in `application` that defines the Traefik service `name`.
    /// Other applications are not searched, because a route to their tasks would bypass their middlewares.
    pub(super) fn backend(&self, application: &str, name: String) -> Result<&(ServiceId, Tree), LabelError> {
        let services = self.applications.get(application).into_iter().flatten();
        let mut found = services.filter(|(_, labels)| !labels.at("http.services").at(&name).is_empty());
        match (found.next(), found.next()) {
            (Some(only), None) => Ok(only),
            (Some(_), Some(_)) => Err(LabelError::ConflictingService(name)),
            (None, _) => Err(LabelError::UndefinedService(name)),
        }
    }

    /// Resolves references to middlewares, expanding chains recursively.
    pub(super) fn expand(
        &self,
        references: &[impl AsRef<str>],
        scope: Scope<'_>,
        warnings: &mut Vec<String>,
    ) -> Result<Middlewares, LabelError> {
        let mut left = MAX_MIDDLEWARES;
        let each =
            references.iter().map(|reference| self.chain(reference.as_ref(), scope, warnings, &mut left));
        Ok(each.collect::<Result<Vec<_>, _>>()?.concat())
    }

    fn chain(
        &self,
        reference: &str,
        scope: Scope<'_>,
        warnings: &mut Vec<String>,
        left: &mut usize,
    ) -> Result<Middlewares, LabelError> {
        let name = bare_name(reference);
        *left = left
            .checked_sub(1)
            .ok_or_else(|| LabelError::ChainTooLong { name: name.clone(), limit: MAX_MIDDLEWARES })?;
        let definition = match scope {
            Scope::Service(service) if !is_shared(reference) => self.definition(&name, service)?,
            _ => None,
        };
        let (parsed, scope) = match (definition, self.shared.get(&name)) {
            (Some(definition), _) => (&definition.middlewares, scope),
            (None, Some(shared)) => (shared, Scope::Shared),
            (None, None) => return Err(LabelError::UndefinedSharedMiddleware(name)),
        };
        let mut all = Vec::new();
        for step in parsed.as_ref().map_err(Clone::clone)? {
            match &**step {
                Middleware::Chain(members) => {
                    for member in members {
                        all.extend(self.chain(member, scope, warnings, left)?);
                    }
                }
                Middleware::Nothing(reason) => warnings.push(format!("middleware {name}: {reason}")),
                _ => all.push(Arc::clone(step)),
            }
        }
        Ok(all)
    }

    /// Selects the definition of `name` for `service`: its own, else the shared one (`None`), else that of
    /// another service. Fails if the other services define the middleware differently.
    fn definition(&self, name: &str, service: &str) -> Result<Option<&Definition>, LabelError> {
        let all = self.middlewares.get(name).map_or(&[][..], Vec::as_slice);
        match (all.iter().rfind(|one| one.service == service), all) {
            (Some(own), _) => Ok(Some(own)),
            _ if self.shared.contains_key(name) => Ok(None),
            (None, []) => Err(LabelError::UndefinedMiddleware(name.to_owned())),
            (None, [first, rest @ ..]) => match rest.iter().find(|other| other.labels != first.labels) {
                Some(other) => Err(LabelError::ConflictingMiddleware {
                    name: name.to_owned(),
                    first: first.service.clone(),
                    second: other.service.clone(),
                }),
                None => Ok(Some(first)),
            },
        }
    }
}

/// Returns whether a reference names Traefik's file provider, which shared middlewares replace.
fn is_shared(reference: &str) -> bool {
    reference.split_once('@').is_some_and(|(_, provider)| provider.eq_ignore_ascii_case("file"))
}

/// Returns the reason that the auth server of one of `middlewares` cannot be found.
pub(super) fn unresolved(middlewares: &[Arc<Middleware>]) -> Option<String> {
    middlewares.iter().find_map(|middleware| match &**middleware {
        Middleware::ForwardAuth(forward_auth) => forward_auth.unresolved.clone(),
        _ => None,
    })
}
