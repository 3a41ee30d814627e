//! HTTP ingress certificates, which are stored as labeled secrets.

use gantry_model::http_ingress::{self, ACME_LABEL, CERTIFICATE_LABEL, HttpIngressService};
use gantry_model::ingress_config::IngressConfig;
use gantry_model::secret::Secret;
use gantry_model::shared::Shared;
use gantry_planner::State;
use gantry_planner::acme::StoredCertificate;
use gantry_router::labels::{self, NamedMiddlewares};
use std::collections::BTreeMap;

fn read(secret: &Secret) -> Option<StoredCertificate> {
    let pem = secret.spec.content()?;
    let (_, first) = x509_parser::pem::parse_x509_pem(&pem).ok()?;
    let certificate = first.parse_x509().ok()?;
    let names = certificate.subject_alternative_name().ok()??;
    let names = names.value.general_names.iter().filter_map(|name| match name {
        x509_parser::extensions::GeneralName::DNSName(name) => Some((*name).to_owned()),
        _ => None,
    });
    let time = certificate.validity();
    let (from, until) = (time.not_before.timestamp(), time.not_after.timestamp());
    let server = secret.spec.labels.get(ACME_LABEL).cloned();
    let renewed = server.is_some().then(|| until - (until - from) / 3);
    Some(StoredCertificate {
        secret: secret.spec.name.clone(),
        names: names.collect(),
        until,
        renewed,
        server,
    })
}

/// Returns the cluster's HTTP ingress certificates.
pub fn certificates(state: &State) -> Vec<StoredCertificate> {
    let secrets = state.secrets().iter();
    let certificates = secrets.filter(|secret| secret.spec.labels.contains_key(CERTIFICATE_LABEL));
    certificates.filter_map(|secret| read(secret)).collect()
}

/// Stands for the dashboard among the names of services, none of which has a space.
const DASHBOARD: &str = "the dashboard";

/// The hostnames for which services and the dashboard need certificates. Labels are reparsed only when they
/// change, because parsing compiles regular expressions.
#[derive(Debug, Default)]
pub struct TlsHosts {
    services: Vec<HttpIngressService>,
    config: Shared<IngressConfig>,
    by_service: BTreeMap<String, Vec<String>>,
}

impl TlsHosts {
    /// Returns the hostnames of each service, keyed by service name.
    pub fn by_service(&mut self, state: &State) -> &BTreeMap<String, Vec<String>> {
        let specs = state.persistent_services().map(|service| &service.spec);
        let routed = specs.filter(|spec| http_ingress::uses_http_ingress(spec));
        let services: Vec<_> = routed.map(HttpIngressService::from_labels).collect();
        let config = state.ingress_config().unwrap_or_default();
        if services != self.services || config != self.config {
            let named = NamedMiddlewares::new(&config, services.iter());
            let hosts = services.iter().map(|it| (it.name.clone(), labels::read(it, &named).tls_hosts(it)));
            self.by_service =
                hosts.chain([(DASHBOARD.to_owned(), config.dashboard.hostnames.clone())]).collect();
            (self.services, self.config) = (services, config);
        }
        &self.by_service
    }

    /// Returns all hostnames, each with the owner of one of its services, if any.
    pub fn owners(&mut self, state: &State) -> BTreeMap<String, String> {
        let mut owners = BTreeMap::new();
        for (name, hosts) in self.by_service(state) {
            let owner =
                state.service_named(name).map(|it| it.spec.task_template.owner.clone()).unwrap_or_default();
            owners.extend(hosts.iter().map(|host| (host.clone(), owner.clone())));
        }
        owners
    }
}
