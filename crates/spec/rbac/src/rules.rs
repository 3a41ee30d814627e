//! Compiled grants, indexed so that authorization examines only the rules that could match.

use crate::{Grant, Kind, Labels, Operation, Verb};
use gantry_model::team::TEAM_LABEL;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

/// The rules of roles, by name.
pub(crate) type Roles = HashMap<String, Arc<Rules>>;

/// A bit set of verbs for each kind.
#[derive(Debug, Clone, Copy, Default)]
struct VerbMask([u8; Kind::ALL.len()]);

impl VerbMask {
    fn from_fn(has: impl Fn(Verb, Kind) -> bool) -> Self {
        let bits =
            |kind| Verb::ALL.iter().filter(|verb| has(**verb, kind)).map(|verb| 1 << *verb as u8).sum();
        Self(std::array::from_fn(|at| bits(Kind::ALL[at])))
    }

    fn has(&self, verb: Verb, kind: Kind) -> bool {
        self.0[kind as usize] & (1 << verb as u8) != 0
    }
}

#[derive(Debug, Default)]
struct Rule {
    reach: VerbMask,
    names: BTreeSet<String>,
    labels: Labels,
    /// If this rule refers to a role or group, the rules of that role or group. This rule then allows an
    /// operation only if those rules allow it too.
    within: Option<Arc<Rules>>,
}

impl Rule {
    fn fits(&self, operation: &Operation<'_>) -> bool {
        let is = |pattern: &String| match pattern.strip_suffix('*') {
            // Host paths never match by prefix, because a symlink in an allowed directory could point
            // anywhere.
            Some(beginning) => operation.kind != Kind::HostMount && operation.name.starts_with(beginning),
            None => pattern == operation.name,
        };
        self.reach.has(operation.verb, operation.kind)
            && (self.names.is_empty() || !operation.name.is_empty() && self.names.iter().any(is))
    }

    fn allows(&self, operation: &Operation<'_>) -> bool {
        self.fits(operation)
            && self.labels.iter().all(|(key, value)| operation.label_is(key, value))
            && self.within.as_ref().is_none_or(|rules| rules.allows(operation))
    }
}

/// The rules of one user, group, role, token or socket. An operation is allowed if any rule allows it.
#[derive(Debug, Default)]
pub(crate) struct Rules {
    all: Vec<Rule>,
    reach: VerbMask,
    /// Maps an object name to the rules that match that name. If a rule has no name restriction, it is
    /// indexed in `by_label` under one of its labels. If a rule has no label restriction either, it is listed
    /// in `others`.
    by_name: HashMap<String, Vec<usize>>,
    by_beginning: HashMap<String, Vec<usize>>,
    lengths: BTreeSet<usize>,
    by_label: HashMap<String, HashMap<String, Vec<usize>>>,
    others: Vec<usize>,
    /// Label keys on which any of the rules depend.
    pub keys: BTreeSet<String>,
}

impl Rules {
    /// Compiles grants into rules. Unknown roles grant nothing.
    pub fn from_grants(grants: &[Grant], roles: &Roles) -> Self {
        let mut rules = Self::default();
        for grant in grants {
            let rule = |reach, within| Rule {
                reach,
                names: grant.names.clone(),
                labels: grant.labels.clone(),
                within,
            };
            let is_named = |kind| grant.kinds.contains(&kind);
            let is_usual = |verb, kind: Kind| kind.is_workload() || kind.is_shown() && verb == Verb::Read;
            if !grant.verbs.is_empty() {
                let covers =
                    |verb, kind| if grant.kinds.is_empty() { is_usual(verb, kind) } else { is_named(kind) };
                rules.add(rule(
                    VerbMask::from_fn(|verb, kind| grant.verbs.contains(&verb) && covers(verb, kind)),
                    None,
                ));
            }
            for role in grant.roles.iter().filter_map(|name| roles.get(name)) {
                let has =
                    |verb, kind| role.reach.has(verb, kind) && (grant.kinds.is_empty() || is_named(kind));
                rules.add(rule(VerbMask::from_fn(has), Some(Arc::clone(role))));
            }
        }
        rules
    }

    /// Adds all of a group's permissions.
    pub fn join(&mut self, group: &Arc<Rules>) {
        self.add(Rule { reach: group.reach, within: Some(Arc::clone(group)), ..Rule::default() });
    }

    fn add(&mut self, rule: Rule) {
        let at = self.all.len();
        self.reach = VerbMask(std::array::from_fn(|kind| self.reach.0[kind] | rule.reach.0[kind]));
        self.keys.extend(rule.labels.keys().chain(rule.within.iter().flat_map(|rules| &rules.keys)).cloned());
        for name in &rule.names {
            match name.strip_suffix('*') {
                Some(beginning) => {
                    self.lengths.insert(beginning.len());
                    self.by_beginning.entry(beginning.to_owned()).or_default().push(at);
                }
                None => self.by_name.entry(name.clone()).or_default().push(at),
            }
        }
        let crowd = |(key, value): &(&String, &String)| Some(self.by_label.get(*key)?.get(*value)?.len());
        match rule.labels.iter().min_by_key(crowd) {
            _ if !rule.names.is_empty() => {}
            Some((key, value)) => {
                self.by_label.entry(key.clone()).or_default().entry(value.clone()).or_default().push(at);
            }
            None => self.others.push(at),
        }
        self.all.push(rule);
    }

    /// Returns the values that the rules select for a label, in the order of the grants.
    pub fn values(&self, key: &str) -> Vec<&str> {
        let mut values = Vec::new();
        for rule in self.all.iter().take_while(|_| self.keys.contains(key)) {
            values.extend(rule.labels.get(key).map(String::as_str));
            values.extend(rule.within.iter().flat_map(|rules| rules.values(key)));
        }
        values
    }

    /// Returns whether any rule grants `verb` on `kind`, ignoring name and label restrictions.
    pub fn reaches(&self, verb: Verb, kind: Kind) -> bool {
        self.reach.has(verb, kind)
    }

    pub fn allows(&self, operation: &Operation<'_>) -> bool {
        if !self.reaches(operation.verb, operation.kind) {
            return false;
        }
        let any = |places: &Vec<usize>| places.iter().any(|at| self.all[*at].allows(operation));
        let beginnings = self.lengths.iter().filter_map(|length| operation.name.get(..*length));
        any(&self.others)
            || self.by_name.get(operation.name).is_some_and(any)
            || beginnings.filter_map(|beginning| self.by_beginning.get(beginning)).any(any)
            || self.by_label.get(TEAM_LABEL).and_then(|teams| teams.get(operation.team()?)).is_some_and(any)
            || operation
                .labels
                .iter()
                .filter(|(key, _)| *key != TEAM_LABEL)
                .filter_map(|(key, value)| self.by_label.get(key)?.get(value))
                .any(any)
            || operation.is_shared()
                && self
                    .by_label
                    .iter()
                    .filter(|(key, _)| !operation.labels.contains_key(*key))
                    .any(|(_, by)| by.values().any(any))
    }

    /// Searches for labels under which the operation is allowed. For each compatible rule, builds a candidate
    /// from the operation's labels and the labels that the rule requires. Passes each candidate to `good` and
    /// returns the first result that is not `None`.
    pub fn completed(
        &self,
        operation: &Operation<'_>,
        good: &dyn Fn(&Labels) -> Option<Labels>,
    ) -> Option<Labels> {
        if let Some(labels) = self.allows(operation).then(|| good(operation.labels)).flatten() {
            return Some(labels);
        }
        let agrees = |rule: &&Rule| {
            rule.fits(operation)
                && rule
                    .labels
                    .iter()
                    .all(|(key, value)| operation.labels.get(key).is_none_or(|own| own == value))
        };
        self.all.iter().filter(agrees).find_map(|rule| {
            let mut labels = operation.labels.clone();
            labels.extend(rule.labels.clone());
            match &rule.within {
                Some(rules) => rules.completed(&Operation { labels: &labels, ..*operation }, good),
                None => good(&labels),
            }
        })
    }
}
