//! Certificates that the cluster orders from an ACME server.

use crate::{FieldError, Metadata, Resource, from_value};
use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// Delay after the first failed order. It quadruples with each further failure.
const INITIAL_BACKOFF: SignedDuration = SignedDuration::from_mins(1);
const MAX_BACKOFF: SignedDuration = SignedDuration::from_hours(12);

/// An ACME certificate for one hostname. The resource is named after the hostname.
///
/// The ACME controller creates this resource for each hostname that is not covered by a user-supplied
/// certificate. The certificate chain and key are stored in a secret. The spec holds the leader's ACME
/// settings.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Certificate {
    /// The URL of the ACME server's directory. Empty if ACME is not configured.
    pub server: String,
    /// Whether a DNS provider is configured for DNS-01 challenges, which wildcard certificates require.
    #[serde(default)]
    pub has_dns_provider: bool,
}

/// A TXT record that answers a DNS-01 challenge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ChallengeRecord {
    /// Fully qualified name of the record, with a trailing dot.
    pub name: String,
    /// Text of the record.
    pub value: String,
    /// When the record was created.
    #[schemars(with = "gantry_model::time::Time")]
    pub created_at: Timestamp,
}

/// The state of a certificate and of its orders.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct CertificateStatus {
    /// Name of the secret that holds the certificate chain and key. Empty until the first order succeeds.
    pub secret: String,
    /// When the certificate expires.
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub not_after: Option<Timestamp>,
    /// Number of consecutive failed orders.
    pub failures: u32,
    /// Error message of the last failed order.
    pub error: String,
    /// Earliest time for the next order.
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub retry_at: Option<Timestamp>,
    /// DNS-01 challenge records that have yet to be removed.
    pub challenge_records: Vec<ChallengeRecord>,
    /// The owner whose `certificates` quota applies to the first order. Empty if no quota applies.
    pub quota_owner: String,
    /// When the quota allowed the first order. Unset while the hostname waits for the quota.
    #[schemars(with = "Option<gantry_model::time::Time>")]
    pub admitted_at: Option<Timestamp>,
}

impl CertificateStatus {
    /// Returns whether the owner's quota holds back the first order.
    pub fn waits_for_quota(&self) -> bool {
        !self.quota_owner.is_empty() && self.admitted_at.is_none()
    }

    /// Records a failed order and backs off before the next attempt.
    pub fn record_failure(&mut self, error: String, now: Timestamp) {
        let factor = 4_i32.saturating_pow(self.failures);
        self.retry_at = now.checked_add(INITIAL_BACKOFF.saturating_mul(factor).min(MAX_BACKOFF)).ok();
        (self.failures, self.error) = (self.failures.saturating_add(1), error);
    }
}

impl Resource for Certificate {
    const KIND: &'static str = "certificate";
    const DESCRIPTION: &'static str = "TLS certificates that are ordered from an ACME server";
    // Resource names reveal the hostnames of all teams.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::System;
    type Spec = Self;
    type Status = CertificateStatus;

    fn parse(_: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        from_value(spec)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_fails_is_tried_less_and_less_often() {
        let (mut status, now) = (CertificateStatus::default(), Timestamp::UNIX_EPOCH);
        for seconds in [60, 240, 960, 3840, 15_360, 43_200, 43_200] {
            status.record_failure("it refuses".into(), now);
            assert_eq!(status.retry_at, Some(now + SignedDuration::from_secs(seconds)));
        }
        assert_eq!((status.failures, status.error.as_str()), (7, "it refuses"));
    }
}
