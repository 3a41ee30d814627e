//! Stage definitions: digests of all stage inputs that are known without running a step.

use gantry_images::catalog::LayerRef;
use gantry_model::digest::Digest;

/// A digest of a stage's inputs. It covers the base image, the steps, the files that the steps read from
/// contexts and images, and the definitions of any other stages that the steps read from.
///
/// Commands can be nondeterministic, so equal definitions do not imply equal output.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Definition(Option<Digest>);

impl Definition {
    /// Returns the definition of a base image with these layers.
    pub fn from_layers(layers: &[LayerRef]) -> Definition {
        layers.iter().fold(Definition::default(), |so_far, layer| so_far.then(&layer.diff_id))
    }

    /// Extends the definition by one step, identified by its `Key::own` digest.
    pub fn then(self, own: &Digest) -> Definition {
        Definition(Some(Digest::from_content(format!("{} {own}", self.text()).as_bytes())))
    }

    /// Returns the digest in hexadecimal, or an empty string for an empty definition.
    pub fn text(self) -> String {
        self.0.as_ref().map(Digest::hex).unwrap_or_default()
    }
}
