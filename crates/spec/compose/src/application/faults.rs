//! Converts `x-gantry.faults`, a map of named fault injection rules.
//!
//! By default, a rule targets the service under which the rule is defined. A `service=` selector can refer to
//! another service by its name in the Compose file.

use super::extension::{KEY, text};
use super::{Diagnostics, ServiceContext, service_name, shortened};
use crate::tree::{Node, Value};
use gantry_model::fault::{APPLICATION_LABEL, FaultSpec, InvalidFault, MAX_NAME_LEN, Settings};

/// Builds the fault specs that a service declares.
pub fn for_service(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> Vec<FaultSpec> {
    let Some(Value::Map(own)) = subject.service.extensions.0.get(KEY).map(|node| &node.value) else {
        return Vec::new();
    };
    let path = subject.path(&format!("{KEY}.faults"));
    let faults = match own.iter().find(|(key, _)| key.as_ref() == "faults").map(|(_, node)| &node.value) {
        None | Some(Value::Null) => return Vec::new(),
        Some(Value::Map(faults)) => faults,
        Some(_) => {
            notes.refuse(
                path,
                "expected a map of fault names to settings, such as {slow: {latency: 600ms, for: 10s}}",
            );
            return Vec::new();
        }
    };
    let read = faults.iter().map(|(name, node)| {
        fault(subject, name, node)
            .map_err(|InvalidFault { key, reason }| notes.refuse(format!("{path}.{name}.{key}"), reason))
    });
    read.flatten().collect()
}

fn fault(subject: &ServiceContext<'_>, name: &str, node: &Node) -> Result<FaultSpec, InvalidFault> {
    let (project, mut settings) = (subject.project, Settings::default());
    let Value::Map(entries) = &node.value else {
        return Err(InvalidFault::new("effect", "a fault must be a map of settings"));
    };
    let named = |term: String| match term
        .strip_prefix("service=")
        .filter(|key| project.services.contains_key(*key))
    {
        Some(key) => format!("service={}", service_name(&project.name, key)),
        None => term,
    };
    for (key, node) in entries.iter() {
        let nodes =
            if let Value::List(all) = &node.value { all.as_slice() } else { std::slice::from_ref(node) };
        let values: Option<Vec<String>> = nodes.iter().map(|node| text(node, ",").map(named)).collect();
        let values = values.ok_or_else(|| {
            InvalidFault::new(key, "expected a string, a number, or a list of strings or numbers")
        })?;
        settings.0.insert(key.to_string(), values);
    }
    let own = service_name(&project.name, subject.key);
    settings.0.entry("target".to_owned()).or_insert_with(|| vec![format!("service={own}")]);
    let spec = FaultSpec {
        name: shortened(&format!("{own}.{name}"), MAX_NAME_LEN),
        labels: [(APPLICATION_LABEL.to_owned(), project.name.clone())].into(),
        settings,
    };
    spec.policy().map(|_| spec)
}
