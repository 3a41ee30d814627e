//! Compose file schema: the allowed keys and their types.

mod build;
mod check;
mod deploy;
mod resources;
mod service;
mod shape;

pub use check::check;

/// Returns the dotted path of every key in the schema. The paths leave out user-defined names such as service
/// names, so `services.web.build.args` appears as `services.build.args`.
pub fn keys() -> std::collections::BTreeSet<String> {
    let mut found = Default::default();
    resources::FILE.collect("", &mut found);
    found
}

/// Returns the keys and types of a Compose file as a JSON Schema. It is less strict than the loader, which
/// also checks the syntax of values.
pub fn json_schema() -> serde_json::Value {
    let mut schema = resources::FILE.to_json();
    let mut jobs = schema["properties"]["services"].clone();
    let remove = |section: &mut serde_json::Value, keys: &[&str]| {
        let known = section["additionalProperties"]["properties"].as_object_mut();
        known.into_iter().for_each(|known| known.retain(|key, _| !keys.contains(&key.as_str())));
    };
    remove(&mut schema["properties"]["services"], &["triggers"]);
    remove(&mut jobs, &crate::jobs::SERVICE_ONLY);
    schema["properties"]["jobs"] = jobs;
    schema
}

#[cfg(test)]
pub use service::SERVICE_KEYS;
