//! Alerts for certificates that are missing or expire soon.

use super::{Alert, Severity};
use gantry_executor::certificates::TlsHosts;
use gantry_model::http_ingress::CERTIFICATE_LABEL;
use gantry_model::id::SecretId;
use gantry_model::service::Version;
use gantry_planner::State;
use gantry_planner::acme::{Problem, StoredCertificate, problem};
use gantry_resources::certificate::Certificate;
use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// How long an ACME renewal may take before it raises an alert.
const RENEWAL_SECS: u64 = 60;
/// How long an order may be pending before it raises an alert. Orders run one at a time.
const PENDING_SECS: u64 = 600;

/// A cache of parsed certificates. Entries are reparsed only when they change.
#[derive(Debug, Default)]
pub struct CertificateCache {
    secrets: Vec<(SecretId, Version)>,
    stored: Vec<StoredCertificate>,
    hosts: TlsHosts,
    /// The modification time and the expiry of each file.
    files: HashMap<PathBuf, (SystemTime, i64)>,
}

impl CertificateCache {
    /// Returns the alerts for HTTP ingress certificates that are missing or expire within `limit` days.
    pub fn evaluate(&mut self, state: &State, serves_https: bool, now: Timestamp, limit: i64) -> Vec<Alert> {
        let labelled =
            state.secrets().iter().filter(|secret| secret.spec.labels.contains_key(CERTIFICATE_LABEL));
        let secrets: Vec<_> = labelled.map(|secret| (secret.id.clone(), secret.version)).collect();
        if secrets != self.secrets {
            self.stored = gantry_executor::certificates::certificates(state);
            self.secrets = secrets;
        }
        let services = self.hosts.by_service(state);
        let mut alerts = sites(state, &self.stored, services, now, limit);
        for host in BTreeSet::from_iter(services.values().flatten()) {
            let problem = problem(state, &self.stored, host, now)
                .filter(|problem| serves_https || matches!(problem, Problem::Failed(_)));
            alerts.extend(problem.and_then(|problem| missing(host, &problem)));
        }
        alerts
    }

    /// Returns when the certificate in a PEM file expires, in seconds since the Unix epoch.
    pub fn file_expiry(&mut self, path: &Path) -> Option<i64> {
        let modified = path.metadata().and_then(|metadata| metadata.modified()).ok()?;
        if let Some(&(_, until)) = self.files.get(path).filter(|(time, _)| *time == modified) {
            return Some(until);
        }
        let der = CertificateDer::from_pem_file(path).ok()?;
        let (_, certificate) = x509_parser::parse_x509_certificate(&der).ok()?;
        let until = certificate.validity().not_after.timestamp();
        self.files.insert(path.to_owned(), (modified, until));
        Some(until)
    }
}

/// Returns the alert for a hostname's certificate problem, unless no certificate can be expected.
fn missing(host: &str, problem: &Problem) -> Option<Alert> {
    let delay = match problem {
        Problem::Pattern | Problem::Local | Problem::NotPublic => return None,
        Problem::Failed(error) => return Some(failed_order(host, error)),
        Problem::Pending | Problem::Recovering => PENDING_SECS,
        Problem::InvalidName
        | Problem::NotConfigured
        | Problem::NoDnsProvider
        | Problem::QuotaExceeded(_) => 0,
    };
    let alert = Alert::new("CertificateMissing", Severity::Warning, host)
        .summary(format!("Cannot obtain or renew a certificate for {host}: {problem}."))
        .advice(
            "To see the affected routes, run `gantry service hosts`. You can also add your own \
             certificate. If the host does not need HTTPS, set gantry.http.tls=off, or Traefik's \
             entrypoints=web",
        );
    Some(alert.after(delay))
}

fn failed_order(host: &str, error: &str) -> Alert {
    let requirement = match host.strip_prefix("*.") {
        Some(domain) => format!("The DNS provider must be able to publish _acme-challenge.{domain}"),
        None => format!("{host} must resolve to a node of this cluster, and port 80 or 443 must be open"),
    };
    Alert::new("CertificateOrderFailed", Severity::Warning, host)
        .summary(format!("Failed to obtain a certificate for {host}: {error}."))
        .advice(format!(
            "{requirement}. Gantry retries the certificate request automatically. To retry now, run \
             `gantry resource rm certificate '{host}'`"
        ))
}

/// Returns an alert if only one of the manager `node` and the leader has a DNS provider. Some certificates
/// would then depend on which of them leads.
pub fn settings_mismatch(state: &State, has_dns_provider: bool, node: &str) -> Option<Alert> {
    // A resource that is kept only for its challenge records or a quota may have an earlier leader's
    // settings.
    let mut resources = state.resources().all::<Certificate>();
    let leader =
        resources.find(|it| it.status.challenge_records.is_empty() && it.status.admitted_at.is_none())?.spec;
    let (own, other) = if has_dns_provider { ("a", "none") } else { ("no", "one") };
    (leader.has_dns_provider != has_dns_provider).then(|| {
        Alert::new("AcmeSettingsDiffer", Severity::Warning, node)
            .summary(format!("Manager {node} has {own} DNS provider for ACME, but the leader has {other}."))
            .advice(
                "Use the same acme-dns-* settings on every manager, and restart the daemons that you change",
            )
    })
}

/// If a certificate has fewer than `limit` days left, returns the alert severity and a phrase such as
/// "expires in 5 days". `until` is the certificate's expiry time, in seconds since the Unix epoch.
pub fn expiry(until: i64, now: Timestamp, limit: i64) -> Option<(Severity, String)> {
    Some(match (until - now.as_second()).div_euclid(86_400) {
        days if days >= limit => return None,
        ..0 => (Severity::Critical, "has expired".to_owned()),
        0 => (Severity::Critical, "expires today".to_owned()),
        1 => (Severity::Warning, "expires in 1 day".to_owned()),
        days => (Severity::Warning, format!("expires in {days} days")),
    })
}

/// Returns alerts for HTTP ingress certificates that expire within `limit` days. `services` pairs each
/// service name with its hostnames.
fn sites(
    state: &State,
    stored: &[StoredCertificate],
    services: &BTreeMap<String, Vec<String>>,
    now: Timestamp,
    limit: i64,
) -> Vec<Alert> {
    let alert = |certificate: &StoredCertificate| {
        let (severity, when) = expiry(certificate.until, now, limit)?;
        // For each name, the reverse proxy serves the certificate that expires last.
        let is_replaced = |name: &str| {
            let later = stored.iter().filter(|other| other.until > certificate.until);
            later.flat_map(|other| &other.names).any(|other| other.eq_ignore_ascii_case(name))
        };
        let hosts: Vec<&str> =
            certificate.names.iter().map(String::as_str).filter(|name| !is_replaced(name)).collect();
        if hosts.is_empty() {
            return None;
        }
        let secret = &certificate.secret;
        let is_affected = |host: &String| certificate.covers(host) && !is_replaced(host.as_str());
        let affected = services.iter().filter(|(_, hosts)| hosts.iter().any(is_affected));
        let users = match Vec::from_iter(affected.map(|(name, _)| name.as_str())).join(", ") {
            names if names.is_empty() => names,
            names => format!(" Affected services: {names}."),
        };
        let alert = Alert::new("CertificateExpires", severity, format!("secret {secret}"))
            .summary(format!("The certificate for {} in secret {secret} {when}.{users}", hosts.join(", ")));
        let Some(renew_at) = certificate.renewed else {
            return Some(alert.advice(
                "Put a new certificate, its chain and its private key into one file, then run `gantry \
                 secret create --label gantry.http.certificate= NAME FILE`",
            ));
        };
        // A short-lived ACME certificate is always close to its expiry.
        if now.as_second() < renew_at {
            return None;
        }
        // When no route uses a host anymore, its secret remains but has no resource and is not renewed.
        let resource = state.resources().all::<Certificate>().find(|it| it.status.secret == *secret)?;
        let host = &resource.metadata.name;
        let advice = format!(
            "The certificate's ACME renewal is overdue. To see why, run `gantry resource inspect \
             certificate {host}`"
        );
        Some(alert.advice(advice).after(RENEWAL_SECS))
    };
    stored.iter().filter_map(alert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_planner::ids::Ids;

    const NOW: Timestamp = Timestamp::UNIX_EPOCH;

    /// Returns a certificate that expires, and is due for renewal, after these numbers of days.
    fn certificate(secret: &str, host: &str, until: i64, renewed: Option<i64>) -> StoredCertificate {
        StoredCertificate {
            secret: secret.to_owned(),
            names: vec![host.to_owned()],
            until: until * 86_400,
            renewed: renewed.map(|days| days * 86_400),
            server: None,
        }
    }

    #[test]
    fn a_site_certificate_raises_an_alert_until_it_is_replaced() {
        let services = ["shop", "blog"].map(|name| (name.to_owned(), vec![format!("{name}.test")])).into();
        let alerts = |stored: &[StoredCertificate]| sites(&State::default(), stored, &services, NOW, 14);
        let old = |days| certificate("old", "shop.test", days, None);
        let soon = alerts(&[old(5), certificate("other", "blog.test", 90, None)]);
        assert_eq!((soon.len(), soon[0].severity), (1, Severity::Warning));
        assert_eq!(
            soon[0].summary,
            "The certificate for shop.test in secret old expires in 5 days. Affected services: shop."
        );
        assert_eq!(alerts(&[old(-1)])[0].severity, Severity::Critical);
        assert_eq!(alerts(&[old(5), certificate("new", "shop.test", 90, None)]), []);
    }

    #[test]
    fn an_acme_certificate_raises_an_alert_only_if_its_renewal_is_overdue() {
        let stored = [
            certificate("overdue", "a.test", 5, Some(-25)),
            certificate("short-lived", "b.test", 5, Some(3)),
            certificate("unused", "c.test", 5, Some(-25)),
        ];
        let (mut state, hosts) =
            (State::default(), ["a.test", "b.test"].map(|host| (host.to_owned(), String::new())).into());
        let mut ids = Ids::new([1; 32]);
        let settings = Certificate { server: "https://acme.test".into(), has_dns_provider: false };
        let (changes, _) = gantry_planner::acme::decide(&state, &hosts, &stored, &settings, &mut ids, NOW);
        state.apply(state.index() + 1, NOW, &changes).unwrap();
        let alerts = sites(&state, &stored, &BTreeMap::new(), NOW, 14);
        assert_eq!(Vec::from_iter(alerts.iter().map(|alert| alert.about.as_str())), ["secret overdue"]);
    }
}
