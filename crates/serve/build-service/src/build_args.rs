//! Build arguments that configure the build itself.

use gantry_buildkit::options::Options;

/// Returns whether a boolean build argument is `1` or `true`.
pub(crate) fn is_set(options: &Options, argument: &str) -> bool {
    options.build_args.get(argument).is_some_and(|value| value == "1" || value == "true")
}
