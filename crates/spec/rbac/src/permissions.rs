//! The permissions of one client.

use crate::rules::Rules;
use crate::team::Allowance;
use crate::{Kind, Labels, Operation, Verb};
use gantry_model::service::LABEL_STACK;
use gantry_model::team::{DEFAULT_TEAM, TEAM_LABEL};
use jiff::Timestamp;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A client's effective permissions. Cloning is cheap.
#[derive(Debug, Clone, Default)]
pub struct Permissions {
    /// The authenticated user, or `None` for root and for sockets created by root.
    pub user: Option<Arc<str>>,
    /// Expiration time, if the client uses a token or session.
    pub until: Option<Timestamp>,
    pub(crate) of_user: Option<Arc<Rules>>,
    /// Scope of the token or socket, which further restricts the user's rules.
    pub(crate) scope: Option<Arc<Rules>>,
    /// The teams with which other teams share objects.
    pub(crate) shares: Arc<[(String, Arc<Allowance>)]>,
    /// What [`Self::applications`] use besides their own objects. The policy does not know that, and leaves
    /// it empty.
    pub bindings: Arc<[Binding]>,
}

/// An object that a service of an application uses, such as the URL of an add-on or an external network.
#[derive(Debug)]
pub struct Binding {
    /// The kind of the object.
    pub kind: Kind,
    /// Its name.
    pub name: String,
    /// Its team.
    pub team: String,
    /// The labels of the service.
    pub service_labels: Labels,
}

impl Binding {
    fn covers(&self, operation: &Operation<'_>) -> bool {
        matches!(operation.verb, Verb::Read | Verb::Use)
            && (operation.kind, operation.name, operation.team()) == (self.kind, &self.name, Some(&self.team))
    }
}

impl Permissions {
    fn layers(&self) -> impl Iterator<Item = &Rules> {
        self.of_user.iter().chain(&self.scope).map(Arc::as_ref)
    }

    /// Returns whether these are root's unrestricted permissions.
    pub fn are_roots(&self) -> bool {
        self.layers().next().is_none()
    }

    /// Returns whether a token or socket scope restricts the permissions.
    pub fn are_narrowed(&self) -> bool {
        self.scope.is_some()
    }

    /// Returns whether `operation` is allowed. An object that is shared with a team can be read and used like
    /// one of that team's own, and one that an application is bound to like one of that application's.
    pub fn allow(&self, operation: &Operation<'_>) -> bool {
        let is_granted = |operation: &Operation<'_>| self.layers().all(|rules| rules.allows(operation));
        let as_own = |team: &String| {
            let mut labels = operation.labels.clone();
            labels.insert(TEAM_LABEL.to_owned(), team.clone());
            is_granted(&Operation { labels: &labels, ..*operation })
        };
        // An image without a team may have been built anywhere, for an application with any name.
        let as_anyones = || {
            let mut labels = operation.labels.clone();
            labels.remove(LABEL_STACK).is_some() && is_granted(&Operation { labels: &labels, ..*operation })
        };
        is_granted(operation)
            || operation.is_shared() && operation.team().is_none() && as_anyones()
            || operation.kind.is_workload()
                && self.shares.iter().any(|(team, it)| it.covers(operation) && as_own(team))
            || (self.bindings.iter()).any(|it| {
                it.covers(operation) && is_granted(&Operation { labels: &it.service_labels, ..*operation })
            })
    }

    /// Returns whether the token or socket scope denies `operation`.
    pub fn scope_refuses(&self, operation: &Operation<'_>) -> bool {
        self.scope.as_ref().is_some_and(|scope| !scope.allows(operation))
    }

    /// Returns whether `verb` is granted on `kind`, ignoring name and label restrictions.
    pub fn reach(&self, verb: Verb, kind: Kind) -> bool {
        self.layers().all(|rules| rules.reaches(verb, kind))
    }

    /// Returns the labels that a new object needs for `operation` to be allowed. The result contains the
    /// requested labels and any further labels that the first matching grant requires. If adding labels
    /// cannot make the operation allowed, returns `None`.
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

    /// Returns the first team that the client's grants name, or else the default team.
    pub fn first_team(&self) -> &str {
        self.layers().flat_map(|rules| rules.values(TEAM_LABEL)).next().unwrap_or(DEFAULT_TEAM)
    }

    /// Returns whether the client's grants name teams, but not this one.
    pub fn are_outside(&self, team: &str) -> bool {
        let teams = Vec::from_iter(self.layers().flat_map(|rules| rules.values(TEAM_LABEL)));
        !teams.is_empty() && !teams.contains(&team)
    }

    /// Returns the applications that the client's grants name.
    pub fn applications(&self) -> BTreeSet<&str> {
        self.layers().flat_map(|rules| rules.values(LABEL_STACK)).collect()
    }

    /// Returns the label keys that appear in the label restrictions of the client's grants.
    pub fn deciding_keys(&self) -> BTreeSet<&str> {
        self.layers().flat_map(|rules| &rules.keys).map(String::as_str).collect()
    }
}
