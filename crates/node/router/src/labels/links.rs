//! Links: what the labels of one service have to do with other services, and with the host. Rights are asked for these.

use super::tree::Tree;
use crate::forward_auth::AuthTarget;
use gantry_model::http_ingress::HttpIngressService;
use std::collections::BTreeSet;

/// The links of a service.
#[derive(Debug, Default)]
pub struct Links {
    /// Names of the middlewares that it defines. All services can use them.
    pub defined: BTreeSet<String>,
    /// Names of those that it uses.
    pub used: BTreeSet<String>,
    /// Names of the services that its `forwardauth` may mean.
    pub asked: BTreeSet<String>,
    /// Addresses of `forwardauth` that routers call from their hosts.
    pub called: BTreeSet<String>,
}

impl Links {
    /// Reads them, also of labels that have a mistake.
    pub fn from_service(service: &HttpIngressService) -> Self {
        let (labels, mut links) = (Tree::from_labels(&service.labels, "traefik"), Self::default());
        for (_, router) in labels.at("http.routers").branches() {
            links.used.extend(router.list("middlewares").into_iter().map(super::bare_name));
        }
        for (name, middleware) in labels.at("http.middlewares").branches() {
            links.defined.insert(name.to_owned());
            links.used.extend(middleware.list("chain.middlewares").into_iter().map(super::bare_name));
            let Some(address) = middleware.text("forwardauth.address") else { continue };
            match AuthTarget::parse(address, &service.name) {
                Ok((_, AuthTarget::Service(names))) => links.asked.extend(names),
                Ok((_, AuthTarget::Host(_))) => drop(links.called.insert(address.to_owned())),
                Err(_) => {}
            }
        }
        links
    }
}
