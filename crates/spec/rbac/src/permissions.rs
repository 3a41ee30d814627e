//! The permissions of one client.

use crate::rules::Rules;
use crate::{Kind, Labels, Operation, Verb};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What one client may do. Clones are cheap.
#[derive(Debug, Clone, Default)]
pub struct Permissions {
    /// The user whose rights these are; `None` for root, and for a socket that root has made.
    pub user: Option<Arc<str>>,
    /// When they end.
    pub until: Option<Timestamp>,
    pub(crate) of_user: Option<Arc<Rules>>,
    /// What a token or a socket leaves of them.
    pub(crate) scope: Option<Arc<Rules>>,
}

impl Permissions {
    fn layers(&self) -> impl Iterator<Item = &Rules> {
        self.of_user.iter().chain(&self.scope).map(Arc::as_ref)
    }

    /// Whether no grant limits them.
    pub fn are_roots(&self) -> bool {
        self.layers().next().is_none()
    }

    /// Whether a token or a socket has fewer rights than its user.
    pub fn are_narrowed(&self) -> bool {
        self.scope.is_some()
    }

    /// The decision.
    pub fn allow(&self, operation: &Operation<'_>) -> bool {
        self.layers().all(|rules| rules.allows(operation))
    }

    /// Whether it is the token or the socket that does not allow an act.
    pub fn scope_refuses(&self, operation: &Operation<'_>) -> bool {
        self.scope.as_ref().is_some_and(|scope| !scope.allows(operation))
    }

    /// Whether they have a verb for a kind at all, perhaps only for some names and labels.
    pub fn reach(&self, verb: Verb, kind: Kind) -> bool {
        self.layers().all(|rules| rules.reaches(verb, kind))
    }

    /// The labels with which a new thing is allowed: its own, and if need be those that the first fitting grant asks for.
    pub fn complete(&self, operation: &Operation<'_>) -> Option<Labels> {
        if self.allow(operation) {
            return Some(operation.labels.clone());
        }
        let through = |rules: &Option<Arc<Rules>>,
                       labels: &Labels,
                       then: &dyn Fn(&Labels) -> Option<Labels>| match rules {
            Some(rules) => rules.completed(&Operation { labels, ..*operation }, then),
            None => then(labels),
        };
        through(&self.scope, operation.labels, &|labels| {
            through(&self.of_user, labels, &|labels| Some(labels.clone()))
        })
    }

    /// Whether a grant names this label, in each part that is limited to some things at all.
    pub fn mention(&self, operation: &Operation<'_>, key: &str, value: &str) -> bool {
        self.layers().all(|rules| {
            rules.allows(&Operation::on_all(operation.verb, operation.kind)) || rules.mentions(key, value)
        })
    }

    /// The keys of the labels on which these rights depend.
    pub fn deciding_keys(&self) -> BTreeSet<&str> {
        self.layers().flat_map(|rules| &rules.keys).map(String::as_str).collect()
    }
}
