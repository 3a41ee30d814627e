//! The definition of a stage: all that decides its result, as far as that is known without running anything.

use crate::build_state::BuildState;
use crate::step::{self, Key, StepBase, selected};
use gantry_dockerfile::{Operation, Source, StageId};
use gantry_images::catalog::LayerRef;
use gantry_model::digest::Digest;

/// The digest of a stage's base image, of its steps, of the files that they read from contexts and images, and of the definitions of
/// the stages that they read. A command may give other files each time, so two runs of one definition can differ.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Definition(Option<Digest>);

impl Definition {
    /// That of a base image.
    pub fn from_layers(layers: &[LayerRef]) -> Definition {
        layers.iter().fold(Definition::default(), |so_far, layer| so_far.then(&layer.diff_id))
    }

    /// The same with one more step, whose part is [`Key::own`].
    pub fn then(self, own: &Digest) -> Definition {
        Definition(Some(Digest::from_content(format!("{} {own}", self.text()).as_bytes())))
    }

    /// The same with one more step, which has this [`read_key`].
    pub fn then_reading(
        self,
        work: &BuildState,
        below: StepBase<'_>,
        operation: &Operation,
        read: Digest,
    ) -> Self {
        self.then(&Key::with_files(work, below, operation, read).own)
    }

    fn text(self) -> String {
        self.0.as_ref().map(Digest::hex).unwrap_or_default()
    }
}

/// The stages from which an operation reads files.
pub(crate) fn stages_read(operation: &Operation) -> impl Iterator<Item = StageId> {
    step::sources(operation).filter_map(|source| match source {
        Source::Stage(id) => Some(*id),
        _ => None,
    })
}

/// The key under which a cache tells what an operation has read. None unless it reads stages with a definition, and nothing else.
pub(crate) fn read_key(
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
    // The builds of two platforms may have two runs of one stage, and they share a cache.
    let platform = &work.request.options.target_platform;
    Some(Digest::from_content(format!("{platform}\n{}\n{}", selected(operation), texts.join(" ")).as_bytes()))
}
