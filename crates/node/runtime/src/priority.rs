//! Per-process rlimits, scheduling, I/O priority, NUMA policy and personality.
//!
//! The runtime validates these settings up front with [`Priority::new`], and the container process applies
//! them.

use gantry_linux::{
    rlimit::RlimitResource,
    scheduling::{self, BitList, SchedulerAttributes},
};

use crate::{
    error::{Context, Error, Result},
    oci::{IoPriority, Linux, MemoryPolicy, Personality, Process, Rlimit, Scheduler},
};

/// Validated rlimits and scheduling settings for a process.
#[derive(Debug, Default)]
pub struct Priority {
    limits: Vec<(RlimitResource, Rlimit)>,
    io: Option<(u16, u16)>,
    scheduler: Option<SchedulerAttributes>,
    memory: Option<(u32, BitList)>,
    domain: Option<u32>,
    affinity: [Option<BitList>; 2],
}

fn config(field: &str, problem: String) -> Error {
    Error::Config { field: field.to_owned(), problem }
}

impl Priority {
    /// Validates the settings in `process` and in the spec's `linux` section.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Config`] for an unknown name, a duplicate rlimit, a value out of range, or a setting
    /// that does not apply to the chosen policy.
    pub fn new(process: &Process, linux: Option<&Linux>) -> Result<Priority> {
        let affinity = process.exec_cpu_affinity.clone().unwrap_or_default();
        Ok(Priority {
            limits: limits(&process.rlimits)?,
            io: process.io_priority.as_ref().map(io_priority).transpose()?,
            scheduler: process.scheduler.as_ref().map(scheduler).transpose()?,
            memory: linux.and_then(|linux| linux.memory_policy.as_ref()).map(memory_policy).transpose()?,
            domain: linux.and_then(|linux| linux.personality.as_ref()).map(domain).transpose()?,
            affinity: [cpus(affinity.initial)?, cpus(affinity.last)?],
        })
    }

    /// Applies `execCPUAffinity.initial`. Call this before joining the container's cgroups.
    ///
    /// # Errors
    ///
    /// Fails if none of the requested CPUs is available.
    pub fn set_initial_affinity(&self) -> Result<()> {
        set_affinity(self.affinity[0].as_ref(), "initial")
    }

    /// Applies `execCPUAffinity.final`. If neither `initial` nor `final` is set, resets the affinity to all
    /// CPUs in the cpuset. Call this after joining the container's cgroups.
    ///
    /// # Errors
    ///
    /// Fails if none of the requested CPUs is in the container's cpuset.
    pub fn set_final_affinity(&self) -> Result<()> {
        if self.affinity.iter().all(Option::is_none) {
            forget_affinity();
        }
        set_affinity(self.affinity[1].as_ref(), "final")
    }

    /// Sets the rlimits of process `pid`, which lacks the privileges to raise them itself.
    ///
    /// # Errors
    ///
    /// Fails if the process has exited or the kernel rejects a limit.
    pub fn limit_other(&self, pid: i32) -> Result<()> {
        self.limits.iter().try_for_each(|(kind, limit)| {
            kind.set_for(pid, limit.soft, limit.hard).context(|| limit_context(limit))
        })
    }

    /// Sets the rlimits of the calling process.
    ///
    /// # Errors
    ///
    /// Fails if the kernel rejects a limit, such as a higher hard limit without `CAP_SYS_RESOURCE`.
    pub fn limit(&self) -> Result<()> {
        self.limits
            .iter()
            .try_for_each(|(kind, limit)| kind.set(limit.soft, limit.hard).context(|| limit_context(limit)))
    }

    /// Applies the I/O priority, scheduler, memory policy and personality to the calling process.
    ///
    /// # Errors
    ///
    /// Fails if the kernel does not support a setting or the process lacks the privileges for it.
    pub fn schedule(&self) -> Result<()> {
        if let Some((class, level)) = self.io {
            scheduling::set_io_priority(class, level).context(|| "set process.ioPriority".to_owned())?;
        }
        if let Some(attributes) = self.scheduler {
            scheduling::set_scheduler(attributes).context(|| "set process.scheduler".to_owned())?;
        }
        if let Some((mode, nodes)) = &self.memory {
            scheduling::set_memory_policy(*mode, nodes).context(|| "set linux.memoryPolicy".to_owned())?;
        }
        if let Some(domain) = self.domain {
            scheduling::set_personality(domain).context(|| "set linux.personality".to_owned())?;
        }
        Ok(())
    }
}

/// Allows this process to run on every CPU in its cpuset. Without this reset, the container would inherit the
/// CPU affinity of the runtime's caller, such as the `CPUAffinity=` setting of a systemd unit.
pub fn forget_affinity() {
    // Best effort: the process can still run with the inherited affinity.
    let _ = scheduling::reset_affinity();
}

fn limit_context(limit: &Rlimit) -> String {
    format!("set {} to {}:{}", limit.kind, limit.soft, limit.hard)
}

fn limits(list: &[Rlimit]) -> Result<Vec<(RlimitResource, Rlimit)>> {
    for (at, one) in list.iter().enumerate() {
        // config.md, process: the runtime must generate an error for duplicated entries.
        if list[..at].iter().any(|other| other.kind == one.kind) {
            return Err(config("process.rlimits", format!("{} is listed twice", one.kind)));
        }
    }
    list.iter().map(limit).collect()
}

fn limit(limit: &Rlimit) -> Result<(RlimitResource, Rlimit)> {
    let kind = RlimitResource::from_name(&limit.kind)
        .ok_or_else(|| config("process.rlimits", format!("unknown resource {:?}", limit.kind)))?;
    if limit.soft > limit.hard {
        let problem = format!("{}: soft limit {} exceeds hard limit {}", limit.kind, limit.soft, limit.hard);
        return Err(config("process.rlimits", problem));
    }
    Ok((kind, limit.clone()))
}

fn io_priority(priority: &IoPriority) -> Result<(u16, u16)> {
    let class = match priority.class.as_str() {
        "IOPRIO_CLASS_RT" => 1,
        "IOPRIO_CLASS_BE" => 2,
        "IOPRIO_CLASS_IDLE" => 3,
        other => return Err(config("process.ioPriority.class", format!("{other:?} is unknown"))),
    };
    // IOPRIO_NR_LEVELS in linux/ioprio.h is 8.
    match u16::try_from(priority.priority) {
        Ok(level @ 0..=7) => Ok((class, level)),
        _ => Err(config(
            "process.ioPriority.priority",
            format!("{} is not between 0 and 7", priority.priority),
        )),
    }
}

/// Scheduling policies, indexed by their value in linux/sched.h.
const POLICIES: [&str; 7] =
    ["SCHED_OTHER", "SCHED_FIFO", "SCHED_RR", "SCHED_BATCH", "SCHED_ISO", "SCHED_IDLE", "SCHED_DEADLINE"];

/// Scheduling flags, indexed by their bit position in linux/sched.h.
const SCHEDULER_FLAGS: [&str; 7] = [
    "SCHED_FLAG_RESET_ON_FORK",
    "SCHED_FLAG_RECLAIM",
    "SCHED_FLAG_DL_OVERRUN",
    "SCHED_FLAG_KEEP_POLICY",
    "SCHED_FLAG_KEEP_PARAMS",
    "SCHED_FLAG_UTIL_CLAMP_MIN",
    "SCHED_FLAG_UTIL_CLAMP_MAX",
];

fn position(list: &[&str], name: &str, field: &str) -> Result<u32> {
    let found = list.iter().position(|known| *known == name).and_then(|at| u32::try_from(at).ok());
    found.ok_or_else(|| config(field, format!("{name:?} is unknown")))
}

fn scheduler(scheduler: &Scheduler) -> Result<SchedulerAttributes> {
    let policy = position(&POLICIES, &scheduler.policy, "process.scheduler.policy")?;
    if !(-20..=19).contains(&scheduler.nice) {
        return Err(config(
            "process.scheduler.nice",
            format!("{} is not between -20 and 19", scheduler.nice),
        ));
    }
    let real_time = ["SCHED_FIFO", "SCHED_RR"].contains(&scheduler.policy.as_str());
    if scheduler.priority != 0 && !real_time {
        return Err(config(
            "process.scheduler.priority",
            "is only valid for SCHED_FIFO and SCHED_RR".to_owned(),
        ));
    }
    let deadline = scheduler.runtime != 0 || scheduler.deadline != 0 || scheduler.period != 0;
    if deadline && scheduler.policy != "SCHED_DEADLINE" {
        return Err(config(
            "process.scheduler",
            "runtime, deadline and period can only be set if the policy is SCHED_DEADLINE".to_owned(),
        ));
    }
    let mut flags = 0;
    for name in &scheduler.flags {
        flags |= 1_u64 << position(&SCHEDULER_FLAGS, name, "process.scheduler.flags")?;
    }
    Ok(SchedulerAttributes {
        policy,
        flags,
        nice: scheduler.nice,
        priority: u32::try_from(scheduler.priority)
            .map_err(|_| config("process.scheduler.priority", "is negative".to_owned()))?,
        runtime: scheduler.runtime,
        deadline: scheduler.deadline,
        period: scheduler.period,
        ..SchedulerAttributes::default()
    })
}

/// Memory policy modes, indexed by their value in linux/mempolicy.h.
const MEMORY_MODES: [&str; 7] = [
    "MPOL_DEFAULT",
    "MPOL_PREFERRED",
    "MPOL_BIND",
    "MPOL_INTERLEAVE",
    "MPOL_LOCAL",
    "MPOL_PREFERRED_MANY",
    "MPOL_WEIGHTED_INTERLEAVE",
];

fn memory_policy(policy: &MemoryPolicy) -> Result<(u32, BitList)> {
    let mut mode = position(&MEMORY_MODES, &policy.mode, "linux.memoryPolicy.mode")?;
    let nodes = BitList::parse(&policy.nodes)
        .ok_or_else(|| config("linux.memoryPolicy.nodes", format!("invalid node list {:?}", policy.nodes)))?;
    if nodes.is_empty() != ["MPOL_DEFAULT", "MPOL_LOCAL"].contains(&policy.mode.as_str())
        && !(nodes.is_empty() && policy.mode == "MPOL_PREFERRED")
    {
        let problem =
            format!("must {} empty for {}", if nodes.is_empty() { "not be" } else { "be" }, policy.mode);
        return Err(config("linux.memoryPolicy.nodes", problem));
    }
    for flag in &policy.flags {
        // linux/mempolicy.h
        mode |= match flag.as_str() {
            "MPOL_F_STATIC_NODES" => 1 << 15,
            "MPOL_F_RELATIVE_NODES" => 1 << 14,
            "MPOL_F_NUMA_BALANCING" => 1 << 13,
            other => return Err(config("linux.memoryPolicy.flags", format!("{other:?} is unknown"))),
        };
    }
    Ok((mode, nodes))
}

fn domain(personality: &Personality) -> Result<u32> {
    // PER_LINUX and PER_LINUX32 of linux/personality.h. No flags are defined yet, and runc ignores them too.
    match personality.domain.as_str() {
        "LINUX" => Ok(0),
        "LINUX32" => Ok(8),
        other => Err(config("linux.personality.domain", format!("{other:?} is unknown"))),
    }
}

fn cpus(text: Option<String>) -> Result<Option<BitList>> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    match BitList::parse(&text) {
        Some(list) if !list.is_empty() => Ok(Some(list)),
        _ => Err(config("process.execCPUAffinity", format!("invalid CPU list {text:?}"))),
    }
}

fn set_affinity(cpus: Option<&BitList>, which: &str) -> Result<()> {
    match cpus {
        Some(cpus) => scheduling::set_affinity(cpus).context(|| format!("set the {which} execCPUAffinity")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problem(process: Process, linux: Linux) -> String {
        gantry_model::error::chain(&Priority::new(&process, Some(&linux)).unwrap_err())
    }

    #[test]
    fn what_the_kernel_would_refuse_or_misread_is_refused_with_its_field() {
        let scheduler = |text: &str| Process {
            scheduler: Some(serde_json::from_str(text).unwrap()),
            ..Process::default()
        };
        for (text, field) in [
            (r#"{"policy":"SCHED_NOPE"}"#, "scheduler.policy"),
            (r#"{"policy":"SCHED_OTHER","nice":20}"#, "scheduler.nice"),
            (r#"{"policy":"SCHED_OTHER","priority":1}"#, "scheduler.priority"),
            (r#"{"policy":"SCHED_RR","runtime":1}"#, "only be set if the policy is SCHED_DEADLINE"),
            (r#"{"policy":"SCHED_RR","flags":["X"]}"#, "scheduler.flags"),
        ] {
            let problem = problem(scheduler(text), Linux::default());
            assert!(problem.contains(field), "{text}: {problem}");
        }
        let limit = Rlimit { kind: "RLIMIT_CORE".into(), soft: 2, hard: 1 };
        let process = Process { rlimits: vec![limit], ..Process::default() };
        assert!(problem(process, Linux::default()).contains("exceeds hard limit"));
        for (mode, nodes) in [("MPOL_BIND", ""), ("MPOL_DEFAULT", "0"), ("MPOL_BIND", "x"), ("?", "0")] {
            let policy = MemoryPolicy { mode: mode.into(), nodes: nodes.into(), flags: Vec::new() };
            let linux = Linux { memory_policy: Some(policy), ..Linux::default() };
            assert!(problem(Process::default(), linux).contains("memoryPolicy"), "{mode} {nodes}");
        }
    }

    #[test]
    fn names_become_the_kernels_numbers() {
        let process: Process = serde_json::from_str(
            r#"{"scheduler":{"policy":"SCHED_BATCH","nice":5,"flags":["SCHED_FLAG_RESET_ON_FORK"]},
                "ioPriority":{"class":"IOPRIO_CLASS_IDLE","priority":0}}"#,
        )
        .unwrap();
        let priority = Priority::new(&process, None).unwrap();
        let attributes = priority.scheduler.unwrap();
        assert_eq!((attributes.policy, attributes.flags, attributes.nice), (3, 1, 5));
        assert_eq!(priority.io, Some((3, 0)));
    }
}
