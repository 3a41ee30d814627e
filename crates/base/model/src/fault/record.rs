//! A fault's event log and the report derived from it.

use super::Fault;
use super::settings::percent;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Request statistics.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RequestCounts {
    /// Total number of requests.
    pub count: u64,
    /// Number of failed requests. A request fails if it gets no response or a status of 500 or higher. For
    /// probes, a 4xx status also counts as a failure.
    pub failed: u64,
    /// Sum of all response times, in seconds.
    pub seconds: f64,
    /// Longest response time, in seconds. Measured only for probes.
    pub slowest: f64,
}

impl RequestCounts {
    /// Merges `other` into these statistics.
    pub fn add(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.failed = self.failed.saturating_add(other.failed);
        self.seconds += other.seconds;
        self.slowest = self.slowest.max(other.slowest);
    }

    /// Returns the increase since the earlier sample `before`. If the request count has decreased, the
    /// counters are assumed to have been reset and `self` is returned unchanged.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        let Some(count) = self.count.checked_sub(before.count) else { return self };
        let seconds = (self.seconds - before.seconds).max(0.0);
        Self { count, failed: self.failed.saturating_sub(before.failed), seconds, slowest: 0.0 }
    }

    /// Returns the fraction of requests that failed.
    pub fn failed_share(&self) -> f64 {
        self.failed as f64 / self.count.max(1) as f64
    }

    /// Formats the failure rate as a percentage rounded to two decimals. If any request failed, the result is
    /// at least `0.01%`.
    pub fn failed_percent(&self) -> String {
        percent((self.failed_share() * 1e4).round().max(f64::from(self.failed > 0)) / 1e4)
    }
}

/// An action or observation recorded during a fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "What", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum FaultEvent {
    /// An injection started.
    Began {
        /// Round number.
        round: u64,
        /// Name of the affected container or node.
        victim: String,
        /// Description of the effect and the mechanism used.
        detail: String,
    },
    /// An injection has ended.
    Ended {
        /// Name of the affected container or node.
        victim: String,
        /// Reason the injection ended.
        detail: String,
    },
    /// An injection failed to start or failed while active.
    Failed {
        /// Name of the targeted container or node.
        victim: String,
        /// Error message.
        detail: String,
    },
    /// No container or node has been selected yet in the current injection round.
    HeldBack {
        /// Round number.
        round: u64,
        /// Reason why no container or node could be selected.
        detail: String,
    },
    /// This node is the leader and has started monitoring health and requests. During a leader election, no
    /// node does this monitoring.
    Watching,
    /// A probe failed with a new error. Repeated errors from the same probe are not recorded.
    ProbeFailed {
        /// Probe name.
        subject: String,
        /// Error message.
        detail: String,
    },
    /// The fault was stopped by a user.
    Stopped,
    /// The fault has finished, and its request counts are final.
    Closed,
    /// The number of healthy containers in a service changed.
    Health {
        /// Name of the service or standalone container.
        subject: String,
        /// Number of healthy containers.
        healthy: u64,
        /// Desired number of containers.
        desired: u64,
    },
    /// A sample of request statistics.
    Requests {
        /// Name of the probe or HTTP ingress service.
        subject: String,
        /// Whether the sample was taken during a round of fault injection.
        in_round: bool,
        /// Request counts and response times.
        tally: RequestCounts,
    },
}

/// An entry in a fault's event log.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "FaultRecordEntry")]
pub struct Entry {
    /// Time of the event. The node that recorded the event took the time from its own estimate of the cluster
    /// clock.
    #[schemars(with = "crate::time::Time")]
    pub time: Timestamp,
    /// Hostname of the node that recorded the event.
    pub node: String,
    /// Event type and details.
    #[serde(flatten)]
    pub what: FaultEvent,
}

/// Request statistics for one probe or service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RequestRow {
    /// Name of the probe or HTTP ingress service.
    pub subject: String,
    /// Requests made during rounds.
    pub in_rounds: RequestCounts,
    /// Requests made outside the rounds of fault injection.
    pub otherwise: RequestCounts,
}

/// The health of one service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthRow {
    /// Name of the service or standalone container.
    pub subject: String,
    /// Desired number of healthy containers.
    pub desired: u64,
    /// Lowest observed number of healthy containers.
    pub lowest: u64,
    /// Final number of healthy containers.
    pub last: u64,
    /// Total time during which fewer containers were healthy than desired, in seconds.
    pub seconds_short: f64,
}

/// A report of a fault's injections and their observed impact.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "FaultReport")]
pub struct Report {
    /// The fault that the report covers.
    pub fault: Fault,
    /// Event log, oldest first, excluding request samples.
    pub entries: Vec<Entry>,
    /// Aggregated request statistics.
    pub requests: Vec<RequestRow>,
    /// Health of the targeted services and containers.
    pub health: Vec<HealthRow>,
    /// One message for each unmet expectation.
    pub unmet: Vec<String>,
    /// Explanations for missing parts of the event log.
    pub warnings: Vec<String>,
}
