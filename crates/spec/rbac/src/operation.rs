//! Operations to authorize. An operation is a verb applied to a resource.

use crate::{Kind, Labels, Verb};
use gantry_model::team::{TEAM_LABEL, team_of};
use std::fmt;

/// An empty label set, for objects without labels.
static NO_LABELS: Labels = Labels::new();

/// An operation to authorize.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Operation<'a> {
    /// Requested action.
    pub verb: Verb,
    /// Kind of the target object.
    pub kind: Kind,
    /// Name of the target object. An empty name matches no `name=` term.
    pub name: &'a str,
    /// Labels of the target object.
    pub labels: &'a Labels,
    /// Whether `labels` are those of an object. Otherwise only a grant for all teams allows the operation.
    pub is_object: bool,
}

impl<'a> Operation<'a> {
    /// Creates an operation on a single object.
    pub fn new(verb: Verb, kind: Kind, name: &'a str, labels: &'a Labels) -> Self {
        Self { verb, kind, name, labels, is_object: true }
    }

    /// Creates an operation on an object that belongs to no team and has no labels.
    pub fn named(verb: Verb, kind: Kind, name: &'a str) -> Self {
        Self { verb, kind, name, labels: &NO_LABELS, is_object: false }
    }

    /// Creates an operation on all objects of a kind. Only a grant without selectors allows it.
    pub fn on_all(verb: Verb, kind: Kind) -> Self {
        Self::named(verb, kind, "")
    }

    /// Returns the team of the target. An image that was pulled or loaded has none.
    pub fn team(&self) -> Option<&'a str> {
        let has_team = self.is_object && (self.kind != Kind::Image || self.labels.contains_key(TEAM_LABEL));
        has_team.then(|| team_of(self.labels))
    }

    /// Returns whether the operation reads or uses a specific image.
    ///
    /// Teams share images, so label restrictions are relaxed for these operations. If a grant requires a
    /// label, an image that lacks the label still matches. Only an image that has the label with a different
    /// value fails to match.
    pub(crate) fn is_shared(&self) -> bool {
        self.kind == Kind::Image && matches!(self.verb, Verb::Read | Verb::Use) && !self.name.is_empty()
    }

    pub(crate) fn label_is(&self, key: &str, wanted: &str) -> bool {
        let value = if key == TEAM_LABEL { self.team() } else { self.labels.get(key).map(String::as_str) };
        value.map_or_else(|| self.is_shared(), |value| value == wanted)
    }
}

/// Formats the narrowest grant that allows the operation.
impl fmt::Display for Operation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},kind={}", self.verb, self.kind)?;
        if self.name.is_empty() { Ok(()) } else { write!(f, ",name={}", self.name) }
    }
}
