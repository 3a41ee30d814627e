//! Options are what a client asks of a build, as far as the language is concerned.

use crate::ignore::Patterns;
use gantry_model::container::ProcessConfig;
use gantry_model::platform::Platform;
use std::collections::{BTreeMap, BTreeSet};

/// What a client asks of a build. Each target platform has a plan of its own.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// `--target`; none: the last stage.
    pub target: Option<String>,
    /// `--build-arg`.
    pub build_args: BTreeMap<String, String>,
    /// `--label`.
    pub labels: BTreeMap<String, String>,
    /// Where the build runs.
    pub build_platform: Platform,
    /// What it builds for.
    pub target_platform: Platform,
    /// Titles tell the platform, because there are several.
    pub shows_platform: bool,
    /// Names of `--build-context`. One may end in `::PLATFORM`.
    pub contexts: BTreeSet<String>,
    /// Which stages count.
    pub scope: Scope,
    /// `.dockerignore`, for the rule that nothing ignored should be copied.
    pub ignored: Patterns,
}

/// Which stages count.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Those that the target needs.
    Target,
    /// All of them, as `--check` wants.
    All,
}

impl Options {
    /// A build of the last stage for the platform that it runs on.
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

/// What a stage begins with: the configuration of an image. A context of files has the default one.
#[derive(Debug, Clone, PartialEq)]
pub struct Base {
    /// How its containers run.
    pub program: ProcessConfig,
    /// Its author.
    pub author: Option<String>,
    /// What it runs on, if that is known.
    pub platform: Option<Platform>,
}

impl Default for Base {
    fn default() -> Self {
        let program = ProcessConfig { working_dir: "/".to_owned(), ..ProcessConfig::default() };
        Base { program, author: None, platform: None }
    }
}
