//! An operation: a verb applied to a resource, which permissions allow or deny.

use crate::{Kind, Labels, Verb};
use std::fmt;

/// For things without labels.
pub static NO_LABELS: Labels = Labels::new();

/// Something that a client wants to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation<'a> {
    /// What.
    pub verb: Verb,
    /// With which kind of thing.
    pub kind: Kind,
    /// The thing's name. An empty one meets no `name=`.
    pub name: &'a str,
    /// The thing's labels.
    pub labels: &'a Labels,
}

impl<'a> Operation<'a> {
    /// An act on one thing.
    pub fn new(verb: Verb, kind: Kind, name: &'a str, labels: &'a Labels) -> Self {
        Self { verb, kind, name, labels }
    }

    /// An act on a thing without labels.
    pub fn named(verb: Verb, kind: Kind, name: &'a str) -> Self {
        Self::new(verb, kind, name, &NO_LABELS)
    }

    /// An act on all things of a kind. Only a grant without names and labels allows it.
    pub fn on_all(verb: Verb, kind: Kind) -> Self {
        Self::named(verb, kind, "")
    }

    /// A node has one store of images for all teams. Everybody may run one that no label gives to another team.
    pub(crate) fn is_shared(&self) -> bool {
        self.kind == Kind::Image && matches!(self.verb, Verb::Read | Verb::Use) && !self.name.is_empty()
    }

    pub(crate) fn label_is(&self, key: &str, wanted: &str) -> bool {
        self.labels.get(key).map_or_else(|| self.is_shared(), |value| value == wanted)
    }
}

/// The narrowest grant that allows the act.
impl fmt::Display for Operation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},kind={}", self.verb, self.kind)?;
        if self.name.is_empty() { Ok(()) } else { write!(f, ",name={}", self.name) }
    }
}
