//! Job-specific flags of `job create` and `job update`. Each is stored as a service label and validated by
//! the managers.

use crate::context::Context;
use crate::error::{Error, Result};
use clap::{Arg, Args};
use gantry_endpoints::jobs::InspectJob;
use gantry_model::job::{JobSpec, PREFIX, SINGLETON_LABEL};
use gantry_model::service::ServiceSpec;

/// The settings of a job.
#[derive(Debug, Args)]
#[command(next_help_heading = "Runs")]
pub struct JobSettings {
    /// Schedule (repeatable): "30 2 * * *", "Mon..Fri 08:00", "@every 90s" or "2027-03-01 12:00"
    #[arg(short, long)]
    schedule: Vec<String>,
    /// Time zone of the schedule, such as Europe/Berlin [default: UTC]
    #[arg(long, visible_alias = "timezone")]
    zone: Option<String>,
    /// Run after all of these jobs have finished (repeatable)
    #[arg(long, value_name = "JOB[:success|failure|always]")]
    after: Vec<String>,
    /// What to do if a run is due while another run is still active [default: skip]
    #[arg(long, value_name = "allow|skip|queue|queue-one|replace")]
    overlap: Option<String>,
    /// Which missed runs to catch up on [default: last]
    #[arg(long, value_name = "all|last|once|drop")]
    missed: Option<String>,
    /// Maximum delay between a run's scheduled time and its start. Defaults to 24h, or to 10s if --missed is
    /// "drop"
    #[arg(long, value_name = "DURATION")]
    deadline: Option<String>,
    /// Number of times to retry a failed shard [default: 0]
    #[arg(long, value_name = "N")]
    retries: Option<String>,
    /// Delay before the first retry, doubling up to 1h [default: 10s]
    #[arg(long, value_name = "DURATION")]
    backoff: Option<String>,
    /// Timeout for each attempt
    #[arg(long, value_name = "DURATION")]
    timeout: Option<String>,
    /// Priority, from -1000 to 1000. If the resources that this job reserves are not available, the job can
    /// preempt jobs with a lower priority [default: 0]
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    priority: Option<String>,
    /// Split each run into shards: a count, or names with parameters ("north=db1,south=db2")
    #[arg(long)]
    shards: Option<String>,
    /// Maximum number of shards to run concurrently [default: all]
    #[arg(long, value_name = "N")]
    parallel: Option<String>,
    /// Reschedule shards when their node fails [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    failover: Option<String>,
    /// Never run two instances of a shard at once, even during a network partition
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    singleton: Option<String>,
    /// Keep the job's containers running between runs, and trigger each run through stdin or an HTTP request.
    /// Use --replicas to set the number of containers
    #[arg(long, value_name = "stdin|http:PORT/PATH")]
    resident: Option<String>,
    /// Number of runs to retain, with their logs [default: 20]
    #[arg(long, value_name = "N")]
    keep: Option<String>,
    /// Retention period for runs [default: 90d]
    #[arg(long, value_name = "DURATION")]
    keep_for: Option<String>,
    /// URL to notify when a run fails or is missed
    #[arg(long, value_name = "URL")]
    webhook: Option<String>,
}

impl JobSettings {
    /// Stores the flags as service labels.
    pub async fn apply(self, spec: &mut ServiceSpec, context: &Context) -> Result<()> {
        let joined = |all: &[String], separator| (!all.is_empty()).then(|| all.join(separator));
        let given = [
            ("schedule", joined(&self.schedule, "; ")),
            ("zone", self.zone),
            ("after", joined(&self.after, ",")),
            ("overlap", self.overlap),
            ("missed", self.missed),
            ("deadline", self.deadline),
            ("retries", self.retries),
            ("backoff", self.backoff),
            ("timeout", self.timeout),
            ("priority", self.priority),
            ("shards", self.shards),
            ("parallel", self.parallel),
            ("failover", self.failover),
            ("resident", self.resident),
            ("keep", self.keep),
            ("keep-for", self.keep_for),
            ("webhook", self.webhook),
        ];
        let labels = given.into_iter().map(|(name, value)| (format!("{PREFIX}{name}"), value));
        for (label, value) in labels.chain([(SINGLETON_LABEL.to_owned(), self.singleton)]) {
            match value {
                Some(value) if value.is_empty() => drop(spec.labels.remove(&label)),
                Some(value) => drop(spec.labels.insert(label, value)),
                None => {}
            }
        }
        if !gantry_model::job::is_job(spec) {
            // An empty schedule marks an on-demand job.
            spec.labels.insert(format!("{PREFIX}schedule"), String::new());
        }
        // Reject unknown dependencies here. The managers only warn, because a stack's services are created in
        // any order.
        let job = JobSpec::from_service(spec)
            .map_err(|error| Error::invalid(error.to_string()))?
            .filter(|_| !self.after.is_empty());
        for leader in job.iter().flat_map(|job| &job.after).filter(|leader| leader.job != spec.name) {
            context.client.call(InspectJob { id: leader.job.clone() }).await.map_err(|error| match error
                .is_not_found()
            {
                true => Error::invalid(format!("--after: no such job: {}", leader.job)),
                false => error,
            })?;
        }
        Ok(())
    }
}

/// Replaces job label names in an error message with the corresponding command-line flags.
pub fn with_flags(error: Error) -> Error {
    let (sentence, label) = (error.sentence(), format!("label {PREFIX}"));
    if sentence.contains(&label) { Error::invalid(sentence.replace(&label, "--")) } else { error }
}

/// Adapts a service flag's help text and visibility for job commands.
pub fn for_jobs(flag: Arg) -> Arg {
    let of_services = ["update_", "rollback_", "restart_", "publish", "endpoint_", "max_concurrent", "mode"];
    match flag.get_id().as_str() {
        name if of_services.iter().any(|begin| name.starts_with(begin)) => flag.hide(true),
        "name" => flag.help("Name of the job").hide_default_value(true).help_heading(None),
        "replicas" => {
            flag.help("Number of shards to use if --shards is not given. For a resident job, this flag also sets the number of containers that are kept running")
        }
        "service" => flag.help("Job").value_name("JOB").help_heading("Arguments"),
        "image_and_command" => flag.help_heading("Arguments"),
        _ => flag,
    }
}
