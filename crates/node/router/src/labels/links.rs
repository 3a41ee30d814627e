//! Finds the services and external hosts that a service's labels refer to. The results are used for
//! permission checks.

use super::tree::Tree;
use crate::forward_auth::AuthTarget;
use gantry_model::http_ingress::HttpIngressService;
use gantry_model::ingress_config::IngressConfig;
use std::collections::BTreeSet;

/// The cross-service references in a service's labels.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Links {
    /// Names of the middleware that the service defines. Any other service can reference these names.
    pub defined: BTreeSet<String>,
    /// Names of the middleware that the service uses.
    pub used: BTreeSet<String>,
    /// Names of the services that a `forwardauth` address may resolve to.
    pub asked: BTreeSet<String>,
    /// `forwardauth` addresses that the reverse proxy contacts directly from the node.
    pub called: BTreeSet<String>,
    /// Names of the Traefik services that the service defines.
    pub backends: BTreeSet<String>,
    /// Names of the Traefik services that its routers expect another service of the application to define.
    pub external_backends: BTreeSet<String>,
}

impl Links {
    /// Extracts a service's references, even from labels that contain errors.
    pub fn from_service(service: &HttpIngressService) -> Self {
        let (labels, mut links) = (Tree::from_labels(&service.labels, "traefik"), Self::default());
        links.backends.extend(labels.at("http.services").branches().map(|(name, _)| name.to_owned()));
        for (_, router) in labels.at("http.routers").branches() {
            let backend = router.text("service").map(super::bare_name);
            let external = backend.filter(|name| !links.backends.contains(name));
            links.external_backends.extend(external);
            links.used.extend(router.list("middlewares").into_iter().map(super::bare_name));
        }
        for (name, middleware) in labels.at("http.middlewares").branches() {
            links.defined.insert(name.to_owned());
            links.used.extend(middleware.list("chain.middlewares").into_iter().map(super::bare_name));
            links.add_forward_auth(middleware, &service.name);
        }
        links
    }

    /// Extracts the `forwardauth` references of the shared middlewares.
    pub fn from_config(config: &IngressConfig) -> Self {
        let mut links = Self::default();
        config
            .middlewares
            .values()
            .for_each(|options| links.add_forward_auth(&Tree::from_options(options), ""));
        links
    }

    fn add_forward_auth(&mut self, middleware: &Tree, service: &str) {
        let Some(address) = middleware.text("forwardauth.address") else { return };
        match AuthTarget::parse(address, service) {
            Ok((_, AuthTarget::Service(names))) => self.asked.extend(names),
            Ok((_, AuthTarget::Host(_))) => drop(self.called.insert(address.to_owned())),
            Err(_) => {}
        }
    }
}
