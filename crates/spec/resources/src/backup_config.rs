//! The cluster's backup destination, and the status of the backups of the cluster state.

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

/// The name of the only resource of this kind.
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
    /// When the latest attempt ended.
    pub attempted_at: Option<Time>,
    /// When a backup last succeeded.
    pub succeeded_at: Option<Time>,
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
        self.repository("cluster".to_owned())
    }

    /// Returns a service's repository. The path includes the application, so that another team cannot reach
    /// the backups by reusing the service's name.
    pub fn service_repository(&self, service: &ServiceSpec) -> Repository {
        let is_plain = |name: &str| {
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
        };
        let name = &service.name;
        self.repository(match service.labels.get(LABEL_STACK) {
            Some(stack) if is_plain(stack) => format!("applications/{stack}/{name}"),
            Some(stack) => format!("applications/{}/{name}", Digest::from_content(stack.as_bytes()).hex()),
            None => format!("services/{name}"),
        })
    }

    /// Each repository has its own password, so that a node can read only the backups of its own services.
    fn repository(&self, path: String) -> Repository {
        Repository {
            root: self.root.clone(),
            password: Digest::from_content(format!("{path}:{}", self.password).as_bytes()).hex(),
            path,
            environment: self.environment.clone(),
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
        match self.environment.keys().find(|key| !VARIABLES.contains(&key.as_str())) {
            Some(key) => {
                Err(FieldError::new("Environment", format!("{key} is not one of {}", VARIABLES.join(", "))))
            }
            None => Ok(()),
        }
    }
}

impl Resource for BackupConfig {
    const KIND: &'static str = "backup-config";
    const NOUN: &'static str = "backup configuration";
    const DESCRIPTION: &'static str = "The destination of backups";
    // The backups contain the cluster's secrets and keys.
    const RBAC: gantry_rbac::Kind = gantry_rbac::Kind::Swarm;
    type Spec = Self;
    type Status = BackupStatus;

    fn parse(metadata: &Metadata, spec: &Value) -> Result<Self, FieldError> {
        if metadata.name != NAME {
            return Err(FieldError::new("name", format!("must be {NAME}")));
        }
        let config: Self = from_value(spec)?;
        config.check().map(|()| config)
    }

    fn redact(spec: &mut Value) {
        if let Some(fields) = spec.as_object_mut() {
            fields.retain(|key, _| key == "Root" || key == "Schedule");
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
            BackupConfig::default().service_repository(&spec).path
        };
        assert_eq!(path("shop"), "applications/shop/db");
        for stack in ["..", "a/b", ""] {
            assert_eq!(path(stack).len(), "applications//db".len() + 64, "{stack}");
        }
    }

    #[test]
    fn variables_that_run_commands_are_rejected() {
        let config = |key: &str| BackupConfig {
            root: "/backups".into(),
            password: "x".repeat(MIN_PASSWORD_LEN),
            environment: [(key.to_owned(), String::new())].into(),
            schedule: String::new(),
        };
        assert_eq!(config("AWS_ACCESS_KEY_ID").check(), Ok(()));
        assert_eq!(config("RESTIC_PASSWORD_COMMAND").check().unwrap_err().field, "Environment");
    }
}
