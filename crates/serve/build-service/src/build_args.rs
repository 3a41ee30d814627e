//! Build arguments that configure the build itself.

use gantry_buildkit::options::Options;

/// Whether a build argument that is a switch is on.
pub(crate) fn is_set(options: &Options, argument: &str) -> bool {
    options.build_args.get(argument).is_some_and(|value| value == "1" || value == "true")
}
