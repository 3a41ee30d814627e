//! Live migration of running tasks. Uses CRIU from Debian's latest suite, because Debian 12's does not
//! support recent kernels.

use crate::handover::assert_nothing_is_left;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::Nodes;
use acceptance::service::Service;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use gantry_linux::netns::NetNs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::PermissionsExt;

pub const CASES: &[Case<Nodes>] = &[
    case("a task moves there and back with its memory, files, address and connections", there_and_back),
    full("a move that fails, takes too long or loses its manager leaves the task where it is", failures),
    full("a task moves although a connection waits to be accepted and another is half closed", busy_sockets),
    full("what can't move is refused with the reason", refusals),
];

/// A workload with an in-memory counter, modified files and an HTTP server.
const PROGRAM: &str = "echo mine > /tmp/file; rm /etc/group; /sample-server > /dev/null & \
                       n=0; while true; do n=$((n + 1)); echo $n; sleep 0.1; done";

/// The name of the script that the daemons run as criu.
pub const CRIU: &str = "criu";

/// Writes the CRIU wrapper script, which runs the shell command `before` first.
fn set_criu(nodes: &Nodes, before: &str) {
    let run = acceptance::forky::program("forky", "criu", "/usr/sbin/criu");
    let new = nodes.path("criu.new");
    std::fs::write(&new, format!("#!/bin/sh\n{before}\nexec {run} \"$@\"\n"))
        .and_then(|()| std::fs::set_permissions(&new, std::fs::Permissions::from_mode(0o755)))
        .and_then(|()| std::fs::rename(&new, nodes.path(CRIU)))
        .expect("a script for criu");
}

/// A connection from a container to the service's address.
struct Caller(TcpStream);

impl Caller {
    fn on(nodes: &Nodes, neighbours: &Service<'_>, number: usize) -> Self {
        Self::to(nodes, neighbours, number, 80)
    }

    fn to(nodes: &Nodes, neighbours: &Service<'_>, number: usize, port: u16) -> Self {
        let id = neighbours.containers_on(number).remove(0);
        let pid = nodes.docker(number).inspect(&id)["State"]["Pid"].as_i64().expect("a process id");
        let vip = nodes.in_container_of(pid, &["sample-server", "dns", "web"]);
        let netns = NetNs::of_process(u32::try_from(pid).expect("a process id")).expect("its network");
        let connect = || netns.run(|| TcpStream::connect((vip.trim(), port))).expect("its network");
        let stream =
            wait::until("the service answers", WAIT_TIMEOUT, || connect().map_err(|e| e.to_string()));
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time limit");
        Self(stream)
    }

    fn send(&mut self) {
        self.0.write_all(b"GET / HTTP/1.1\r\nHost: web\r\n\r\n").expect("an open connection");
    }

    /// Reads the next response body, which contains the server's hostname and both connection endpoints.
    fn answer(&mut self) -> String {
        let mut text = String::new();
        while !(text.contains("client=") && text.ends_with('\n')) {
            let mut buffer = [0; 512];
            let count = self.0.read(&mut buffer).expect("an answer");
            assert_ne!(count, 0, "the connection was closed");
            text.push_str(&String::from_utf8_lossy(&buffer[..count]));
        }
        text
    }

    fn ask(&mut self) -> String {
        self.send();
        self.answer()
    }
}

/// Waits until a container has started counting and returns the logged values.
fn counted(nodes: &Nodes, number: usize, id: &str) -> Vec<u64> {
    wait::until("the program counts", WAIT_TIMEOUT, || {
        let log = nodes.docker(number).ok(&format!("logs {id}"));
        let numbers: Vec<u64> = log.lines().map(|line| line.parse().expect("only numbers")).collect();
        wait::that(!numbers.is_empty(), "it has said nothing").map(|()| numbers)
    })
}

fn there_and_back(nodes: &Nodes) {
    set_criu(nodes, "");
    let _net = nodes.overlay("net", "");
    let neighbours = nodes.service("neighbour").network("net").global().create();
    let web = nodes.service("web").network("net").publish("8080:80").flags("--mount type=tmpfs,target=/var");
    let web = web.runs_script(PROGRAM).create();
    let mut callers = [1, 2].map(|number| Caller::on(nodes, &neighbours, number));
    let before = callers.each_mut().map(Caller::ask);
    for name in ["web", "web.1"] {
        let (from, old) = web.container();
        let to = 3 - from;
        nodes.docker(from).ok_args(&["exec", &old, "sh", "-c", "echo moved >> /var/file"]);
        let said = nodes.cli(1).ok(&format!("live-migrate {name} {}", nodes.hostname(to)));
        assert!(said.contains(&format!("is now running on {}", nodes.hostname(to))), "{said}");
        println!("  {}", said.trim());
        assert_eq!(callers.each_mut().map(Caller::ask), before);
        wait::until("the old container has ended", WAIT_TIMEOUT, || {
            wait::that(web.containers_on(from).is_empty(), "it runs")
        });
        let new = web.containers_on(to).remove(0);
        assert_eq!(counted(nodes, to, &new)[0], counted(nodes, from, &old).last().expect("a number") + 1);
        let look =
            "cat /tmp/file; ls /etc/group 2> /dev/null; tail -n 1 /var/file; grep -c $(hostname) /etc/hosts";
        assert_eq!(nodes.docker(to).ok_args(&["exec", &new, "sh", "-c", look]).trim(), "mine\nmoved\n1");
        let pid = nodes.docker(to).inspect(&new)["State"]["Pid"].clone();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("its status");
        assert!(status.contains("Seccomp:\t2") && status.contains("CapBnd:\t00000000a80425fb"), "{status}");
        let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).expect("its groups");
        assert!(groups.contains(&new) && !groups.contains(&old), "{groups}");
        for url in ["http://NODE1:8080/", "http://NODE2:8080/"] {
            nodes.from_outside(url);
        }
    }
    assert!(!nodes.docker(1).ok("service ps web").contains("Failed"));
    drop((callers, web, neighbours));
    assert_nothing_is_left(nodes);
}

/// Returns a command for [`set_criu`] that makes the real CRIU fail late, when it has worked on the network.
fn fails_at(nodes: &Nodes, command: &str, action: &str) -> String {
    let script = nodes.path(action);
    std::fs::write(&script, format!("#!/bin/sh\n[ $CRTOOLS_SCRIPT_ACTION != {action} ]\n"))
        .expect("a script");
    std::fs::set_permissions(&script, std::fs::Permissions::from_mode(0o755)).expect("its mode");
    format!("[ $1 = {command} ] && set -- \"$@\" --action-script {}", script.display())
}

fn busy_sockets(nodes: &Nodes) {
    set_criu(nodes, "");
    let _net = nodes.overlay("net", "");
    let neighbours = nodes.service("neighbour").network("net").global().create();
    // The sink accepts no further connection until the first has sent something, and sleep never reads.
    let script = format!(
        "/sample-server sink 81 & busybox nc -l -p 82 -e busybox sleep 999 & echo $! > /tmp/pid; {PROGRAM}"
    );
    let web = nodes.service("web").network("net").runs_script(&script).create();
    let to = 3 - web.container().0;
    let [mut accepted, _waiting, mut half_closed] =
        [81, 81, 82].map(|port| Caller::to(nodes, &neighbours, 1, port));
    half_closed.0.shutdown(std::net::Shutdown::Write).expect("an open connection");
    nodes.cli(1).ok(&format!("live-migrate web {}", nodes.hostname(to)));
    accepted.0.write_all(b"x").expect("an open connection");
    assert_eq!(accepted.0.read(&mut [0]).expect("the sink closes the connection"), 0);
    nodes.docker(to).ok_args(&["exec", &web.containers_on(to).remove(0), "sh", "-c", "kill $(cat /tmp/pid)"]);
    assert_eq!(half_closed.0.read(&mut [0]).expect("the server closes its side"), 0);
}

fn failures(nodes: &Nodes) {
    let _net = nodes.overlay("net", "");
    let neighbours = nodes.service("neighbour").network("net").global().create();
    let web = nodes.service("web").network("net").runs_script(PROGRAM).create();
    let (from, old) = web.container();
    let (to, target) = (3 - from, nodes.hostname(3 - from));
    let mut callers = [1, 2].map(|number| Caller::on(nodes, &neighbours, number));
    let before = callers.each_mut().map(Caller::ask);
    for (trouble, flags, reason) in [
        ("[ $1 = check ] && echo too old >&2 && exit 1", "", "does not work on this node"),
        ("[ $1 = dump ] && exit 1", "", "criu dump"),
        ("[ $1 = restore ] && exit 1", "", "criu restore"),
        (&*fails_at(nodes, "dump", "post-dump"), "", "criu dump"),
        (&*fails_at(nodes, "restore", "post-restore"), "", "criu restore"),
        ("[ $1 = restore ] && sleep 3", "--timeout 2s", "timed out after 2s"),
    ] {
        set_criu(nodes, trouble);
        let refusal = nodes.cli(1).fails(&format!("live-migrate {flags} web {target}")).err;
        assert!(refusal.contains(reason), "{refusal}");
        assert_eq!(callers.each_mut().map(Caller::ask), before, "{trouble}");
        wait::until("the new task is gone", WAIT_TIMEOUT, || {
            let tasks = nodes.docker(1).ok("service ps -q web");
            wait::that(tasks.lines().count() == 1 && web.containers_on(to).is_empty(), tasks)
        });
    }
    // The frozen container's daemon also coordinates the migration. After a restart, it only knows the
    // deadline.
    set_criu(nodes, "[ $1 = restore ] && sleep 2");
    let mut client = nodes.cli(from).spawn(&format!("live-migrate --timeout 3s web {target}"));
    let is_paused = || nodes.docker(from).inspect(&old)["State"]["Paused"] == true;
    wait::until("the task is frozen", WAIT_TIMEOUT, || wait::that(is_paused(), "it runs"));
    nodes.kill_daemon(from);
    assert!(!wait::finish(&mut client).expect("the client's end").status.success());
    callers.iter_mut().for_each(Caller::send);
    nodes.start_daemon(from);
    wait::until("the task goes on", WAIT_TIMEOUT, || wait::that(!is_paused(), "it is frozen"));
    assert_eq!(callers.each_mut().map(Caller::answer), before);
    assert_eq!(web.containers_on(from), std::slice::from_ref(&old));
    // A second command must not disturb a migration in progress.
    let mut client = nodes.cli(1).spawn(&format!("live-migrate web {target}"));
    wait::until("the task is frozen", WAIT_TIMEOUT, || wait::that(is_paused(), "it runs"));
    let refusal = nodes.cli(1).fails(&format!("live-migrate web {target}")).err;
    assert!(refusal.contains("already being migrated"), "{refusal}");
    assert!(wait::finish(&mut client).expect("the client's end").status.success());
    assert_eq!(callers.each_mut().map(Caller::ask), before);
}

fn refusals(nodes: &Nodes) {
    set_criu(nodes, "");
    for (flags, reason) in [
        ("--mount type=volume,target=/data", "the files mounted at /data would stay"),
        ("--network host", "shares a namespace"),
        ("--label gantry.sockets=81", "takes over from the old one on the same node"),
        (&format!("--constraint node.hostname=={}", nodes.hostname(1)), "constraints not satisfied"),
    ] {
        let web = nodes.service("web").flags(flags).create();
        let (from, old) = web.container();
        let refusal = nodes.cli(1).fails(&format!("live-migrate web {}", nodes.hostname(3 - from))).err;
        assert!(refusal.contains(reason), "{refusal}");
        assert_eq!(web.containers(), [old].into());
    }
    let web = nodes.service("web").create();
    let (from, old) = web.container();
    let refusal = || nodes.cli(1).fails(&format!("live-migrate web {}", nodes.hostname(3 - from))).err;
    nodes.cli(1).ok("fault create late --target service=web --clock 1h --for 5m");
    wait::until("the fault has begun", WAIT_TIMEOUT, || {
        wait::that(!nodes.cli(1).ok("fault ps -q").is_empty(), "no")
    });
    assert!(refusal().contains("the container is being traced"));
    nodes.cli(1).ok("fault rm late");
    nodes.docker(from).ok(&format!("exec {old} busybox truncate -s 8000G /tmp/holes"));
    assert!(refusal().contains("including sparse regions"));
}
