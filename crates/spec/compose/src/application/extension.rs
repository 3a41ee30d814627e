//! Converts a service's `x-gantry` extension to the labels in [`crate::labels`].

use super::{Diagnostics, ServiceContext, service_name};
use crate::labels::extension_keys;
use crate::model::{DeployMode, MountKind, Project, Service, Triggers};
use crate::tree::{Map, Node, Value};
use gantry_model::container::Mount;
use gantry_model::http_ingress::all_labels;
use gantry_model::service::ServiceSpec;
use gantry_model::suggest::{Hint, nearest};
use gantry_model::task_volume::is_below;
use gantry_model::{backup, handover, job, plan};
use gantry_resources::application::LABEL_DIR;
use gantry_resources::image_update::ImageUpdate;
use gantry_resources::volume::Volume;
use std::collections::BTreeMap;

pub(super) const KEY: &str = "x-gantry";

/// Returns the labels that correspond to a job's `triggers` and to the `x-gantry` settings, which take
/// precedence.
pub fn labels(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> BTreeMap<String, String> {
    let mut labels = subject.service.triggers.as_ref().map(trigger_labels).unwrap_or_default();
    let Some(node) = subject.service.extensions.0.get(KEY) else { return labels };
    let Value::Map(entries) = &node.value else {
        notes.refuse(subject.path(KEY), "expected a map, such as {host: shop.example.org}");
        return labels;
    };
    for (key, node) in entries.iter() {
        let is_section = extension_keys().any(|(known, _)| known.starts_with(&format!("{key}.")));
        match (key.as_ref(), &node.value) {
            (_, Value::Map(below)) if is_section => {
                add_section(&mut labels, key, below, &subject.path(KEY), notes)
            }
            ("job" | "faults" | "addons", _) => {}
            ("plans", Value::Map(plans)) => {
                labels.extend(plans.iter().map(|(name, node)| plan_label(name, node)))
            }
            ("plans", _) => notes
                .refuse(subject.path(&format!("{KEY}.{key}")), "expected a map, such as {repair: COMMAND}"),
            ("autoscale", _) => notes
                .refuse(subject.path(&format!("{KEY}.{key}")), "expected a map, such as {max: 10, cpu: 0.5}"),
            _ if key.contains('.') => notes.refuse(
                subject.path(&format!("{KEY}.{key}")),
                "keys cannot contain dots; use a nested map, such as autoscale: {max: 10, cpu: 0.5}",
            ),
            _ => add(&mut labels, node, &subject.path(KEY), key, notes),
        }
    }
    match entries.iter().find(|(key, _)| key.as_ref() == "job").map(|(_, node)| &node.value) {
        // A job without a schedule runs on demand.
        Some(Value::Map(_) | Value::Null) => drop(labels.entry(job_label("schedule")).or_default()),
        Some(_) => notes.refuse(subject.path(&format!("{KEY}.job")), "expected a map, such as {retries: 3}"),
        None => {}
    }
    labels
}

fn trigger_labels(triggers: &Triggers) -> BTreeMap<String, String> {
    let schedule = triggers.schedule.first().cloned().unwrap_or_default();
    let settings = [
        ("schedule", schedule.cron.as_str()),
        ("zone", if schedule.timezone.is_empty() { "UTC" } else { &schedule.timezone }),
        ("overlap", if schedule.concurrency == "queue" { "queue-one" } else { "skip" }),
        ("missed", if schedule.missed_fires == "skip" { "drop" } else { "once" }),
        ("manual", if triggers.manual == Some(false) { "false" } else { "true" }),
    ];
    settings.into_iter().map(|(key, value)| (job_label(key), value.to_owned())).collect()
}

/// Returns the label that defines a plan: a command as it is, and anything else as JSON.
fn plan_label(name: &str, node: &Node) -> (String, String) {
    let value = match &node.value {
        Value::List(_) => serde_json::json!({"phases": node.to_strings()}).to_string(),
        Value::Map(_) => node.to_strings().to_string(),
        _ => text(node, "").unwrap_or_default(),
    };
    (format!("{}{name}", plan::LABEL_PREFIX), value)
}

/// Rejects invalid job settings and invalid handover settings. Also rejects HTTP ingress settings if `host`
/// is not set.
pub fn check(subject: &ServiceContext<'_>, spec: &ServiceSpec, notes: &mut Diagnostics) {
    if let Err(reason) = job::JobSpec::from_service(spec) {
        notes.refuse(subject.path(KEY), reason.to_string());
    }
    if let Err(reason) = handover::Handover::from_spec(spec) {
        notes.refuse(subject.path(KEY), reason.to_string());
    }
    let Some(Value::Map(entries)) = subject.service.extensions.0.get(KEY).map(|node| &node.value) else {
        return;
    };
    let has = |key: &str| all_labels(spec).any(|(label, _)| label.strip_prefix("gantry.http.") == Some(key));
    for (key, _) in entries.iter().filter(|(key, _)| has(key.as_ref()) && !has("host")) {
        let reason = "this key requires x-gantry.host";
        notes.refuse(subject.path(&format!("{KEY}.{key}")), reason);
    }
}

/// Suggests a correction for an unknown `x-gantry` key. First looks for known keys that end in `.{key}` or
/// are a prefix of `key`. If there are none, suggests the closest spelling.
fn suggest(key: &str) -> Hint {
    let known = || extension_keys().map(|(known, _)| known);
    let nested: Vec<_> = known()
        .filter(|known| known.ends_with(&format!(".{key}")) || !key.contains('.') && key.starts_with(known))
        .collect();
    if nested.is_empty() {
        nearest(
            key,
            known().chain(["plans", "addons"]).chain(known().filter_map(|known| known.split('.').next())),
        )
    } else {
        Hint(Some(nested.join(" or ")))
    }
}

fn job_label(key: &str) -> String {
    format!("{}{key}", job::PREFIX)
}

/// Rewrites the Compose service names in a job's `after` list and in affinity rules to cluster service names.
pub fn name_services(subject: &ServiceContext<'_>, labels: &mut BTreeMap<String, String>) {
    let named = |leader: &str| {
        let (key, condition) = leader.split_at(leader.find(':').unwrap_or(leader.len()));
        match subject.project.services.contains_key(key) || subject.project.disabled.contains_key(key) {
            true => format!("{}{condition}", service_name(&subject.project.name, key)),
            false => leader.to_owned(),
        }
    };
    for key in [&job_label("after"), "gantry.affinity", "gantry.anti-affinity"] {
        if let Some(list) = labels.get_mut(key) {
            *list = list.split(',').map(str::trim).map(named).collect::<Vec<_>>().join(",");
        }
    }
}

/// Adds the labels for the map `key` of the extension at `path`.
fn add_section(
    labels: &mut BTreeMap<String, String>,
    key: &str,
    map: &Map,
    path: &str,
    notes: &mut Diagnostics,
) {
    if map.is_empty() && ["stateful", "backup"].contains(&key) {
        labels.insert(format!("gantry.{key}"), "true".to_owned());
    }
    map.iter().for_each(|(name, node)| add(labels, node, path, &format!("{key}.{name}"), notes));
}

fn add(labels: &mut BTreeMap<String, String>, node: &Node, path: &str, key: &str, notes: &mut Diagnostics) {
    let Some((_, label)) = extension_keys().find(|(known, _)| *known == key) else {
        return notes.refuse(format!("{path}.{key}"), format!("unknown key{}", suggest(key)));
    };
    let label = label.name.to_owned();
    // Cron expressions can contain commas.
    let separator = if label.ends_with("schedule") { ";" } else { "," };
    match text(node, separator) {
        Some(text) => drop(labels.insert(label, text)),
        None => notes
            .refuse(format!("{path}.{key}"), "expected a string, a number, or a list of strings or numbers"),
    }
}

/// Returns the project's own `x-gantry.team`.
pub fn team(project: &Project) -> Option<String> {
    project.extensions.strings(KEY)["team"].as_str().filter(|team| !team.is_empty()).map(str::to_owned)
}

/// Returns the project's own `x-gantry.snapshot`.
pub fn has_snapshots(project: &Project, notes: &mut Diagnostics) -> bool {
    let value = &project.extensions.strings(KEY)["snapshot"];
    if !value.is_null() && value != "true" && value != "false" {
        notes.refuse(format!("{KEY}.snapshot"), "expected true or false");
    }
    value == "true"
}

/// Returns the project's own `x-gantry.image-updates`.
pub fn image_updates(project: &Project, notes: &mut Diagnostics) -> Option<ImageUpdate> {
    const KEYS: [&str; 4] = ["window", "duration", "zone", "snapshot"];
    let (node, path) = (project.extensions.0.get(KEY)?.get("image-updates")?, format!("{KEY}.image-updates"));
    let mut settings = ImageUpdate::default();
    let Some(entries) = node.map() else {
        let is_on = node.value.to_string().parse::<bool>();
        let refuse =
            |_: &_| notes.refuse(path, "expected true, false or a map, such as {window: 'Sun 03:00'}");
        return is_on.inspect_err(refuse).ok()?.then_some(settings);
    };
    for (key, node) in entries {
        let (path, text) = (format!("{path}.{key}"), text(node, ";").unwrap_or_default());
        let seconds = || u32::try_from(gantry_model::duration::parse(&text).ok()?.as_secs()).ok();
        match &**key {
            "window" if text.is_empty() => notes.refuse(path, "expected a schedule, such as 'Sun 03:00'"),
            "window" => settings.window = text,
            "zone" => settings.zone = text,
            "duration" => match seconds() {
                Some(seconds) => settings.duration_seconds = seconds,
                None => notes.refuse(path, "expected a duration, such as 2h"),
            },
            "snapshot" => match text.parse() {
                Ok(snapshot) => settings.snapshot = snapshot,
                Err(_) => notes.refuse(path, "expected true or false"),
            },
            _ => notes.refuse(path, format!("unknown key{}", nearest(key, KEYS))),
        }
    }
    if !entries.is_empty() && !entries.contains_key("window") {
        notes.ignore(path, "without a window, new images are only reported");
    }
    Some(settings)
}

/// Returns the labels that the project's own `x-gantry.backup` gives its services.
pub fn backup_defaults(project: &Project, notes: &mut Diagnostics) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    match project.extensions.0.get(KEY).and_then(|node| node.get("backup")) {
        Some(Node { value: Value::Map(map), .. }) => add_section(&mut labels, "backup", map, KEY, notes),
        Some(node) => add(&mut labels, node, KEY, "backup", notes),
        None => {}
    }
    let own = labels.keys().filter(|label| label.ends_with("command") || label.ends_with("-binds"));
    for key in own.filter_map(|label| label.strip_prefix("gantry.")) {
        notes.refuse(format!("{KEY}.{key}"), "set this in a service");
    }
    labels
}

/// Gives a service the project's backup settings, if it has backups of its own or data that needs them.
pub fn inherit_backups(
    subject: &ServiceContext<'_>,
    spec: &mut ServiceSpec,
    defaults: &BTreeMap<String, String>,
) {
    let dir = [(LABEL_DIR.to_owned(), subject.project.dir.clone())].into();
    let is_written = |path: &str| {
        let mut mounts = subject.project.everyone().flat_map(|service| &service.volumes);
        let overlaps = |other: &str| is_below(path, other) || is_below(other, path);
        mounts.any(|it| it.kind == MountKind::Bind && !it.read_only && overlaps(&it.source))
    };
    let is_data = |mount: &Mount| match mount.read_only {
        true => Volume::is_project_path(&dir, mount) && !is_written(&mount.source),
        false => Volume::is_project_path(&dir, mount) || mount.is_node_bound(),
    };
    let data = Vec::from_iter(spec.task_template.mounts().iter().filter(|mount| is_data(mount)));
    // A service needs no backups of its own if those of an earlier one have all of its data.
    let is_covered_by = |(key, service): (&String, &Service)| {
        let settings = service.extensions.strings(KEY);
        let (backup, other) = (&settings["backup"], ServiceContext { key, service, ..*subject });
        let has = |mount: &&Mount| {
            let own =
                subject.service.volumes.iter().find(|it| it.target == mount.target && !it.source.is_empty());
            own.is_some_and(|own| service.volumes.iter().any(|it| it.source == own.source && !it.read_only))
                && (mount.is_volume() || backup["exclude-binds"].is_null())
        };
        let saves_volumes = backup != "false" && backup["enabled"] != "false" && backup["command"].is_null();
        let always_runs =
            service.profiles.is_empty() && settings.get("job").is_none() && keeps_running(&other);
        key.as_str() < subject.key && saves_volumes && always_runs && data.iter().all(has)
    };
    let is_covered = subject.project.services.iter().chain(&subject.project.disabled).any(is_covered_by);
    let needs_backups = !data.is_empty() && !is_covered && keeps_running(subject) && !job::is_job(spec);
    if spec.enables(backup::LABEL) || needs_backups && !spec.labels.contains_key(backup::LABEL) {
        let inherited = defaults.iter().filter(|(label, _)| *label != backup::LABEL || !spec.enables(label));
        for (label, value) in Vec::from_iter(inherited) {
            spec.labels.entry(label.clone()).or_insert_with(|| value.clone());
        }
    }
}

/// Returns whether a service has replicas that a backup can stop and start.
fn keeps_running(subject: &ServiceContext<'_>) -> bool {
    let mode = subject.service.deploy.as_ref().and_then(|deploy| deploy.mode);
    matches!(mode, None | Some(DeployMode::Replicated))
        && !subject.is_awaited()
        && subject.service.triggers.is_none()
}

pub(super) fn text(node: &Node, separator: &str) -> Option<String> {
    match &node.value {
        Value::List(all) => {
            Some(all.iter().map(|node| text(node, separator)).collect::<Option<Vec<_>>>()?.join(separator))
        }
        Value::Null | Value::Map(_) => None,
        value => Some(value.to_string()),
    }
}
