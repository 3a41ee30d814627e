//! Measures the latency, CPU time and daemon memory of adding a service to a three-node overlay network with
//! few or many existing services. If `GANTRY_BEFORE` points to an older `gantry` binary, that build is
//! measured first.

use super::{api, memory, table};
use crate::cluster::{image, up_with_image};
use crate::nodes::Nodes;
use serde_json::{Value, json};
use std::path::Path;
use std::time::{Duration, Instant};

/// Number of services before the new one is added.
const SIZES: [usize; 2] = [10, 500];
const ROUNDS: usize = 7;
/// How long to keep sampling CPU time after the change.
const CPU_SAMPLE_WINDOW: Duration = Duration::from_secs(2);
/// Generous, because a build that scales poorly takes a long time to create all services.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1500);

/// Runs the benchmark and prints the results.
pub fn run() -> Result<(), String> {
    super::with_previous_build("services")?;
    let sizes = match std::env::var("GANTRY_BENCH_SERVICES") {
        Ok(many) => {
            [SIZES[0], many.parse().map_err(|_| format!("GANTRY_BENCH_SERVICES={many} is no number"))?]
        }
        Err(_) => SIZES,
    };
    let nodes = up_with_image(3);
    let socket = nodes.docker(1).socket().to_owned();
    nodes.docker(1).ok("network create -d overlay --subnet 10.77.0.0/16 crowded");
    let (mut rows, mut seen, mut count) = (Vec::new(), Vec::new(), 0);
    for size in sizes {
        let begun = Instant::now();
        while count < size {
            count += 1;
            create(&nodes, &socket, &format!("s{count}"), "crowded", 1)?;
        }
        until_running(&socket, count)?;
        let filled = begun.elapsed();
        std::thread::sleep(CPU_SAMPLE_WINDOW);
        let idle = cost(&nodes, || {
            std::thread::sleep(CPU_SAMPLE_WINDOW);
            Ok(())
        })?;
        let (mut times, mut costs) = (Vec::new(), Vec::new());
        for _ in 0..ROUNDS {
            count += 1;
            let (name, mut took) = (format!("s{count}"), Duration::ZERO);
            let spent = cost(&nodes, || {
                let begun = Instant::now();
                create(&nodes, &socket, &name, "crowded", 1)?;
                while running(&socket, &name)? < 1 {
                    std::thread::sleep(Duration::from_millis(10));
                }
                took = begun.elapsed();
                std::thread::sleep(CPU_SAMPLE_WINDOW);
                Ok(())
            })?;
            let at_rest =
                idle.mul_f64((took + CPU_SAMPLE_WINDOW).as_secs_f64() / CPU_SAMPLE_WINDOW.as_secs_f64());
            times.push(took);
            costs.push(spent.saturating_sub(at_rest));
        }
        let (time, cost) = (super::median_ms(&mut times), super::median_ms(&mut costs));
        rows.push(vec![
            size.to_string(),
            format!("{time:.0}"),
            format!("{cost:.0}"),
            resident_mib(&nodes, 1).to_string(),
            format!("{:.0}", filled.as_secs_f64()),
        ]);
        seen.push(time);
    }
    println!("one service more in an overlay network, {ROUNDS} rounds, medians");
    table(
        &["services", "runs after ms", "processor ms, all nodes", "leader's daemon, MiB", "s to get there"],
        &rows,
    );
    println!("with many it takes {:.2} × the time", seen[1] / seen[0]);
    Ok(())
}

/// Prints the memory of three daemons that manage and run a thousand services with five tasks each. They are
/// spread over ten networks, because a bridge has at most 1023 ports.
pub fn thousand() -> Result<(), String> {
    let nodes = up_with_image(3);
    let (socket, begun) = (nodes.docker(1).socket().to_owned(), Instant::now());
    for network in 0..10 {
        nodes
            .docker(1)
            .ok(&format!("network create -d overlay --subnet 10.{}.0.0/16 n{network}", 100 + network));
        for service in 0..100 {
            create(&nodes, &socket, &format!("s{network}-{service}"), &format!("n{network}"), 5)?;
        }
        until_running(&socket, (network + 1) * 100)?;
    }
    println!("1000 services with 5000 tasks run after {:.0} s", begun.elapsed().as_secs_f64());
    let row = |when: &str| {
        let sizes = (1..=3).map(|node| resident_mib(&nodes, node).to_string());
        std::iter::once(when.to_owned()).chain(sizes).collect()
    };
    let first = row("at once");
    std::thread::sleep(Duration::from_secs(30));
    table(&["daemon, MiB", "node 1", "node 2", "node 3"], &[first, row("after 30 s")]);
    Ok(())
}

fn resident_mib(nodes: &Nodes, node: usize) -> u64 {
    let daemon = memory::processes_with(&format!("{}/node{node}.sock", name(nodes)));
    memory::sum(&daemon, memory::MemoryKind::Resident) / 1024
}

fn name(nodes: &Nodes) -> String {
    nodes.playground().name.clone()
}

fn create(nodes: &Nodes, socket: &Path, name: &str, network: &str, replicas: usize) -> Result<(), String> {
    let container = json!({"Image": image(nodes), "Args": ["/bin/sleep", "100000"]});
    let template = json!({"ContainerSpec": container, "Networks": [{"Target": network}]});
    let service =
        json!({"Name": name, "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": replicas}}});
    api::call(socket, "POST", "/services/create", &service).map(drop)
}

fn running(socket: &Path, service: &str) -> Result<usize, String> {
    let filters = format!("%7B%22service%22%3A%5B%22{service}%22%5D%7D");
    let tasks = api::call(socket, "GET", &format!("/tasks?filters={filters}"), &Value::Null)?.json();
    let state = |task: &&Value| task["Status"]["State"] == "running";
    Ok(tasks.as_array().map_or(0, |tasks| tasks.iter().filter(state).count()))
}

/// Waits until `count` services have all their tasks running.
fn until_running(socket: &Path, count: usize) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        let services = api::call(socket, "GET", "/services?status=true", &Value::Null)?.json();
        let runs = |service: &&Value| {
            service["ServiceStatus"]["RunningTasks"] == service["Spec"]["Mode"]["Replicated"]["Replicas"]
        };
        let running = services.as_array().map_or(0, |services| services.iter().filter(runs).count());
        if running >= count {
            return Ok(());
        }
        if begun.elapsed() > WAIT_TIMEOUT {
            return Err(format!("{running} of {count} services run after {WAIT_TIMEOUT:?}"));
        }
        std::thread::sleep(Duration::from_secs(1));
    }
}

/// Returns the CPU time used by the playground's daemons, resolvers and monitors during `work`.
pub(super) fn cost(nodes: &Nodes, work: impl FnOnce() -> Result<(), String>) -> Result<Duration, String> {
    let before = spent(nodes);
    work()?;
    Ok(spent(nodes).saturating_sub(before))
}

fn spent(nodes: &Nodes) -> Duration {
    let pids = memory::processes_with(&format!("gantry-playground/{}/", name(nodes)));
    let ticks = |pid: u32| -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        // Skip `comm`, which may contain spaces. The 12th to 15th fields after it are utime, stime, cutime
        // and cstime.
        let fields = stat.rsplit(") ").next().unwrap_or_default();
        fields.split(' ').skip(11).take(4).filter_map(|field| field.parse::<u64>().ok()).sum()
    };
    // A clock tick is 10 ms on every supported platform.
    Duration::from_millis(pids.into_iter().map(ticks).sum::<u64>() * 10)
}
