//! Lets tests open sockets in a running container's network namespace.

use crate::docker::Docker;
use crate::nodes::{IMAGE, Nodes};
use gantry_linux::netns::NetNs;
use std::io::{Read, Write};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

/// A running container.
pub struct Container {
    /// Client for the container's node.
    pub docker: Docker,
    /// Container name or ID.
    pub name: String,
    /// Host PID of the container's init process.
    pub pid: u32,
}

impl Container {
    /// Runs the sample server on a node.
    pub fn run(nodes: &Nodes, node: usize, name: &str, flags: &str) -> Self {
        nodes.docker(node).ok(&format!("run -d --name {name} {flags} {IMAGE}"));
        Self::find(nodes, node, name)
    }

    /// Looks up a running container.
    pub fn find(nodes: &Nodes, node: usize, name: &str) -> Self {
        let docker = nodes.docker(node).clone();
        let pid = docker.ok(&format!("inspect -f {{{{.State.Pid}}}} {name}")).parse().expect("a pid");
        Self { docker, name: name.to_owned(), pid }
    }

    /// Looks up any running container of `service`.
    pub fn of_service(nodes: &Nodes, service: &str) -> Self {
        let (node, id) = nodes.container_of(service);
        Self::find(nodes, node, &id)
    }

    /// Returns the container's address on its only network. `field` is `IPAddress` or `GlobalIPv6Address`.
    pub fn address(&self, field: &str) -> IpAddr {
        let format = format!("{{{{range .NetworkSettings.Networks}}}}{{{{.{field}}}}}{{{{end}}}}");
        self.docker.ok_args(&["inspect", "-f", &format, &self.name]).parse().expect("an address")
    }

    /// Returns the container's IPv4 address.
    pub fn ip(&self) -> IpAddr {
        self.address("IPAddress")
    }

    /// Runs `work` in the container's network namespace.
    pub fn inside<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        NetNs::of_process(self.pid).and_then(|network| network.run(work)).expect("its network")
    }

    /// Runs a script and returns its combined output. A short initial delay lets a fault injector discover
    /// the shell.
    pub fn sh(&self, script: &str) -> String {
        let script = format!("exec 2>&1; busybox usleep 300000; {script}");
        self.docker.try_run(["exec", &self.name, "sh", "-c", &script]).out.trim().to_owned()
    }

    /// Connects to `listener`, with the container as the sender.
    pub fn flow_to(&self, listener: &TcpListener) -> Flow {
        let address = listener.local_addr().expect("the listener's address");
        let sender = self
            .inside(|| TcpStream::connect_timeout(&address, Duration::from_secs(10)).expect("a connection"));
        Flow { sender, receiver: listener.accept().expect("the connection").0 }
    }

    /// Listens on an ephemeral port at the container's address.
    pub fn listen(&self) -> TcpListener {
        let ip = self.ip();
        self.inside(|| TcpListener::bind((ip, 0)).expect("a socket"))
    }
}

/// Both ends of a TCP connection.
pub struct Flow {
    /// The sending socket.
    pub sender: TcpStream,
    /// The receiving socket.
    pub receiver: TcpStream,
}

impl Flow {
    /// Swaps the sender and the receiver.
    #[must_use]
    pub fn reversed(self) -> Self {
        Self { sender: self.receiver, receiver: self.sender }
    }

    /// Saturates the connection for `time` and returns the throughput during the second half, in Mbit/s.
    pub fn rate(self, time: Duration) -> f64 {
        let Self { mut sender, mut receiver } = self;
        // The thread exits when the receiver is closed.
        std::thread::spawn(move || while sender.write_all(&[0; 1 << 17]).is_ok() {});
        receiver.set_read_timeout(Some(Duration::from_millis(50))).expect("a timeout");
        let (begin, mut bytes, mut buffer) = (Instant::now(), 0, vec![0; 1 << 17]);
        while begin.elapsed() < time {
            let count = receiver.read(&mut buffer).unwrap_or(0);
            bytes += if begin.elapsed() > time / 2 { count } else { 0 };
        }
        bytes as f64 * 8.0 / 1e6 / (begin.elapsed() - time / 2).as_secs_f64()
    }

    /// Measures several flows concurrently and returns their rates in Mbit/s.
    pub fn rates(flows: Vec<Self>, time: Duration) -> Vec<f64> {
        let threads: Vec<_> =
            flows.into_iter().map(|flow| std::thread::spawn(move || flow.rate(time))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a rate")).collect()
    }
}
