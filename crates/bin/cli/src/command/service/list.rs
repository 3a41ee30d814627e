//! `gantry service ls`

use crate::client::{Call, Query};
use crate::command::settings::FilteredListing;
use crate::command::tasks::{image, port};
use crate::context::Context;
use crate::error::Result;
use crate::json::JsonPath;
use crate::table::{List, ListOptions};
use crate::units;
use serde_json::Value;

/// Lists services.
pub async fn run(arguments: FilteredListing, context: &Context) -> Result<()> {
    let query = Query::new().set("status", "true").filters(&arguments.filter)?;
    let services: Value = context.client.json(Call::get("/services").query(query)).await?;
    let format = context.format(arguments.format.as_deref(), "servicesFormat")?;
    let mut sorted = services.list("").to_vec();
    sorted.sort_by(|a, b| units::natural(a.text("Spec.Name"), b.text("Spec.Name")));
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
    for service in &sorted {
        list.push([
            ("ID", units::short_id(service.text("ID"))),
            ("Name", service.text("Spec.Name").to_owned()),
            ("Mode", mode(service).to_owned()),
            ("Replicas", replicas(service)),
            ("Image", image(service.text("Spec.TaskTemplate.ContainerSpec.Image"))),
            ("Ports", ports(service.list("Endpoint.Ports"))),
        ]);
    }
    list.print(&ListOptions { format: format.as_deref(), quiet: arguments.quiet })
}

/// Returns the display name of a service's mode.
pub fn mode(service: &Value) -> &'static str {
    let has = |key: &str| !service.at("Spec.Mode").at(key).is_null();
    match () {
        () if gantry_deploy::project::is_transient(service) => "job",
        () if has("Global") => "global",
        () if has("ReplicatedJob") => "replicated job",
        () if has("GlobalJob") => "global job",
        () => "replicated",
    }
}

fn replicas(service: &Value) -> String {
    let status = |key: &str| service.at("ServiceStatus").int(key);
    let mut text = format!("{}/{}", status("RunningTasks"), status("DesiredTasks"));
    let max = service.int("Spec.TaskTemplate.Placement.MaxReplicas");
    if max > 0 {
        text.push_str(&format!(" (max {max} per node)"));
    }
    let total = service.int("Spec.Mode.ReplicatedJob.TotalCompletions");
    if total > 0 {
        text.push_str(&format!(" ({}/{total} completed)", status("CompletedTasks")));
    } else if !service.at("Spec.Mode.GlobalJob").is_null() {
        let completed = status("CompletedTasks");
        text.push_str(&format!(" ({completed}/{} completed)", completed + status("DesiredTasks")));
    }
    text
}

/// Formats routing mesh ports as `*:8080->80/tcp`. Host-mode ports are omitted because they are shown per
/// task.
pub fn ports(ports: &[Value]) -> String {
    let published = ports.iter().filter(|p| p.text("PublishMode") != "host" && p.int("PublishedPort") > 0);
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
        assert_eq!(mode(&service), "replicated");
        assert_eq!(replicas(&service), "2/3 (max 2 per node)");
        assert_eq!(image("h:5/a:1@sha256:x"), "h:5/a:1");
        assert_eq!(image("h:5/a@sha256:x"), "h:5/a@sha256:x");
        let all =
            [json!({"PublishMode": "ingress", "PublishedPort": 8080, "TargetPort": 80, "Protocol": "tcp"})];
        assert_eq!(ports(&all), "*:8080->80/tcp");
        let at = |address| json!({"GantryHostIP": address, "PublishedPort": 53, "TargetPort": 5, "Protocol": "udp"});
        assert_eq!(ports(&[at("127.0.0.1"), at("::1")]), "127.0.0.1:53->5/udp, [::1]:53->5/udp");
    }
}
