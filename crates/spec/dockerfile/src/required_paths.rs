//! Determines which paths a build reads from a source such as the build context, so that only those paths are
//! transferred.

use crate::evaluate::EvaluatedStage;
use crate::step::{Item, MountKind, Operation, Source};
use std::collections::BTreeSet;

/// The part of a source that a build reads.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RequiredPaths {
    /// The source is not used.
    #[default]
    Nothing,
    /// The build reads only these relative paths and everything under them. The paths can contain wildcards,
    /// and any symlinks in them must be followed.
    Paths(BTreeSet<String>),
    /// The entire source.
    Everything,
}

impl RequiredPaths {
    /// Computes the paths that `stages` read from `source`.
    pub fn for_source<'a>(
        source: &Source,
        stages: impl IntoIterator<Item = &'a EvaluatedStage>,
    ) -> RequiredPaths {
        let mut demand = RequiredPaths::Nothing;
        for stage in stages {
            if stage.from == *source {
                return RequiredPaths::Everything;
            }
            for step in &stage.steps {
                match &step.operation {
                    Operation::Copy(copy) => {
                        for item in &copy.items {
                            if let Item::Files { from, selection, .. } = item
                                && from == source
                            {
                                demand.add(&selection.path());
                            }
                        }
                    }
                    Operation::Run(run) => {
                        for mount in &run.mounts {
                            if let MountKind::Bind { from, path } | MountKind::Cache { from, path, .. } =
                                &mount.kind
                                && from == source
                            {
                                demand.add(path);
                            }
                        }
                    }
                    Operation::Configure | Operation::MakeDir { .. } => {}
                }
            }
        }
        demand
    }

    fn add(&mut self, path: &str) {
        let relative = path.trim_start_matches('/');
        match self {
            _ if relative.is_empty() => *self = RequiredPaths::Everything,
            RequiredPaths::Nothing => *self = RequiredPaths::Paths(BTreeSet::from([relative.to_owned()])),
            RequiredPaths::Paths(paths) => drop(paths.insert(relative.to_owned())),
            RequiredPaths::Everything => {}
        }
    }
}
