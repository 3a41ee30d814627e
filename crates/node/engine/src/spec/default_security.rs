//! The confinement that every container has unless it asks for less.

use gantry_runtime::oci::defaults;

/// Whether a container has this capability without asking. The name is without `CAP_`.
pub fn is_default_capability(name: &str) -> bool {
    defaults::CAPABILITIES.iter().any(|usual| usual.strip_prefix("CAP_") == Some(name))
}

/// Whether these lists hide and protect all that the default ones do.
pub fn has_default_paths(masked: Option<&[String]>, read_only: Option<&[String]>) -> bool {
    let has = |own: Option<&[String]>, usual: Vec<String>| {
        own.is_none_or(|own| usual.iter().all(|path| own.contains(path)))
    };
    has(masked, defaults::masked_paths()) && has(read_only, defaults::readonly_paths())
}
