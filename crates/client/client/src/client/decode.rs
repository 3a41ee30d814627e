//! Decodes JSON responses, also those of a newer daemon or of dockerd.

use crate::error::{Error, Result};
use gantry_endpoints::Operation;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::Value;
use serde_path_to_error::{Path, Segment};
use std::collections::BTreeMap;

/// How many different fields and values of one response may be unknown.
const MAX_UNKNOWN: usize = 64;
/// The fields of Docker's API whose default would misreport an object. The API version fixes their values.
const STATES: [&str; 3] = ["State", "DesiredState", "Availability"];

/// Decodes the response to the request `name`, and checks its required fields.
///
/// Unknown fields are ignored, and null stands for the default. In Docker's API, an unknown value does too,
/// unless the field is required or a state.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8], name: &str, operation: &Operation) -> Result<T> {
    let body = if body.trim_ascii().is_empty() { b"null" } else { body.trim_ascii() };
    let decoded = check_shape::<T>(body, operation.required_fields).and_then(|()| {
        serde_json::from_slice(body).or_else(|_| {
            lenient(serde_json::from_slice(body)?, operation.required_fields, operation.is_docker())
        })
    });
    decoded.map_err(|source| Error::Answer { operation: name.to_owned(), source })
}

/// Decodes a part of a response without its unknown fields. `name` is for the error.
pub(super) fn from_value<T: DeserializeOwned>(value: &Value, name: &str) -> Result<T> {
    let decoded = T::deserialize(value).or_else(|_| lenient(value.clone(), &[], false));
    decoded.map_err(|source| Error::Answer { operation: name.to_owned(), source })
}

/// Rejects what serde would accept as a struct of defaults: an array, or an object without a required key.
fn check_shape<T: DeserializeOwned>(body: &[u8], required: &[&'static str]) -> serde_json::Result<()> {
    type Keys = BTreeMap<String, IgnoredAny>;
    let objects: Vec<Keys> = match body.first() {
        Some(b'[') if serde_json::from_str::<T>("{}").is_err() && !required.is_empty() => {
            serde_json::from_slice(body)?
        }
        _ if required.is_empty() => return Ok(()),
        _ => vec![serde_json::from_slice(body)?],
    };
    let missing = required.iter().find(|key| objects.iter().any(|keys| !keys.contains_key(**key)));
    missing.map_or(Ok(()), |key| Err(serde_json::Error::missing_field(key)))
}

fn lenient<T: DeserializeOwned>(
    mut document: Value,
    required: &[&str],
    is_docker: bool,
) -> serde_json::Result<T> {
    remove(&mut document, required, &|_, value| value.is_null());
    let mut attempts = 0..MAX_UNKNOWN;
    loop {
        let error = match serde_path_to_error::deserialize(&document) {
            Ok(decoded) => return Ok(decoded),
            Err(error) => error,
        };
        let reason = error.inner().to_string();
        let ignored = match field(&document, error.path()).filter(|_| attempts.next().is_some()) {
            Some((key, value)) if reason.starts_with(&format!("unknown field `{key}`")) => Some((key, value)),
            // Gantry's additions to Docker's objects have keys with its name, and their own states.
            Some((key, _)) if STATES.contains(&key) && !error.path().to_string().contains("Gantry") => None,
            Some((key, value)) if is_docker && is_unknown_value(&reason, value) => Some((key, value)),
            _ => None,
        };
        let Some((key, value)) = ignored.map(|(key, value)| (key, value.clone())) else {
            return Err(serde_json::Error::custom(error));
        };
        // A long list repeats the value.
        remove(&mut document, required, &|other, it| other == key && *it == value);
    }
}

/// Returns whether serde's `reason` is about a value of the right type, such as dockerd's size -1.
fn is_unknown_value(reason: &str, value: &Value) -> bool {
    reason.starts_with("unknown variant") || !reason.starts_with("invalid type") && !value.is_object()
}

/// Returns the key and the value at `path`, if it ends in an object.
fn field<'p, 'd>(document: &'d Value, path: &'p Path) -> Option<(&'p str, &'d Value)> {
    let (key, value) = path.iter().try_fold((None, document), |(_, parent), segment| match segment {
        Segment::Seq { index } => Some((None, parent.get(index)?)),
        Segment::Map { key } => Some((Some(key.as_str()), parent.get(key)?)),
        _ => None,
    })?;
    Some((key?, value))
}

/// Removes fields by their key and value, except the `required` ones of the outermost objects.
fn remove(document: &mut Value, required: &[&str], is_meant: &dyn Fn(&str, &Value) -> bool) {
    match document {
        Value::Array(items) => items.iter_mut().for_each(|item| remove(item, required, is_meant)),
        Value::Object(fields) => {
            fields.retain(|key, value| required.contains(&key.as_str()) || !is_meant(key, value));
            fields.values_mut().for_each(|value| remove(value, &[], is_meant));
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_endpoints::Endpoint;
    use gantry_endpoints::docker::{
        ImportImage, InspectNode, InspectService, InspectSwarm, ListTasks, ListVolumes, WaitContainer,
    };
    use gantry_model::task::{Task, TaskState};

    fn tasks(body: &str) -> Result<Vec<Task>, String> {
        decode(
            body.as_bytes(),
            "GET /tasks",
            &Operation { required_fields: &["ID"], ..*ListTasks::OPERATION },
        )
        .map_err(|error| error.sentence())
    }

    #[test]
    fn a_missing_or_wrong_field_is_named_with_its_endpoint() {
        let error = tasks(r#"[{"ID": "a"}, {"Slot": 1}]"#).unwrap_err();
        assert_eq!(error, "GET /tasks: unexpected response from the daemon: missing field `ID`");
        let error = tasks(r#"[{"ID": "a", "Slot": "one"}]"#).unwrap_err();
        assert!(error.starts_with("GET /tasks") && error.contains("[0].Slot"), "{error}");
        assert!(tasks("").is_err() && tasks("<html>").is_err());
    }

    #[test]
    fn dockerd_has_nulls_and_negative_sizes() {
        let body = br#"{"Version": {}, "Spec": {}, "JoinTokens": {"Worker": "w"}, "DefaultAddrPool": null}"#;
        let swarm: gantry_api::swarm::SwarmView = decode(body, "", InspectSwarm::OPERATION).unwrap();
        assert_eq!(swarm.join_tokens.worker, "w");
        let body = br#"{"progressDetail": {"current": 1, "total": -1}}"#;
        let message: gantry_api::progress::JsonMessage = decode(body, "", ImportImage::OPERATION).unwrap();
        assert_eq!(message.progress_detail.map(|it| (it.current, it.total)), Some((Some(1), None)));
    }

    #[test]
    fn what_a_newer_daemon_adds_is_ignored() {
        let new = r#"{"ID": "a", "New": 1, "Slot": null, "Spec": {"RestartPolicy": {"Condition": "new"}}}"#;
        let all =
            tasks(&format!(r#"[{}, {{"ID": "b", "Status": {{"State": "running"}}}}]"#, [new; 100].join(",")));
        assert_eq!(all.unwrap()[100].status.state, TaskState::Running);
        assert!(tasks(r#"[{"ID": "a", "Status": {"GantryPendingCause": {"New": 5}}}]"#).is_ok());
        let volume = serde_json::json!({"NodeID": "n", "New": {"A": 1}});
        assert_eq!(
            from_value::<gantry_resources::volume::Volume>(&volume, "").unwrap().node_id.as_str(),
            "n"
        );
    }

    #[test]
    fn an_unknown_state_is_never_shown_as_another() {
        let error = tasks(r#"[{"ID": "a", "Status": {"State": "dreaming"}}]"#).unwrap_err();
        assert!(error.contains("[0].Status.State") && error.contains("dreaming"), "{error}");
        let error = error_of::<InspectNode>(r#"{"ID": "a", "Version": {}, "Spec": {"Availability": "new"}}"#);
        assert!(error.contains("Spec.Availability"), "{error}");
        let service = r#"{"ID": "a", "Version": {}, "Spec": {}, "UpdateStatus": {"State": "new"}}"#;
        assert!(error_of::<InspectService>(service).contains("UpdateStatus.State"));
    }

    fn error_of<E: crate::client::TypedEndpoint>(body: &str) -> String {
        decode::<gantry_endpoints::Output<E>>(body.as_bytes(), "", E::OPERATION).err().unwrap().sentence()
    }

    #[test]
    fn a_required_field_never_gets_its_default() {
        assert!(error_of::<InspectNode>(r#"{"ID": "a", "Version": {}, "Spec": null}"#).contains("Spec"));
        assert!(error_of::<WaitContainer>("[]").contains("expected a map"));
        for code in ["null", "18446744073709551615"] {
            assert!(
                error_of::<WaitContainer>(&format!(r#"{{"StatusCode": {code}}}"#)).contains("StatusCode")
            );
        }
        assert!(
            decode::<gantry_endpoints::Output<ListVolumes>>(
                br#"{"Volumes": null}"#,
                "",
                ListVolumes::OPERATION
            )
            .is_ok()
        );
    }
}
