//! Tests that no request field is silently ignored. `tests/api/fields.txt` lists how each key of each request
//! type is handled, and the parsers must match that list.

#[path = "../../tests/api/list.rs"]
mod list;

use gantry_api::auth::AuthConfig;
use gantry_api::config::{ContainerConfig, HostConfig, NetworkingConfig};
use gantry_api::container::UpdateBody;
use gantry_api::container::{ConnectBody, CreateBody};
use gantry_api::exec::{ExecCreateBody, ExecStartBody};
use gantry_api::network::NetworkCreateBody;
use gantry_api::swarm::{InitBody, JoinBody, UnlockBody};
use gantry_api::volume::VolumeCreateBody;
use gantry_model::container::Resources;
use gantry_model::json::fields::fields;
use gantry_model::json::from_slice_with_rest;
use gantry_model::network::NetworkSpec;
use gantry_model::node::NodeSpec;
use gantry_model::secret::DataSpec;
use gantry_model::service::ServiceSpec;
use gantry_model::swarm::SwarmSpec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const DOCUMENT: &str = include_str!("../../../../../docs/reference/docker-compatibility.md");

/// Checks that the body type `T` handles each field of `request` as `tests/api/fields.txt` describes. Also
/// checks that the file lists every field of `T`.
fn check<T: DeserializeOwned + Serialize>(request: &str, keys: Vec<String>) {
    let rows = list::about(request);
    for row in &rows {
        let body = row.body();
        let read = from_slice_with_rest::<T>(body.to_string().as_bytes());
        let (value, rest) = read.unwrap_or_else(|error| panic!("{request}: {}: {error}", row.line));
        let heard = serde_json::to_value(&value).unwrap();
        match row.verdict {
            "acts" => assert!(
                rest.is_empty() && list::has(&heard, &body),
                "{request}: {}: {rest:?} {heard}",
                row.line
            ),
            "listed" => {
                let keys = row.keys();
                let told = keys.iter().flatten().any(|key| DOCUMENT.contains(&format!("`{key}`")));
                assert!(told, "{request}: {} is not in the document", row.line);
            }
            _ => {}
        }
    }
    let listed: Vec<Vec<String>> = rows.iter().flat_map(list::Row::keys).collect();
    let same = |model: &str, listed: &[String]| {
        let model: Vec<&str> = model.split('.').collect();
        // `*` marks a free-form value, so the listed key may have more segments.
        model.len() <= listed.len() && model.iter().zip(listed).all(|(a, b)| *a == "*" || a == b)
    };
    let silent: Vec<&String> =
        keys.iter().filter(|key| !listed.iter().any(|listed| same(key, listed))).collect();
    assert!(silent.is_empty(), "{request}: fields without a verdict in tests/api/fields.txt: {silent:?}");
}

fn below(outer: &str, keys: Vec<String>) -> Vec<String> {
    keys.into_iter().map(|key| format!("{outer}.{key}")).collect()
}

#[test]
fn each_field_of_containers_has_a_verdict() {
    let mut keys = fields(ContainerConfig::deserialize);
    // `resources` is flattened into this type, so its fields are added separately.
    keys.extend(below("HostConfig", fields(HostConfig::deserialize)));
    keys.extend(below("HostConfig", fields(Resources::deserialize)));
    keys.extend(below("NetworkingConfig", fields(NetworkingConfig::deserialize)));
    assert!(keys.len() > 120, "{keys:?}");
    check::<CreateBody>("POST /containers/create", keys);
    let keys = fields(Resources::deserialize).into_iter().chain(fields(UpdateBody::deserialize)).collect();
    check::<UpdateBody>("POST /containers/{id}/update", keys);
    check::<ExecCreateBody>("POST /containers/{id}/exec", fields(ExecCreateBody::deserialize));
    check::<ExecStartBody>("POST /exec/{id}/start", fields(ExecStartBody::deserialize));
}

#[test]
fn each_field_of_networks_volumes_and_credentials_has_a_verdict() {
    let keys =
        fields(NetworkSpec::deserialize).into_iter().chain(fields(NetworkCreateBody::deserialize)).collect();
    check::<NetworkCreateBody>("POST /networks/create", keys);
    let (connect, disconnect): (Vec<String>, Vec<String>) =
        fields(ConnectBody::deserialize).into_iter().partition(|key| key != "Force");
    check::<ConnectBody>("POST /networks/{id}/connect", connect);
    check::<ConnectBody>("POST /networks/{id}/disconnect", disconnect);
    check::<VolumeCreateBody>("POST /volumes/create", fields(VolumeCreateBody::deserialize));
    check::<AuthConfig>("POST /auth", fields(AuthConfig::deserialize));
}

#[test]
fn each_field_of_the_cluster_has_a_verdict() {
    let mut keys = fields(InitBody::deserialize);
    // The spec is covered by `POST /swarm/update`.
    keys.retain(|key| !key.starts_with("Spec."));
    check::<InitBody>("POST /swarm/init", keys);
    check::<JoinBody>("POST /swarm/join", fields(JoinBody::deserialize));
    check::<UnlockBody>("POST /swarm/unlock", fields(UnlockBody::deserialize));
    check::<SwarmSpec>("POST /swarm/update", fields(SwarmSpec::deserialize));
    check::<NodeSpec>("POST /nodes/{id}/update", fields(NodeSpec::deserialize));
    check::<ServiceSpec>("POST /services/create", fields(ServiceSpec::deserialize));
    check::<DataSpec>("POST /secrets/create", fields(DataSpec::deserialize));
}
