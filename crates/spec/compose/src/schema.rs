//! Compose file schema: the allowed keys and their types.

mod build;
mod check;
mod deploy;
mod resources;
mod service;
mod shape;

pub use check::check;

/// Returns the paths of all schema keys, such as `services.build.args`. User-defined names are omitted from
/// the paths.
pub fn keys() -> std::collections::BTreeSet<String> {
    let mut found = Default::default();
    resources::FILE.collect("", &mut found);
    found
}

#[cfg(test)]
pub use service::SERVICE_KEYS;
