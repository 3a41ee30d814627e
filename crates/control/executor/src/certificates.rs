//! HTTP ingress certificates, which are stored as labeled secrets.

use gantry_model::http_ingress::{self, ACME_LABEL, CERTIFICATE_LABEL};
use gantry_model::secret::Secret;
use gantry_model::service::ServiceSpec;
use gantry_planner::State;
use gantry_planner::acme::StoredCertificate;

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
    let is_ours = secret.spec.labels.contains_key(ACME_LABEL);
    let renewed = is_ours.then(|| until - (until - from) / 3);
    Some(StoredCertificate { secret: secret.spec.name.clone(), names: names.collect(), until, renewed })
}

/// Returns the cluster's HTTP ingress certificates.
pub fn certificates(state: &State) -> Vec<StoredCertificate> {
    let secrets = state.secrets().iter();
    let certificates = secrets.filter(|secret| secret.spec.labels.contains_key(CERTIFICATE_LABEL));
    certificates.filter_map(|secret| read(secret)).collect()
}

/// Returns the hostnames for which a service needs a certificate.
pub fn secure_hosts(spec: &ServiceSpec) -> Vec<String> {
    if !http_ingress::uses_http_ingress(spec) {
        return Vec::new();
    }
    gantry_router::labels::secure_hosts(&spec.name, http_ingress::labels(spec))
}
