//! The schema says which keys a Compose file may have, and which types of values they take.

mod build;
mod check;
mod deploy;
mod resources;
mod service;
mod shape;

pub use check::check;

/// The paths of all keys that Compose files can have, such as `services.build.args`. Names that users choose are left out.
pub fn keys() -> std::collections::BTreeSet<String> {
    let mut found = Default::default();
    resources::FILE.collect("", &mut found);
    found
}

#[cfg(test)]
pub use service::SERVICE_KEYS;
