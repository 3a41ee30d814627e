//! Updates of objects that keep the settings which this client does not know.

use super::decode::{decode, from_value};
use super::{Call, Client, TypedEndpoint};
use crate::error::Result;
use gantry_endpoints::Output;
use gantry_endpoints::docker::{
    InspectNode, InspectService, InspectSwarm, UpdateNode, UpdateService, UpdateSwarm,
};
use gantry_model::node::Node;
use gantry_model::service::Service;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

const CANNOT_UPDATE: &str = "cannot update the object with this version of the client";

/// An update that changes nothing until its request is edited. It fails if the object has changed meanwhile.
pub struct Update<E> {
    /// The request.
    pub request: E,
    /// The spec as the daemon has sent it.
    original: Value,
}

impl Client {
    /// Returns a service and its update.
    pub async fn service_update(&self, name: &str) -> Result<(Service, Update<UpdateService>)> {
        let (service, original) = self.with_spec(InspectService { id: name.into() }).await?;
        let (id, version) = (service.id.to_string(), Some(service.version.index));
        let request = UpdateService { id, version, body: service.spec.clone(), ..Default::default() };
        Ok((service, Update { request, original }))
    }

    /// Returns the update of a node.
    pub async fn node_update(&self, id: String) -> Result<Update<UpdateNode>> {
        let (Node { id, version, spec: body, .. }, original) = self.with_spec(InspectNode { id }).await?;
        Ok(Update {
            request: UpdateNode { id: id.to_string(), version: Some(version.index), body },
            original,
        })
    }

    /// Returns the update of the cluster.
    pub async fn swarm_update(&self) -> Result<Update<UpdateSwarm>> {
        let (swarm, original) = self.with_spec(InspectSwarm {}).await?;
        let (version, body) = (Some(swarm.cluster.version.index), swarm.cluster.spec);
        Ok(Update { request: UpdateSwarm { version, body, ..Default::default() }, original })
    }

    async fn with_spec<E: TypedEndpoint>(&self, endpoint: E) -> Result<(Output<E>, Value)> {
        let call = Call::from(endpoint);
        let (name, mut object) = (call.name(), self.parse::<Value>(call).await?);
        Ok((decode(object.to_string().as_bytes(), &name, E::OPERATION)?, object["Spec"].take()))
    }

    /// Reads an access control record, and sends the request that `change` makes of it.
    pub async fn update_record<R, W>(
        &self,
        read: R,
        change: impl FnOnce(Output<R>) -> Result<W>,
    ) -> Result<()>
    where
        R: TypedEndpoint,
        W: TypedEndpoint + Clone,
        Output<R>: Serialize,
    {
        let original = self.parse(read.into()).await?;
        let record: Output<R> = from_value(&original, CANNOT_UPDATE)?;
        let (known, request) = (json!(record), change(record)?);
        let body = three_way(&original, &known, json!(request.clone().into_request().body));
        self.execute(Call::from(request).with_body(&body)).await
    }

    /// Sends an update, with credentials for a registry if `auth` has some.
    pub async fn update<E>(&self, update: Update<E>, auth: Option<String>) -> Result<Output<E>>
    where
        E: TypedEndpoint<Body: DeserializeOwned> + Clone,
    {
        // As an `Option`, the body has the same JSON.
        let spec = merge(&update.original, &update.request.clone().into_request().body)?;
        self.output::<E>(Call::from(update.request).with_body(&spec).with_auth(auth)).await
    }
}

impl Call {
    fn with_body(self, body: &Value) -> Self {
        Self { body: super::full(body.to_string().into()), ..self }
    }
}

/// Applies the changes in `spec` to the `original` from which it was decoded. An unknown value is an error,
/// because a change from it to the default would go unnoticed.
pub fn merge<T: Serialize + DeserializeOwned>(original: &Value, spec: &T) -> Result<Value> {
    let known: T = from_value(original, CANNOT_UPDATE)?;
    Ok(three_way(original, &json!(known), json!(spec)))
}

fn three_way(original: &Value, known: &Value, changed: Value) -> Value {
    match (original, known, changed) {
        (.., changed) if changed == *known => original.clone(),
        (Value::Object(original), Value::Object(known), Value::Object(changed)) => {
            let unknown = original.clone().into_iter().filter(|(key, _)| !known.contains_key(key));
            let own = changed.into_iter().map(|(key, value)| match original.get(&key).zip(known.get(&key)) {
                Some((original, known)) => (key, three_way(original, known, value)),
                None => (key, value),
            });
            unknown.chain(own).collect()
        }
        // An object that has changed counts as a new one, because the items of a list have no keys.
        (Value::Array(original), Value::Array(known), Value::Array(changed)) => {
            let mut left = Vec::from_iter(known.iter().zip(original).filter(|(it, _)| it.is_object()));
            let keep = |item| {
                left.iter()
                    .position(|(it, _)| **it == item)
                    .map_or(item, |index| left.remove(index).1.clone())
            };
            changed.into_iter().map(keep).collect()
        }
        (.., changed) => changed,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::service::{ServiceMode, ServiceSpec};

    #[test]
    fn an_update_keeps_unknown_fields() {
        let mounts = json!([{"Type": "volume", "Target": "/a", "New": 1}, {"Type": "volume", "Target": "/b", "New": 2}]);
        let original = json!({
            "New": true, "Labels": {"a": "1", "b": "2"}, "Mode": {"Replicated": {"Replicas": 1, "New": 3}},
            "TaskTemplate": {"ContainerSpec": {"Env": ["A=1"], "Mounts": mounts, "New": {"A": null}}},
        });
        let mut spec: ServiceSpec = from_value(&original, "").unwrap();
        spec.labels.remove("a");
        spec.mode = ServiceMode::Replicated { replicas: 0 };
        let container = spec.task_template.container_spec.as_mut().unwrap();
        container.mounts.remove(0);
        container.env.clear();

        let merged = merge(&original, &spec).unwrap();
        assert_eq!(from_value::<ServiceSpec>(&merged, "").unwrap(), spec);
        let container = &merged["TaskTemplate"]["ContainerSpec"];
        assert_eq!((&container["New"], &container["Mounts"]), (&json!({"A": null}), &json!([mounts[1]])));
        assert_eq!((&merged["New"], &merged["Mode"]["Replicated"]["New"]), (&json!(true), &json!(3)));
    }

    #[test]
    fn items_that_differ_only_in_unknown_fields_stay_different() {
        let (original, known) = (json!([{"New": 1}, {"New": 2}]), json!([{}, {}]));
        assert_eq!(three_way(&original, &known, json!([{}, {}, {}])), json!([{"New": 1}, {"New": 2}, {}]));
    }

    #[test]
    fn an_update_does_not_replace_an_unknown_value() {
        let original = json!({"TaskTemplate": {"RestartPolicy": {"Condition": "new"}}});
        let error = merge(&original, &ServiceSpec::default()).unwrap_err().sentence();
        assert!(error.contains("TaskTemplate.RestartPolicy.Condition"), "{error}");
    }
}
