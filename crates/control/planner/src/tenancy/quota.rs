//! Quotas: an owner's resource limits and fair-share weight.

use crate::amounts::{Amounts, Resource};
use gantry_model::{size, team};
use gantry_resources::{FieldError, Metadata, Settings, from_value};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use std::ops::RangeInclusive;
use std::str::FromStr;

/// Sentinel for an unlimited resource, larger than any possible usage.
const UNLIMITED: i128 = i128::MAX / 2;

/// The limits of an owner. A missing or empty field means no limit.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct QuotaSpec {
    /// Total CPUs, such as `2.5`.
    cpu: String,
    /// Total memory, such as `4g`.
    memory: String,
    /// Total storage, such as `100g`.
    storage: String,
    /// Number of services and jobs.
    services: String,
    /// Number of hostnames whose first ACME certificate is ordered within seven days.
    certificates: String,
    /// Relative weight of the owner's share when the cluster is full, from 1 to 1000. The default is 1.
    weight: String,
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
    const DESCRIPTION: &'static str = "Per-owner limits on CPUs, memory, storage and services";
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Setting;
    type Spec = QuotaSpec;
    type Status = ();

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        team::check_name(&metadata.name).map_err(|reason| FieldError::new("name", reason))?;
        // The quota API shows and edits the spec as a map, whereas a struct could also come from an array.
        from_value::<Settings>(spec)?;
        let QuotaSpec { cpu, memory, storage, services, certificates, weight } = from_value(spec)?;
        let bytes = |field, text: String| {
            let parsed = (!text.is_empty()).then(|| size::parse(&text).map(i128::from));
            parsed.transpose().map_err(|error| FieldError::new(field, error))
        };
        let cpus = number("cpu", cpu, 0.0..=1e9, "a number of CPUs, such as 2.5")?;
        let nano_cpus = cpus.map(|cpus: f64| (cpus * 1e9).round() as i128);
        Ok(Self {
            limits: [nano_cpus, bytes("memory", memory)?, bytes("storage", storage)?],
            services: number("services", services, 0..=u64::MAX, "a number")?,
            certificates: number("certificates", certificates, 0..=u64::MAX, "a number")?,
            weight: number("weight", weight, 1..=1000, "a number from 1 to 1000")?.unwrap_or(1),
        })
    }
}

fn number<T: FromStr + PartialOrd>(
    field: &str,
    text: String,
    range: RangeInclusive<T>,
    expected: &str,
) -> Result<Option<T>, FieldError> {
    let parse = || {
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| FieldError::new(field, format!("invalid value {text:?}: expected {expected}")))
    };
    (!text.is_empty()).then(parse).transpose()
}

impl Quota {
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
