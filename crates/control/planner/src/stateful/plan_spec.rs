//! The settings of stateful services, plans and backups, parsed from a service's labels.

use crate::schedule::{ScheduleError, Timetable};
use gantry_model::backup::{self, Retention};
use gantry_model::container::clean_path;
use gantry_model::http_ingress::all_labels;
use gantry_model::plan::{JobStep, LABEL_PREFIX, MemberHook};
use gantry_model::reference::Reference;
use gantry_model::service::ServiceSpec;
use gantry_model::{duration, member};
use gantry_resources::backup_config::{BackupConfig, BackupStatus, DEFAULT_SCHEDULE};
use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

/// The plan that `gantry.backup` defines.
pub const BACKUP: &str = "backup";
/// The plan that checks the repository of a service's backups.
pub const CHECK: &str = "backup-check";
/// The plan that tries a backup out in a copy of its service.
pub const VERIFY: &str = "backup-verify";
/// The plan that restores a backup.
pub const RESTORE: &str = "restore";
/// The plan that replaces a member.
pub const REPLACE: &str = "replace";
/// The plan that creates the members of a new service.
pub const DEPLOY: &str = "deploy";
/// The plan that rolls out a new task template.
pub const UPDATE: &str = "update";
/// The plan that adds or removes members.
pub const SCALE: &str = "scale";

/// How long one step may run on a node, unless the service sets a timeout.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_hours(1);
/// After this many scheduled checks, all data of a repository has been read.
pub const CHECK_PARTS: u32 = 14;
/// When repositories are checked, unless the service has its own schedule.
const DEFAULT_CHECK_SCHEDULE: &str = "0 5 * * *";
/// The delay before a failed backup of the cluster state is retried.
const STATE_BACKUP_RETRY: Duration = Duration::from_mins(5);
/// Limits on user-defined plans, whose steps are stored once for each replica.
const MAX_PLANS: usize = 16;
const MAX_PLAN_BYTES: usize = 4096;

/// The error for a label with an unknown key or an invalid value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid label {key}: {reason}")]
pub struct InvalidLabel {
    key: String,
    reason: String,
}

impl InvalidLabel {
    pub(crate) fn new(key: &str, reason: impl Display) -> Self {
        Self { key: key.to_owned(), reason: reason.to_string() }
    }
}

/// Returns the labels below `label` as `(key, last part of the key, value)`, or `None` if the feature is off.
fn settings<'s>(
    spec: &'s ServiceSpec,
    label: &'s str,
) -> Result<Option<impl Iterator<Item = (&'s str, &'s str, &'s str)>>, InvalidLabel> {
    if all_labels(spec).any(|(key, value)| key == label && value != "true" && value != "false") {
        return Err(InvalidLabel::new(label, "expected true or false"));
    }
    let setting = move |(key, value): (&'s String, &'s String)| {
        Some((key.as_str(), key.strip_prefix(label)?.strip_prefix('.')?, value.as_str()))
    };
    Ok(spec.enables(label).then(|| all_labels(spec).filter_map(setting)))
}

fn timeout(key: &str, value: &str) -> Result<Duration, InvalidLabel> {
    let parsed = duration::parse(value).ok().filter(|timeout| !timeout.is_zero());
    parsed.ok_or_else(|| InvalidLabel::new(key, "expected a duration, such as 30m"))
}

fn flag(key: &str, value: &str) -> Result<bool, InvalidLabel> {
    value.parse().map_err(|_| InvalidLabel::new(key, "expected true or false"))
}

fn count(key: &str, value: &str) -> Result<u32, InvalidLabel> {
    let parsed = value.parse().ok().filter(|count| *count > 0);
    parsed.ok_or_else(|| InvalidLabel::new(key, "expected a number greater than 0"))
}

/// Parses a schedule in the syntax of jobs. The time zone is UTC unless an entry names another.
///
/// # Errors
///
/// Fails if an entry is malformed.
pub fn timetable(schedule: &str) -> Result<Timetable, ScheduleError> {
    Timetable::parse(schedule, &TimeZone::UTC, Timestamp::UNIX_EPOCH)
}

/// Returns when the next backup of the cluster state is due. A new destination gets one at once.
pub fn next_state_backup(config: &BackupConfig, status: &BackupStatus) -> Option<Timestamp> {
    match status.attempted_at.filter(|_| status.root == config.root) {
        _ if config.read_only => None,
        None => Some(Timestamp::UNIX_EPOCH),
        Some(last) if !status.error.is_empty() => Some(last.after(STATE_BACKUP_RETRY).timestamp()),
        Some(last) => timetable(config.schedule()).ok()?.next(last.timestamp()),
    }
}

/// The settings from `gantry.stateful.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatefulSpec {
    /// Whether the members of a new service start one at a time.
    pub is_ordered: bool,
    /// The disruption budget: how many members may be unavailable before Gantry stops no more.
    pub max_unavailable: u32,
    /// Whether connections to a member fail at once when its node is lost.
    pub has_fast_failover: bool,
    /// Seeds outside the service.
    pub seeds: Vec<String>,
    /// Shell commands.
    pub hooks: BTreeMap<MemberHook, String>,
    /// How long a hook may run.
    pub timeout: Duration,
}

impl StatefulSpec {
    /// Parses the labels. Returns `None` if the service is not stateful.
    ///
    /// # Errors
    ///
    /// Fails if a label is unknown or has an invalid value.
    pub fn from_spec(spec: &ServiceSpec) -> Result<Option<Self>, InvalidLabel> {
        let Some(settings) = settings(spec, member::LABEL)? else { return Ok(None) };
        let mut this = Self {
            is_ordered: false,
            max_unavailable: 1,
            has_fast_failover: false,
            seeds: Vec::new(),
            hooks: BTreeMap::new(),
            timeout: DEFAULT_TIMEOUT,
        };
        for (key, name, value) in settings {
            match (name, value) {
                ("bootstrap", "ordered" | "parallel") => this.is_ordered = value == "ordered",
                ("bootstrap", _) => return Err(InvalidLabel::new(key, "expected parallel or ordered")),
                ("max-unavailable", _) => this.max_unavailable = count(key, value)?,
                ("fast-failover", _) => this.has_fast_failover = flag(key, value)?,
                ("seeds", _) => {
                    let seeds = value.split(',').map(str::trim).filter(|seed| !seed.is_empty());
                    this.seeds = seeds.map(str::to_owned).collect();
                }
                ("hook-timeout", _) => this.timeout = timeout(key, value)?,
                _ => {
                    let hook = name.parse().map_err(|_| InvalidLabel::new(key, "unknown setting"))?;
                    this.hooks.insert(hook, value.to_owned());
                }
            }
        }
        Ok(Some(this))
    }
}

/// The plans that a service's labels define, by name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanSpecs(pub BTreeMap<String, PlanSpec>);

/// The definition of a plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlanSpec {
    /// When the plan starts by itself. Empty means never.
    pub schedule: String,
    /// How long one step may run on a node.
    pub timeout: Duration,
    /// What the plan does.
    pub work: Work,
}

/// What a plan does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Work {
    /// The user's phases.
    Phases(Vec<PhaseSpec>),
    /// A backup.
    Backup(BackupSpec),
    /// A check of the backups' repository.
    Check,
    /// A verification of the latest backup.
    Verify,
}

/// The settings from `gantry.backup.*`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupSpec {
    /// The shell command that prints a dump. `None` backs up the volumes.
    pub command: Option<String>,
    /// The shell command that reads a dump.
    pub restore_command: Option<String>,
    /// Whether the containers write to an archive. The dump then only describes a backup in it, and the
    /// restore command fills empty volumes.
    pub has_archive: bool,
    /// The shell command that must succeed in a copy that has a backup's data.
    pub verify_command: Option<String>,
    /// Which backups to keep.
    pub retention: Retention,
    /// How long the upload from a stopped replica may take.
    pub max_downtime: Duration,
    /// By how many percent a backup may be smaller than the one before it.
    pub max_shrink: u8,
    /// The mount points of bind mounts that are backed up although they are outside the project directory.
    pub include: Vec<String>,
    /// The mount points of bind mounts that are left out.
    pub exclude: Vec<String>,
}

impl Default for BackupSpec {
    fn default() -> Self {
        Self {
            command: None,
            restore_command: None,
            has_archive: false,
            verify_command: None,
            retention: Retention::default(),
            max_downtime: Duration::from_mins(5),
            max_shrink: 75,
            include: Vec::new(),
            exclude: Vec::new(),
        }
    }
}

/// Steps that run for each selected replica in turn.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PhaseSpec {
    /// The phase's name. Defaults to the replica's name.
    #[serde(default)]
    pub name: String,
    /// `all` (the default), `any` or a role.
    #[serde(default)]
    pub members: Option<String>,
    /// The steps for each replica.
    pub steps: Vec<StepSpec>,
}

/// A step of a user's plan.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepSpec {
    /// Stops the replica within the disruption budget.
    Stop,
    /// Starts the replica and waits until it is ready.
    Start,
    /// `Stop`, then `Start`.
    Restart,
    /// Waits until the replica is ready.
    Wait,
    /// Runs a shell command in the replica.
    Run(String),
    /// Runs a shell command in another replica.
    RunOnPeer(String),
    /// Runs a separate container on the replica's node.
    #[serde(deserialize_with = "job")]
    Job(JobStep),
}

/// Parses a `job` step: a command, or its settings. Compose passes numbers and booleans as strings.
fn job<'de, D: Deserializer<'de>>(from: D) -> Result<JobStep, D::Error> {
    let settings = match Value::deserialize(from)? {
        Value::Object(settings) => settings,
        command => Map::from_iter([("command".to_owned(), command)]),
    };
    let mut job = JobStep::default();
    for (key, value) in settings {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let invalid = |expected: &str| D::Error::custom(format!("job: {key}: expected {expected}"));
        match (key.as_str(), value) {
            ("command", Value::String(line)) => job.command = vec!["/bin/sh".into(), "-c".into(), line],
            ("command", words) => {
                job.command = serde_json::from_value(words).map_err(|_| invalid("a string or a list"))?;
            }
            ("image", Value::String(image)) if Reference::parse(&image).is_ok() => job.image = image,
            ("image", _) => return Err(invalid("an image reference")),
            ("volumes", _) => job.mounts_volumes = text.parse().map_err(|_| invalid("true or false"))?,
            ("retries", _) => job.retries = text.parse().map_err(|_| invalid("a number"))?,
            ("timeout", _) => {
                let limit = timeout(&key, &text).map_err(|_| invalid("a duration, such as 30m"))?;
                job.timeout_millis = u64::try_from(limit.as_millis().max(1)).unwrap_or(u64::MAX);
            }
            _ => return Err(invalid("one of the keys command, image, volumes, retries and timeout")),
        }
    }
    if job.command.is_empty() && job.image.is_empty() {
        return Err(D::Error::custom("job: expected a command or an image"));
    }
    Ok(job)
}

/// The JSON form of a `gantry.plan.NAME` label.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    schedule: String,
    timeout: Option<String>,
    phases: Vec<PhaseSpec>,
}

impl PlanSpecs {
    /// Parses the labels. Returns `None` if they define no plan.
    ///
    /// # Errors
    ///
    /// Fails if a label is unknown or has an invalid value. Does not check the schedules.
    pub fn from_spec(spec: &ServiceSpec) -> Result<Option<Self>, InvalidLabel> {
        let mut plans = backup_plans(spec)?;
        for (key, value) in all_labels(spec) {
            let Some(name) = key.strip_prefix(LABEL_PREFIX) else { continue };
            if [BACKUP, CHECK, VERIFY, RESTORE, REPLACE, DEPLOY, UPDATE, SCALE].contains(&name) {
                return Err(InvalidLabel::new(key, format!("{name} is a built-in plan. Use another name")));
            }
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
                return Err(InvalidLabel::new(key, "a plan's name may contain only letters, digits and -"));
            }
            if plans.len() >= MAX_PLANS || value.len() > MAX_PLAN_BYTES {
                let reason = format!("a service can have {MAX_PLANS} plans of {MAX_PLAN_BYTES} bytes each");
                return Err(InvalidLabel::new(key, reason));
            }
            plans.insert(name.to_owned(), user_plan(key, value)?);
        }
        Ok((!plans.is_empty()).then_some(Self(plans)))
    }

    /// Returns the images that jobs use instead of the service's image.
    pub fn images(&self) -> impl Iterator<Item = &String> {
        let phases = self.0.values().flat_map(|plan| match &plan.work {
            Work::Phases(phases) => phases.as_slice(),
            Work::Backup(_) | Work::Check | Work::Verify => &[],
        });
        phases.flat_map(|phase| &phase.steps).filter_map(|step| match step {
            StepSpec::Job(job) if !job.image.is_empty() => Some(&job.image),
            _ => None,
        })
    }

    /// Returns the backup settings.
    pub fn backup(&self) -> Option<&BackupSpec> {
        match &self.0.get(BACKUP)?.work {
            Work::Backup(backup) => Some(backup),
            Work::Phases(_) | Work::Check | Work::Verify => None,
        }
    }
}

fn backup_plans(spec: &ServiceSpec) -> Result<BTreeMap<String, PlanSpec>, InvalidLabel> {
    let Some(settings) = settings(spec, backup::LABEL)? else { return Ok(BTreeMap::new()) };
    let (mut backup, mut kept) = (BackupSpec::default(), BTreeMap::new());
    let (mut schedule, mut check_schedule, mut verify_schedule) =
        (DEFAULT_SCHEDULE, DEFAULT_CHECK_SCHEDULE, "");
    let mut limit = DEFAULT_TIMEOUT;
    for (key, name, value) in settings {
        match (name, name.strip_prefix("keep-")) {
            ("schedule", _) => schedule = value,
            ("check-schedule", _) => check_schedule = value,
            ("verify-schedule", _) => verify_schedule = value,
            ("verify-command", _) => backup.verify_command = Some(value.to_owned()),
            ("max-downtime", _) => backup.max_downtime = timeout(key, value)?,
            ("max-shrink", _) => {
                let percent = value.strip_suffix('%').and_then(|it| it.parse().ok()).filter(|it| *it <= 100);
                backup.max_shrink = percent.ok_or_else(|| InvalidLabel::new(key, "expected 0% to 100%"))?;
            }
            ("include-binds", _) => backup.include = bind_targets(spec, key, value)?,
            ("exclude-binds", _) => backup.exclude = bind_targets(spec, key, value)?,
            ("timeout", _) => limit = timeout(key, value)?,
            ("archive", _) => backup.has_archive = flag(key, value)?,
            ("command", _) => backup.command = Some(value.to_owned()),
            ("restore-command", _) => backup.restore_command = Some(value.to_owned()),
            (_, Some(period)) if Retention::PERIODS.contains(&period) => {
                kept.insert(period.to_owned(), count(key, value)?);
            }
            _ => return Err(InvalidLabel::new(key, "unknown setting")),
        }
    }
    if backup.command.is_some() != backup.restore_command.is_some() {
        let reason = "command and restore-command must be set together, so that a dump can be restored";
        return Err(InvalidLabel::new(&format!("{}.command", backup::LABEL), reason));
    }
    if backup.has_archive && (backup.command.is_none() || !spec.is_stateful()) {
        let reason = "an archive needs a stateful service with backup.command and backup.restore-command";
        return Err(InvalidLabel::new(backup::ARCHIVE_LABEL, reason));
    }
    if !kept.is_empty() {
        backup.retention = Retention(kept);
    }
    let plan = |name: &str, schedule: &str, work| {
        (name.to_owned(), PlanSpec { schedule: schedule.to_owned(), timeout: limit, work })
    };
    Ok([
        plan(BACKUP, schedule, Work::Backup(backup)),
        plan(CHECK, check_schedule, Work::Check),
        plan(VERIFY, verify_schedule, Work::Verify),
    ]
    .into())
}

/// Parses a list of mount points. A typo must not leave data out of the backups.
fn bind_targets(spec: &ServiceSpec, key: &str, value: &str) -> Result<Vec<String>, InvalidLabel> {
    let find = |target: &str| {
        let mut binds = spec.task_template.mounts().iter().filter(|mount| mount.r#type == "bind");
        let found = binds.find(|mount| clean_path(&mount.target) == clean_path(target));
        let missing = || InvalidLabel::new(key, format!("the container has no bind mount at {target}"));
        found.map(|mount| mount.target.clone()).ok_or_else(missing)
    };
    value.split(',').map(str::trim).filter(|target| !target.is_empty()).map(find).collect()
}

fn user_plan(key: &str, value: &str) -> Result<PlanSpec, InvalidLabel> {
    // A shell's command group also starts with a brace, but not with a quote after it.
    let is_json =
        value.trim_start().strip_prefix('{').is_some_and(|it| it.trim_start().starts_with(['"', '}']));
    let document = if is_json {
        serde_json::from_str(value).map_err(|error| InvalidLabel::new(key, error))?
    } else {
        let phase =
            PhaseSpec { name: String::new(), members: None, steps: vec![StepSpec::Run(value.into())] };
        Document { schedule: String::new(), timeout: None, phases: vec![phase] }
    };
    if value.trim().is_empty() || document.phases.is_empty() {
        return Err(InvalidLabel::new(key, "expected a command, or at least one phase"));
    }
    document.phases.iter().try_for_each(|phase| phase.check(key))?;
    let limit = document.timeout.map_or(Ok(DEFAULT_TIMEOUT), |value| timeout(key, &value))?;
    Ok(PlanSpec { schedule: document.schedule, timeout: limit, work: Work::Phases(document.phases) })
}

impl PhaseSpec {
    /// Rejects steps that would wait forever for a replica that the plan itself has stopped.
    fn check(&self, key: &str) -> Result<(), InvalidLabel> {
        if self.members.as_deref().is_some_and(|members| !member::is_valid_role(members)) {
            return Err(InvalidLabel::new(key, "members: expected all, any or a role"));
        }
        let mut is_stopped = false;
        for step in &self.steps {
            is_stopped = match (step, is_stopped) {
                (StepSpec::Stop, false) | (StepSpec::RunOnPeer(_) | StepSpec::Job(_), true) => true,
                (StepSpec::Job(job), false) if job.mounts_volumes => {
                    return Err(InvalidLabel::new(key, "a job with volumes must follow stop"));
                }
                (StepSpec::Start, true) => false,
                (StepSpec::Start, false) => return Err(InvalidLabel::new(key, "start must follow stop")),
                (_, true) => {
                    return Err(InvalidLabel::new(key, "only run-on-peer, job and start can follow stop"));
                }
                (_, false) => false,
            };
        }
        if is_stopped || self.steps.is_empty() {
            return Err(InvalidLabel::new(
                key,
                "a phase needs at least one step, and a start after each stop",
            ));
        }
        Ok(())
    }
}
