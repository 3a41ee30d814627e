//! Validation of blue-green and canary updates, which need two versions of a service to run side by side.

use super::{ValidationError, spec};
use crate::allocator::declared_ports;
use crate::staging;
use gantry_model::http_ingress::{self, HttpIngressService};
use gantry_model::service::{PortConfig, Service, ServiceSpec};
use gantry_model::update_strategy::{STRATEGY_LABEL, StrategyKind, UpdateStrategy};
use gantry_resources::footprint::{Footprint, Obstacle};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that a service, and the update from `existing` if there is one, can use the requested strategy.
pub(super) fn check(wanted: &ServiceSpec, existing: Option<&Service>) -> Result<(), ValidationError> {
    let kind = UpdateStrategy::from_spec(wanted).or_else(spec)?.kind;
    if kind == StrategyKind::Rolling {
        return Ok(());
    }
    match obstacle(Footprint::from_spec(wanted), wanted).or_else(|| update_obstacle(existing?, wanted)) {
        Some(reason) => spec(format!(
            "service {} cannot use a {kind} update: {reason}. To use a rolling update, set the label \
             {STRATEGY_LABEL}=rolling",
            wanted.name
        )),
        None => Ok(()),
    }
}

/// Returns why tasks cannot run next to another version.
fn obstacle(footprint: Footprint<'_>, spec: &ServiceSpec) -> Option<String> {
    // Stopping the replicas that share a volume must not make that volume exclusive.
    let applies = |it: &Obstacle<'_>| !(spec.is_stopped() && matches!(it, Obstacle::ExclusiveData(_)));
    footprint.may_stage().err().filter(applies).map(|obstacle| obstacle.to_string())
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
    // An update that is already staged must stay changeable, whatever volumes its tasks have reported.
    let footprint = match existing.staged_update {
        Some(_) => Footprint::from_spec(stable),
        None => Footprint::from_service(existing).with_spec(stable),
    };
    let reason = if let Some(reason) = obstacle(footprint, stable) {
        return Some(reason);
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
