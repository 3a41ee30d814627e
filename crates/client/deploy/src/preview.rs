//! The output of dry runs.

use crate::context::Context;
use crate::event::{Operation, Status};
use gantry_resources::application::api::{DeployResponse, ObjectName, ServiceChange};

/// Reports one planned operation, such as `remove network shop_default`, and its event for programs.
pub fn report(operation: Operation, kind: &str, name: &str, context: &Context) {
    let [verb, noun] = [format!("{operation:?}").to_lowercase(), kind.to_lowercase()];
    context.output(format!("{verb:<6} {noun} {name}"));
    operation.report(Status::Planned, kind, name, context);
}

/// Like [`report`], for an object that the managers have named.
pub fn report_object(operation: Operation, object: &ObjectName, context: &Context) {
    match object {
        ObjectName::Service(key) => report(operation, "Service", key, context),
        ObjectName::Network(name) => report(operation, "Network", name, context),
        ObjectName::Volume(name) => report(operation, "Volume", name, context),
        ObjectName::Secret(_) | ObjectName::Config(_) => {
            context.output(format!("{:<6} {object}", format!("{operation:?}").to_lowercase()));
        }
    }
}

/// Reports the warnings of a deployment, the objects that it creates, and the change to each service.
/// `has_new_image` reports whether a service's image still needs to be built or pulled.
pub fn report_plan(plan: &DeployResponse, has_new_image: impl Fn(&str) -> bool, context: &Context) {
    plan.warnings.iter().for_each(|warning| context.warn(warning));
    plan.created.iter().for_each(|object| context.output(format!("create {object}")));
    for (key, change) in &plan.services {
        match change {
            ServiceChange::Create => context.output(format!("create service {key}")),
            ServiceChange::Keep | ServiceChange::Restart if has_new_image(key) => {
                context.output(format!("update service {key}: new image"))
            }
            ServiceChange::Keep => context.output(format!("keep   service {key}")),
            ServiceChange::Restart => context.output(format!("update service {key}: new containers")),
            ServiceChange::Update(fields) => {
                context.output(format!("update service {key}"));
                for field in fields {
                    let [old, new] =
                        [&field.old, &field.new].map(|value| value.as_deref().unwrap_or("(not set)"));
                    context.output(
                        format!("         {}: {old} -> {new}", field.key).replace(char::is_control, " "),
                    );
                }
            }
        }
    }
    plan.removed.iter().for_each(|key| context.output(format!("remove service {key}")));
}
