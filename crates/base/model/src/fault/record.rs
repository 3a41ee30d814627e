//! The record of a fault, and the report that is made of it.

use super::Fault;
use super::settings::percent;
use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Counted requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RequestCounts {
    /// All of them.
    pub count: u64,
    /// Those without an answer, or with a status from 500 on. For probes, from 400 on.
    pub failed: u64,
    /// How long all took together, in seconds.
    pub seconds: f64,
    /// How long the slowest took, in seconds. Only probes know it.
    pub slowest: f64,
}

impl RequestCounts {
    /// Adds other requests.
    pub fn add(&mut self, other: Self) {
        self.count = self.count.saturating_add(other.count);
        self.failed = self.failed.saturating_add(other.failed);
        self.seconds += other.seconds;
        self.slowest = self.slowest.max(other.slowest);
    }

    /// What a counter has gained. One that is lower has begun anew.
    #[must_use]
    pub fn since(self, before: Self) -> Self {
        let Some(count) = self.count.checked_sub(before.count) else { return self };
        let seconds = (self.seconds - before.seconds).max(0.0);
        Self { count, failed: self.failed.saturating_sub(before.failed), seconds, slowest: 0.0 }
    }

    /// The part that failed.
    pub fn failed_share(&self) -> f64 {
        self.failed as f64 / self.count.max(1) as f64
    }

    /// The same as a percentage, to a hundredth. It is 0% only if none failed.
    pub fn failed_percent(&self) -> String {
        percent((self.failed_share() * 1e4).round().max(f64::from(self.failed > 0)) / 1e4)
    }
}

/// Something that a fault has done or seen.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "What", rename_all = "kebab-case", rename_all_fields = "PascalCase")]
pub enum FaultEvent {
    /// An injection has begun.
    Began {
        /// Its round.
        round: u64,
        /// Who is hit.
        victim: String,
        /// What is done, and by what means.
        detail: String,
    },
    /// An injection has ended.
    Ended {
        /// Who was hit.
        victim: String,
        /// Why.
        detail: String,
    },
    /// An injection could not begin, or broke.
    Failed {
        /// Who should have been hit.
        victim: String,
        /// Why.
        detail: String,
    },
    /// Nobody was hit in a round so far.
    HeldBack {
        /// The round.
        round: u64,
        /// Why.
        detail: String,
    },
    /// This node leads, and counts health and requests from now on. Nobody does that during an election.
    Watching,
    /// A probe has failed for a reason for the first time.
    ProbeFailed {
        /// The probe.
        subject: String,
        /// Why.
        detail: String,
    },
    /// The stop button was pressed.
    Stopped,
    /// The fault is over, and its last requests are counted.
    Closed,
    /// The number of a service's healthy containers has changed.
    Health {
        /// The service, or a container outside services.
        subject: String,
        /// So many are healthy.
        healthy: u64,
        /// So many should be.
        desired: u64,
    },
    /// Requests were counted.
    Requests {
        /// A probe, or a service behind the front door.
        subject: String,
        /// Whether that was during a round.
        in_round: bool,
        /// What became of them.
        tally: RequestCounts,
    },
}

/// One line of the record.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
#[schemars(rename = "FaultRecordEntry")]
pub struct Entry {
    /// When, in the cluster's time as far as the node knows it.
    #[schemars(with = "crate::time::Time")]
    pub time: Timestamp,
    /// The host name of the node that has noted it.
    pub node: String,
    /// What.
    #[serde(flatten)]
    pub what: FaultEvent,
}

/// The requests of one subject.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct RequestRow {
    /// A probe, or a service behind the front door.
    pub subject: String,
    /// During the rounds.
    pub in_rounds: RequestCounts,
    /// Before, between and after them.
    pub otherwise: RequestCounts,
}

/// The health of one service.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthRow {
    /// The service, or a container outside services.
    pub subject: String,
    /// So many containers should be healthy.
    pub desired: u64,
    /// The fewest that were.
    pub lowest: u64,
    /// So many were at the end.
    pub last: u64,
    /// For how long some were missing, in seconds.
    pub seconds_short: f64,
}

/// What a fault has done, and what happened meanwhile.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
#[schemars(rename = "FaultReport")]
pub struct Report {
    /// The fault.
    pub fault: Fault,
    /// The record without the counts of requests, oldest first.
    pub entries: Vec<Entry>,
    /// Those counts, added up.
    pub requests: Vec<RequestRow>,
    /// The health of what the fault aims at.
    pub health: Vec<HealthRow>,
    /// What did not go as expected, a sentence each.
    pub unmet: Vec<String>,
    /// Why a part of the record is missing.
    pub warnings: Vec<String>,
}
