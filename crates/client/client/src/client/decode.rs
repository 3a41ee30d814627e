//! Decodes JSON responses, also those of a newer daemon or of dockerd.

use crate::error::{Error, Result};
use gantry_endpoints::Operation;
use serde::de::{DeserializeOwned, Error as _, IgnoredAny};
use serde_json::Value;
use serde_path_to_error::Segment;
use std::collections::BTreeMap;

/// How many different values of one response may be unknown.
const MAX_UNKNOWN_VALUES: usize = 16;

/// Decodes the response to the request `name`, and checks its required fields.
///
/// Unknown fields are ignored. In Docker's API, so is a field that is null or has an unknown value, such as a
/// new state, unless it is required.
pub(super) fn decode<T: DeserializeOwned>(body: &[u8], name: &str, operation: &Operation) -> Result<T> {
    decode_except(body, name, operation, &|_| false)
}

/// Like [`decode`], but ignores no value below a key that `is_strict` accepts.
pub(super) fn decode_except<T: DeserializeOwned>(
    body: &[u8],
    name: &str,
    operation: &Operation,
    is_strict: &dyn Fn(&str) -> bool,
) -> Result<T> {
    let invalid = |reason: &dyn std::fmt::Display| Error::Answer {
        operation: name.to_owned(),
        source: serde_json::Error::custom(reason),
    };
    let body = if body.trim_ascii().is_empty() { b"null" } else { body.trim_ascii() };
    if let Some(key) = missing_key(body, operation) {
        return Err(invalid(&format!("missing field `{key}`")));
    }
    if let Ok(decoded) = serde_json::from_slice(body) {
        return Ok(decoded);
    }
    let (mut document, mut ignored) = (serde_json::from_slice::<Value>(body).map_err(|it| invalid(&it))?, 0);

    // dockerd sends an empty list of volumes as null.
    let required = Vec::from_iter(operation.required_fields.iter().copied().filter(|key| *key != "Volumes"));
    if operation.is_docker() {
        remove(&mut document, &required, is_strict, &|_, value| value.is_null());
    }
    loop {
        let error = match serde_path_to_error::deserialize(&document) {
            Ok(decoded) => return Ok(decoded),
            Err(error) => error,
        };
        let field = error.path().iter().try_fold((None, &document), |(_, parent), segment| match segment {
            Segment::Seq { index } => Some((None, parent.get(index)?)),
            Segment::Map { key } if !is_strict(key) => Some((Some(key), parent.get(key)?)),
            _ => None,
        });
        let reason = error.inner().to_string();
        let is_unknown = |value: &Value| {
            operation.is_docker()
                && (reason.starts_with("unknown variant")
                    || !reason.starts_with("invalid type") && !value.is_object())
        };
        match field.map(|(key, value)| (key, value.clone())) {
            Some((Some(key), value)) if is_unknown(&value) && ignored < MAX_UNKNOWN_VALUES => {
                remove(&mut document, &required, is_strict, &|other, it| other == key && *it == value);
                ignored += 1;
            }
            _ => return Err(invalid(&error)),
        }
    }
}

fn missing_key(body: &[u8], operation: &Operation) -> Option<&'static str> {
    type Keys = BTreeMap<String, IgnoredAny>;
    let required = operation.required_fields;
    // Other errors are reported when the body is decoded.
    let objects: Vec<Keys> = match body.first() {
        _ if required.is_empty() => return None,
        // serde would read an array as the fields of a struct.
        Some(b'[') if !operation.id.starts_with("List") => return required.first().copied(),
        Some(b'[') => serde_json::from_slice(body).ok()?,
        _ => vec![serde_json::from_slice(body).ok()?],
    };
    required.iter().copied().find(|key| objects.iter().any(|keys| !keys.contains_key(*key)))
}

/// Removes fields by their key and value, except the `required` ones of the outermost objects and what is
/// below a strict key.
fn remove(
    document: &mut Value,
    required: &[&str],
    is_strict: &dyn Fn(&str) -> bool,
    is_meant: &dyn Fn(&str, &Value) -> bool,
) {
    match document {
        Value::Array(items) => items.iter_mut().for_each(|item| remove(item, required, is_strict, is_meant)),
        Value::Object(fields) => {
            fields.retain(|key, value| required.contains(&key.as_str()) || !is_meant(key, value));
            for (_, value) in fields.iter_mut().filter(|(key, _)| !is_strict(key)) {
                remove(value, &[], is_strict, is_meant);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_endpoints::Endpoint;
    use gantry_endpoints::docker::{
        ImportImage, InspectNode, InspectSwarm, ListTasks, ListVolumes, WaitContainer,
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
    fn what_a_newer_daemon_adds_is_ignored_unless_it_would_be_written_back() {
        let new = r#"{"ID": "a", "New": 1, "Slot": null, "Status": {"State": "dreaming", "Err": "why"}}"#;
        let all =
            tasks(&format!(r#"[{}, {{"ID": "b", "Status": {{"State": "running"}}}}]"#, [new; 40].join(",")))
                .unwrap();
        assert_eq!((all[39].status.err.as_str(), all[40].status.state), ("why", TaskState::Running));
        assert!(tasks(r#"[{"ID": "a", "Status": {"GantryPendingCause": {"New": 5}}}]"#).is_ok());
        assert!(tasks(r#"[{"ID": "a", "Spec": {"RestartPolicy": {"Condition": "new"}}}]"#).is_ok());
        let error = error_of::<InspectNode>(r#"{"ID": "a", "Version": {}, "Spec": {"Availability": "new"}}"#);
        assert!(error.contains("Spec.Availability"), "{error}");
    }

    fn error_of<E: crate::client::TypedEndpoint>(body: &str) -> String {
        decode_except::<gantry_endpoints::Output<E>>(body.as_bytes(), "", E::OPERATION, &|key| key == "Spec")
            .err()
            .unwrap()
            .sentence()
    }

    #[test]
    fn a_required_field_never_gets_its_default() {
        assert!(error_of::<InspectNode>(r#"{"ID": "a", "Version": {}, "Spec": null}"#).contains("Spec"));
        assert!(error_of::<WaitContainer>("[]").contains("StatusCode"));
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
