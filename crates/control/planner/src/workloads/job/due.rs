//! Creates scheduled runs. The job record stores the next scheduled time, so an idle job needs no work until
//! then.

use super::{Job, MAX_OPEN_RUNS};
use crate::draft::Draft;
use crate::schedule::{self, ScheduleError, Timetable, UnknownZone};
use crate::state::State;
use gantry_model::job::{Cause, JobRecord, JobSpec, Missed, PREFIX, RunState};
use gantry_model::service::Service;
use jiff::{SignedDuration, Timestamp};
use std::sync::Arc;

/// If the clock jumps backward by more than this, the jump is treated as a clock correction and scheduling
/// resumes from the new time. Matches cron(8).
pub(crate) const CLOCK_JUMP_THRESHOLD: SignedDuration = SignedDuration::from_hours(3);

/// An error in a job's schedule labels.
#[derive(Debug, thiserror::Error)]
pub enum TimetableError {
    /// The time zone does not exist.
    #[error("label {PREFIX}zone: {0}")]
    Zone(UnknownZone),
    /// The schedule is invalid.
    #[error("label {PREFIX}schedule: {0}")]
    Schedule(ScheduleError),
}

/// Parses a job's timetable. Intervals are measured from `origin`.
///
/// # Errors
///
/// Fails if the time zone is unknown or the schedule is invalid.
pub fn timetable(spec: &JobSpec, origin: Timestamp) -> Result<Timetable, TimetableError> {
    let zone = schedule::zone(&spec.zone).map_err(TimetableError::Zone)?;
    Timetable::parse(&spec.schedule, &zone, origin).map_err(TimetableError::Schedule)
}

/// Returns the jobs whose next run time cannot be computed because of an invalid schedule or time zone.
///
/// Schedules are parsed separately from other labels. The next run time is stored, so a manager can start
/// without parsing any schedules.
pub fn invalid_schedules(state: &State) -> impl Iterator<Item = (&Arc<Service>, String)> {
    state.jobs().iter().filter(|record| record.planned.is_none()).filter_map(|record| {
        let error = timetable(state.settings(&record.id).valid_job()?, record.until).err()?;
        Some((state.service(&record.id)?, error.to_string()))
    })
}

/// Creates the runs that are due and records the next scheduled time.
pub(super) fn follow_clock(draft: &mut Draft<'_>, job: &Job<'_>) {
    let (now, service) = (draft.now.timestamp(), job.service);
    let JobRecord { paused, mut until, mut reached, mut next, planned, .. } = job.record(&draft.state);
    let is_due = |next: Option<Timestamp>| next.is_some_and(|next| next <= now);
    let was_wrong = until.duration_since(now) > CLOCK_JUMP_THRESHOLD;
    if is_due(next) || was_wrong || planned != Some(service.spec_since) {
        let origin = service.created_at.unwrap_or(draft.now).timestamp();
        // This manager may lack a time zone that another one has. The job is then reported as late.
        let Ok(times) = timetable(&job.spec, origin) else {
            // `invalid_schedules` looks for `planned: None`.
            return draft.put_job(JobRecord { planned: None, ..job.record(&draft.state) });
        };
        let changed = service.updated_at.unwrap_or(draft.now).timestamp().min(now);
        if let Some(earlier) = reached.take_if(|reached| *reached <= now) {
            until = until.max(earlier);
        }
        if was_wrong {
            (reached, until) = (Some(until), now);
        } else if planned != Some(service.spec_since) {
            // A new schedule applies from the time of the change, but must not drop a run that was already
            // due.
            let owed = next.map_or(changed, |next| next - SignedDuration::from_nanos(1));
            until = until.max(changed.min(owed));
        }
        next = None;
        if !paused && !job.spec.is_stopped() {
            until = make_runs(draft, job, &times, until);
            next = times.next(until);
        }
        draft.put_job(JobRecord {
            until,
            reached,
            next,
            planned: Some(service.spec_since),
            ..job.record(&draft.state)
        });
    }
    // An overdue time needs no wakeup, because it is waiting for a run to finish.
    if let Some(next) = next.filter(|next| *next > now) {
        draft.wake(next.into());
    }
}

/// Creates the runs whose scheduled times lie between `until` and now. `until` is the last scheduled time
/// that was already handled. Returns the value to use as `until` in the next call.
fn make_runs(draft: &mut Draft<'_>, job: &Job<'_>, times: &Timetable, mut until: Timestamp) -> Timestamp {
    let now = draft.now.timestamp();
    let capacity = MAX_OPEN_RUNS.saturating_sub(job.busy(&draft.state).len());
    let Some(last) = last_between(times, until, now).filter(|_| capacity > 0) else { return until };
    let too_late = now.checked_sub(job.spec.deadline).unwrap_or(Timestamp::MIN);
    let dropped = match job.spec.missed {
        Missed::All => too_late,
        Missed::Once => last - SignedDuration::from_nanos(1),
        Missed::Last | Missed::Drop => too_late.max(last - SignedDuration::from_nanos(1)),
    };
    if let (Some(first), Some(end)) = (times.next(until), last_between(times, until, dropped)) {
        // Record all missed times as one run, however long the outage lasted.
        let more = if end == first {
            String::new()
        } else {
            format!(" (the later runs up to {end:.0} were missed for the same reason)")
        };
        let reason = format!("the managers could not start the run in time{more}");
        let run = job.new_run(draft, Cause::Schedule, first);
        if end == last || !matches!(job.spec.missed, Missed::Last | Missed::Once) {
            job.end(draft, run, RunState::Missed, reason);
        } else {
            job.skip(draft, run, format!("{reason}; the next run will catch up"));
        }
        until = end;
    }
    // Only a run that started before the scheduled time counts as overlapping, so catch-up runs queue instead
    // of being skipped.
    let busy_since = job.busy(&draft.state).iter().filter_map(|run| run.started_at).min();
    let obstacle = job.obstacle(&draft.state).zip(busy_since);
    let coming = std::iter::successors(times.next(until), |due| times.next(*due));
    for due in coming.take_while(|due| *due <= now).take(capacity) {
        let mut run = job.new_run(draft, Cause::Schedule, due);
        if job.spec.missed == Missed::Once {
            run.ready_at = now;
        }
        match &obstacle {
            Some((reason, since)) if *since <= due => job.skip(draft, run, reason.clone()),
            _ => job.admit(draft, run),
        }
        until = due;
    }
    until
}

/// Returns the last scheduled time `t` for which `after < t <= limit`. Uses binary search because the range
/// can contain millions of scheduled times.
fn last_between(times: &Timetable, after: Timestamp, mut limit: Timestamp) -> Option<Timestamp> {
    let within = |after, limit| times.next(after).filter(|next| *next <= limit);
    let mut last = within(after, limit)?;
    while let Some(next) = within(last, limit) {
        let middle = next + limit.duration_since(next) / 2;
        match within(middle, limit) {
            Some(later) => last = later,
            None => (last, limit) = (next, middle),
        }
    }
    Some(last)
}
