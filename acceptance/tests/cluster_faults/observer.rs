//! A service on its own network, and a container on each node that observes it.

use acceptance::cluster::{WAIT_TIMEOUT, image, values};
use acceptance::docker::CommandOutput;
use acceptance::nodes::{Nodes, client_of};
use acceptance::service::{Service, ServiceBuilder};
use acceptance::wait;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Maximum time that DNS records or virtual IPs may stay stale after a partition heals.
const MAX_STALENESS: Duration = Duration::from_secs(2);

/// The service and its observers. All are removed on drop.
pub struct ObservedService<'a> {
    nodes: &'a Nodes,
    eyes: Vec<Observer>,
    /// The service.
    pub service: Service<'a>,
}

impl<'a> ObservedService<'a> {
    /// Creates the service, and waits until each node reaches all of its tasks.
    pub fn new(nodes: &'a Nodes, service: ServiceBuilder<'a>) -> Self {
        let (name, count) = (service.name().to_owned(), service.count());
        // No guard removes this network: a node that is down at the end of the case may still have a
        // container in it.
        nodes.docker(1).ok(&format!("network create -d overlay --attachable {name}-net"));
        let service = service.network(&format!("{name}-net")).create();
        let eyes = (1..=3).map(|number| Observer::open(nodes, &name, number)).collect();
        let watched = Self { nodes, eyes, service };
        for number in 1..=3 {
            wait::until(&format!("node {number} reaches all tasks"), WAIT_TIMEOUT, || {
                let seen = watched.from(number).ask(40);
                wait::that(values(&seen.out, "host").len() == count, seen.out + &seen.err)
            });
        }
        watched
    }

    /// Returns the observer on a node.
    pub fn from(&self, node: usize) -> &Observer {
        &self.eyes[node - 1]
    }

    /// Asserts that every node has the correct addresses soon after the partition heals.
    pub fn is_right_soon(&self, healed: Instant, truth: &BTreeSet<String>) {
        let times: Vec<_> = std::thread::scope(|scope| {
            let asking: Vec<_> =
                self.eyes.iter().map(|eye| scope.spawn(move || eye.right_after(healed, truth))).collect();
            asking
                .into_iter()
                .map(|thread| thread.join().unwrap_or_else(|_| Err("panicked".into())))
                .collect()
        });
        for (number, times) in (1..).zip(times) {
            let (by_name, by_address) = times.unwrap_or_else(|reason| panic!("node {number}: {reason}"));
            println!(
                "  node {number} was right {by_name:.1?} after the healing by name, {by_address:.1?} by virtual address"
            );
            assert!(
                by_name <= MAX_STALENESS && by_address <= MAX_STALENESS,
                "node {number} was stale for too long"
            );
        }
    }
}

impl Drop for ObservedService<'_> {
    fn drop(&mut self) {
        for (number, eye) in (1..).zip(&self.eyes) {
            // Best effort: the playground teardown removes anything left over.
            self.nodes.docker(number).try_run(["rm", "-f", &eye.container]);
        }
    }
}

/// A container that observes a service from one node. It works without the node's daemon.
pub struct Observer {
    service: String,
    /// Name of the container.
    pub container: String,
    /// Host PID of the container's init process.
    pub process: i64,
}

impl Observer {
    fn open(nodes: &Nodes, service: &str, node: usize) -> Self {
        let (docker, container) = (nodes.docker(node), format!("{service}-eye{node}"));
        docker.ok(&format!("run -d --name {container} --network {service}-net {} sleep 300", image(nodes)));
        let process = docker.inspect(&container)["State"]["Pid"].as_i64().unwrap_or_default();
        Self { service: service.to_owned(), container, process }
    }

    /// Sends `count` requests to the service by name.
    pub fn ask(&self, count: usize) -> CommandOutput {
        let address = format!("http://{}/", self.service);
        client_of(self.process, &["/sample-server", "get", &address, &count.to_string()])
    }

    /// Resolves the running tasks' addresses through the node's DNS resolver.
    pub fn names(&self) -> BTreeSet<String> {
        let question = format!("tasks.{}", self.service);
        let answer = client_of(self.process, &["/sample-server", "dns", &question]);
        answer.out.lines().map(str::to_owned).collect()
    }

    /// Waits until the node's resolver returns `count` addresses, and returns them.
    pub fn await_names(&self, count: usize) -> BTreeSet<String> {
        wait::until(&format!("{count} tasks have names"), Duration::from_secs(20), || {
            let seen = self.names();
            if seen.len() == count { Ok(seen) } else { Err(format!("{seen:?}")) }
        })
    }

    /// Returns the delays from `healed` to the first correct response via DNS and via the virtual IP,
    /// measured when each query is sent.
    fn right_after(&self, healed: Instant, truth: &BTreeSet<String>) -> Result<(Duration, Duration), String> {
        let first = |right: &dyn Fn() -> Result<(), String>| -> Result<Duration, String> {
            loop {
                let asked = healed.elapsed();
                match right() {
                    Ok(()) => return Ok(asked),
                    Err(reason) if asked > Duration::from_secs(20) => return Err(reason),
                    Err(_) => std::thread::sleep(Duration::from_millis(20)),
                }
            }
        };
        let by_name = first(&|| {
            let seen = self.names();
            wait::that(seen == *truth, format!("the names are {seen:?}, not {truth:?}"))
        })?;
        let by_address = first(&|| {
            let answer = self.ask(24);
            let hosts = values(&answer.out, "host").len();
            wait::that(answer.code == 0 && hosts == truth.len(), format!("{} {}", answer.out, answer.err))
        })?;
        Ok((by_name, by_address))
    }
}
