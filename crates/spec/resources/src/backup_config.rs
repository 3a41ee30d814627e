//! The cluster's backup destinations, and the status of the backups of the cluster state.

use crate::application::LABEL_STACK;
use crate::{FieldError, Metadata, Resource, from_value};
use gantry_model::backup::Repository;
use gantry_model::digest::Digest;
use gantry_model::service::ServiceSpec;
use gantry_model::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// The name of the destination that the cluster backs up to. Others are read-only.
pub const NAME: &str = "default";
/// The schedule of backups that have none of their own.
pub const DEFAULT_SCHEDULE: &str = "0 3 * * *";
/// The variables that may be passed to restic. Others could make it run commands as root on the nodes.
pub const VARIABLES: [&str; 4] =
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_DEFAULT_REGION"];
/// A node can test guesses against the passwords of its own services, so the password must not be guessable.
const MIN_PASSWORD_LEN: usize = 20;

/// Where backups are stored. Each service has its own restic repository below `Root`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", deny_unknown_fields)]
pub struct BackupConfig {
    /// A directory that all nodes share, or a URL of the form `s3:https://HOST/BUCKET/PREFIX`.
    pub root: String,
    /// The password from which the passwords of the repositories are derived. Never returned by the API.
    #[serde(default)]
    pub password: String,
    /// The `AWS_*` variables with the credentials for S3. Never returned by the API.
    #[serde(default)]
    pub environment: BTreeMap<String, String>,
    /// If not empty, the variables that replace `Environment` when backups are deleted. Only managers get
    /// them. Never returned by the API.
    #[serde(default)]
    pub prune_environment: BTreeMap<String, String>,
    /// Whether the cluster only restores from the destination.
    #[serde(default)]
    pub read_only: bool,
    /// When to back up the cluster state. The default is 03:00 UTC every day.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub schedule: String,
}

/// Omits the credentials.
impl std::fmt::Debug for BackupConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BackupConfig").field("root", &self.root).finish_non_exhaustive()
    }
}

/// The result of the latest backups of the cluster state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct BackupStatus {
    /// The value of `Root` at the latest attempt.
    pub root: String,
    /// If the cluster was restored on a new machine, the origin of its state backups since then.
    pub origin: String,
    /// When the latest attempt ended.
    pub attempted_at: Option<Time>,
    /// When a backup last succeeded.
    pub succeeded_at: Option<Time>,
    /// A hash of the services' latest backups that the latest attempt has recorded.
    pub recorded_backups: String,
    /// Why the latest attempt failed. Empty if it succeeded.
    pub error: String,
}

impl BackupConfig {
    /// Returns the schedule for the cluster state.
    pub fn schedule(&self) -> &str {
        if self.schedule.is_empty() { DEFAULT_SCHEDULE } else { &self.schedule }
    }

    /// Returns the repository of the cluster state.
    pub fn cluster_repository(&self) -> Repository {
        self.for_manager(self.repository("cluster".to_owned()))
    }

    /// Gives a repository the credentials that can delete backups.
    #[must_use]
    pub fn for_manager(&self, mut repository: Repository) -> Repository {
        if !self.prune_environment.is_empty() {
            repository.environment.clone_from(&self.prune_environment);
        }
        repository
    }

    /// Returns the repository at `path`. Each has its own password, so that a node can read only the backups
    /// of its own services.
    pub fn repository(&self, path: String) -> Repository {
        Repository {
            root: self.root.clone(),
            password: Digest::from_content(format!("{path}:{}", self.password).as_bytes()).hex(),
            path,
            environment: self.environment.clone(),
            read_only: self.read_only,
            ..Repository::default()
        }
    }

    /// Validates the fields, except for the schedule.
    ///
    /// # Errors
    ///
    /// Returns the first invalid field.
    pub fn check(&self) -> Result<(), FieldError> {
        if !self.root.starts_with('/') && !self.root.starts_with("s3:") || self.root.starts_with("s3://") {
            return Err(FieldError::new(
                "Root",
                "expected an absolute path or s3:https://HOST/BUCKET/PREFIX",
            ));
        }
        if self.root.starts_with("s3:") && self.root.contains('@') {
            return Err(FieldError::new("Root", "the URL must not contain credentials"));
        }
        if self.password.len() < MIN_PASSWORD_LEN {
            return Err(FieldError::new(
                "Password",
                format!("must have at least {MIN_PASSWORD_LEN} characters"),
            ));
        }
        if !self.prune_environment.is_empty() && (self.read_only || !self.root.starts_with("s3:")) {
            return Err(FieldError::new("PruneEnvironment", "needs a writable S3 destination"));
        }
        match self
            .environment
            .keys()
            .chain(self.prune_environment.keys())
            .find(|key| !VARIABLES.contains(&key.as_str()))
        {
            Some(key) => {
                Err(FieldError::new("Environment", format!("{key} is not one of {}", VARIABLES.join(", "))))
            }
            None => Ok(()),
        }
    }
}

/// Returns the path of a service's repository. It includes the application, so that another team cannot reach
/// the backups by reusing the service's name.
pub fn repository_path(service: &ServiceSpec) -> String {
    let name = &service.name;
    match service.labels.get(LABEL_STACK) {
        Some(stack) if is_plain(stack) => format!("applications/{stack}/{name}"),
        Some(stack) => format!("applications/{}/{name}", Digest::from_content(stack.as_bytes()).hex()),
        None => format!("services/{name}"),
    }
}

/// Returns whether [`repository_path`] could return `path`.
pub fn is_repository_path(path: &str) -> bool {
    let parts = Vec::from_iter(path.split('/'));
    matches!(parts[..], ["applications", _, _] | ["services", _])
        && parts.iter().all(|part| !part.starts_with('.') && is_plain(&part.replace('.', "")))
}

fn is_plain(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

impl Resource for BackupConfig {
    const KIND: &'static str = "backup-config";
    const NOUN: &'static str = "backup configuration";
    const DESCRIPTION: &'static str = "The destinations of backups";
    // The backups contain the cluster's secrets and keys.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Swarm;
    type Spec = Self;
    type Status = BackupStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        gantry_model::team::check_name(&metadata.name).map_err(|reason| FieldError::new("name", reason))?;
        let config: Self = from_value(spec)?;
        if metadata.name != NAME && !config.read_only {
            return Err(FieldError::new(
                "ReadOnly",
                format!("only the destination {NAME} can be written to"),
            ));
        }
        config.check().map(|()| config)
    }

    fn redact(spec: &mut Value) {
        if let Some(fields) = spec.as_object_mut() {
            fields.retain(|key, _| ["Root", "ReadOnly", "Schedule"].contains(&key.as_str()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_name_cannot_leave_its_directory() {
        let path = |stack: &str| {
            let labels = [(LABEL_STACK.to_owned(), stack.to_owned())].into();
            let spec = ServiceSpec { name: "db".into(), labels, ..ServiceSpec::default() };
            repository_path(&spec)
        };
        assert_eq!(path("shop"), "applications/shop/db");
        for stack in ["..", "a/b", ""] {
            assert_eq!(path(stack).len(), "applications//db".len() + 64, "{stack}");
            assert!(
                is_repository_path(&path(stack)) && !is_repository_path(&format!("applications/{stack}/db"))
            );
        }
        assert!(!is_repository_path("cluster"));
    }

    #[test]
    fn variables_that_run_commands_are_rejected() {
        let config = |key: &str| BackupConfig {
            root: "/backups".into(),
            password: "x".repeat(MIN_PASSWORD_LEN),
            environment: [(key.to_owned(), String::new())].into(),
            ..BackupConfig::default()
        };
        assert_eq!(config("AWS_ACCESS_KEY_ID").check(), Ok(()));
        assert_eq!(config("RESTIC_PASSWORD_COMMAND").check().unwrap_err().field, "Environment");
    }
}
