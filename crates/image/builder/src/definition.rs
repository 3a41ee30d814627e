//! The definition of a stage: all that decides its result, as far as that is known without running anything.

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

    /// The same with one more step, whose part is `Key::own`.
    pub fn then(self, own: &Digest) -> Definition {
        Definition(Some(Digest::from_content(format!("{} {own}", self.text()).as_bytes())))
    }

    /// The digest in hexadecimal; empty if there is none.
    pub fn text(self) -> String {
        self.0.as_ref().map(Digest::hex).unwrap_or_default()
    }
}
