//! Job, autoscaling and function settings parsed from a stored service's labels.
//!
//! [`State`](crate::State) parses the labels when a service spec is written or a snapshot is loaded. The
//! results are never persisted. Parse errors are retained because previously valid labels may become invalid
//! after an upgrade or restore.
//!
//! Handover, QoS class and owner labels are excluded because validation copies their values into the task
//! template.

use crate::autoscaler::Policy;
use gantry_model::function::Function;
use gantry_model::job::{Dependency, JobSpec};
use gantry_model::service::ServiceSpec;
use std::error::Error;
use std::sync::Arc;

/// The parse result for a group of labels, or `None` if the service has no labels in the group.
pub type Setting<T> = Option<Result<Arc<T>, Arc<ParseError>>>;

/// A label parse error. It is type-erased because it is only ever displayed.
pub type ParseError = dyn Error + Send + Sync;

/// Settings parsed from service and container labels.
#[derive(Debug)]
pub struct ParsedLabels {
    /// Job settings from `gantry.job.*`.
    pub job: Setting<JobSpec>,
    /// Autoscaling policy from `gantry.scale.*`.
    pub autoscaling: Setting<Policy>,
    /// Function settings from `gantry.function` and `gantry.function.*`.
    pub function: Setting<Function>,
}

/// The value for a service with no job, autoscaling or function labels.
pub(crate) static NO_LABELS: ParsedLabels = ParsedLabels { job: None, autoscaling: None, function: None };

impl ParsedLabels {
    /// Parses the labels. Returns `None` if the spec has no relevant labels.
    pub(crate) fn parse(spec: &ServiceSpec) -> Option<Arc<Self>> {
        let labels = Self {
            job: setting(JobSpec::from_service(spec)),
            autoscaling: setting(Policy::from_spec(spec)),
            function: setting(Function::from_spec(spec)),
        };
        (labels.job.is_some() || labels.autoscaling.is_some() || labels.function.is_some())
            .then(|| Arc::new(labels))
    }

    /// Returns the job settings, if present and valid.
    pub fn valid_job(&self) -> Option<&Arc<JobSpec>> {
        self.job.as_ref()?.as_ref().ok()
    }

    /// Returns the autoscaling policy, if present and valid.
    pub fn valid_autoscaling(&self) -> Option<&Arc<Policy>> {
        self.autoscaling.as_ref()?.as_ref().ok()
    }

    /// Returns whether the service can scale to zero, in which case incoming connections are held until a
    /// task starts. Returns `false` for a stopped service, because no task would ever start.
    pub(crate) fn scales_to_zero(&self, spec: &ServiceSpec) -> bool {
        !spec.is_stopped() && self.valid_autoscaling().is_some_and(|policy| policy.min == 0)
    }

    /// Returns the job's upstream dependencies.
    pub(crate) fn dependencies(&self) -> impl Iterator<Item = &Dependency> {
        self.valid_job().into_iter().flat_map(|job| &job.after)
    }

    /// Returns the first parse error, if any.
    pub(crate) fn error(&self) -> Option<&ParseError> {
        error(&self.job).or(error(&self.autoscaling)).or(error(&self.function))
    }
}

fn setting<T>(parsed: Result<Option<T>, impl Error + Send + Sync + 'static>) -> Setting<T> {
    Some(parsed.transpose()?.map(Arc::new).map_err(|error| Arc::new(error) as _))
}

fn error<T>(setting: &Setting<T>) -> Option<&ParseError> {
    setting.as_ref()?.as_ref().err().map(Arc::as_ref)
}
