//! The actor: a client whose identity is known, with the rights that it has for one request.

use crate::Authorizer;
use crate::{AuditEvent, Source};
use axum::extract::FromRequestParts;
use gantry_http_server::ApiError;
use gantry_model::team::OWNER_LABEL;
use gantry_rbac::policy::AuthnError;
use gantry_rbac::record::{ROOT, Token};
use gantry_rbac::{Identity, Kind, Labels, Operation, Permissions, Policy, Verb};
use http::request::Parts;
use std::sync::Arc;

/// So many administrators are named in a refusal.
const MAX_LISTED_ADMINS: usize = 3;

/// A known client. Handlers take it as an argument.
#[derive(Clone)]
pub struct Principal {
    /// Who it has shown to be.
    pub identity: Identity,
    /// How it has shown that, for people.
    pub by: Arc<str>,
    /// The rules at the time of its request.
    pub policy: Arc<Policy>,
    /// What it may do.
    pub permissions: Permissions,
    /// Its request.
    pub audit_event: AuditEvent,
    is_unlimited: bool,
}

impl Principal {
    /// Looks the rights of an identity up, and notes it in the visit.
    pub fn new(
        authorizer: &Authorizer,
        identity: Identity,
        by: &str,
        audit_event: AuditEvent,
    ) -> Result<Self, ApiError> {
        let policy = match crate::policy(authorizer) {
            Err(_) if identity == Identity::Root => Arc::default(),
            policy => policy?,
        };
        let permissions =
            policy.permissions(&identity, authorizer.node.cluster.now()).inspect_err(|stranger| {
                if let AuthnError::NoUser(user) | AuthnError::Disabled(user) = stranger {
                    audit_event.is_of(user, by);
                }
            })?;
        let has_all =
            |kind: &Kind| kind.verbs().iter().all(|verb| permissions.allow(&Operation::on_all(*verb, *kind)));
        let is_unlimited = permissions.are_roots() || Kind::ALL.iter().rev().all(has_all);
        let principal = Self { identity, by: by.into(), policy, permissions, audit_event, is_unlimited };
        principal.audit_event.is_of(&principal.name(), by);
        Ok(principal)
    }

    /// The same client with the rights that it has by now, for answers that go on.
    pub fn by_now(&self, authorizer: &Authorizer) -> Result<Self, ApiError> {
        Self::new(authorizer, self.identity.clone(), &self.by, self.audit_event.clone())
    }

    /// The user, `root`, or `socket:NAME`.
    pub fn name(&self) -> String {
        match (&self.identity, &self.permissions.user) {
            (Identity::Socket(name), _) => format!("socket:{name}"),
            (_, user) => user.as_deref().unwrap_or(ROOT).to_owned(),
        }
    }

    /// Whether it may do everything. Then its requests are carried out as they are.
    pub fn is_unlimited(&self) -> bool {
        self.is_unlimited
    }

    /// Decides.
    pub fn may(&self, operation: &Operation<'_>) -> bool {
        self.is_unlimited || self.permissions.allow(operation)
    }

    /// Whether a thing is in its lists.
    pub fn sees(&self, kind: Kind, name: &str, labels: &Labels) -> bool {
        self.may(&Operation::new(Verb::Read, kind, name, labels))
    }

    /// Refuses the request unless it may do this. An answer that goes on ends with that right.
    pub fn require(&self, operation: &Operation<'_>) -> Result<(), ApiError> {
        if !self.may(operation) {
            return Err(self.refuse(operation));
        }
        if !self.permissions.are_roots() {
            self.audit_event.has_allowed(operation);
        }
        Ok(())
    }

    /// Refuses the request unless it may do this with some things of a kind.
    pub fn require_some(&self, verb: Verb, kind: Kind) -> Result<(), ApiError> {
        if self.permissions.reach(verb, kind) {
            Ok(())
        } else {
            Err(self.refuse(&Operation::on_all(verb, kind)))
        }
    }

    /// Refuses the request unless it may do everything.
    pub fn require_all(&self) -> Result<(), ApiError> {
        let each = Kind::ALL
            .iter()
            .rev()
            .flat_map(|kind| kind.verbs().iter().map(|verb| Operation::on_all(*verb, *kind)));
        each.filter(|_| !self.permissions.are_roots()).try_for_each(|operation| self.require(&operation))
    }

    /// Demands the right for a new thing, and adds the labels that the grant asks for. So clients need not know them.
    pub fn claim(&self, verb: Verb, kind: Kind, name: &str, labels: &mut Labels) -> Result<(), ApiError> {
        let operation = Operation::new(verb, kind, name, labels);
        if !self.is_unlimited {
            *labels = self.permissions.complete(&operation).ok_or_else(|| self.refuse_labels(&operation))?;
        }
        Ok(())
    }

    /// As [`Principal::claim`], for the thing that the request makes or changes. `old` are its labels so far.
    pub fn own(
        &self,
        kind: Kind,
        name: &str,
        labels: &mut Labels,
        old: Option<&Labels>,
    ) -> Result<(), ApiError> {
        let verb = if old.is_some() { Verb::Update } else { Verb::Create };
        self.audit_event.is_about(verb.as_str(), kind.as_str(), name);
        self.claim(verb, kind, name, labels)?;
        let owner =
            labels.get(OWNER_LABEL).filter(|owner| old.and_then(|old| old.get(OWNER_LABEL)) != Some(owner));
        owner.map_or(Ok(()), |owner| self.require_owner(&Operation::named(verb, kind, name), owner))
    }

    /// Demands that a grant names the owner to whom a thing is given. An owner pays with its quota.
    pub fn require_owner(&self, operation: &Operation<'_>, owner: &str) -> Result<(), ApiError> {
        if self.permissions.mention(operation, OWNER_LABEL, owner) {
            return Ok(());
        }
        let right =
            format!("{},label={OWNER_LABEL}={owner}", Operation::on_all(operation.verb, operation.kind));
        Err(self.lacks(
            &format!("give {} {} to the owner {owner}", operation.kind, operation.name),
            &right,
            false,
        ))
    }

    /// Whether it is a person at work, not a token or a socket. What a token makes must not outlast it, or be wider.
    pub fn is_interactive(&self) -> bool {
        match &self.identity {
            Identity::Token(id) => self.policy.get::<Token>(id).is_some_and(|token| token.session),
            Identity::Socket(_) => false,
            Identity::Root | Identity::User(_) => true,
        }
    }

    /// Writes the request into the audit log before its work, if the log is in use.
    pub fn record(&self) -> Result<(), ApiError> {
        match self.audit_event.source != Source::Cluster && !self.policy.entries().is_empty() {
            // Somebody must be able to make room on a full disk.
            true => {
                self.audit_event.begin().or_else(|error| if self.is_unlimited { Ok(()) } else { Err(error) })
            }
            false => Ok(()),
        }
    }

    /// Says which right is missing, and who can give it.
    pub fn refuse(&self, operation: &Operation<'_>) -> ApiError {
        self.audit_event.is_about(operation.verb.as_str(), operation.kind.as_str(), operation.name);
        self.explain(operation)
    }

    /// The same refusal, for a client that only asks.
    pub fn explain(&self, operation: &Operation<'_>) -> ApiError {
        let verb = match operation.verb {
            Verb::Logs => "read the logs of",
            Verb::Exec => "get into",
            verb => verb.as_str(),
        };
        let deed = format!("{verb} {} {}", operation.kind, operation.name);
        let right = self.team(operation).map_or_else(
            || operation.to_string(),
            |labels| format!("{},{labels}", Operation::on_all(operation.verb, operation.kind)),
        );
        let mut refusal = self.lacks(deed.trim_end(), &right, self.permissions.scope_refuses(operation));
        if operation.kind.grants_host_access() {
            refusal.message += ". That right can give the machine away";
        }
        refusal
    }

    /// The labels by which the actor sees a thing, or such things, as words of a grant. It should get no more than those.
    fn team(&self, operation: &Operation<'_>) -> Option<String> {
        let seen = Operation { verb: Verb::Read, ..*operation };
        let is_seen = operation.kind.is_workload() && (operation.name.is_empty() || self.may(&seen));
        let mut labels = self.permissions.complete(&seen).filter(|_| is_seen)?;
        let keys = self.permissions.deciding_keys();
        labels.retain(|key, _| keys.contains(key.as_str()));
        (!labels.is_empty()).then(|| {
            labels.iter().map(|(key, value)| format!("label={key}={value}")).collect::<Vec<_>>().join(",")
        })
    }

    /// The client has sent these labels itself, so they may be repeated.
    fn refuse_labels(&self, operation: &Operation<'_>) -> ApiError {
        let keys = self.permissions.deciding_keys();
        let given = operation.labels.iter().filter(|(key, _)| keys.contains(key.as_str()));
        let given: Vec<String> = given.map(|(key, value)| format!("label={key}={value}")).collect();
        let refusal = self.refuse(operation);
        if given.is_empty() {
            return refusal;
        }
        let (given, all) = (given.join(","), Operation::on_all(operation.verb, operation.kind));
        let deed = format!("{} a {} with {given}", operation.verb, operation.kind);
        self.lacks(&deed, &format!("{all},{given}"), self.permissions.scope_refuses(operation))
    }

    pub(crate) fn lacks(&self, deed: &str, right: &str, is_scope: bool) -> ApiError {
        let names: Vec<&str> =
            self.policy.administrators().take(MAX_LISTED_ADMINS).map(|user| user.name.as_str()).collect();
        let who = match names.as_slice() {
            [] => "Root on a manager".to_owned(),
            names => format!("An administrator ({})", names.join(", ")),
        };
        let remedy = match (&self.identity, &self.permissions.user) {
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
        ApiError::denied(format!("{} may not {deed}: the right {right} is missing. {remedy}", self.name()))
    }
}

impl<S: Sync> FromRequestParts<S> for Principal {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts.extensions.get().cloned().ok_or_else(|| ApiError::unauthorized("log in first"))
    }
}
