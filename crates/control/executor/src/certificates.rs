//! The certificates of the HTTP ingress, which are secrets with a label.

use gantry_model::http_ingress::{ACME_LABEL, CERTIFICATE_LABEL};
use gantry_model::secret::Secret;
use gantry_planner::State;

/// A certificate that the cluster has.
pub struct StoredCertificate {
    /// The name of its secret.
    pub secret: String,
    /// The hosts for which it is good; `*.` stands for one label.
    names: Vec<String>,
    /// The end of its time, in seconds since 1970.
    pub until: i64,
    /// When it is renewed. What the user has put there is the user's to renew.
    renewed: Option<i64>,
}

impl StoredCertificate {
    fn read(secret: &Secret) -> Option<Self> {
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
        Some(Self { secret: secret.spec.name.clone(), names: names.collect(), until, renewed })
    }

    /// Whether it is good for a host.
    pub fn covers(&self, host: &str) -> bool {
        let is_below =
            |domain| host.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(domain));
        self.names
            .iter()
            .any(|name| name.eq_ignore_ascii_case(host) || name.strip_prefix("*.").is_some_and(is_below))
    }

    /// Whether it came from an ACME server, and not from a user.
    pub fn is_ordered(&self) -> bool {
        self.renewed.is_some()
    }

    /// Whether it needs a successor at this time, in seconds since 1970.
    pub fn is_due(&self, now: i64) -> bool {
        self.renewed.unwrap_or(self.until) <= now
    }
}

/// The certificates that the cluster has.
pub fn certificates(state: &State) -> Vec<StoredCertificate> {
    let secrets = state.secrets().iter();
    let certificates = secrets.filter(|secret| secret.spec.labels.contains_key(CERTIFICATE_LABEL));
    certificates.filter_map(|secret| StoredCertificate::read(secret)).collect()
}
