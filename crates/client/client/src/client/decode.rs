//! Decodes JSON responses, also those of a newer daemon or of dockerd.

use crate::error::{Error, Result};
use gantry_endpoints::Operation;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::Value;
use serde_path_to_error::Segment;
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
pub fn from_value<T: DeserializeOwned>(value: &Value, name: &str) -> Result<T> {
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
    remove_nulls(&mut document, required);
    let mut attempts = 0..MAX_UNKNOWN;
    loop {
        let error = match serde_path_to_error::deserialize(&document) {
            Ok(decoded) => return Ok(decoded),
            Err(error) => error,
        };
        let reason = error.inner().to_string();
        let path = Vec::from_iter(error.path());
        let (key, value) = field(&document, &path).unwrap_or(("", &Value::Null));
        let is_field = reason.starts_with(&format!("unknown field `{key}`"));
        // Gantry's additions to Docker's objects have keys with its name, and their own states.
        let is_state = STATES.contains(&key) && !error.path().to_string().contains("Gantry");
        let is_required = required.contains(&key)
            && path.iter().filter(|it| matches!(it, Segment::Map { .. })).count() == 1;
        let is_value = is_docker && !is_state && !is_required && is_unknown_value(&reason, value);
        if key.is_empty() || !(is_field || is_value) || attempts.next().is_none() {
            return Err(serde_json::Error::custom(error));
        }
        let value = is_value.then(|| value.clone());
        remove(&mut document, &path, value.as_ref());
    }
}

/// Returns whether serde's `reason` is about a value of the right type, such as dockerd's size -1.
fn is_unknown_value(reason: &str, value: &Value) -> bool {
    reason.starts_with("unknown variant") || !reason.starts_with("invalid type") && !value.is_object()
}

/// Returns the key and the value at `path`, if it ends in an object.
fn field<'p, 'd>(document: &'d Value, path: &[&'p Segment]) -> Option<(&'p str, &'d Value)> {
    let (key, value) = path.iter().try_fold((None, document), |(_, parent), segment| match segment {
        Segment::Seq { index } => Some((None, parent.get(index)?)),
        Segment::Map { key } => Some((Some(key.as_str()), parent.get(key)?)),
        _ => None,
    })?;
    Some((key?, value))
}

/// Removes the field at `path` from every item of the lists on the way, or only where it has `value`.
fn remove(document: &mut Value, path: &[&Segment], value: Option<&Value>) {
    match (document, path) {
        (Value::Array(items), [_, rest @ ..]) => items.iter_mut().for_each(|item| remove(item, rest, value)),
        (Value::Object(fields), [Segment::Map { key }]) => {
            fields.retain(|other, it| other != key || value.is_some_and(|value| value != it))
        }
        (Value::Object(fields), [Segment::Map { key }, rest @ ..]) => {
            fields.get_mut(key).into_iter().for_each(|it| remove(it, rest, value))
        }
        _ => {}
    }
}

/// Removes the fields that are null, except the `required` ones of the outermost objects.
fn remove_nulls(document: &mut Value, required: &[&str]) {
    if let Value::Object(fields) = document {
        fields.retain(|key, value| required.contains(&key.as_str()) || !value.is_null());
        fields.values_mut().for_each(|value| remove_nulls(value, &[]));
    }
    document.as_array_mut().into_iter().flatten().for_each(|item| remove_nulls(item, required));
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
    fn an_unknown_field_does_not_hide_a_known_one_of_the_same_name() {
        let spec = serde_json::json!({"Branch": "prod", "Previews": {"Branch": "prod"}});
        assert_eq!(
            from_value::<gantry_resources::git_repository::GitRepository>(&spec, "").unwrap().branch,
            "prod"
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
