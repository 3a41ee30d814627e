//! Validation of blue-green and canary updates, which need two versions of a service to run side by side.

use super::{ValidationError, spec};
use crate::allocator::declared_ports;
use crate::{staging, volume};
use gantry_model::http_ingress::{self, HttpIngressService};
use gantry_model::job;
use gantry_model::service::{PortConfig, PublishMode, Service, ServiceMode, ServiceSpec};
use gantry_model::update_strategy::{STRATEGY_LABEL, StrategyKind, UpdateStrategy};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that a service, and the update from `existing` if there is one, can use the requested strategy.
pub(super) fn check(wanted: &ServiceSpec, existing: Option<&Service>) -> Result<(), ValidationError> {
    let kind = UpdateStrategy::from_spec(wanted).or_else(spec)?.kind;
    if kind == StrategyKind::Rolling {
        return Ok(());
    }
    match obstacle(wanted).or_else(|| update_obstacle(existing?, wanted)) {
        Some(reason) => spec(format!(
            "service {} cannot use a {kind} update: {reason}. To use a rolling update, set the label \
             {STRATEGY_LABEL}=rolling",
            wanted.name
        )),
        None => Ok(()),
    }
}

/// Returns why tasks of this spec cannot run next to another version.
fn obstacle(spec: &ServiceSpec) -> Option<String> {
    let (template, networks) = (&spec.task_template, spec.effective_networks());
    let host = template.container_spec.as_ref().and_then(|container| container.host.as_ref());
    let reason = if spec.mode.is_job() || job::is_job(spec) {
        "a job receives no traffic"
    } else if spec.mode == ServiceMode::Global {
        "a global service runs only one task on each node"
    } else if template.singleton {
        "a singleton never runs two tasks at the same time"
    } else if !template.handover.is_empty() {
        "with handover, a new task takes over from the old one as soon as it starts"
    } else if spec.ports().iter().any(|port| port.publish_mode == PublishMode::Host) {
        "traffic to a host-mode port cannot be switched between versions"
    } else if networks.iter().any(|network| network.target == "host")
        || host.is_some_and(|host| !host.network_mode.is_empty())
    {
        "both versions would share a network namespace"
    } else if networks.iter().any(|network| !network.addresses.is_empty()) {
        "both versions would need the same static IP address"
    } else {
        let source = volume::exclusive_source(spec).filter(|_| !spec.is_stopped())?;
        return Some(format!("both versions would write to {source}"));
    };
    Some(reason.to_owned())
}

/// Returns why the stable version could not keep serving. Virtual IPs, ports and routes belong to the service
/// as a whole, so they must suit both versions.
fn update_obstacle(existing: &Service, wanted: &ServiceSpec) -> Option<String> {
    let staged = staging::after_write(existing, wanted)
        .filter(|staged| staging::needs_promotion(&staged.stable_spec, wanted) && !wanted.is_stopped())?;
    let stable = &staged.stable_spec;
    let networks = |spec: &ServiceSpec| -> BTreeSet<String> {
        spec.effective_networks().iter().map(|network| network.target.clone()).collect()
    };
    let is_kept = |old: &PortConfig| {
        wanted.ports().iter().any(|new| (new.protocol, new.target_port) == (old.protocol, old.target_port))
    };
    let reason = if let Some(reason) = obstacle(stable) {
        return Some(reason);
    } else if existing.staged_update.is_none()
        && volume::is_exclusive(&staging::stable_service(existing, &staged))
    {
        "both versions would write to the image's anonymous volumes"
    } else if networks(stable) != networks(wanted) {
        "both versions must use the same networks"
    } else if !stable.ports().iter().all(is_kept) {
        "the old version still needs its published ports"
    } else if backend_settings(stable).is_some_and(|old| Some(old) != backend_settings(wanted)) {
        "the HTTP ingress must reach both versions with the same port and scheme"
    } else {
        return None;
    };
    Some(reason.to_owned())
}

/// Returns the settings with which the reverse proxy connects to tasks, or `None` if there are no routes.
fn backend_settings(spec: &ServiceSpec) -> Option<BTreeMap<String, String>> {
    let mut labels = http_ingress::labels(spec);
    labels.retain(|key, _| key.ends_with(".port") || key.ends_with(".scheme"));
    if !labels.keys().any(|key| key.ends_with(".port")) {
        let service = HttpIngressService { ports: declared_ports(spec), ..HttpIngressService::default() };
        labels.insert("gantry.http.port".to_owned(), service.port(None).to_string());
    }
    http_ingress::uses_http_ingress(spec).then_some(labels)
}
