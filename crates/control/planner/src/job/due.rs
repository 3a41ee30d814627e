//! The runs that the clock asks for. The record of a job has its next time, so a job costs nothing until then.

use super::{Job, MAX_OPEN_RUNS};
use crate::draft::Draft;
use crate::schedule::{self, ScheduleError, Timetable, UnknownZone};
use crate::state::State;
use gantry_model::job::{Cause, JobRecord, JobSpec, Missed, PREFIX, RunState};
use gantry_model::service::Service;
use jiff::{SignedDuration, Timestamp};
use std::sync::Arc;

/// A clock that goes back by more was wrong before, and the job does not wait for it. cron(8) has the same limit.
pub(crate) const CLOCK_JUMP_THRESHOLD: SignedDuration = SignedDuration::from_hours(3);

/// Why the labels of a job are not a valid timetable.
#[derive(Debug, thiserror::Error)]
pub enum TimetableError {
    /// The time zone does not exist.
    #[error("label {PREFIX}zone: {0}")]
    Zone(UnknownZone),
    /// The schedule is invalid.
    #[error("label {PREFIX}schedule: {0}")]
    Schedule(ScheduleError),
}

/// The times of a job. Intervals count from `origin`.
pub fn timetable(spec: &JobSpec, origin: Timestamp) -> Result<Timetable, TimetableError> {
    let zone = schedule::zone(&spec.zone).map_err(TimetableError::Zone)?;
    Timetable::parse(&spec.schedule, &zone, origin).map_err(TimetableError::Schedule)
}

/// Returns the jobs whose next time could not be computed because their schedule or time zone does not parse.
///
/// Schedules are not parsed with the other labels: the stored next time lets a manager start without parsing any.
pub fn invalid_schedules(state: &State) -> impl Iterator<Item = (&Arc<Service>, String)> {
    state.jobs().iter().filter(|record| record.planned.is_none()).filter_map(|record| {
        let error = timetable(state.labels(&record.id).valid_job()?, record.until).err()?;
        Some((state.service(&record.id)?, error.to_string()))
    })
}

/// Makes the runs whose time has come, and notes the next time.
pub(super) fn follow_clock(draft: &mut Draft<'_>, job: &Job<'_>) {
    let (now, service) = (draft.now.timestamp(), job.service);
    let JobRecord { paused, mut until, mut reached, mut next, planned, .. } = job.record(&draft.state);
    let is_due = |next: Option<Timestamp>| next.is_some_and(|next| next <= now);
    let was_wrong = until.duration_since(now) > CLOCK_JUMP_THRESHOLD;
    if is_due(next) || was_wrong || planned != Some(service.spec_since) {
        let origin = service.created_at.unwrap_or(draft.now).timestamp();
        // This manager may lack a zone that another one had. Then the job is late, and is named so.
        let Ok(times) = timetable(&job.spec, origin) else {
            // `invalid_schedules` finds the job by this.
            return draft.put_job(JobRecord { planned: None, ..job.record(&draft.state) });
        };
        let changed = service.updated_at.unwrap_or(draft.now).timestamp().min(now);
        if let Some(earlier) = reached.take_if(|reached| *reached <= now) {
            until = until.max(earlier);
        }
        if was_wrong {
            (reached, until) = (Some(until), now);
        } else if planned != Some(service.spec_since) {
            // New times count from the change on, but a run that was due before it is not lost.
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
    // A time that is still due waits for the end of a run.
    if let Some(next) = next.filter(|next| *next > now) {
        draft.wake(next.into());
    }
}

/// Makes the runs after a time. Returns the last time that is dealt with.
fn make_runs(draft: &mut Draft<'_>, job: &Job<'_>, times: &Timetable, mut until: Timestamp) -> Timestamp {
    let now = draft.now.timestamp();
    let capacity = MAX_OPEN_RUNS.saturating_sub(job.busy(&draft.state).len());
    let Some(last) = last_between(times, until, now).filter(|_| capacity > 0) else { return until };
    let too_late = now.checked_sub(job.spec.deadline).unwrap_or(Timestamp::MIN);
    let dropped = match job.spec.missed {
        Missed::All => too_late,
        Missed::Last | Missed::Drop => too_late.max(last - SignedDuration::from_nanos(1)),
    };
    if let (Some(first), Some(end)) = (times.next(until), last_between(times, until, dropped)) {
        // One record stands for all of them, however long the managers were away.
        let more = if end == first { String::new() } else { format!(", nor the later ones up to {end:.0}") };
        let reason = format!("the managers could not start it in time{more}");
        let run = job.new_run(draft, Cause::Schedule, first);
        if end == last || job.spec.missed != Missed::Last {
            job.end(draft, run, RunState::Missed, reason);
        } else {
            job.skip(draft, run, format!("{reason}; the next run makes up for that"));
        }
        until = end;
    }
    // Only a run that had started by a time is in its way. So runs that are made up for wait for each other.
    let busy_since = job.busy(&draft.state).iter().filter_map(|run| run.started_at).min();
    let obstacle = job.obstacle(&draft.state).zip(busy_since);
    let coming = std::iter::successors(times.next(until), |due| times.next(*due));
    for due in coming.take_while(|due| *due <= now).take(capacity) {
        let run = job.new_run(draft, Cause::Schedule, due);
        match &obstacle {
            Some((reason, since)) if *since <= due => job.skip(draft, run, reason.clone()),
            _ => job.admit(draft, run),
        }
        until = due;
    }
    until
}

/// The last time after one moment that is not after another. The span is halved, because it may hold millions of times.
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
