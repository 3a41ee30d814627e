//! Checks whether capabilities and protected paths match the container security defaults.

use gantry_runtime::oci::defaults;

/// Returns whether containers have a capability by default. `name` omits the `CAP_` prefix.
pub fn is_default_capability(name: &str) -> bool {
    defaults::CAPABILITIES.iter().any(|usual| usual.strip_prefix("CAP_") == Some(name))
}

/// Returns whether `masked` contains all paths that are masked by default and `read_only` contains all paths
/// that are read-only by default. An argument of `None` means that the default list is used.
pub fn has_default_paths(masked: Option<&[String]>, read_only: Option<&[String]>) -> bool {
    let has = |own: Option<&[String]>, usual: Vec<String>| {
        own.is_none_or(|own| usual.iter().all(|path| own.contains(path)))
    };
    has(masked, defaults::masked_paths()) && has(read_only, defaults::readonly_paths())
}
