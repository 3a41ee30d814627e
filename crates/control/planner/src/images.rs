//! The distribution of images between nodes.

pub mod image_distribution;
pub(crate) mod prefetch_gate;
