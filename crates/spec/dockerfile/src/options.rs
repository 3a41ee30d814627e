//! Build options that affect Dockerfile evaluation.

use crate::ignore::Patterns;
use gantry_model::container::ProcessConfig;
use gantry_model::platform::Platform;
use std::collections::{BTreeMap, BTreeSet};

/// Options for planning a build. Each target platform needs its own plan.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// Target stage (`--target`), or `None` for the last stage.
    pub target: Option<String>,
    /// Build arguments (`--build-arg`).
    pub build_args: BTreeMap<String, String>,
    /// Labels to add to the final image (`--label`).
    pub labels: BTreeMap<String, String>,
    /// Platform of the build host.
    pub build_platform: Platform,
    /// Platform to build for.
    pub target_platform: Platform,
    /// Whether step titles include the platform, as in multi-platform builds.
    pub shows_platform: bool,
    /// Names of additional contexts (`--build-context`), optionally suffixed with `::PLATFORM`.
    pub contexts: BTreeSet<String>,
    /// Stages to include in the plan.
    pub scope: Scope,
    /// `.dockerignore` patterns, used by the `CopyIgnoredFile` lint rule.
    pub ignored: Patterns,
}

/// Selection of stages to plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The target stage and its dependencies.
    Target,
    /// All stages, as required for `--check`.
    All,
}

impl Options {
    /// Creates options for a native build of the last stage.
    pub fn new(platform: Platform) -> Options {
        Options {
            target: None,
            build_args: BTreeMap::new(),
            labels: BTreeMap::new(),
            build_platform: platform.clone(),
            target_platform: platform,
            shows_platform: false,
            contexts: BTreeSet::new(),
            scope: Scope::Target,
            ignored: Patterns::default(),
        }
    }
}

/// Config of a stage's base image. If the base is a build context rather than an image, use
/// `Base::default()`.
#[derive(Debug, Clone, PartialEq)]
pub struct Base {
    /// Runtime config of the image.
    pub program: ProcessConfig,
    /// Author of the image.
    pub author: Option<String>,
    /// Platform of the image, if known.
    pub platform: Option<Platform>,
}

impl Default for Base {
    fn default() -> Self {
        let program = ProcessConfig { working_dir: "/".to_owned(), ..ProcessConfig::default() };
        Base { program, author: None, platform: None }
    }
}
