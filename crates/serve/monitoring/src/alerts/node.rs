//! Node-local alerts, such as those for disk space, certificates and containers.

use super::certificates::expiry;
use super::rules::{Limits, Rules};
use super::{Alert, Severity};
use crate::Monitor;
use gantry_engine::{ContainerView, HealthStatus, describe_oom};
use gantry_executor::LABEL_SERVICE_NAME;
use gantry_linux::host::Disk;
use gantry_model::container::ContainerStatus;
use jiff::{SignedDuration, Timestamp};
use std::path::Path;

/// The free disk space percentage below which the alert becomes critical.
const CRITICAL_FREE_PERCENT: u64 = 3;
/// How long the alert stays active after an OOM kill.
const OOM_WINDOW: SignedDuration = SignedDuration::from_mins(10);

/// Evaluates the built-in rules for this node.
pub fn evaluate(monitor: &Monitor, rules: &Rules) -> Vec<Alert> {
    let limits = &rules.limits;
    let mut alerts: Vec<Alert> = disk(monitor, limits).into_iter().chain(filling(monitor)).collect();
    alerts.extend(full_volumes(monitor, limits));
    alerts.extend(certificates(monitor, limits));
    alerts.extend(http_ingress(monitor));
    alerts.extend(networking(monitor));
    alerts.extend(super::subnets::of_node(monitor));
    alerts.extend(controllers(monitor));
    alerts.extend(job_trace(monitor));
    alerts.extend(faults(monitor));
    for view in monitor.engine.containers.each() {
        let own = container(&view, limits).into_iter().chain(out_of_memory(&view));
        alerts.extend(own.map(|it| it.owned_by(&view.spec.program.labels)));
    }
    alerts.retain(|alert| rules.has(&alert.rule));
    alerts
}

/// Returns an alert for each injected fault, so that operators know that the disruption is intentional.
fn faults(monitor: &Monitor) -> impl Iterator<Item = Alert> {
    monitor.faults.injections.active().into_iter().map(|injection| {
        let (name, victim) = (injection.name, injection.victim.name);
        let summary = format!("Fault {name} is being injected into {victim}.");
        let advice = format!("The fault stops automatically. To stop it now: `gantry fault stop {name}`");
        Alert::new("FaultInjected", Severity::Warning, victim).summary(summary).advice(advice)
    })
}

fn job_trace(monitor: &Monitor) -> Option<Alert> {
    let summary = format!("{} cannot write the job trace: {}.", monitor.name, monitor.job_trace.get()?);
    let advice = "The daemon keeps retrying. Once writing succeeds, the daemon adds the missed events that are still in the job history.";
    Some(Alert::new("JobTraceFails", Severity::Warning, &monitor.name).summary(summary).advice(advice))
}

fn filling(monitor: &Monitor) -> Option<Alert> {
    let summary = format!("{} on {}.", gantry_gc::warning(&monitor.collector)?, monitor.name);
    let advice = "To see which data garbage collection is keeping and why, run `gantry system df`";
    Some(Alert::new("DiskFilling", Severity::Warning, &monitor.name).summary(summary).advice(advice))
}

fn disk(monitor: &Monitor, limits: &Limits) -> Option<Alert> {
    let disk = Disk::for_path(&monitor.settings.data_root)?;
    let free = disk.free_percent();
    if free >= limits.disk_full {
        return None;
    }
    let severity = if free < CRITICAL_FREE_PERCENT { Severity::Critical } else { Severity::Warning };
    let gigabytes = disk.free / 1_000_000_000;
    let summary = format!(
        "The disk that holds {} on {} is nearly full: {gigabytes} GB ({free}%) free.",
        monitor.settings.data_root.display(),
        monitor.name
    );
    // Name the node, because the alert may be read elsewhere.
    let advice = format!("Remove unused data. On {}, run `gantry system prune --all`", monitor.name);
    Some(Alert::new("DiskFull", severity, &monitor.name).summary(summary).advice(advice))
}

fn full_volumes(monitor: &Monitor, limits: &Limits) -> impl Iterator<Item = Alert> {
    let mut volumes = monitor.engine.volumes.btrfs_usage();
    volumes.retain(|(_, disk)| disk.free_percent() < limits.volume_full);
    volumes.into_iter().map(|(name, disk)| {
        let (node, free, megabytes) = (&monitor.name, disk.free_percent(), disk.free / 1_000_000);
        let severity = if free < CRITICAL_FREE_PERCENT { Severity::Critical } else { Severity::Warning };
        Alert::new("VolumeFull", severity, &name)
            .summary(format!("Volume {name} on {node} is nearly full: {megabytes} MB ({free}%) free."))
            .advice(format!("Remove snapshots or clones, or run `gantry volume resize {name} SIZE`"))
    })
}

fn certificates(monitor: &Monitor, limits: &Limits) -> Vec<Alert> {
    let files = monitor.settings.certificates.iter();
    files.filter_map(|(of, path)| certificate(monitor, of, path, limits.certificate_expires)).collect()
}

fn certificate(monitor: &Monitor, of: &str, path: &Path, most: i64) -> Option<Alert> {
    let (node, until) = (&monitor.name, monitor.alerts.certificates.lock().file_expiry(path)?);
    let (severity, when) = expiry(until, Timestamp::now(), most)?;
    let summary = format!("The certificate of {of} on {node} {when}: {}.", path.display());
    let advice = "Replace the certificate file. The registry and the dashboard reload their certificates automatically. If you replace the API certificate, restart the daemon.";
    Some(
        Alert::new("CertificateExpires", severity, format!("{of} on {node}")).summary(summary).advice(advice),
    )
}

/// Returns an alert if services have routes but the reverse proxy cannot listen.
fn http_ingress(monitor: &Monitor) -> Option<Alert> {
    let reason = monitor.http_ingress.problems();
    if reason.is_empty() {
        return None;
    }
    let summary = format!("HTTP ingress is unavailable on {}: {}.", monitor.name, reason.join("; "));
    let advice = "Use `ss -ltnp` to find the process that holds the port, then stop that process. Alternatively, move the reverse proxy to another address with --http-ingress-listen or --http-ingress-tls-listen";
    Some(Alert::new("HttpIngressDown", Severity::Critical, &monitor.name).summary(summary).advice(advice))
}

/// Returns an alert if the node cannot apply a part of its network configuration.
fn networking(monitor: &Monitor) -> Option<Alert> {
    let problems = Some(monitor.networks.problems()).filter(|problems| !problems.is_empty())?;
    let summary = format!("Networking on {} is degraded: {}.", monitor.name, problems.join("; "));
    let advice = "Run `gantry doctor` on the node";
    Some(
        Alert::new("NetworkDegraded", Severity::Warning, &monitor.name)
            .summary(summary)
            .advice(advice)
            .after(10),
    )
}

/// Returns an alert for each failing controller. An alert fires only after the controller has been failing
/// for a minute, because occasional write conflicts are normal.
fn controllers(monitor: &Monitor) -> impl Iterator<Item = Alert> {
    monitor.cluster.controllers().failures().into_iter().map(|failure| {
        let summary = format!(
            "The {} controller on {} keeps failing: {}.",
            failure.controller, monitor.name, failure.error
        );
        let alert = Alert::new("ControllerFails", Severity::Critical, failure.controller).summary(summary);
        alert.advice("The controller keeps retrying. See the daemon's log: `journalctl -u gantry`").after(60)
    })
}

/// Returns an alert if a container is still running after some of its processes were OOM-killed.
fn out_of_memory(view: &ContainerView) -> Option<Alert> {
    let kills = view.state.oom_kills.filter(|_| view.state.alive())?;
    let name = &view.name;
    let about = view.spec.program.labels.get(LABEL_SERVICE_NAME).unwrap_or(name);
    let reason = describe_oom(view.spec.resources.memory);
    (Timestamp::now().duration_since(kills.last_at) < OOM_WINDOW).then(|| {
        Alert::new("OutOfMemory", Severity::Warning, about)
            .summary(format!(
                "The kernel has killed {} of the processes in container {name}: {reason}.",
                kills.count
            ))
            .advice(format!(
                "Give the container more memory, or check its logs for the cause: `gantry logs --tail 50 \
                 {name}`"
            ))
            .since(Some(kills.last_at))
    })
}

/// Returns an alert if a standalone container is crashing or unhealthy. Service containers are skipped,
/// because the managers raise alerts for them.
fn container(view: &ContainerView, limits: &Limits) -> Option<Alert> {
    if view.spec.program.labels.contains_key("com.docker.swarm.task.id") {
        return None;
    }
    let name = &view.name;
    if view.state.status == ContainerStatus::Restarting
        && u64::from(view.restart_count) >= limits.container_fails
    {
        let oom = view.state.oom_reason(view.spec.resources.memory);
        let summary = format!(
            "Container {name} keeps failing (restarts: {}). Last failure: exit code {}{}.",
            view.restart_count,
            view.state.exit_code,
            oom.map(|reason| format!(": {reason}")).unwrap_or_default()
        );
        let advice = format!("Check the container's logs: `gantry logs --tail 50 {name}`");
        return Some(Alert::new("ContainerFails", Severity::Critical, name).summary(summary).advice(advice));
    }
    if !is_unhealthy(&view.state) {
        return None;
    }
    let summary = format!("Container {name} is unhealthy.");
    let advice =
        format!("See the health check output: `gantry inspect --format '{{{{json .State.Health}}}}' {name}`");
    Some(Alert::new("ContainerUnhealthy", Severity::Warning, name).summary(summary).advice(advice))
}

/// Returns whether a container is running and unhealthy. The health status alone is not enough, because an
/// exited container also has the status `unhealthy`, as in Docker.
fn is_unhealthy(state: &gantry_engine::StateView) -> bool {
    let health = state.health.as_ref().map(|health| health.status);
    state.status == ContainerStatus::Running && health == Some(HealthStatus::Unhealthy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_engine::{Health, StateView};

    #[test]
    fn only_a_container_that_runs_is_unhealthy() {
        for (status, expected) in [
            (ContainerStatus::Running, true),
            (ContainerStatus::Exited, false),
            (ContainerStatus::Paused, false),
        ] {
            let health = Some(Health { status: HealthStatus::Unhealthy, ..Health::default() });
            let state = StateView { status, health, ..StateView::default() };
            assert_eq!(is_unhealthy(&state), expected, "{}", status.as_str());
        }
        let unchecked = StateView { status: ContainerStatus::Running, ..StateView::default() };
        assert!(!is_unhealthy(&unchecked));
    }
}
