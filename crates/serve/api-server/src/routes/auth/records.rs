//! Generic handlers and helpers for all RBAC record types.

use crate::daemon::{Daemon, Shared};
use gantry_auth::AuditEvent;
use gantry_http_server::ApiError;
use gantry_rbac::api::RecordView;
use gantry_rbac::edit::{EditError, Step};
use gantry_rbac::record::{
    Entry, Group, Invitation, Password, Provider, RecordType, Role, Socket, Token, Totp, User,
};
use gantry_rbac::{Policy, Verb, role};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;

/// An RBAC record type that the API exposes.
pub trait ApiRecord: RecordType + Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Redacts secrets and adds fields derived from other records.
    fn show(_shown: &mut RecordView<Self>, _: &Daemon, _: &Policy) {}

    /// During an update, copies the fields that clients cannot read or set from the stored record into the
    /// new record.
    fn keep(&mut self, _old: &Self) {}

    /// Returns the built-in records of this type.
    fn built_in() -> Vec<Self> {
        Vec::new()
    }
}

impl ApiRecord for User {
    fn show(shown: &mut RecordView<Self>, _: &Daemon, policy: &Policy) {
        shown.has_password = Some(policy.get::<Password>(&shown.record.name).is_some());
        shown.has_totp = Some(policy.get::<Totp>(&shown.record.name).is_some());
    }

    fn keep(&mut self, old: &Self) {
        self.origin.clone_from(&old.origin);
    }
}

impl ApiRecord for Group {
    fn show(shown: &mut RecordView<Self>, _: &Daemon, policy: &Policy) {
        let users = policy.all::<User>().map(|(_, user)| user);
        let members = users.filter(|user| policy.groups_of(user).any(|group| *group == shown.record.name));
        shown.members = Some(members.map(|user| user.name.clone()).collect());
    }
}

impl ApiRecord for Role {
    fn built_in() -> Vec<Self> {
        role::built_in().into()
    }
}

impl ApiRecord for Provider {
    fn show(shown: &mut RecordView<Self>, _: &Daemon, _: &Policy) {
        shown.record.client_secret.clear();
    }

    /// If the update omits the client secret, reuses the stored secret. The secret is not reused if the
    /// issuer or client ID has changed, so that the secret is never sent to a different issuer.
    fn keep(&mut self, old: &Self) {
        if self.client_secret.is_empty() && (&self.issuer, &self.client_id) == (&old.issuer, &old.client_id) {
            self.client_secret.clone_from(&old.client_secret);
        }
    }
}

impl ApiRecord for Token {
    fn show(shown: &mut RecordView<Self>, _: &Daemon, _: &Policy) {
        shown.record.hash.clear();
    }
}

impl ApiRecord for Invitation {
    fn show(shown: &mut RecordView<Self>, _: &Daemon, _: &Policy) {
        shown.record.hash.clear();
    }
}

impl ApiRecord for Socket {
    fn show(shown: &mut RecordView<Self>, daemon: &Daemon, _: &Policy) {
        shown.path = Some(daemon.authorizer.sockets.path(&shown.record.name).to_string_lossy().into_owned());
    }

    fn keep(&mut self, old: &Self) {
        self.user.clone_from(&old.user);
    }
}

/// Returns the current policy, including every acknowledged edit.
pub async fn current(daemon: &Daemon) -> Result<Arc<Policy>, ApiError> {
    if daemon.cluster.is_inactive() {
        return Ok(Arc::default());
    }
    daemon.cluster.state().await?;
    gantry_auth::policy(&daemon.authorizer)
}

/// Converts a record to its API representation.
pub fn shown<S: ApiRecord>(daemon: &Daemon, policy: &Policy, (entry, record): (&Entry, &S)) -> RecordView<S> {
    let mut shown = RecordView {
        record: record.clone(),
        version: entry.version,
        created_at: Some(entry.created_at),
        ..RecordView::default()
    };
    S::show(&mut shown, daemon, policy);
    shown
}

/// Looks up a stored record by name. Fails if the record is built in or does not exist.
pub fn find<'p, S: ApiRecord>(policy: &'p Policy, name: &str) -> Result<(&'p Entry, &'p S), ApiError> {
    if S::built_in().iter().any(|one| one.name() == name) {
        return Err(ApiError::bad_request(format!("{} {name} is built in and cannot be changed", S::NOUN)));
    }
    policy.entry(name).ok_or_else(|| ApiError::not_found(EditError::Missing(S::key(name)).to_string()))
}

fn built_in<S: ApiRecord>() -> impl Iterator<Item = RecordView<S>> {
    S::built_in().into_iter().map(|record| RecordView { record, ..RecordView::default() })
}

pub async fn list<S: ApiRecord>(daemon: Shared) -> Result<Vec<RecordView<S>>, ApiError> {
    let policy = current(&daemon).await?;
    let own = policy.all::<S>().map(|found| shown(&daemon, &policy, found));
    Ok(built_in().chain(own).collect())
}

pub async fn inspect<S: ApiRecord>(daemon: Shared, name: String) -> Result<RecordView<S>, ApiError> {
    if let Some(one) = built_in::<S>().find(|one| one.record.name() == name) {
        return Ok(one);
    }
    let policy = current(&daemon).await?;
    Ok(shown(&daemon, &policy, find::<S>(&policy, &name)?))
}

/// Sets the verb and target of the audit event.
pub fn audit_change<S: RecordType>(audit_event: &AuditEvent, verb: Verb, name: &str) {
    audit_event.is_about(verb.as_str(), S::NOUN, name);
}

/// Sets the verb and target of the audit event, and attaches a summary of the written record.
pub fn audit_result<S: RecordType>(audit_event: &AuditEvent, verb: Verb, record: &S) {
    audit_change::<S>(audit_event, verb, record.name());
    audit_event.has_result(&record.clone().into().summary());
}

/// Sends a list of RBAC policy changes to the cluster leader.
pub async fn edit(daemon: &Daemon, steps: Vec<Step>) -> Result<(), ApiError> {
    daemon.cluster.edit_rbac(steps).await?;
    Ok(())
}

pub async fn create<S: ApiRecord>(
    daemon: Shared,
    audit_event: AuditEvent,
    record: S,
) -> Result<(), ApiError> {
    audit_result(&audit_event, Verb::Create, &record);
    edit(&daemon, vec![Step::Create(record.into())]).await
}

/// Replaces a record. If `version` is set, it must match the stored version.
pub async fn update<S: ApiRecord>(
    daemon: Shared,
    audit_event: AuditEvent,
    name: String,
    version: Option<u64>,
    mut record: S,
) -> Result<(), ApiError> {
    audit_change::<S>(&audit_event, Verb::Update, &name);
    if record.name() != name {
        return Err(ApiError::bad_request(format!(
            "{} {name} cannot be renamed to {:?}",
            S::NOUN,
            record.name()
        )));
    }
    let policy = current(&daemon).await?;
    let (entry, old) = find::<S>(&policy, &name)?;
    record.keep(old);
    audit_result(&audit_event, Verb::Update, &record);
    let version = version.unwrap_or(entry.version);
    edit(&daemon, vec![Step::Replace(record.into(), version)]).await
}

pub async fn remove<S: ApiRecord>(
    daemon: Shared,
    audit_event: AuditEvent,
    name: String,
) -> Result<(), ApiError> {
    audit_change::<S>(&audit_event, Verb::Delete, &name);
    find::<S>(&*current(&daemon).await?, &name)?;
    edit(&daemon, vec![Step::Remove(S::key(&name))]).await
}
