//! CPU, memory and storage quantities for tasks, nodes and quotas.

use gantry_model::container::Mount;
use gantry_model::node::Node;
use gantry_model::offer::ReservedResources;
use gantry_model::service::TaskSpec;
use gantry_model::size;
use std::ops::{Add, AddAssign, Index, Mul, Sub};

/// A measurable resource that a quota can limit. The quota on the number of services is tracked separately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// CPU, in billionths of a core.
    Cpu,
    /// Memory, in bytes.
    Memory,
    /// Storage, in bytes.
    Storage,
}

impl Resource {
    pub const ALL: [Self; 3] = [Self::Cpu, Self::Memory, Self::Storage];

    /// Returns the resource's key in quota settings.
    pub fn key(self) -> &'static str {
        ["cpu", "memory", "storage"][self as usize]
    }

    /// Formats an amount for display, such as `1.5` or `512MiB`.
    pub fn show(self, amount: i128) -> String {
        let units = [(1i128 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
        let (unit, name) = match self {
            Self::Cpu => (1_000_000_000, ""),
            _ => units.into_iter().find(|(unit, _)| amount >= *unit).unwrap_or((1, "B")),
        };
        let number = format!("{:.3}", amount as f64 / unit as f64);
        format!("{}{name}", number.trim_end_matches('0').trim_end_matches('.'))
    }

    /// If `spec` does not limit its use of this resource, returns the option that would set a limit, such as
    /// `--limit-cpu`. If `spec` already has a limit, returns `None`.
    pub fn missing_limit(self, spec: &TaskSpec) -> Option<String> {
        let limits = spec.resources.limits.as_ref();
        match self {
            Self::Cpu => limits
                .is_none_or(|has| has.nano_cpus <= 0)
                .then(|| "--limit-cpu, or cpus in a Compose file".to_owned()),
            Self::Memory => limits
                .is_none_or(|has| has.memory_bytes <= 0)
                .then(|| "--limit-memory, or mem_limit in a Compose file".to_owned()),
            Self::Storage => volumes(spec)
                .find(|mount| size_of(mount).is_none() && is_on_own_disk(mount))
                .map(|mount| format!("volume-opt=size=SIZE for the volume at {}", mount.target)),
        }
    }
}

/// An amount of each resource. Uses 128-bit integers because sums of client-supplied values can overflow 64
/// bits.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Amounts([i128; 3]);

impl Amounts {
    /// Creates an amount of CPU and memory, with no storage.
    pub fn new(nano_cpus: i64, memory_bytes: i64) -> Self {
        Self([nano_cpus.into(), memory_bytes.into(), 0])
    }

    /// Creates amounts by calling `amount` for each resource.
    pub fn by(amount: impl Fn(Resource) -> i128) -> Self {
        Self(Resource::ALL.map(amount))
    }

    /// Returns a node's capacity.
    pub fn of_node(node: &Node) -> Self {
        Self::new(node.description.resources.nano_cpus, node.description.resources.memory_bytes)
    }

    /// Returns how much a scheduler's reservation counts against a quota.
    pub fn of_reservation(has: &ReservedResources) -> Self {
        Self([has.nano_cpus, has.memory_bytes, has.disk_bytes].map(i128::from))
    }

    /// Returns a task's reservations, which are the basis for fair shares.
    pub fn reserved(spec: &TaskSpec) -> Self {
        spec.reserved().map_or_else(Self::default, |has| Self::new(has.nano_cpus, has.memory_bytes))
    }

    /// Returns how much a task counts against a quota. For each resource, the cost is the task's limit or the
    /// task's reservation, whichever is greater. If the task is a function, its limits are multiplied by the
    /// number of concurrent calls.
    pub fn cost(spec: &TaskSpec) -> Self {
        let limits = spec.resources.limits.as_ref();
        let one = limits.map_or_else(Self::default, |has| Self::new(has.nano_cpus, has.memory_bytes));
        let calls = i128::from(spec.calls.max(1));
        let mut most = one * calls;
        let options = spec.container_spec.iter().flat_map(|container| &container.host);
        let layer =
            options.flat_map(|host| host.storage_opt.values()).filter_map(|text| size::parse(text).ok());
        let layers = layer.map(|size| i128::from(size) * calls);
        let size = |mount: &Mount| size_of(mount).map(i128::from).or(mount.reserved_bytes().map(i128::from));
        most.0[Resource::Storage as usize] = layers.chain(volumes(spec).filter_map(size)).sum();
        let capacity = Self::reserved(spec);
        Self::by(|resource| most[resource].max(capacity[resource]))
    }

    /// Returns whether every amount is at most the corresponding amount in `other`. Negative amounts in
    /// `other` count as zero.
    pub fn fits(self, other: Self) -> bool {
        Resource::ALL.into_iter().all(|resource| self[resource] <= other[resource].max(0))
    }

    /// Returns an amount clamped to the API's non-negative `i64` range.
    pub fn api_value(self, resource: Resource) -> i64 {
        i64::try_from(self[resource].max(0)).unwrap_or(i64::MAX)
    }
}

/// Returns a task's writable volume mounts.
fn volumes(spec: &TaskSpec) -> impl Iterator<Item = &Mount> {
    let mounts = spec.container_spec.iter().flat_map(|container| &container.mounts);
    mounts.filter(|mount| mount.r#type == "volume" && !mount.read_only)
}

fn size_of(mount: &Mount) -> Option<u64> {
    size::parse(mount.volume_options.as_ref()?.driver_config.as_ref()?.options.get("size")?).ok()
}

/// Returns whether a volume is stored on the node's disk. Other drivers and mounted file systems enforce
/// their own limits.
fn is_on_own_disk(mount: &Mount) -> bool {
    let driver = mount.volume_options.as_ref().and_then(|options| options.driver_config.as_ref());
    driver.is_none_or(|driver| {
        matches!(driver.name.as_str(), "" | "local") && !driver.options.contains_key("type")
    })
}

impl Index<Resource> for Amounts {
    type Output = i128;

    fn index(&self, resource: Resource) -> &i128 {
        &self.0[resource as usize]
    }
}

impl Add for Amounts {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self::by(|resource| self[resource] + other[resource])
    }
}

impl AddAssign for Amounts {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for Amounts {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self::by(|resource| self[resource] - other[resource])
    }
}

impl Mul<i128> for Amounts {
    type Output = Self;

    fn mul(self, times: i128) -> Self {
        Self::by(|resource| self[resource] * times)
    }
}

impl std::iter::Sum for Amounts {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}
