//! Determines a step's input stages and the cache key for those inputs.

use crate::build_state::BuildState;
use crate::definition::Definition;
use crate::step::{self, Key, StepBase};
use gantry_dockerfile::{Operation, Source, StageId};
use gantry_model::digest::Digest;

/// Returns the stages from which an operation reads files.
pub(super) fn stages_read(operation: &Operation) -> impl Iterator<Item = StageId> {
    step::sources(operation).filter_map(|source| match source {
        Source::Stage(id) => Some(*id),
        _ => None,
    })
}

/// Returns the key under which a cache stores the digest of an operation's input files.
///
/// Returns `None` if the operation reads from anything other than a stage, or if a source stage's definition
/// is unknown.
pub(super) fn read_key(
    work: &BuildState,
    operation: &Operation,
    definition: impl Fn(StageId) -> Option<Definition>,
) -> Option<Digest> {
    stages_read(operation).next()?;
    let texts = step::sources(operation).map(|source| match source {
        Source::Stage(id) => definition(*id).map(Definition::text),
        Source::Scratch => Some(String::new()),
        _ => None,
    });
    let texts: Vec<String> = texts.collect::<Option<_>>()?;
    // Builds for different platforms share a cache, but may each have run the same stage separately.
    let platform = &work.request.options.target_platform;
    Some(Digest::from_content(
        format!("{platform}\n{}\n{}", operation.selection_key(), texts.join(" ")).as_bytes(),
    ))
}

impl Definition {
    /// Extends the stage definition with a step that reads from other stages. `read` is the step's
    /// [`read_key`].
    pub(super) fn then_reading(
        self,
        work: &BuildState,
        below: StepBase<'_>,
        operation: &Operation,
        read: Digest,
    ) -> Self {
        self.then(&Key::with_files(work, below, operation, read).own)
    }
}
