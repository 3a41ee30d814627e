//! The methods of the CRI's `RuntimeService`.

use crate::api::{self, Empty, Id};
use crate::container::{self, nanoseconds};
use crate::error::{self, blocking};
use crate::metrics;
use crate::pod::{Phase, runtime_kind};
use crate::runtime::Runtime;
use crate::streaming::{self, Destination, Stdio, Streams};
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use gantry_engine::RuntimeKind;
use gantry_model::error::chain;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio_stream::wrappers::BroadcastStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

pub type Reply<T> = Result<Response<T>, Status>;

pub struct Service {
    pub runtime: Arc<Runtime>,
    pub streams: Streams,
    pub cgroup_driver: api::CgroupDriver,
    pub stop: CancellationToken,
}

fn done<T>(_: T) -> Response<Empty> {
    Response::new(Empty {})
}

fn has_labels(labels: &BTreeMap<String, String>, wanted: &BTreeMap<String, String>) -> bool {
    wanted.iter().all(|(key, value)| labels.get(key) == Some(value))
}

fn is_state(wanted: Option<api::Signed>, state: impl Into<i32>) -> bool {
    wanted.is_none_or(|wanted| wanted.value == i64::from(state.into()))
}

fn check_stdio(stdio: Stdio) -> Result<Stdio, Status> {
    match stdio {
        Stdio { stdin: false, stdout: false, stderr: false, .. } => {
            Err(Status::invalid_argument("one of stdin, stdout and stderr is required"))
        }
        Stdio { tty: true, stderr: true, .. } => {
            Err(Status::invalid_argument("a terminal has no separate stderr"))
        }
        _ => Ok(stdio),
    }
}

impl Service {
    fn runtime(&self) -> Arc<Runtime> {
        Arc::clone(&self.runtime)
    }

    fn url(&self, request: streaming::Request) -> Reply<api::Url> {
        let url = self.streams.url(request).map_err(|error| Status::resource_exhausted(error.to_string()))?;
        Ok(Response::new(api::Url { url }))
    }
}

#[tonic::async_trait]
impl api::runtime_service_server::RuntimeService for Service {
    type GetContainerEventsStream = BoxStream<'static, Result<api::Event, Status>>;

    async fn version(&self, _: Request<Empty>) -> Reply<api::VersionInfo> {
        Ok(Response::new(api::VersionInfo {
            // The kubelet exits on any other value.
            version: "0.1.0".to_owned(),
            runtime_name: "gantry".to_owned(),
            runtime_version: env!("CARGO_PKG_VERSION").to_owned(),
            runtime_api_version: "v1".to_owned(),
        }))
    }

    async fn status(&self, _: Request<Empty>) -> Reply<api::NodeStatus> {
        let ready = |name: &str| api::Condition { name: name.to_owned(), status: true, ..Default::default() };
        let (cni, mut network) = (self.runtime.cni.clone(), ready("NetworkReady"));
        if let Err(error) = blocking(move || Ok(cni.default_network())).await? {
            (network.status, network.message) = (false, chain(&error));
            "NetworkPluginNotReady".clone_into(&mut network.reason);
        }
        let names = self.runtime.engine.config().runtimes.keys().map(String::as_str).chain([""]);
        let handler = |name: &str| {
            let is_built_in = runtime_kind(self.runtime.engine.config(), name) == Some(RuntimeKind::Own);
            let features = api::HandlerFeatures {
                recursive_read_only_mounts: is_built_in,
                user_namespaces: is_built_in,
            };
            api::Handler { name: name.to_owned(), features: Some(features) }
        };
        Ok(Response::new(api::NodeStatus {
            status: Some(api::Conditions { conditions: vec![ready("RuntimeReady"), network] }),
            runtime_handlers: names.map(handler).collect(),
            features: Some(api::NodeFeatures { supplemental_groups_policy: true }),
        }))
    }

    async fn runtime_config(&self, _: Request<Empty>) -> Reply<api::NodeConfig> {
        let linux = api::LinuxNodeConfig { cgroup_driver: self.cgroup_driver.into() };
        Ok(Response::new(api::NodeConfig { linux: Some(linux) }))
    }

    // The request has only the node's pod CIDR, which the CNI configuration already contains.
    async fn update_runtime_config(&self, _: Request<Empty>) -> Reply<Empty> {
        Ok(done(()))
    }

    async fn run_pod_sandbox(&self, request: Request<api::RunPod>) -> Reply<Id> {
        Ok(Response::new(Id { id: self.runtime().run_pod(request.into_inner()).await? }))
    }

    async fn stop_pod_sandbox(&self, request: Request<Id>) -> Reply<Empty> {
        self.runtime().stop_pod(&request.into_inner().id).await.map(done)
    }

    async fn remove_pod_sandbox(&self, request: Request<Id>) -> Reply<Empty> {
        self.runtime().remove_pod(&request.into_inner().id).await.map(done)
    }

    async fn pod_sandbox_status(&self, request: Request<Id>) -> Reply<api::PodReport> {
        let (pod, timestamp) = (self.runtime.pod(&request.into_inner().id)?, nanoseconds(Timestamp::now()));
        Ok(Response::new(api::PodReport {
            status: Some(pod.status()),
            containers: self.runtime.details_of(&pod),
            timestamp,
        }))
    }

    async fn list_pod_sandbox(&self, request: Request<api::ListPods>) -> Reply<api::Pods> {
        let (filter, mut pods) = (request.into_inner().filter.unwrap_or_default(), self.runtime.pods());
        pods.retain(|pod| {
            pod.id.as_str().starts_with(&filter.id)
                && is_state(filter.state, pod.state())
                && has_labels(&pod.config.labels, &filter.label_selector)
        });
        Ok(Response::new(api::Pods { items: pods.iter().map(|pod| pod.summary()).collect() }))
    }

    async fn create_container(&self, request: Request<api::NewContainer>) -> Reply<Id> {
        Ok(Response::new(Id { id: self.runtime().create_container(request.into_inner()).await? }))
    }

    async fn start_container(&self, request: Request<Id>) -> Reply<Empty> {
        self.runtime().start_container(&request.into_inner().id).await.map(done)
    }

    async fn stop_container(&self, request: Request<api::Stop>) -> Reply<Empty> {
        let request = request.into_inner();
        self.runtime.stop_container(&request.id, request.timeout).await.map(done)
    }

    async fn remove_container(&self, request: Request<Id>) -> Reply<Empty> {
        self.runtime().remove_container(&request.into_inner().id).await.map(done)
    }

    async fn container_status(&self, request: Request<Id>) -> Reply<api::ContainerReport> {
        let (container, view) = self.runtime.container(&request.into_inner().id)?;
        Ok(Response::new(api::ContainerReport { status: Some(self.runtime.details(&container, &view)) }))
    }

    async fn list_containers(&self, request: Request<api::ContainerQuery>) -> Reply<api::Containers> {
        let filter = request.into_inner().filter.unwrap_or_default();
        let mut found = self.runtime.containers(|it| {
            it.id.starts_with(&filter.id)
                && it.pod.starts_with(&filter.pod_id)
                && has_labels(&it.config.labels, &filter.label_selector)
        });
        found.retain(|(_, view)| is_state(filter.state, container::state(&view.state)));
        Ok(Response::new(api::Containers {
            items: found.iter().map(|(it, view)| it.summary(view)).collect(),
        }))
    }

    async fn update_container_resources(&self, request: Request<api::Resize>) -> Reply<Empty> {
        self.runtime().resize(request.into_inner()).await.map(done)
    }

    // The kubelet has already resized the pod's cgroup. The call only lets a runtime react to that.
    async fn update_pod_sandbox_resources(&self, request: Request<Id>) -> Reply<Empty> {
        self.runtime.pod(&request.into_inner().id).map(done)
    }

    async fn checkpoint_container(&self, request: Request<api::Checkpoint>) -> Reply<Empty> {
        self.runtime.checkpoint(request.into_inner()).await.map(done)
    }

    async fn list_metric_descriptors(&self, _: Request<Empty>) -> Reply<api::MetricDescriptors> {
        Ok(Response::new(api::MetricDescriptors { items: metrics::descriptors() }))
    }

    async fn list_pod_sandbox_metrics(&self, _: Request<Empty>) -> Reply<api::NodeMetrics> {
        let mut items = Vec::new();
        for pod in self.runtime.pods().iter().filter(|pod| pod.is_ready()) {
            items.push(metrics::of_pod(&self.runtime, pod).await);
        }
        Ok(Response::new(api::NodeMetrics { items }))
    }

    async fn reopen_container_log(&self, request: Request<Id>) -> Reply<Empty> {
        let id = self.runtime.running(&request.into_inner().id)?;
        self.runtime.handle().reopen_log(&id).await.map(done).map_err(error::engine)
    }

    async fn get_container_events(&self, _: Request<Empty>) -> Reply<Self::GetContainerEventsStream> {
        // After an error, the kubelet lists everything and subscribes again.
        let events = BroadcastStream::new(self.runtime.events.subscribe()).map(|event| {
            event
                .map(Arc::unwrap_or_clone)
                .map_err(|_| Status::data_loss("the client has read events too slowly"))
        });
        Ok(Response::new(events.take_until(self.stop.clone().cancelled_owned()).boxed()))
    }

    async fn exec_sync(&self, request: Request<api::Probe>) -> Reply<api::ProbeOutput> {
        self.runtime().exec_sync(request.into_inner()).await.map(Response::new)
    }

    async fn exec(&self, request: Request<api::ExecRequest>) -> Reply<api::Url> {
        let api::ExecRequest { id, command, tty, stdin, stdout, stderr } = request.into_inner();
        if command.is_empty() {
            return Err(Status::invalid_argument("the command is empty"));
        }
        let stdio = check_stdio(Stdio { stdin, stdout, stderr, tty })?;
        self.url(streaming::Request::Exec { container: self.runtime.running(&id)?, command, stdio })
    }

    async fn attach(&self, request: Request<api::AttachRequest>) -> Reply<api::Url> {
        let api::AttachRequest { id, tty, stdin, stdout, stderr } = request.into_inner();
        let stdio = check_stdio(Stdio { stdin, stdout, stderr, tty })?;
        self.url(streaming::Request::Attach { container: self.runtime.running(&id)?, stdio })
    }

    async fn port_forward(&self, request: Request<api::PortForwardRequest>) -> Reply<api::Url> {
        let request = request.into_inner();
        let pod = self.runtime.pod(&request.pod_id)?;
        Runtime::check_ready(&pod)?;
        let ports: Result<_, _> = request.ports.into_iter().map(u16::try_from).collect();
        let ports = ports.map_err(|_| Status::invalid_argument("a port number is out of range"))?;
        let destination = match &*pod.phase.lock() {
            Phase::Ready(addresses) if self.runtime.handle().is_sandboxed(pod.id.as_str()) => {
                addresses.first().copied()
            }
            _ => None,
        };
        let destination =
            destination.map_or(Destination::Loopback(pod.namespaces().network), Destination::Address);
        self.url(streaming::Request::PortForward { destination, ports })
    }

    async fn container_stats(&self, request: Request<Id>) -> Reply<api::ContainerUsageReport> {
        let (container, view) = self.runtime.container(&request.into_inner().id)?;
        Ok(Response::new(api::ContainerUsageReport {
            stats: Some(self.runtime.container_usage(&container, &view).await),
        }))
    }

    async fn list_container_stats(
        &self,
        request: Request<api::ContainerUsageQuery>,
    ) -> Reply<api::ContainerUsages> {
        let filter = request.into_inner().filter.unwrap_or_default();
        let found = self.runtime.containers(|it| {
            it.id.starts_with(&filter.id)
                && it.pod.starts_with(&filter.pod_id)
                && has_labels(&it.config.labels, &filter.label_selector)
        });
        let mut items = Vec::new();
        for (container, view) in &found {
            items.push(self.runtime.container_usage(container, view).await);
        }
        Ok(Response::new(api::ContainerUsages { items }))
    }

    async fn pod_sandbox_stats(&self, request: Request<Id>) -> Reply<api::PodUsageReport> {
        let pod = self.runtime.pod(&request.into_inner().id)?;
        Runtime::check_ready(&pod)?;
        Ok(Response::new(api::PodUsageReport { stats: Some(self.runtime.pod_usage(&pod).await?) }))
    }

    async fn list_pod_sandbox_stats(&self, request: Request<api::PodUsageQuery>) -> Reply<api::PodUsages> {
        let (filter, mut items) = (request.into_inner().filter.unwrap_or_default(), Vec::new());
        for pod in self.runtime.pods() {
            if pod.is_ready()
                && pod.id.as_str().starts_with(&filter.id)
                && has_labels(&pod.config.labels, &filter.label_selector)
            {
                items.push(self.runtime.pod_usage(&pod).await?);
            }
        }
        Ok(Response::new(api::PodUsages { items }))
    }
}
