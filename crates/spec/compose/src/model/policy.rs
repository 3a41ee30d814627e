//! Restart and pull policies.

use crate::model::text::Text;
use std::fmt;
use std::time::Duration;

/// Container restart policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// Never restart.
    No,
    /// Always restart, including when the daemon starts.
    Always,
    /// Restart after a failure, with an optional retry limit.
    OnFailure(Option<u32>),
    /// Restart unless stopped by a user.
    UnlessStopped,
}

impl fmt::Display for Restart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Restart::No => f.write_str("no"),
            Restart::Always => f.write_str("always"),
            Restart::OnFailure(None) => f.write_str("on-failure"),
            Restart::OnFailure(Some(most)) => write!(f, "on-failure:{most}"),
            Restart::UnlessStopped => f.write_str("unless-stopped"),
        }
    }
}

impl Text for Restart {
    const EXPECTED: &'static str = "no, always, on-failure, on-failure:TIMES or unless-stopped";

    fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "no" => Restart::No,
            "always" => Restart::Always,
            "on-failure" => Restart::OnFailure(None),
            "unless-stopped" => Restart::UnlessStopped,
            _ => Restart::OnFailure(Some(text.strip_prefix("on-failure:")?.parse().ok()?)),
        })
    }
}

/// Policy for pulling or building a service's image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PullPolicy {
    /// Always pull the image.
    Always,
    /// Use only a local image.
    Never,
    /// Pull the image if it is not available locally.
    Missing,
    /// Always build the image.
    Build,
    /// Pull the image again periodically.
    Refresh {
        /// Maximum age before the image is pulled again.
        age: Duration,
        /// The policy as written in the Compose file, such as `daily` or `every_12h`.
        written: String,
    },
}

impl fmt::Display for PullPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            PullPolicy::Always => "always",
            PullPolicy::Never => "never",
            PullPolicy::Missing => "missing",
            PullPolicy::Build => "build",
            PullPolicy::Refresh { written, .. } => written,
        })
    }
}

impl Text for PullPolicy {
    const EXPECTED: &'static str = "always, never, missing, build, daily, weekly or every_TIME";

    fn parse(text: &str) -> Option<Self> {
        const DAY: Duration = Duration::from_secs(86_400);
        let age = match text {
            "always" => return Some(PullPolicy::Always),
            "never" => return Some(PullPolicy::Never),
            "missing" | "if_not_present" => return Some(PullPolicy::Missing),
            "build" => return Some(PullPolicy::Build),
            "refresh" | "daily" => DAY,
            "weekly" => 7 * DAY,
            _ => crate::duration::parse(text.strip_prefix("every_")?)?,
        };
        Some(PullPolicy::Refresh { age, written: text.to_owned() })
    }
}
