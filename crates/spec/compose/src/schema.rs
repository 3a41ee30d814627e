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
    resources::FILE.to_json()
}

#[cfg(test)]
pub use service::SERVICE_KEYS;
