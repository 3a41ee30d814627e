//! A snapshot: the state as it is saved and sent.

use super::State;
use crate::object::{ClusterNetwork, ClusterRecord, Object};
use crate::table::{Keyed, Table};
use gantry_model::job::{JobRecord, Run};
use gantry_model::node::Node;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::Service;
use gantry_model::task::Task;
use gantry_rights::record::Entry;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// The form of the state in a snapshot: the sorted objects, without the indexes.
#[derive(Serialize)]
struct Outgoing<'s> {
    index: u64,
    cluster: Option<&'s ClusterRecord>,
    nodes: Vec<&'s Node>,
    services: Vec<&'s Service>,
    tasks: Vec<&'s Task>,
    networks: Vec<&'s ClusterNetwork>,
    secrets: Vec<&'s Secret>,
    configs: Vec<&'s Config>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    jobs: Vec<&'s JobRecord>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    runs: Vec<&'s Run>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rights: Vec<&'s Entry>,
}

#[derive(Deserialize)]
struct Incoming {
    index: u64,
    cluster: Option<ClusterRecord>,
    nodes: Vec<Node>,
    services: Vec<Shared<Service>>,
    tasks: Vec<Task>,
    networks: Vec<ClusterNetwork>,
    secrets: Vec<Secret>,
    configs: Vec<Config>,
    #[serde(default)]
    jobs: Vec<Shared<JobRecord>>,
    #[serde(default)]
    runs: Vec<Run>,
    #[serde(default)]
    rights: Vec<Entry>,
}

/// An object that is read into its final place. A list of very many large ones would be copied as it grows, and once more.
struct Shared<T>(Arc<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::deserialize(from).map(|object| Self(Arc::new(object)))
    }
}

fn listed<T: Keyed>(table: &Table<T>) -> Vec<&T> {
    table.sorted().into_iter().map(Arc::as_ref).collect()
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        Outgoing {
            index: self.index,
            cluster: self.cluster.as_deref(),
            nodes: listed(&self.nodes),
            services: listed(&self.services),
            tasks: listed(&self.tasks),
            networks: listed(&self.networks),
            secrets: listed(&self.secrets),
            configs: listed(&self.configs),
            jobs: listed(&self.jobs),
            runs: listed(&self.runs),
            rights: listed(&self.rights),
        }
        .serialize(to)
    }
}

impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let read = Incoming::deserialize(from)?;
        let mut state = State {
            index: read.index,
            cluster: read.cluster.map(Arc::new),
            secrets: read.secrets.into_iter().collect(),
            rights: read.rights.into_iter().collect(),
            ..State::default()
        };
        state.indexes.data_touched = read.index;
        for config in read.configs {
            state.insert(read.index, Object::Config(Box::new(config)));
        }
        for node in read.nodes {
            state.insert(read.index, Object::Node(Box::new(node)));
        }
        state.indexes.nodes_touched = read.index;
        for network in read.networks {
            state.indexes.network(read.index, None, Some(&network));
            state.networks.insert(Arc::new(network));
        }
        for Shared(service) in read.services {
            state.put_service(read.index, service);
        }
        for Shared(job) in read.jobs {
            state.put_job(read.index, job);
        }
        for run in read.runs {
            state.insert(read.index, Object::Run(Box::new(run)));
        }
        for mut task in read.tasks {
            state.share_template(&mut task);
            state.put_task(read.index, task);
        }
        Ok(state)
    }
}
