//! Restart policies and backoff.

use crate::error::{Result, parameter};
use gantry_model::backoff::Backoff;
use gantry_model::container::RestartPolicy;
use std::time::Duration;

const BACKOFF: Backoff = Backoff::from_millis(100, 60_000);
/// Minimum run time after which the backoff resets.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);

/// Inputs to the restart decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RunOutcome {
    /// Exit code of the process.
    pub code: i32,
    /// Whether the container was stopped manually.
    pub by_user: bool,
    /// Number of consecutive restarts so far.
    pub restarts: u32,
    /// Duration of the run.
    pub ran: Duration,
    /// Delay before the previous restart.
    pub last_pause: Option<Duration>,
}

/// Returns the restart delay, or `None` if the container should not be restarted.
pub(crate) fn decide(policy: RestartPolicy, ended: RunOutcome) -> Option<Duration> {
    if ended.by_user || !wants(policy, ended) {
        return None;
    }
    let pause = match ended.last_pause {
        Some(last) if ended.ran < BACKOFF_RESET_AFTER => BACKOFF.after(last),
        _ => BACKOFF.initial,
    };
    Some(pause)
}

fn wants(policy: RestartPolicy, ended: RunOutcome) -> bool {
    match policy {
        RestartPolicy::No => false,
        RestartPolicy::Always | RestartPolicy::UnlessStopped => true,
        RestartPolicy::OnFailure { retries } => ended.code != 0 && (retries == 0 || ended.restarts < retries),
    }
}

/// Returns whether a stopped container should be started when the engine opens.
pub(crate) fn at_open(policy: RestartPolicy, stopped_by_user: bool, was_running: bool, code: i32) -> bool {
    match policy {
        RestartPolicy::No => false,
        RestartPolicy::Always => true,
        RestartPolicy::UnlessStopped => !stopped_by_user,
        RestartPolicy::OnFailure { .. } => was_running && code != 0,
    }
}

/// Rejects a restart policy combined with auto-remove.
pub(crate) fn check(policy: RestartPolicy, auto_remove: bool) -> Result<()> {
    if auto_remove && policy != RestartPolicy::No {
        return Err(parameter("can't create 'AutoRemove' container with restart policy"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ON_FAILURE: RestartPolicy = RestartPolicy::OnFailure { retries: 0 };

    const SHORT: RunOutcome =
        RunOutcome { code: 1, by_user: false, restarts: 0, ran: Duration::from_secs(1), last_pause: None };

    #[test]
    fn the_pause_doubles_to_a_minute_and_starts_over_after_a_good_run() {
        let mut pauses = Vec::new();
        let mut last = None;
        for _ in 0..12 {
            last = decide(RestartPolicy::Always, RunOutcome { last_pause: last, ..SHORT });
            pauses.push(last.unwrap().as_millis());
        }
        assert_eq!(pauses[..4], [100, 200, 400, 800]);
        assert_eq!(pauses[11], 60_000);
        let good = RunOutcome { last_pause: last, ran: Duration::from_secs(11), ..SHORT };
        assert_eq!(decide(RestartPolicy::Always, good), Some(BACKOFF.initial));
    }

    #[test]
    fn policies_decide_as_dockers() {
        assert_eq!(decide(RestartPolicy::No, SHORT), None);
        assert_eq!(decide(RestartPolicy::Always, RunOutcome { by_user: true, ..SHORT }), None);
        assert_eq!(decide(ON_FAILURE, RunOutcome { code: 0, ..SHORT }), None);
        assert!(
            decide(RestartPolicy::OnFailure { retries: 2 }, RunOutcome { restarts: 1, ..SHORT }).is_some()
        );
        assert_eq!(
            decide(RestartPolicy::OnFailure { retries: 2 }, RunOutcome { restarts: 2, ..SHORT }),
            None
        );
        assert!(at_open(RestartPolicy::Always, true, false, 0));
        assert!(!at_open(RestartPolicy::UnlessStopped, true, false, 0));
        assert!(at_open(RestartPolicy::UnlessStopped, false, true, 0));
    }

    #[test]
    fn what_removes_itself_is_not_started_again() {
        assert!(check(RestartPolicy::Always, true).is_err() && check(ON_FAILURE, true).is_err());
        assert!(check(RestartPolicy::No, true).is_ok() && check(RestartPolicy::Always, false).is_ok());
    }
}
