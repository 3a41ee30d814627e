//! YAML text to trees, with anchors, merge keys, and the tags `!reset` and `!override`.

mod build;
mod scalar;

pub use build::{Document, read};
pub use scalar::plain;
