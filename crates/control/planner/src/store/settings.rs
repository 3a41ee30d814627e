//! The settings of jobs, autoscaling, plans and other features, parsed from a stored service's labels.
//!
//! Admission and validation parse the labels of a request. [`State`](crate::State) parses them when a service
//! spec is written or a snapshot is loaded, and never persists the results. It retains parse errors, because
//! valid labels may become invalid after an upgrade or restore.
//!
//! Handover, QoS class and owner labels are excluded because validation copies their values into the task
//! template.

use crate::affinity::{self, Rule};
use crate::autoscaler::Policy;
use crate::plan_spec::{PlanSpecs, StatefulSpec};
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
pub struct ServiceSettings {
    /// Job settings from `gantry.job.*`.
    pub job: Setting<JobSpec>,
    /// Autoscaling policy from `gantry.scale.*`.
    pub autoscaling: Setting<Policy>,
    /// Function settings from `gantry.function` and `gantry.function.*`.
    pub function: Setting<Function>,
    /// Member settings from `gantry.stateful` and `gantry.stateful.*`.
    pub stateful: Setting<StatefulSpec>,
    /// Plans from `gantry.plan.*`, `gantry.backup` and `gantry.backup.*`.
    pub plans: Setting<PlanSpecs>,
    /// Rules from `gantry.affinity` and `gantry.anti-affinity`.
    pub affinity: Setting<Vec<Rule>>,
}

/// The value for a service with none of these labels.
pub(crate) static NO_SETTINGS: ServiceSettings = ServiceSettings {
    job: None,
    autoscaling: None,
    function: None,
    stateful: None,
    plans: None,
    affinity: None,
};

impl ServiceSettings {
    /// Parses the labels of a spec. Each group keeps its own error.
    pub fn parse(spec: &ServiceSpec) -> Self {
        Self {
            job: setting(JobSpec::from_service(spec)),
            autoscaling: setting(Policy::from_spec(spec)),
            function: setting(Function::from_spec(spec)),
            stateful: setting(StatefulSpec::from_spec(spec)),
            plans: setting(PlanSpecs::from_spec(spec)),
            affinity: setting(affinity::rules(spec)),
        }
    }

    /// Like [`Self::parse`], but returns `None` if the spec has no settings.
    pub(crate) fn parse_shared(spec: &ServiceSpec) -> Option<Arc<Self>> {
        let settings = Self::parse(spec);
        let is_empty = matches!(
            settings,
            Self {
                job: None,
                autoscaling: None,
                function: None,
                stateful: None,
                plans: None,
                affinity: None
            }
        );
        (!is_empty).then(|| Arc::new(settings))
    }

    /// Returns the member settings, if present and valid.
    pub fn valid_stateful(&self) -> Option<&Arc<StatefulSpec>> {
        self.stateful.as_ref()?.as_ref().ok()
    }

    /// Returns the plan definitions, if present and valid.
    pub fn valid_plans(&self) -> Option<&Arc<PlanSpecs>> {
        self.plans.as_ref()?.as_ref().ok()
    }

    /// Returns the valid affinity and anti-affinity rules.
    pub(crate) fn affinity_rules(&self) -> &[Rule] {
        self.affinity.as_ref().and_then(|rules| rules.as_ref().ok()).map_or(&[], |rules| rules)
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
    pub fn error(&self) -> Option<&ParseError> {
        let stateful = error(&self.stateful).or(error(&self.plans)).or(error(&self.affinity));
        error(&self.job).or(error(&self.autoscaling)).or(error(&self.function)).or(stateful)
    }
}

fn setting<T>(parsed: Result<Option<T>, impl Error + Send + Sync + 'static>) -> Setting<T> {
    Some(parsed.transpose()?.map(Arc::new).map_err(|error| Arc::new(error) as _))
}

fn error<T>(setting: &Setting<T>) -> Option<&ParseError> {
    setting.as_ref()?.as_ref().err().map(Arc::as_ref)
}
