//! Quotas: an owner's resource limits and fair-share weight.

use crate::amounts::{Amounts, Resource};
use gantry_model::{size, team};
use gantry_resources::{FieldError, Metadata, Settings, from_value};
use schemars::JsonSchema;
use serde_json::Value;

/// Sentinel for an unlimited resource, larger than any possible usage.
const UNLIMITED: i128 = i128::MAX / 2;

/// The limits of an owner. A missing field means no limit.
#[derive(Debug, Default, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct QuotaSpec {
    /// Total CPUs, such as `2.5`.
    pub cpu: String,
    /// Total memory, such as `4g`.
    pub memory: String,
    /// Total storage, such as `100g`.
    pub storage: String,
    /// Number of services and jobs.
    pub services: String,
    /// Number of hostnames whose first ACME certificate is ordered within seven days.
    pub certificates: String,
    /// Relative weight of the owner's share when the cluster is full, from 1 to 1000. The default is 1.
    pub weight: String,
}

/// The limits of an owner. `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    limits: [Option<i128>; 3],
    /// Maximum number of services and jobs.
    pub services: Option<u64>,
    /// Maximum number of hostnames whose first ACME certificate is ordered within seven days.
    pub certificates: Option<u64>,
    /// Relative weight of the owner's share when the cluster is full.
    pub weight: u32,
}

/// Returns the unlimited quota that applies to owners without a configured quota.
impl Default for Quota {
    fn default() -> Self {
        Self { limits: [None; 3], services: None, certificates: None, weight: 1 }
    }
}

impl gantry_resources::Resource for Quota {
    const KIND: &'static str = "quota";
    const DESCRIPTION: &'static str = "Each team's limits on CPUs, memory, storage and services";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = QuotaSpec;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        team::check_name(&metadata.name).map_err(|reason| FieldError::new("name", reason))?;
        if metadata.name == team::DEFAULT_TEAM {
            return Err(FieldError::new(
                "name",
                "the default team cannot have a quota. Create a team, and transfer applications to it",
            ));
        }
        let mut quota = Self::default();
        from_value::<Settings>(spec)?.iter().try_for_each(|(key, text)| quota.set(key, text))?;
        Ok(quota)
    }
}

impl Quota {
    fn set(&mut self, key: &str, text: &str) -> Result<(), FieldError> {
        let no = |what: &str| FieldError::new(key, format!("invalid value {text:?}: expected a {what}"));
        match (key, Resource::ALL.into_iter().find(|resource| resource.key() == key)) {
            (_, Some(Resource::Cpu)) => {
                let cpus = text.parse::<f64>().ok().filter(|cpus| (0.0..=1e9).contains(cpus));
                let cpus = cpus.ok_or_else(|| no("number of CPUs, such as 2.5"))?;
                self.limits[Resource::Cpu as usize] = Some((cpus * 1e9).round() as i128);
            }
            (_, Some(resource)) => {
                self.limits[resource as usize] =
                    Some(size::parse(text).map_err(|error| FieldError::new(key, error))?.into());
            }
            ("services", _) => self.services = Some(text.parse().map_err(|_| no("number"))?),
            ("certificates", _) => self.certificates = Some(text.parse().map_err(|_| no("number"))?),
            ("weight", _) => {
                let weight = text.parse().ok().filter(|weight| (1..=1000).contains(weight));
                self.weight = weight.ok_or_else(|| no("number from 1 to 1000"))?;
            }
            _ => {
                return Err(FieldError::new(
                    key,
                    "unknown setting, expected one of cpu, memory, storage, services, certificates, weight",
                ));
            }
        }
        Ok(())
    }

    /// Returns the limit for a resource, or `None` if it is unlimited.
    pub fn limit(&self, resource: Resource) -> Option<i128> {
        self.limits[resource as usize]
    }

    /// Returns the quota remaining after `used`.
    pub fn left(&self, used: Amounts) -> Amounts {
        Amounts::by(|resource| self.limit(resource).map_or(UNLIMITED, |limit| limit - used[resource]))
    }

    /// Checks whether the quota allows usage to change from `old` to `new`. `others` is the usage of
    /// everything else that belongs to the owner. Returns the first resource that would exceed its limit,
    /// together with that limit. A decrease is always allowed, so an owner that is over quota can still scale
    /// down.
    pub fn exceeded(&self, others: Amounts, old: Amounts, new: Amounts) -> Option<(Resource, i128)> {
        let mut limits =
            Resource::ALL.into_iter().filter_map(|resource| Some((resource, self.limit(resource)?)));
        limits.find(|&(resource, limit)| {
            new[resource] > old[resource] && others[resource] + new[resource] > limit
        })
    }
}
