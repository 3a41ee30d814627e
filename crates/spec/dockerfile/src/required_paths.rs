//! A demand is what a build reads of a source, so that nobody has to fetch the rest.

use crate::evaluate::EvaluatedStage;
use crate::step::{Item, MountKind, Operation, Source};
use std::collections::BTreeSet;

/// What is read of a source.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum RequiredPaths {
    /// Nothing.
    #[default]
    Nothing,
    /// These paths and what is beneath them. They are relative, may have wildcards, and links on the way count.
    Paths(BTreeSet<String>),
    /// All of it.
    Everything,
}

impl RequiredPaths {
    /// What these stages read of a source.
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
