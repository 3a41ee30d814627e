//! `gantry service ls`

use crate::client::parse_filters;
use crate::command::settings::FilteredListing;
use crate::command::tasks::{image, port};
use crate::context::Context;
use crate::error::Result;
use crate::table::{List, ListOptions};
use crate::units;
use gantry_endpoints::docker::ListServices;
use gantry_model::service::{PortConfig, PublishMode, Service, ServiceMode, ServiceStatus};

/// Lists services.
pub async fn run(arguments: FilteredListing, context: &Context) -> Result<()> {
    let mut services = context
        .client
        .call(ListServices { filters: parse_filters(&arguments.filter)?, status: true })
        .await?;
    let format = context.format(arguments.format.as_deref(), "servicesFormat")?;
    services.sort_by(|a, b| units::natural(&a.spec.name, &b.spec.name));
    let mut list = List::new(
        &[
            ("ID", "ID"),
            ("NAME", "Name"),
            ("MODE", "Mode"),
            ("REPLICAS", "Replicas"),
            ("IMAGE", "Image"),
            ("PORTS", "Ports"),
        ],
        "ID",
    );
    for service in &services {
        list.push([
            ("ID", service.id.short().to_owned()),
            ("Name", service.spec.name.clone()),
            ("Mode", mode(service).to_owned()),
            ("Replicas", replicas(service)),
            ("Image", image(service.spec.task_template.image())),
            ("Ports", ports(&service.endpoint.ports)),
        ]);
    }
    list.print(&ListOptions { format, quiet: arguments.quiet })
}

/// Returns the display name of a service's mode.
pub fn mode(service: &Service) -> &'static str {
    match service.spec.mode {
        _ if gantry_model::job::is_transient(&service.spec) => "job",
        ServiceMode::Global => "global",
        ServiceMode::ReplicatedJob { .. } => "replicated job",
        ServiceMode::GlobalJob => "global job",
        ServiceMode::Replicated { .. } => "replicated",
    }
}

fn replicas(service: &Service) -> String {
    let ServiceStatus { running_tasks, desired_tasks, completed_tasks, .. } =
        service.service_status.clone().unwrap_or_default();
    let mut text = format!("{running_tasks}/{desired_tasks}");
    let max = service.spec.task_template.placement.max_replicas;
    if max > 0 {
        text.push_str(&format!(" (max {max} per node)"));
    }
    let total = match service.spec.mode {
        ServiceMode::ReplicatedJob { total_completions: total @ 1.., .. } => total,
        ServiceMode::GlobalJob => completed_tasks + desired_tasks,
        _ => return text,
    };
    format!("{text} ({completed_tasks}/{total} completed)")
}

/// Formats routing mesh ports as `*:8080->80/tcp`. Host-mode ports are omitted because they are shown per
/// task.
pub fn ports(ports: &[PortConfig]) -> String {
    let published = ports.iter().filter(|p| p.publish_mode != PublishMode::Host && p.published_port > 0);
    published.map(port).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_service_reads_as_dockers() {
        let service = json!({"Spec": {"Mode": {"Replicated": {"Replicas": 3}}, "TaskTemplate": {"Placement": {"MaxReplicas": 2}}},
            "ServiceStatus": {"RunningTasks": 2, "DesiredTasks": 3}});
        let service = serde_json::from_value(service).unwrap();
        assert_eq!(mode(&service), "replicated");
        assert_eq!(replicas(&service), "2/3 (max 2 per node)");
        assert_eq!(image("h:5/a:1@sha256:x"), "h:5/a:1");
        assert_eq!(image("h:5/a@sha256:x"), "h:5/a@sha256:x");
        let all =
            [json!({"PublishMode": "ingress", "PublishedPort": 8080, "TargetPort": 80, "Protocol": "tcp"})];
        assert_eq!(ports(&all.map(|it| serde_json::from_value(it).unwrap())), "*:8080->80/tcp");
        let at = |address| json!({"GantryHostIP": address, "PublishedPort": 53, "TargetPort": 5, "Protocol": "udp"});
        assert_eq!(
            ports(&["127.0.0.1", "::1"].map(|it| serde_json::from_value(at(it)).unwrap())),
            "127.0.0.1:53->5/udp, [::1]:53->5/udp"
        );
    }
}
