//! Policies of a service: when it is restarted, and when its image is pulled.

use crate::model::text::Text;
use std::fmt;
use std::time::Duration;

/// When a container starts again after its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restart {
    /// Never.
    No,
    /// Always, and when the engine starts.
    Always,
    /// After a failure, at most so many times.
    OnFailure(Option<u32>),
    /// Always, unless a user stopped it.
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

/// When the image of a service is pulled or built.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PullPolicy {
    /// Pulled each time.
    Always,
    /// Only what is there is used.
    Never,
    /// Pulled if it is not there.
    Missing,
    /// Built each time.
    Build,
    /// Pulled again after some time.
    Refresh {
        /// The image's greatest age.
        age: Duration,
        /// The policy as it is written: `daily`, `every_12h`.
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
