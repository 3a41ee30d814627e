//! The state machine of a container: which steps are possible in each state, and where they lead.
//!
//! ```text
//!            start            pause
//! created ──────────► running ──────► paused
//!    │  ▲               │  ▲ ◄──────── │ unpause
//!    │  └ start failed  │  │           │
//!    │            exit  │  │ start     │ exit
//!    │                  ▼  │           ▼
//!    │                exited ◄─────────┘
//!    │                  │  ▲
//!    │   exit, restart  ▼  │ give up / stop
//!    │               restarting ──start──► running
//!    └────► removing ◄──┘        (remove from created, exited, restarting, dead)
//!              │ removal failed
//!              ▼
//!            dead
//! ```

use gantry_model::container::ContainerStatus as Status;

/// An event that triggers a state transition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step {
    /// The process started.
    Started,
    /// The process failed to start.
    StartFailed,
    /// The process exited and will not be restarted.
    Exited,
    /// The process exited and will be restarted.
    ExitedToRestart,
    /// A pending restart was canceled.
    GaveUp,
    /// The container was paused.
    Paused,
    /// The container was unpaused.
    Unpaused,
    /// Removal started.
    Remove,
    /// Removal failed partway through.
    RemoveFailed,
}

/// Returns the state after `step`, or `None` if the transition is not allowed.
pub(crate) fn next(status: Status, step: Step) -> Option<Status> {
    Some(match (status, step) {
        (Status::Created | Status::Exited | Status::Restarting, Step::Started) => Status::Running,
        // A container that has never run stays "created". Any other container returns to "exited".
        (Status::Created, Step::StartFailed) => Status::Created,
        (Status::Exited | Status::Restarting, Step::StartFailed) => Status::Exited,
        (Status::Running | Status::Paused, Step::Exited) => Status::Exited,
        (Status::Running | Status::Paused, Step::ExitedToRestart) => Status::Restarting,
        // A failed restart is retried.
        (Status::Restarting, Step::ExitedToRestart) => Status::Restarting,
        (Status::Restarting, Step::GaveUp | Step::Exited) => Status::Exited,
        (Status::Running, Step::Paused) => Status::Paused,
        (Status::Paused, Step::Unpaused) => Status::Running,
        (Status::Created | Status::Exited | Status::Restarting | Status::Dead, Step::Remove) => {
            Status::Removing
        }
        (Status::Removing, Step::RemoveFailed) => Status::Dead,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const STATUSES: [Status; 7] = [
        Status::Created,
        Status::Running,
        Status::Paused,
        Status::Restarting,
        Status::Removing,
        Status::Exited,
        Status::Dead,
    ];

    #[test]
    fn the_transition_table_is_this() {
        use Status::{Created, Dead, Exited, Paused, Removing, Restarting, Running};
        let table: [(Step, [Option<Status>; 7]); 9] = [
            (Step::Started, [Some(Running), None, None, Some(Running), None, Some(Running), None]),
            (Step::StartFailed, [Some(Created), None, None, Some(Exited), None, Some(Exited), None]),
            (Step::Exited, [None, Some(Exited), Some(Exited), Some(Exited), None, None, None]),
            (
                Step::ExitedToRestart,
                [None, Some(Restarting), Some(Restarting), Some(Restarting), None, None, None],
            ),
            (Step::GaveUp, [None, None, None, Some(Exited), None, None, None]),
            (Step::Paused, [None, Some(Paused), None, None, None, None, None]),
            (Step::Unpaused, [None, None, Some(Running), None, None, None, None]),
            (
                Step::Remove,
                [Some(Removing), None, None, Some(Removing), None, Some(Removing), Some(Removing)],
            ),
            (Step::RemoveFailed, [None, None, None, None, Some(Dead), None, None]),
        ];
        for (step, row) in table {
            for (status, expected) in STATUSES.into_iter().zip(row) {
                assert_eq!(next(status, step), expected, "{status:?} {step:?}");
            }
        }
    }
}
