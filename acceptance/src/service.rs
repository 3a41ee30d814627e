//! Builders and cleanup guards for the services and overlay networks that tests create.

use crate::cluster::{WAIT_TIMEOUT, image, remove, running};
use crate::docker::Docker;
use crate::nodes::Nodes;
use crate::wait;
use std::collections::BTreeSet;

/// A builder for a [`Service`].
#[must_use = "nothing is made before `create` or `submit`"]
pub struct ServiceBuilder<'a> {
    nodes: &'a Nodes,
    docker: Docker,
    name: String,
    count: usize,
    flags: Vec<String>,
    image: String,
    command: Vec<String>,
}

/// A service. It is removed together with all of its containers on drop.
pub struct Service<'a> {
    nodes: &'a Nodes,
    name: String,
}

impl Nodes {
    /// Returns a builder for a single-replica service that runs the sample image.
    pub fn service(&self, name: &str) -> ServiceBuilder<'_> {
        ServiceBuilder {
            nodes: self,
            docker: self.docker(1).clone(),
            name: name.to_owned(),
            count: 1,
            flags: Vec::new(),
            image: image(self),
            command: Vec::new(),
        }
    }

    /// Creates an attachable overlay network with the given flags.
    pub fn overlay(&self, name: &str, flags: &str) -> Overlay<'_> {
        self.docker(1).ok(&format!("network create -d overlay --attachable {flags} {name}"));
        Overlay { nodes: self, name: name.to_owned() }
    }
}

impl<'a> ServiceBuilder<'a> {
    /// Returns the service name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the expected number of tasks.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Sets the client that creates the service. The default is node 1's Docker CLI.
    pub fn by(self, docker: &Docker) -> Self {
        Self { docker: docker.clone(), ..self }
    }

    /// Sets the number of tasks.
    pub fn replicas(self, count: usize) -> Self {
        Self { count, ..self }.flags(&format!("--replicas {count}"))
    }

    /// Runs one task on each node.
    pub fn global(self) -> Self {
        Self { count: self.nodes.all().len(), ..self }.flags("--mode global")
    }

    /// Attaches the tasks to this network.
    pub fn network(self, name: &str) -> Self {
        self.flags(&format!("--network {name}"))
    }

    /// Publishes a port, given in `--publish` syntax.
    pub fn publish(self, port: &str) -> Self {
        self.flags(&format!("--publish {port}"))
    }

    /// Adds whitespace-separated `service create` flags.
    pub fn flags(mut self, flags: &str) -> Self {
        self.flags.extend(flags.split_whitespace().map(str::to_owned));
        self
    }

    /// Adds a flag whose value contains spaces.
    pub fn flag(mut self, name: &str, value: &str) -> Self {
        self.flags.extend([name.to_owned(), value.to_owned()]);
        self
    }

    /// Overrides the image.
    pub fn image(self, image: &str) -> Self {
        Self { image: image.to_owned(), ..self }
    }

    /// Overrides the image's command with whitespace-separated arguments.
    pub fn runs(self, command: &str) -> Self {
        Self { command: command.split_whitespace().map(str::to_owned).collect(), ..self }
    }

    /// Runs a script instead of the image's command.
    pub fn runs_script(self, script: &str) -> Self {
        Self { command: ["sh", "-c", script].map(str::to_owned).to_vec(), ..self }
    }

    /// Creates the service and waits until all of its tasks run.
    pub fn create(self) -> Service<'a> {
        let count = self.count;
        let service = self.submit();
        service.await_tasks(count);
        service
    }

    /// Creates the service without waiting for its tasks.
    pub fn submit(self) -> Service<'a> {
        let mut args = vec!["service", "create", "-d", "--name", &self.name];
        args.extend(self.flags.iter().map(String::as_str));
        args.push(&self.image);
        args.extend(self.command.iter().map(String::as_str));
        self.docker.ok_args(&args);
        Service { nodes: self.nodes, name: self.name }
    }
}

impl Service<'_> {
    /// Waits until the running and desired task counts both equal `count`.
    pub fn await_tasks(&self, count: usize) {
        running(self.nodes, 1, &self.name, count);
    }

    /// Returns the short IDs (which are also the hostnames) of the service's running containers.
    pub fn containers(&self) -> BTreeSet<String> {
        (1..=self.nodes.all().len()).flat_map(|number| self.containers_on(number)).collect()
    }

    /// Returns the short IDs of the service's running containers on one node.
    pub fn containers_on(&self, number: usize) -> Vec<String> {
        let filter = format!("label=com.docker.swarm.service.name={}", self.name);
        let ids = self.nodes.docker(number).ok_args(&["ps", "-q", "--filter", &filter]);
        ids.lines().map(str::to_owned).collect()
    }

    /// Returns the node number and ID of one of the service's running containers.
    pub fn container(&self) -> (usize, String) {
        self.nodes.container_of(&self.name)
    }
}

impl Drop for Service<'_> {
    fn drop(&mut self) {
        // After a failure, leave cleanup to the playground teardown.
        if !std::thread::panicking() {
            remove(self.nodes, &self.name);
        }
    }
}

/// An overlay network. It is removed on drop and must be unused by then.
pub struct Overlay<'a> {
    nodes: &'a Nodes,
    name: String,
}

impl Drop for Overlay<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            return;
        }
        wait::until("the network can be removed", WAIT_TIMEOUT, || {
            let answer = self.nodes.docker(1).try_run(["network", "rm", &self.name]);
            wait::that(answer.code == 0, answer.err)
        });
    }
}
