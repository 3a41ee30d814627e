//! Secret and config validation.

use super::{ValidationError, needed_by_releases, spec};
use crate::state::State;
use crate::team::limits;
use crate::usage::{self, User};
use gantry_model::secret::{Config, DataSpec, Secret};

/// Maximum secret size in bytes. Matches Docker.
const MAX_SECRET: usize = 500 * 1024;
/// Maximum config size in bytes.
const MAX_CONFIG: usize = 1000 * 1024;

/// Validates a new secret, or an update to `existing`.
///
/// # Errors
///
/// Fails if the name is invalid or taken, the data is empty, over 500 KiB or not base64, a driver is set, or
/// an update changes the name or data.
pub fn secret_spec(
    state: &State,
    mut wanted: DataSpec,
    existing: Option<&Secret>,
) -> Result<DataSpec, ValidationError> {
    if let Some(existing) = existing {
        return only_labels(wanted, &existing.spec);
    }
    check_name("secret", &wanted.name)?;
    if wanted.driver.as_ref().is_some_and(|driver| !driver.name.is_empty()) {
        return spec("secret driver plugins are not supported");
    }
    wanted.driver = None;
    check_data("secret", &wanted.data, MAX_SECRET)?;
    if !state.indexes.secret_names.get(&wanted.name).is_empty() {
        return Err(ValidationError::NameConflict { kind: "secret", name: wanted.name });
    }
    limits::check_data(state, "secrets", &wanted, state.secrets().iter().map(|it| &it.spec))?;
    Ok(wanted)
}

/// Validates a new config, or an update to `existing`.
///
/// # Errors
///
/// Fails if the name is invalid or taken, the data is empty, over 1000 KiB or not base64, or an update
/// changes the name or data.
pub fn config_spec(
    state: &State,
    wanted: DataSpec,
    existing: Option<&Config>,
) -> Result<DataSpec, ValidationError> {
    if let Some(existing) = existing {
        return only_labels(wanted, &existing.spec);
    }
    check_name("config", &wanted.name)?;
    check_data("config", &wanted.data, MAX_CONFIG)?;
    if !state.indexes.config_names.get(&wanted.name).is_empty() {
        return Err(ValidationError::NameConflict { kind: "config", name: wanted.name });
    }
    limits::check_data(state, "configs", &wanted, state.configs().iter().map(|it| &it.spec))?;
    Ok(wanted)
}

/// Checks that a secret can be removed.
///
/// # Errors
///
/// Returns [`ValidationError::Spec`] if a service, job, cluster volume or retained release uses it.
pub fn secret_remove(state: &State, secret: &Secret) -> Result<(), ValidationError> {
    if let Some(volume) = crate::cluster_volume::secret_user(state, secret) {
        return spec(format!(
            "secret {} is in use by cluster volume {}",
            secret.spec.name, volume.metadata.name
        ));
    }
    check_unused(state, "secret", &secret.spec.name, usage::secret(state, secret))
}

/// Checks that a config can be removed.
///
/// # Errors
///
/// Returns [`ValidationError::Spec`] if a service, job or retained release uses it.
pub fn config_remove(state: &State, config: &Config) -> Result<(), ValidationError> {
    check_unused(state, "config", &config.spec.name, usage::config(state, config))
}

fn check_unused(
    state: &State,
    kind: &str,
    name: &str,
    users: impl Iterator<Item = User>,
) -> Result<(), ValidationError> {
    let users: Vec<User> = users.filter(|user| user.prevents_removal(state)).collect();
    if let Some(repository) = users.iter().find(|user| matches!(user, User::GitRepository(_))) {
        return spec(format!("{kind} '{name}' is in use by {repository}. See `gantry git update --help`"));
    }
    if let Some(channel) = users.iter().find(|user| matches!(user, User::Channel(_))) {
        return spec(format!("{kind} '{name}' is in use by {channel}. See `gantry channel update --help`"));
    }
    let mut services: Vec<&str> = users.iter().filter(|user| user.is_current()).map(User::service).collect();
    services.sort_unstable();
    match services.as_slice() {
        [] => needed_by_releases(kind, name, &users).map_or(Ok(()), spec),
        [one] => spec(format!("{kind} '{name}' is in use by the following service: {one}")),
        several => {
            spec(format!("{kind} '{name}' is in use by the following services: {}", several.join(", ")))
        }
    }
}

fn only_labels(wanted: DataSpec, existing: &DataSpec) -> Result<DataSpec, ValidationError> {
    let same_data = wanted.data.is_empty() || wanted.data == existing.data;
    if !same_data || wanted.name != existing.name {
        return spec("only updates to Labels are allowed");
    }
    Ok(DataSpec { labels: wanted.labels, ..existing.clone() })
}

fn check_name(kind: &str, name: &str) -> Result<(), ValidationError> {
    let end = |byte: Option<u8>| byte.is_some_and(|b| b.is_ascii_alphanumeric());
    let inside = name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.'));
    if name.len() > 64 || !inside || !end(name.bytes().next()) || !end(name.bytes().last()) {
        return spec(format!(
            "invalid {kind} name {name:?}: invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end \
             character must be [a-zA-Z0-9]"
        ));
    }
    Ok(())
}

fn check_data(kind: &str, base64: &str, max: usize) -> Result<(), ValidationError> {
    let digits = base64.trim_end_matches('=');
    let is_digit = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/' | b'-' | b'_');
    let strange = digits.bytes().position(|b| !is_digit(b));
    if let Some(at) = strange.or((digits.len() % 4 == 1).then_some(digits.len())) {
        return spec(format!("{kind} data must be base64: illegal base64 data at input byte {at}"));
    }
    let length = digits.len() * 3 / 4;
    if length == 0 || length > max {
        return spec(format!("{kind} data must be larger than 0 and less than {max} bytes"));
    }
    Ok(())
}
