//! Positions of values: line and column in a file, and the steps of a path through a tree.

use std::sync::Arc;

/// A place in a file: the file's number in the order in which files were read, and a line and a column from
/// 1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mark {
    pub file: u32,
    pub line: u32,
    pub column: u32,
}

/// One step of a path through a tree.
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
