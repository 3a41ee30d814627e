//! Source positions and key path segments.

use std::sync::Arc;

/// A source position. All fields are 1-based, and files are numbered in the order they were read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pub file: u32,
    pub line: u32,
    pub column: u32,
}

/// A key path segment: a map key or a list index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Key(Arc<str>),
    Item(usize),
}

impl From<&str> for Step {
    fn from(key: &str) -> Step {
        Step::Key(key.into())
    }
}

impl From<Arc<str>> for Step {
    fn from(key: Arc<str>) -> Step {
        Step::Key(key)
    }
}

impl From<&Arc<str>> for Step {
    fn from(key: &Arc<str>) -> Step {
        Step::Key(key.clone())
    }
}

impl From<usize> for Step {
    fn from(index: usize) -> Step {
        Step::Item(index)
    }
}
