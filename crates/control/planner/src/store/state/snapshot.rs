//! Snapshot serialization of the cluster state.

use super::State;
use crate::index::{Indexes, IndexesBuilder};
use crate::object::{ClusterNetwork, ClusterRecord, Object, Revocation};
use crate::settings::ServiceSettings;
use crate::table::{Keyed, Table, TableBuilder};
use gantry_model::job::{JobRecord, Run};
use gantry_model::node::Node;
use gantry_model::secret::{Config, Secret};
use gantry_model::service::Service;
use gantry_model::task::Task;
use gantry_rbac::record::Entry;
use gantry_resources::RawResource;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::sync::Arc;

/// The snapshot format: sorted lists of objects, without indexes. The lists must be the last fields, with
/// nodes before tasks, so that a snapshot can be read in parts.
#[derive(Serialize)]
struct SnapshotRef<'s> {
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
    rbac: Vec<&'s Entry>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    revocations: Vec<&'s Revocation>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    resources: Vec<&'s RawResource>,
}

/// All or part of a deserialized snapshot. The parts of a large snapshot are read in parallel.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Part {
    index: Option<u64>,
    cluster: Option<ClusterRecord>,
    nodes: Vec<Node>,
    services: Vec<ParsedService>,
    tasks: Vec<Task>,
    networks: Vec<ClusterNetwork>,
    secrets: Vec<Secret>,
    configs: Vec<Config>,
    jobs: Vec<Shared<JobRecord>>,
    runs: Vec<Run>,
    rbac: Vec<Entry>,
    revocations: Vec<Revocation>,
    resources: Vec<RawResource>,
}

/// An object that is deserialized directly into an `Arc`. This avoids copying large objects when their `Vec`
/// grows and when they are inserted into the state.
struct Shared<T>(Arc<T>);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Shared<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        T::deserialize(from).map(|object| Self(Arc::new(object)))
    }
}

/// A service and its parsed labels. Parsing during deserialization spreads the work across the snapshot
/// reader threads.
struct ParsedService(Arc<Service>, Option<Arc<ServiceSettings>>);

impl<'de> Deserialize<'de> for ParsedService {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let Shared(service) = Shared::<Service>::deserialize(from)?;
        let labels = ServiceSettings::parse_shared(&service.spec);
        Ok(Self(service, labels))
    }
}

fn listed<T: Keyed>(table: &Table<T>) -> Vec<&T> {
    table.sorted().into_iter().map(Arc::as_ref).collect()
}

impl Serialize for State {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        SnapshotRef {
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
            rbac: listed(&self.rbac),
            revocations: listed(&self.revocations),
            resources: self.resources.sorted().collect(),
        }
        .serialize(to)
    }
}

impl<'de> Deserialize<'de> for State {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Reader::deserialize(from).map(Reader::finish)
    }
}

/// Builder that assembles a [`State`] from snapshot parts. Create it by deserializing the first part.
#[derive(Default)]
pub struct Reader {
    index: u64,
    services: TableBuilder<Service>,
    jobs: TableBuilder<JobRecord>,
    indexes: IndexesBuilder,
    /// The parts read so far, with their services and jobs removed.
    rest: Vec<Part>,
}

impl<'de> Deserialize<'de> for Reader {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let first = Part::deserialize(from)?;
        let index = first.index.ok_or_else(|| D::Error::missing_field("index"))?;
        let mut reader = Self { index, ..Self::default() };
        reader.add(first);
        Ok(reader)
    }
}

impl Reader {
    /// Adds the next part.
    pub fn add(&mut self, mut part: Part) {
        for ParsedService(service, labels) in std::mem::take(&mut part.services) {
            let handle = self.services.push(Arc::clone(&service));
            self.indexes.service(self.index, handle, &service, labels);
        }
        for Shared(job) in std::mem::take(&mut part.jobs) {
            self.jobs.push(job);
        }
        self.rest.push(part);
    }

    /// Builds the state from the parts added so far.
    pub fn finish(self) -> State {
        let index = self.index;
        let mut state = State {
            index,
            services: self.services.finish().0,
            jobs: self.jobs.finish().0,
            indexes: Indexes { nodes_touched: index, ..self.indexes.finish() },
            ..State::default()
        };
        // A job record can outlive its service. Create its group so that the planner finds it.
        for job in state.jobs.iter() {
            if !state.indexes.by_service.contains(job.id.as_str()) {
                state.indexes.touch_service(index, job.id.as_str());
            }
        }
        for part in self.rest {
            state.cluster = part.cluster.map(Arc::new).or(state.cluster);
            let objects = (part.secrets.into_iter().map(Box::new).map(Object::Secret))
                .chain(part.rbac.into_iter().map(Box::new).map(Object::Rbac))
                .chain(part.revocations.into_iter().map(Box::new).map(Object::Revocation))
                .chain(part.configs.into_iter().map(Box::new).map(Object::Config))
                .chain(part.resources.into_iter().map(Object::from))
                .chain(part.nodes.into_iter().map(Box::new).map(Object::Node))
                .chain(part.networks.into_iter().map(Box::new).map(Object::Network))
                .chain(part.runs.into_iter().map(Box::new).map(Object::Run));
            objects.for_each(|object| state.insert(index, object));
            for mut task in part.tasks {
                state.share_template(&mut task);
                state.put_task(index, task);
            }
        }
        state
    }
}
