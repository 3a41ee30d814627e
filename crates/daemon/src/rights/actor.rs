//! The actor: a client whose identity is known, with the rights that it has for one request.

use super::{Source, Visit};
use crate::daemon::Daemon;
use crate::http::ApiError;
use axum::extract::FromRequestParts;
use gantry_model::team::OWNER_LABEL;
use gantry_rights::policy::Stranger;
use gantry_rights::record::{ROOT, Token};
use gantry_rights::{Act, Identity, Kind, Labels, Policy, Rights, Verb};
use http::StatusCode;
use http::request::Parts;
use std::sync::Arc;

/// So many administrators are named in a refusal.
const NAMED: usize = 3;

/// A known client. Handlers take it as an argument.
#[derive(Clone)]
pub struct Actor {
    /// Who it has shown to be.
    pub identity: Identity,
    /// How it has shown that, for people.
    pub by: Arc<str>,
    /// The rules at the time of its request.
    pub policy: Arc<Policy>,
    /// What it may do.
    pub rights: Rights,
    /// Its request.
    pub visit: Visit,
    is_unlimited: bool,
}

/// The answer for a client without any rights.
pub fn unknown(why: impl std::fmt::Display) -> ApiError {
    ApiError::new(StatusCode::UNAUTHORIZED, format!("authentication required: {why}"))
}

impl From<Stranger> for ApiError {
    fn from(stranger: Stranger) -> Self {
        let is_token = matches!(stranger, Stranger::NoToken | Stranger::Expired(_));
        unknown(stranger).of_kind(is_token.then_some(gantry_api::error::ErrorKind::InvalidToken))
    }
}

impl Actor {
    /// Looks the rights of an identity up, and notes it in the visit.
    pub fn new(daemon: &Daemon, identity: Identity, by: &str, visit: Visit) -> Result<Self, ApiError> {
        let policy = match super::policy(daemon) {
            Err(_) if identity == Identity::Root => Arc::default(),
            policy => policy?,
        };
        let rights = policy.rights(&identity, daemon.cluster.now()).inspect_err(|stranger| {
            if let Stranger::NoUser(user) | Stranger::Disabled(user) = stranger {
                visit.is_of(user, by);
            }
        })?;
        let has_all = |kind: &Kind| kind.verbs().iter().all(|verb| rights.allow(&Act::on_all(*verb, *kind)));
        let is_unlimited = rights.are_roots() || Kind::ALL.iter().rev().all(has_all);
        let actor = Self { identity, by: by.into(), policy, rights, visit, is_unlimited };
        actor.visit.is_of(&actor.name(), by);
        Ok(actor)
    }

    /// The same client with the rights that it has by now, for answers that go on.
    pub fn by_now(&self, daemon: &Daemon) -> Result<Self, ApiError> {
        Self::new(daemon, self.identity.clone(), &self.by, self.visit.clone())
    }

    /// The user, `root`, or `socket:NAME`.
    pub fn name(&self) -> String {
        match (&self.identity, &self.rights.user) {
            (Identity::Socket(name), _) => format!("socket:{name}"),
            (_, user) => user.as_deref().unwrap_or(ROOT).to_owned(),
        }
    }

    /// Whether it may do everything. Then its requests are carried out as they are.
    pub fn is_unlimited(&self) -> bool {
        self.is_unlimited
    }

    /// Decides.
    pub fn may(&self, act: &Act<'_>) -> bool {
        self.is_unlimited || self.rights.allow(act)
    }

    /// Whether a thing is in its lists.
    pub fn sees(&self, kind: Kind, name: &str, labels: &Labels) -> bool {
        self.may(&Act::new(Verb::Read, kind, name, labels))
    }

    /// Refuses the request unless it may do this. An answer that goes on ends with that right.
    pub fn demand(&self, act: &Act<'_>) -> Result<(), ApiError> {
        if !self.may(act) {
            return Err(self.refuse(act));
        }
        if !self.rights.are_roots() {
            self.visit.has_allowed(act);
        }
        Ok(())
    }

    /// Refuses the request unless it may do this with some things of a kind.
    pub fn demand_some(&self, verb: Verb, kind: Kind) -> Result<(), ApiError> {
        if self.rights.reach(verb, kind) { Ok(()) } else { Err(self.refuse(&Act::on_all(verb, kind))) }
    }

    /// Refuses the request unless it may do everything.
    pub fn demand_all(&self) -> Result<(), ApiError> {
        let each =
            Kind::ALL.iter().rev().flat_map(|kind| kind.verbs().iter().map(|verb| Act::on_all(*verb, *kind)));
        each.filter(|_| !self.rights.are_roots()).try_for_each(|act| self.demand(&act))
    }

    /// Demands the right for a new thing, and adds the labels that the grant asks for. So clients need not know them.
    pub fn claim(&self, verb: Verb, kind: Kind, name: &str, labels: &mut Labels) -> Result<(), ApiError> {
        let act = Act::new(verb, kind, name, labels);
        if !self.is_unlimited {
            *labels = self.rights.complete(&act).ok_or_else(|| self.refuse_labels(&act))?;
        }
        Ok(())
    }

    /// As [`Actor::claim`], for the thing that the request makes or changes. `old` are its labels so far.
    pub fn own(
        &self,
        kind: Kind,
        name: &str,
        labels: &mut Labels,
        old: Option<&Labels>,
    ) -> Result<(), ApiError> {
        let verb = if old.is_some() { Verb::Update } else { Verb::Create };
        self.visit.is_about(verb.as_str(), kind.as_str(), name);
        self.claim(verb, kind, name, labels)?;
        let owner =
            labels.get(OWNER_LABEL).filter(|owner| old.and_then(|old| old.get(OWNER_LABEL)) != Some(owner));
        owner.map_or(Ok(()), |owner| self.demand_owner(&Act::named(verb, kind, name), owner))
    }

    /// Demands that a grant names the owner to whom a thing is given. An owner pays with its quota.
    pub fn demand_owner(&self, act: &Act<'_>, owner: &str) -> Result<(), ApiError> {
        if self.rights.mention(act, OWNER_LABEL, owner) {
            return Ok(());
        }
        let right = format!("{},label={OWNER_LABEL}={owner}", Act::on_all(act.verb, act.kind));
        Err(self.lacks(&format!("give {} {} to the owner {owner}", act.kind, act.name), &right, false))
    }

    /// Whether it is a person at work, not a token or a socket. What a token makes must not outlast it, or be wider.
    pub fn is_in_person(&self) -> bool {
        match &self.identity {
            Identity::Token(id) => self.policy.get::<Token>(id).is_some_and(|token| token.session),
            Identity::Socket(_) => false,
            Identity::Root | Identity::User(_) => true,
        }
    }

    /// Writes the request into the audit log before its work, if the log is in use.
    pub fn record(&self) -> Result<(), ApiError> {
        match self.visit.source != Source::Cluster && !self.policy.entries().is_empty() {
            // Somebody must be able to make room on a full disk.
            true => self.visit.begin().or_else(|error| if self.is_unlimited { Ok(()) } else { Err(error) }),
            false => Ok(()),
        }
    }

    /// Says which right is missing, and who can give it.
    pub fn refuse(&self, act: &Act<'_>) -> ApiError {
        self.visit.is_about(act.verb.as_str(), act.kind.as_str(), act.name);
        self.explain(act)
    }

    /// The same refusal, for a client that only asks.
    pub fn explain(&self, act: &Act<'_>) -> ApiError {
        let verb = match act.verb {
            Verb::Logs => "read the logs of",
            Verb::Exec => "get into",
            verb => verb.as_str(),
        };
        let deed = format!("{verb} {} {}", act.kind, act.name);
        let right = self.team(act).map_or_else(
            || act.to_string(),
            |labels| format!("{},{labels}", Act::on_all(act.verb, act.kind)),
        );
        let mut refusal = self.lacks(deed.trim_end(), &right, self.rights.scope_refuses(act));
        if act.kind.gives_the_machine() {
            refusal.message += ". That right can give the machine away";
        }
        refusal
    }

    /// The labels by which the actor sees a thing, or such things, as words of a grant. It should get no more than those.
    fn team(&self, act: &Act<'_>) -> Option<String> {
        let seen = Act { verb: Verb::Read, ..*act };
        let is_seen = act.kind.is_workload() && (act.name.is_empty() || self.may(&seen));
        let mut labels = self.rights.complete(&seen).filter(|_| is_seen)?;
        let keys = self.rights.deciding_keys();
        labels.retain(|key, _| keys.contains(key.as_str()));
        (!labels.is_empty()).then(|| {
            labels.iter().map(|(key, value)| format!("label={key}={value}")).collect::<Vec<_>>().join(",")
        })
    }

    /// The client has sent these labels itself, so they may be repeated.
    fn refuse_labels(&self, act: &Act<'_>) -> ApiError {
        let keys = self.rights.deciding_keys();
        let given = act.labels.iter().filter(|(key, _)| keys.contains(key.as_str()));
        let given: Vec<String> = given.map(|(key, value)| format!("label={key}={value}")).collect();
        let refusal = self.refuse(act);
        if given.is_empty() {
            return refusal;
        }
        let (given, all) = (given.join(","), Act::on_all(act.verb, act.kind));
        let deed = format!("{} a {} with {given}", act.verb, act.kind);
        self.lacks(&deed, &format!("{all},{given}"), self.rights.scope_refuses(act))
    }

    fn lacks(&self, deed: &str, right: &str, is_scope: bool) -> ApiError {
        let names: Vec<&str> =
            self.policy.administrators().take(NAMED).map(|user| user.name.as_str()).collect();
        let who = match names.as_slice() {
            [] => "Root on a manager".to_owned(),
            names => format!("An administrator ({})", names.join(", ")),
        };
        let remedy = match (&self.identity, &self.rights.user) {
            (Identity::Token(_), Some(user)) if is_scope => {
                format!("The token was made without it. {user} can make another one with --only {right}")
            }
            (_, Some(user)) if !is_scope => {
                format!("{who} can give it: gantry user update {user} --grant-add {right}")
            }
            (Identity::Socket(name), _) => {
                format!("{who} can give it: gantry socket update {name} --only-add {right}")
            }
            _ => format!("{who} can give it"),
        };
        ApiError::forbidden(format!(
            "permission denied: {} may not {deed}: the right {right} is missing. {remedy}",
            self.name()
        ))
    }
}

impl<S: Sync> FromRequestParts<S> for Actor {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts.extensions.get().cloned().ok_or_else(|| unknown("log in first"))
    }
}
