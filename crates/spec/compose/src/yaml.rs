//! YAML parsing with support for anchors, merge keys and the `!reset` and `!override` tags.

mod build;
mod scalar;

pub use build::{Document, read};
pub use scalar::plain;
