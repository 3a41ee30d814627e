//! `gantry service inspect`

use crate::command::inspect::{self, Kind, KindArgs};
use crate::command::service::list;
use crate::context::Context;
use crate::error::Result;
use crate::table;
use crate::units;
use gantry_endpoints::docker::{InspectNetwork, InspectService};
use gantry_model::service::{ContainerSpec, Placement, ResourceRequirements, Service, ServiceMode};
use std::time::Duration;

/// Prints services as JSON, or in human-readable form with `--pretty`.
pub async fn run(arguments: KindArgs, context: &Context) -> Result<()> {
    if !arguments.pretty {
        return inspect::typed(arguments, Kind::Service, context).await;
    }
    for name in &arguments.names {
        let service = context.client.call(InspectService { id: name.clone() }).await?;
        let networks = network_names(&service, context).await;
        table::out(&pretty(&service, &networks));
    }
    Ok(())
}

/// Returns the names of the service's networks, falling back to the ID if a network no longer exists.
async fn network_names(service: &Service, context: &Context) -> Vec<String> {
    let mut names = Vec::new();
    for network in &service.spec.task_template.networks {
        let found = context.client.call(InspectNetwork { id: network.target.clone(), verbose: false }).await;
        names.push(found.map_or_else(|_| units::short_id(&network.target), |it| it.name));
    }
    names
}

/// A builder for aligned `label: value` lines that skips empty values.
#[derive(Default)]
pub(crate) struct Lines(pub String);

impl Lines {
    fn head(&mut self, label: &str) {
        self.0.push_str(&format!("{label}:\n"));
    }

    pub fn add(&mut self, label: &str, value: impl Into<String>) {
        let value = value.into();
        if !value.is_empty() {
            self.0.push_str(&format!("{:<20}{value}\n", format!("{label}:")));
        }
    }

    fn duration(&mut self, label: &str, nanos: i64) {
        if nanos > 0 {
            self.add(label, gantry_model::duration::format(Duration::from_nanos(nanos.unsigned_abs())));
        }
    }
}

fn pretty(service: &Service, networks: &[String]) -> String {
    let (mut lines, spec, task) = (Lines::default(), &service.spec, &service.spec.task_template);
    lines.add("ID", service.id.as_str());
    lines.add("Name", &spec.name);
    lines.add("Labels", table::labels(&spec.labels));
    lines.add("Service Mode", list::mode(service));
    if let ServiceMode::Replicated { replicas } = spec.mode {
        lines.add(" Replicas", replicas.to_string());
    }
    if let Some(update) = &service.update_status {
        lines.head("UpdateStatus");
        lines.add(" State", update.state.as_str());
        lines.add(" Started", units::precise_time(update.started_at));
        lines.add(" Completed", units::precise_time(update.completed_at));
        lines.add(" Message", &update.message);
    }
    placement(&mut lines, &task.placement);
    for (label, config) in [("UpdateConfig", &spec.update_config), ("RollbackConfig", &spec.rollback_config)]
    {
        let Some(config) = config else { continue };
        lines.head(label);
        lines.add(" Parallelism", config.parallelism.to_string());
        lines.duration(" Delay", config.delay);
        lines.add(" On failure", config.failure_action.map_or("", |it| it.as_str()));
        lines.duration(" Monitoring period", config.monitor);
        lines.add(" Max failure ratio", config.max_failure_ratio.to_string());
        lines.add(" Order", config.order.map_or("", |it| it.as_str()));
    }
    if let Some(policy) = &task.restart_policy {
        lines.head("RestartPolicy");
        lines.add(" Condition", policy.condition.map_or("", |it| it.as_str()));
        lines.duration(" Delay", policy.delay.unwrap_or(0));
        lines.add(
            " Max attempts",
            policy.max_attempts.filter(|it| *it > 0).map(|it| it.to_string()).unwrap_or_default(),
        );
        lines.duration(" Window", policy.window.unwrap_or(0));
    }
    task.container_spec.iter().for_each(|it| container(&mut lines, it));
    resources(&mut lines, &task.resources);
    lines.add("Networks", networks.join(", "));
    lines.add("Endpoint Mode", service.endpoint.spec.mode.map_or("", |it| it.as_str()));
    lines.add("Ports", list::ports(&service.endpoint.ports));
    for vip in &service.endpoint.virtual_ips {
        lines.add("Virtual IP", format!("{} on network {}", vip.addr, vip.network_id.short()));
    }
    lines.0
}

pub(crate) fn placement(lines: &mut Lines, placement: &Placement) {
    lines.add("Constraints", Vec::from_iter(placement.effective_constraints()).join(" "));
    let spread =
        placement.preferences.iter().flat_map(|it| &it.spread).map(|it| it.spread_descriptor.as_str());
    lines.add("Spread over", Vec::from_iter(spread).join(" "));
    if placement.max_replicas > 0 {
        lines.add("Max per node", placement.max_replicas.to_string());
    }
}

pub(crate) fn container(lines: &mut Lines, container: &ContainerSpec) {
    lines.head("ContainerSpec");
    lines.add(" Image", &container.image);
    lines.add(" Command", container.command.join(" "));
    lines.add(" Args", container.args.join(" "));
    lines.add(" Env", container.env.join(" "));
    lines.add(" User", &container.user);
    lines.add(" Dir", &container.dir);
    for mount in &container.mounts {
        let kind = if mount.r#type.is_empty() { "bind" } else { &mount.r#type };
        let access = if mount.read_only { ", read-only" } else { "" };
        lines.add(" Mount", format!("{kind} {} on {}{access}", mount.source, mount.target));
    }
    let secrets = container.secrets.iter().map(|it| (" Secret", &it.secret_name, &it.file));
    for (label, name, file) in
        secrets.chain(container.configs.iter().map(|it| (" Config", &it.config_name, &it.file)))
    {
        lines.add(label, format!("{name} as {}", file.as_ref().map_or("", |it| &it.name)));
    }
}

pub(crate) fn resources(lines: &mut Lines, resources: &ResourceRequirements) {
    for (label, amounts) in [("Reservations", &resources.reservations), ("Limits", &resources.limits)] {
        let (cpus, memory) = amounts.as_ref().map_or((0, 0), |it| (it.nano_cpus, it.memory_bytes));
        if cpus > 0 || memory > 0 {
            lines.head(label);
        }
        if cpus > 0 {
            lines.add(" CPU", format!("{}", cpus as f64 / 1e9));
        }
        if memory > 0 {
            lines.add(" Memory", units::bytes(memory));
        }
    }
}
