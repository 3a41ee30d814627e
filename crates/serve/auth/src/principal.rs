//! The principal: an authenticated client and its permissions for one request.

use crate::Authorizer;
use crate::{AuditEvent, Source};
use axum::extract::FromRequestParts;
use gantry_http_server::ApiError;
use gantry_model::team::{TEAM_LABEL, set_team, team_of};
use gantry_rbac::confinement::{Confinement, Level};
use gantry_rbac::edit::InvalidEdit;
use gantry_rbac::grant::selector;
use gantry_rbac::policy::AuthnError;
use gantry_rbac::record::{ROOT, Token};
use gantry_rbac::{Identity, Kind, Labels, Operation, Permissions, Policy, Verb};
use http::request::Parts;
use std::sync::Arc;

/// The maximum number of administrators to name in a denial message.
const MAX_LISTED_ADMINS: usize = 3;

/// An authenticated client. Handlers receive it as an extractor.
#[derive(Clone)]
pub struct Principal {
    /// The authenticated identity.
    pub identity: Identity,
    /// A human-readable description of the authentication method.
    pub by: Arc<str>,
    /// The RBAC policy at the time of the request.
    pub policy: Arc<Policy>,
    /// The client's effective permissions under `policy`.
    pub permissions: Permissions,
    /// The request's audit record.
    pub audit_event: AuditEvent,
    /// The limits that apply while the principal deploys code of someone else.
    pub confinement: Option<Arc<Confinement>>,
    is_unlimited: bool,
}

impl Principal {
    /// Resolves an identity's permissions and records the identity in the audit event.
    ///
    /// # Errors
    ///
    /// Fails if the identity is unknown, disabled or expired, or if the policy is unavailable and the
    /// identity is not root.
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
        let cluster = &authorizer.node.cluster;
        let mut permissions = policy.permissions(&identity, cluster.now()).inspect_err(|stranger| {
            if let AuthnError::NoUser(user) | AuthnError::Disabled(user) = stranger {
                audit_event.is_of(user, by);
            }
        })?;
        let applications = permissions.applications();
        if let Some(state) = (!applications.is_empty()).then(|| cluster.known_state()).flatten() {
            permissions.bindings = crate::bindings::find(&state, applications).into();
        }
        Ok(Self::with_permissions(identity, by, policy, permissions, audit_event))
    }

    pub(crate) fn with_permissions(
        identity: Identity,
        by: &str,
        policy: Arc<Policy>,
        permissions: Permissions,
        audit_event: AuditEvent,
    ) -> Self {
        let has_all =
            |kind: &Kind| kind.verbs().iter().all(|verb| permissions.allow(&Operation::on_all(*verb, *kind)));
        let is_unlimited = permissions.are_roots() || Kind::ALL.iter().rev().all(has_all);
        let principal = Self {
            identity,
            by: by.into(),
            policy,
            permissions,
            audit_event,
            confinement: None,
            is_unlimited,
        };
        principal.audit_event.is_of(&principal.name(), by);
        principal
    }

    /// Returns a copy of this principal with its permissions re-evaluated against the latest policy. Used
    /// during long-running responses.
    ///
    /// # Errors
    ///
    /// Fails if the identity is no longer valid or the policy has become unavailable.
    pub fn by_now(&self, authorizer: &Authorizer) -> Result<Self, ApiError> {
        self.refreshed(authorizer, self.audit_event.clone())
    }

    pub(crate) fn refreshed(
        &self,
        authorizer: &Authorizer,
        audit_event: AuditEvent,
    ) -> Result<Self, ApiError> {
        Ok(Self::new(authorizer, self.identity.clone(), &self.by, audit_event)?
            .confined(self.confinement.clone()))
    }

    /// Returns this principal with a confinement, unless it already has one.
    #[must_use]
    pub fn confined(mut self, confinement: Option<Arc<Confinement>>) -> Self {
        self.confinement = self.confinement.or(confinement);
        self.is_unlimited &= !self.is_fork();
        self
    }

    /// Returns whether this principal deploys a stranger's code. Its builds then have their own cache, even
    /// for an administrator.
    pub(crate) fn is_fork(&self) -> bool {
        self.confinement.as_ref().is_some_and(|it| it.level == Level::Fork)
    }

    /// Returns the user name, `root`, or `socket:NAME`.
    pub fn name(&self) -> String {
        match (&self.identity, &self.permissions.user) {
            (Identity::Socket(name), _) => format!("socket:{name}"),
            (_, user) => user.as_deref().unwrap_or(ROOT).to_owned(),
        }
    }

    /// Returns whether the principal has all permissions.
    pub fn is_unlimited(&self) -> bool {
        self.is_unlimited
    }

    /// Returns whether admission has nothing to check. The rules between teams bind administrators too.
    pub fn is_alone(&self) -> bool {
        self.is_unlimited && !self.policy.has_teams() && self.confinement.is_none()
    }

    /// Returns whether the principal may perform `operation`.
    pub fn may(&self, operation: &Operation<'_>) -> bool {
        // An image may have been built in another cluster.
        let is_teamless =
            || operation.kind == Kind::Image && operation.team().is_some_and(|it| !self.policy.has_team(it));
        self.is_unlimited
            || self.permissions.allow(operation)
            || is_teamless() && self.permissions.allow(&Operation { is_object: false, ..*operation })
    }

    /// Returns whether the principal may read a resource. List responses include only the resources that the
    /// principal may read.
    pub fn sees(&self, kind: Kind, name: &str, labels: &Labels) -> bool {
        self.may(&Operation::new(Verb::Read, kind, name, labels))
    }

    /// Returns the labels by which access to an image is decided.
    pub fn image_labels(&self, image: &gantry_images::Image) -> Labels {
        self.policy.image_labels(&image.id.to_string(), crate::lookup::image_labels(&image.config))
    }

    /// Requires permission for `operation`. A streaming response is aborted if the permission is later
    /// revoked.
    ///
    /// # Errors
    ///
    /// Returns 403 with the missing permission and a hint on how to get it.
    pub fn require(&self, operation: &Operation<'_>) -> Result<(), ApiError> {
        if !self.may(operation) {
            return Err(self.refuse(operation));
        }
        if !self.permissions.are_roots() {
            self.audit_event.has_allowed(operation);
        }
        Ok(())
    }

    /// Checks that the principal has a grant for `verb` on `kind`, even if the grant covers only some
    /// resources of that kind.
    ///
    /// # Errors
    ///
    /// Returns 403 if no grant covers the verb and kind.
    pub fn require_some(&self, verb: Verb, kind: Kind) -> Result<(), ApiError> {
        if self.permissions.reach(verb, kind) {
            Ok(())
        } else {
            Err(self.refuse(&Operation::on_all(verb, kind)))
        }
    }

    /// Checks that the principal is an unrestricted administrator.
    ///
    /// # Errors
    ///
    /// Returns 403, naming the role that has all permissions.
    pub fn require_all(&self) -> Result<(), ApiError> {
        let each = Kind::ALL
            .iter()
            .rev()
            .flat_map(|kind| kind.verbs().iter().map(|verb| Operation::on_all(*verb, *kind)));
        each.filter(|_| !self.permissions.are_roots()).try_for_each(|operation| {
            // Granting the first missing permission would only reveal the next one.
            let (deed, is_scope) =
                ("do this, as only administrators can", self.permissions.scope_refuses(&operation));
            self.require(&operation).map_err(|_| self.lacks(deed, "administrator", is_scope))
        })
    }

    /// Requires permission for a resource that is about to be created. If the matching grant applies only to
    /// resources with certain labels, adds those labels to `labels`, so that the client does not have to set
    /// them.
    ///
    /// # Errors
    ///
    /// Returns 403 if no grant is compatible with the name and labels.
    pub fn claim(&self, verb: Verb, kind: Kind, name: &str, labels: &mut Labels) -> Result<(), ApiError> {
        let operation = Operation::new(verb, kind, name, labels);
        if !self.is_unlimited {
            *labels = self.permissions.complete(&operation).ok_or_else(|| self.refuse_labels(&operation))?;
        }
        Ok(())
    }

    /// Authorizes creating or updating the request's main resource, sets it as the audit target, and stores
    /// its team in `labels`. That is the team that `labels` name, or else that of the first grant that allows
    /// the write. `old` holds the current labels, or is `None` for a new resource.
    ///
    /// An update never takes its team from `old`. Otherwise a team could create an object first, and receive
    /// what an administrator writes under that name.
    ///
    /// # Errors
    ///
    /// Returns 403 if no grant is compatible with the resource, 400 if the team does not exist, and 409 if
    /// `old` has another team.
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
        let team = team_of(labels).to_owned();
        self.check_team(&team)?;
        if let Some(confinement) = &self.confinement {
            let mut usual = labels.clone();
            usual.remove(TEAM_LABEL);
            if self.claim(verb, kind, name, &mut usual).is_err() || team_of(&usual) != team {
                return Err(ApiError::denied(format!("{} may not choose its team", confinement.level)));
            }
        }
        if let Some(old) = old.filter(|old| team_of(old) != team) {
            return Err(self.name_in_use(kind.as_str(), name, old));
        }
        set_team(labels, &team);
        // A build could otherwise repeat the ID of a transferred image, and so give its new team any image
        // name.
        if let Some(transfer) = self.policy.transfer_from(&team, labels).filter(|_| kind == Kind::Image) {
            labels.insert(format!("{TEAM_LABEL}.after-transfer"), transfer.name.clone());
        }
        // Everyone may use an image without the label.
        if kind == Kind::Image && (self.policy.has_teams() || !self.permissions.applications().is_empty()) {
            labels.insert(TEAM_LABEL.to_owned(), team);
        }
        Ok(())
    }

    /// Checks that a team exists.
    ///
    /// # Errors
    ///
    /// Returns 400 if it does not.
    pub fn check_team(&self, team: &str) -> Result<(), ApiError> {
        match self.policy.has_team(team) {
            true => Ok(()),
            false => Err(ApiError::bad_request(InvalidEdit::UnknownTeam(team.to_owned()).to_string())),
        }
    }

    /// Names the team of an object with these labels, if the principal may know it.
    pub fn describe_team(&self, labels: &Labels) -> String {
        match self.may(&Operation::new(Verb::Read, Kind::Service, "", labels)) {
            true => format!("team {}", team_of(labels)),
            false => "another team".to_owned(),
        }
    }

    /// Builds the 409 error for a write under a name that an object of another team has.
    pub fn name_in_use(&self, noun: &str, name: &str, labels: &Labels) -> ApiError {
        let team = team_of(labels);
        ApiError::conflict(match self.may(&Operation::new(Verb::Update, Kind::Service, "", labels)) {
            true => format!(
                "{noun} {name} belongs to team {team}, and cannot change its team. To act in that team, set the label \
                 {TEAM_LABEL}={team}, or x-gantry.team in a Compose file. Otherwise choose another name"
            ),
            false => format!("the name of {noun} {name} is in use. Choose another one"),
        })
    }

    /// Returns `true` for root or a logged-in user, and `false` for an API token or a scoped socket. The
    /// distinction matters when creating credentials. A client that uses a token or socket must not obtain
    /// credentials that last longer or allow more.
    pub fn is_interactive(&self) -> bool {
        match &self.identity {
            Identity::Token(id) => self.policy.get::<Token>(id).is_some_and(|token| token.session),
            Identity::Socket(_) => false,
            Identity::Root | Identity::User(_) => true,
        }
    }

    /// Records the start of the request in the audit log, if auditing is on.
    ///
    /// # Errors
    ///
    /// Returns 503 if the log cannot be written, unless the principal is unrestricted.
    pub fn record(&self) -> Result<(), ApiError> {
        match self.audit_event.source != Source::Cluster && !self.policy.entries().is_empty() {
            // Administrators must still be able to fix a full disk.
            true => {
                self.audit_event.begin().or_else(|error| if self.is_unlimited { Ok(()) } else { Err(error) })
            }
            false => Ok(()),
        }
    }

    /// Builds a permission error that states which permission is missing and who can grant it. Also records
    /// the denied operation in the audit event.
    pub fn refuse(&self, operation: &Operation<'_>) -> ApiError {
        self.audit_event.is_about(operation.verb.as_str(), operation.kind.as_str(), operation.name);
        self.explain(operation)
    }

    /// Builds the same denial as [`Principal::refuse`] without changing the audit event.
    pub fn explain(&self, operation: &Operation<'_>) -> ApiError {
        let verb = match operation.verb {
            Verb::Logs => "read the logs of",
            Verb::Exec => "exec into",
            verb => verb.as_str(),
        };
        let deed = format!("{verb} {} {}", operation.kind, operation.name);
        let right = self.team(operation).map_or_else(
            || operation.to_string(),
            |labels| format!("{},{labels}", Operation::on_all(operation.verb, operation.kind)),
        );
        let is_foreign = operation.team().is_some_and(|team| self.permissions.are_outside(team));
        let is_shareable = matches!(
            operation.kind,
            Kind::Secret | Kind::Config | Kind::Network | Kind::Volume | Kind::Image
        );
        // A grant would not help, because the team needs a share anyway.
        if is_foreign
            && is_shareable
            && matches!(operation.verb, Verb::Read | Verb::Use)
            && !self.may(&Operation { verb: Verb::Read, ..*operation })
        {
            let share = Operation { verb: Verb::Use, ..*operation };
            return ApiError::denied(format!(
                "{} may not {deed}: the permission {right} is missing. Choose another name, or have it shared. {} \
                 can do that: gantry team update {} --allow-add {share},team=OWNER",
                self.name(),
                self.administrators(),
                self.permissions.first_team()
            ));
        }
        let mut refusal = self.lacks(deed.trim_end(), &right, self.permissions.scope_refuses(operation));
        if operation.kind.grants_host_access() {
            refusal.message += ". That permission can grant full control of the host";
        }
        refusal
    }

    /// Returns the label selectors, in grant syntax, through which the principal can read the resource.
    /// Denial messages use these selectors to suggest the narrowest possible grant.
    fn team(&self, operation: &Operation<'_>) -> Option<String> {
        let seen = Operation { verb: Verb::Read, ..*operation };
        let is_seen = operation.kind.is_workload() && (operation.name.is_empty() || self.may(&seen));
        let mut labels = self.permissions.complete(&seen).filter(|_| is_seen)?;
        let keys = self.permissions.deciding_keys();
        labels.retain(|key, _| keys.contains(key.as_str()));
        (!labels.is_empty()).then(|| {
            labels
                .iter()
                .map(|(key, value)| format!("{}={value}", selector(key)))
                .collect::<Vec<_>>()
                .join(",")
        })
    }

    /// Builds a permission error that lists the labels that caused the denial. The labels come from the
    /// client's own request, so the error reveals nothing new to the client.
    fn refuse_labels(&self, operation: &Operation<'_>) -> ApiError {
        let keys = self.permissions.deciding_keys();
        let given = operation.labels.iter().filter(|(key, _)| keys.contains(key.as_str()));
        let given: Vec<String> = given.map(|(key, value)| format!("{}={value}", selector(key))).collect();
        let refusal = self.refuse(operation);
        if given.is_empty() {
            return refusal;
        }
        let (given, all) = (given.join(","), Operation::on_all(operation.verb, operation.kind));
        let deed = format!("{} a {} with {given}", operation.verb, operation.kind);
        self.lacks(&deed, &format!("{all},{given}"), self.permissions.scope_refuses(operation))
    }

    /// Names those who can grant a permission, as the subject of a sentence.
    pub(crate) fn administrators(&self) -> String {
        let names = self.policy.administrators().take(MAX_LISTED_ADMINS).map(|user| user.name.as_str());
        match Vec::from_iter(names).as_slice() {
            [] => "Root on a manager".to_owned(),
            names => format!("An administrator ({})", names.join(", ")),
        }
    }

    pub(crate) fn lacks(&self, deed: &str, right: &str, is_scope: bool) -> ApiError {
        let who = self.administrators();
        let remedy = match (&self.identity, &self.permissions.user) {
            (Identity::Token(_), Some(user)) if is_scope => {
                format!(
                    "The token's scope does not include this permission. Create another token for {user} \
                     with --only {right}"
                )
            }
            (_, Some(user)) if !is_scope => {
                format!("{who} can grant it: gantry user update {user} --grant-add {right}")
            }
            (Identity::Socket(name), _) => {
                format!("{who} can grant it: gantry socket update {name} --only-add {right}")
            }
            _ => format!("{who} can grant it"),
        };
        ApiError::denied(format!(
            "{} may not {deed}: the permission {right} is missing. {remedy}",
            self.name()
        ))
    }
}

impl<S: Sync> FromRequestParts<S> for Principal {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        parts.extensions.get().cloned().ok_or_else(|| ApiError::unauthorized("log in first"))
    }
}
