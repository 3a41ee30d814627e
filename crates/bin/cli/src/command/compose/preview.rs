//! `--dry-run` output of the Compose commands.

use super::json_progress::{Operation, Status};
use gantry_resources::application::api::{DeployResponse, ObjectName, ServiceChange};

/// Prints one planned operation, such as `remove network shop_default`, and its JSON progress event.
pub fn print(operation: Operation, kind: &str, name: &str) {
    let [verb, noun] = [format!("{operation:?}").to_lowercase(), kind.to_lowercase()];
    println!("{verb:<6} {noun} {name}");
    operation.report(Status::Planned, kind, name);
}

/// Like [`print`], for an object that the managers have named.
pub fn print_object(operation: Operation, object: &ObjectName) {
    match object {
        ObjectName::Service(key) => print(operation, "Service", key),
        ObjectName::Network(name) => print(operation, "Network", name),
        ObjectName::Volume(name) => print(operation, "Volume", name),
        ObjectName::Secret(_) | ObjectName::Config(_) => {
            println!("{:<6} {object}", format!("{operation:?}").to_lowercase());
        }
    }
}

/// Prints the warnings of a deployment, the objects that it creates, and the change to each service.
/// `has_new_image` reports whether a service's image still needs to be built or pulled.
pub fn print_plan(plan: &DeployResponse, has_new_image: impl Fn(&str) -> bool) {
    plan.warnings.iter().for_each(|warning| message!("WARNING: {warning}"));
    plan.created.iter().for_each(|object| println!("create {object}"));
    for (key, change) in &plan.services {
        match change {
            ServiceChange::Create => println!("create service {key}"),
            ServiceChange::Keep | ServiceChange::Restart if has_new_image(key) => {
                println!("update service {key}: new image")
            }
            ServiceChange::Keep => println!("keep   service {key}"),
            ServiceChange::Restart => println!("update service {key}: new containers"),
            ServiceChange::Update(fields) => {
                println!("update service {key}");
                for field in fields {
                    let [old, new] =
                        [&field.old, &field.new].map(|value| value.as_deref().unwrap_or("(not set)"));
                    println!(
                        "{}",
                        format!("         {}: {old} -> {new}", field.key).replace(char::is_control, " ")
                    );
                }
            }
        }
    }
    plan.removed.iter().for_each(|key| println!("remove service {key}"));
}
