//! Comparisons against the default container security settings.

use gantry_runtime::oci::defaults;

/// Returns whether containers have a capability by default. `name` omits the `CAP_` prefix.
pub fn is_default_capability(name: &str) -> bool {
    defaults::CAPABILITIES.iter().any(|usual| usual.strip_prefix("CAP_") == Some(name))
}

/// Returns whether the lists include all default masked and read-only paths. `None` stands for the default
/// list.
pub fn has_default_paths(masked: Option<&[String]>, read_only: Option<&[String]>) -> bool {
    let has = |own: Option<&[String]>, usual: Vec<String>| {
        own.is_none_or(|own| usual.iter().all(|path| own.contains(path)))
    };
    has(masked, defaults::masked_paths()) && has(read_only, defaults::readonly_paths())
}
