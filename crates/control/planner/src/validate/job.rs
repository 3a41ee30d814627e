//! Checks of jobs and singletons.

use super::{ValidationError, spec};
use crate::job::{TimetableError, find_cycle, leaders, timetable};
use crate::state::State;
use gantry_model::job::{self, JobSpec, Overlap, PREFIX, ResidentTrigger, SINGLETON_LABEL};
use gantry_model::service::{PublishMode, Service, ServiceSpec, UpdateOrder};
use gantry_model::{duration, function, http_ingress};
use jiff::Timestamp;

/// The most attempts that a run may ask for.
const MAX_ATTEMPTS: usize = 10_000;
/// A job is refused if so many runs may become due during one.
const MAX_OVERLAPPING_RUNS: u32 = 30;

/// Checks the labels of jobs and singletons, and writes into the template what the nodes must know of them.
pub(super) fn check(state: &State, wanted: &mut ServiceSpec) -> Result<(), ValidationError> {
    wanted.task_template.singleton = job::is_singleton(wanted).or_else(spec)?;
    let mut configs = wanted.update_config.iter().chain(&wanted.rollback_config);
    if wanted.task_template.singleton && configs.any(|config| config.order() == UpdateOrder::StartFirst) {
        return spec(format!(
            "label {SINGLETON_LABEL}: a singleton can't be updated in the order start-first"
        ));
    }
    let Some(job) = JobSpec::from_service(wanted).or_else(spec)? else { return Ok(()) };
    if let Some(way) = find_cycle(&wanted.name, &leaders(state, &wanted.name, &job)) {
        return spec(format!(
            "label {PREFIX}after: the jobs would wait in a circle: {}",
            way.join(" after ")
        ));
    }
    if job.singleton && job.overlap == Overlap::Allow {
        return spec(format!("label {PREFIX}overlap: the runs of a singleton can't overlap"));
    }
    if job.shards.len() * (job.retries + 1) > MAX_ATTEMPTS {
        return spec(format!(
            "label {PREFIX}retries: all shards together may have {MAX_ATTEMPTS} attempts at most"
        ));
    }
    check_kind(wanted, &job)?;
    if let Some(container) = &mut wanted.task_template.container_spec {
        container.open_stdin |= job.resident == Some(ResidentTrigger::Stdin);
    }
    Ok(())
}

/// Refuses what the containers of such a job can't do.
fn check_kind(wanted: &ServiceSpec, job: &JobSpec) -> Result<(), ValidationError> {
    let is_meshed = wanted.ports().iter().any(|port| port.publish_mode == PublishMode::Ingress);
    match job.resident {
        _ if http_ingress::is_scaled(wanted)
            || http_ingress::all_labels(wanted).any(|(key, _)| function::is_label(key)) =>
        {
            spec("a job can neither be a function nor be scaled by its load")
        }
        None if is_meshed || http_ingress::uses_http_ingress(wanted) => spec(format!(
            "a job without label {PREFIX}resident has no container between its runs, so it can have neither a host name nor a port in the routing mesh"
        )),
        Some(_) if wanted.task_template.log_driver.as_ref().is_some_and(|driver| driver.name == "none") => {
            spec(format!(
                "label {PREFIX}resident: the output of a call is read from the log, so the log driver can't be none"
            ))
        }
        Some(_) if wanted.mode.is_job() => {
            spec(format!("label {PREFIX}resident: its containers stay, so the mode can't be {}", wanted.mode))
        }
        _ => Ok(()),
    }
}

/// Checks the times of a checked specification, if it is that of a job.
pub fn job_times(
    wanted: &ServiceSpec,
    existing: Option<&Service>,
    now: Timestamp,
) -> Result<(), ValidationError> {
    let Some(job) = JobSpec::from_service(wanted).or_else(spec)? else { return Ok(()) };
    let times = timetable(&job, now).or_else(spec)?;
    // A job whose only date is past can still be changed.
    let old = existing.and_then(|service| JobSpec::from_service(&service.spec).ok()?);
    if old.is_none_or(|old| old.schedule != job.schedule) {
        times.check(now).map_err(TimetableError::Schedule).or_else(spec)?;
    }
    let is_said =
        http_ingress::all_labels(wanted).any(|(key, _)| key.strip_prefix(PREFIX) == Some("overlap"));
    if job.timeout.is_zero() || is_said && matches!(job.overlap, Overlap::Skip | Overlap::Replace) {
        return Ok(());
    }
    match times.usual_gap(now).filter(|gap| job.timeout >= gap.saturating_mul(MAX_OVERLAPPING_RUNS)) {
        Some(gap) => spec(format!(
            "label {PREFIX}timeout: a run may take {}, but the schedule has one every {}; if most of them may be left out, say so with label {PREFIX}overlap=skip",
            duration::format(job.timeout),
            duration::format(gap)
        )),
        None => Ok(()),
    }
}

/// Warnings about a job that will not run.
pub(super) fn warnings(state: &State, wanted: &ServiceSpec) -> Vec<String> {
    let Ok(Some(job)) = JobSpec::from_service(wanted) else { return Vec::new() };
    let absent = job.after.iter().filter(|leader| crate::job::is_absent(state, &leader.job));
    let absent = absent.map(|leader| format!("label {PREFIX}after: there is no job {} yet", leader.job));
    absent.chain(job.is_stopped().then(|| "a job with 0 replicas does not run".to_owned())).collect()
}
