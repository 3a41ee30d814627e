//! Conversion of tasks to the SwarmKit representation that clients expect.

use gantry_model::network::Network;
use gantry_model::task::Task;
use serde_json::{Value, json};

/// Renders a task for `GET /tasks`, given the cluster's `networks`.
///
/// Each network attachment embeds the full network object, because tools such as Traefik and Prometheus read
/// `Network.ID`. Slot numbers start at 0 for jobs and at 1 for other services. Clients rely on this numbering
/// when they wait for a job.
///
/// # Errors
///
/// Fails if the task cannot be serialized to JSON.
pub fn view(task: &Task, networks: &[Network]) -> serde_json::Result<Value> {
    let mut shown = serde_json::to_value(task)?;
    if task.job_iteration.is_some() && task.slot > 0 {
        shown["Slot"] = json!(task.slot - 1);
    }
    // The API reference calls this field `AssignedGenericResources`, but Docker's daemon and client use
    // `GenericResources`.
    if !task.assigned_generic_resources.is_empty() {
        shown["GenericResources"] = shown["AssignedGenericResources"].clone();
    }
    for (index, attachment) in task.networks_attachments.iter().enumerate() {
        let known = networks.iter().find(|network| network.id == attachment.network_id);
        shown["NetworksAttachments"][index]["Network"] = match known {
            Some(network) => network_object(network),
            // Node-local networks such as `host` use their name as their ID.
            None => json!({"ID": attachment.network_id, "Spec": {"Name": attachment.network_id}}),
        };
    }
    Ok(shown)
}

/// Renders a network for embedding in another object (Docker API: `swarm.Network`).
fn network_object(network: &Network) -> Value {
    let spec = &network.spec;
    let config = |config: &gantry_model::network::IpamConfig| json!({"Subnet": config.subnet, "Range": config.ip_range, "Gateway": config.gateway});
    let ipam = json!({
        "Driver": {"Name": "default"},
        "Configs": spec.ipam.config.iter().map(config).collect::<Vec<_>>(),
    });
    json!({
        "ID": network.id,
        "Version": {},
        "CreatedAt": network.created,
        "UpdatedAt": network.created,
        "Spec": {
            "Name": spec.name,
            "Labels": spec.labels,
            "DriverConfiguration": {"Name": spec.driver},
            "Internal": spec.internal,
            "Attachable": spec.attachable,
            "Ingress": spec.ingress,
            "IPAMOptions": ipam,
            "Scope": "swarm",
        },
        "DriverState": {"Name": spec.driver, "Options": spec.options},
        "IPAMOptions": ipam,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::NetworkId;
    use gantry_model::network::NetworkSpec;
    use gantry_model::service::Version;
    use gantry_model::task::NetworkAttachment;

    #[test]
    fn attachments_hold_the_network_and_slots_of_jobs_begin_at_nothing() {
        let attachment = |id: &str| NetworkAttachment {
            network_id: NetworkId::parse(id).unwrap(),
            addresses: vec!["10.0.1.7/24".into()],
            aliases: vec![],
        };
        let mut task = Task {
            slot: 1,
            networks_attachments: vec![attachment("n1"), attachment("host")],
            ..Task::default()
        };
        let spec = NetworkSpec { name: "front".into(), driver: "overlay".into(), ..NetworkSpec::default() };
        let networks = [Network { id: NetworkId::parse("n1").unwrap(), spec, ..Network::default() }];
        let shown = view(&task, &networks).unwrap();
        let first = &shown["NetworksAttachments"][0];
        assert_eq!(
            (&first["Network"]["ID"], &first["Network"]["Spec"]["Name"]),
            (&json!("n1"), &json!("front"))
        );
        assert_eq!(first["Addresses"], json!(["10.0.1.7/24"]));
        assert_eq!(shown["NetworksAttachments"][1]["Network"]["Spec"]["Name"], "host");
        assert_eq!(shown["Slot"], 1);
        task.job_iteration = Some(Version::default());
        assert_eq!(view(&task, &[]).unwrap()["Slot"], 0);
    }
}
