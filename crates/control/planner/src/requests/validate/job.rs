//! Job and singleton validation.

use super::{ValidationError, spec};
use crate::job::{TimetableError, find_cycle, leaders, timetable};
use crate::settings::ServiceSettings;
use crate::state::State;
use gantry_model::job::{self, JobSpec, Overlap, PREFIX, ResidentTrigger, SINGLETON_LABEL};
use gantry_model::service::{PublishMode, Service, ServiceSpec, UpdateOrder};
use gantry_model::{duration, http_ingress};
use jiff::Timestamp;

/// Maximum number of attempts per run, across all shards.
const MAX_ATTEMPTS: usize = 10_000;
/// Limit on a job's overlapping runs. A job is rejected if this many runs can become due before a single run
/// times out.
const MAX_OVERLAPPING_RUNS: u32 = 30;

/// Validates job and singleton labels, and copies the values that nodes need into the task template.
pub(super) fn check(
    state: &State,
    wanted: &mut ServiceSpec,
    settings: &ServiceSettings,
) -> Result<(), ValidationError> {
    wanted.task_template.singleton = job::is_singleton(wanted).or_else(spec)?;
    let mut configs = wanted.update_config.iter().chain(&wanted.rollback_config);
    if wanted.task_template.singleton && configs.any(|config| config.order() == UpdateOrder::StartFirst) {
        return spec(format!("label {SINGLETON_LABEL}: a singleton cannot use update order start-first"));
    }
    let Some(job) = settings.valid_job() else { return Ok(()) };
    if let Some(way) = find_cycle(&wanted.name, &leaders(state, &wanted.name, job)) {
        return spec(format!("label {PREFIX}after: dependency cycle: {}", way.join(" after ")));
    }
    if job.singleton && job.overlap == Overlap::Allow {
        return spec(format!("label {PREFIX}overlap: runs of a singleton cannot overlap"));
    }
    if job.shards.len() * (job.retries + 1) > MAX_ATTEMPTS {
        return spec(format!(
            "label {PREFIX}retries: too many retries. The total number of attempts, shards × (retries + \
             1), must be at most {MAX_ATTEMPTS}"
        ));
    }
    check_kind(wanted, settings, job)?;
    if let Some(container) = &mut wanted.task_template.container_spec {
        container.open_stdin |= job.resident == Some(ResidentTrigger::Stdin);
    }
    Ok(())
}

/// Rejects settings that are incompatible with the job's kind, transient or resident.
fn check_kind(
    wanted: &ServiceSpec,
    settings: &ServiceSettings,
    job: &JobSpec,
) -> Result<(), ValidationError> {
    let is_meshed = wanted.ports().iter().any(|port| port.publish_mode == PublishMode::Ingress);
    match job.resident {
        _ if settings.autoscaling.is_some() || settings.function.is_some() => {
            spec("a job cannot be a function, and a job cannot use autoscaling")
        }
        None if is_meshed || http_ingress::uses_http_ingress(wanted) => spec(format!(
            "this job cannot use HTTP ingress or routing mesh ports because the job has no container \
             between runs. To keep a container running between runs, set label {PREFIX}resident"
        )),
        Some(_) if wanted.task_template.log_driver.as_ref().is_some_and(|driver| driver.name == "none") => {
            spec(format!(
                "label {PREFIX}resident: log driver none is not supported. A resident job needs a \
                 container log because Gantry reads the output of each run from that log"
            ))
        }
        Some(_) if wanted.mode.is_job() => spec(format!(
            "label {PREFIX}resident: mode {} is not supported. In that mode, containers run to completion, \
             but a resident job's containers must keep running",
            wanted.mode
        )),
        _ => Ok(()),
    }
}

/// Validates a job's schedule. Specs that are not jobs always pass.
///
/// # Errors
///
/// Fails if the job labels, schedule or time zone are invalid, or a new schedule never occurs. Also fails if
/// the timeout spans 30 or more runs without an explicit `skip` or `replace` overlap policy.
pub fn job_times(
    wanted: &ServiceSpec,
    existing: Option<&Service>,
    now: Timestamp,
) -> Result<(), ValidationError> {
    let Some(job) = JobSpec::from_service(wanted).or_else(spec)? else { return Ok(()) };
    let times = timetable(&job, now).or_else(spec)?;
    // Check only a changed schedule, so that a job whose only date has passed can still be updated.
    let old = existing.and_then(|service| JobSpec::from_service(&service.spec).ok()?);
    if old.is_none_or(|old| old.schedule != job.schedule) {
        times.check(now).map_err(TimetableError::Schedule).or_else(spec)?;
    }
    let is_said =
        http_ingress::all_labels(wanted).any(|(key, _)| key.strip_prefix(PREFIX) == Some("overlap"));
    if job.timeout.is_zero()
        || is_said && matches!(job.overlap, Overlap::Skip | Overlap::QueueOne | Overlap::Replace)
    {
        return Ok(());
    }
    match times.usual_gap(now).filter(|gap| job.timeout >= gap.saturating_mul(MAX_OVERLAPPING_RUNS)) {
        Some(gap) => spec(format!(
            "label {PREFIX}timeout: a run may take {}, but a new run is scheduled every {}. Many runs \
             could therefore become due while one run is still in progress. To skip those runs, set label \
             {PREFIX}overlap=skip",
            duration::format(job.timeout),
            duration::format(gap)
        )),
        None => Ok(()),
    }
}

/// Returns warnings about settings that keep a job from running.
pub(super) fn warnings(state: &State, settings: &ServiceSettings) -> Vec<String> {
    let Some(job) = settings.valid_job() else { return Vec::new() };
    let absent = job.after.iter().filter(|leader| crate::job::is_absent(state, &leader.job));
    let absent = absent.map(|leader| format!("label {PREFIX}after: job {} does not exist yet", leader.job));
    absent.chain(job.is_stopped().then(|| "a job with 0 replicas does not run".to_owned())).collect()
}
