//! Scale benchmark (`cargo xtask bench cluster`): three real managers serve simulated agents over real
//! connections, once per store backend.
//!
//! Usage: `scale AGENTS APPLICATIONS TASKS [embedded|etcd]`. For each backend, one process acts as the leader
//! and measures its own resource usage. The other managers and the agents are its child processes.

mod agents;
mod applications;
#[path = "../../tests/integration/lab/mod.rs"]
mod lab;
/// Provides the codec at the path that the generated clients expect.
#[path = "../../src/rpc"]
mod rpc {
    pub mod codec;
}

use gantry_cluster::{Cluster, InitRequest, JoinRequest, RegistryAuthFrom, Rollback, StoreSpec, Timing};
use gantry_controllers::deployments::DeploymentController;
use gantry_model::node::{Availability, NodeState};
use gantry_model::secret::DataSpec;
use gantry_model::swarm::SwarmSpec;
use gantry_model::task::TaskState;
use gantry_monitoring::alerts;
use gantry_planner::State;
use gantry_planner::application::{services, status};
use lab::Machine;
use rustix::process::{Resource, Rlimit, Signal, getrlimit, set_parent_process_death_signal, setrlimit};
use std::process::{Child, Command};
use std::sync::Arc;
use std::time::{Duration, Instant};

type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Agent heartbeat interval. The tasks of a lost node are rescheduled after four intervals.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(1500);
/// One in this many nodes fails.
const FAILURE_DIVISOR: u32 = 20;
const STEP_TIMEOUT: Duration = Duration::from_secs(1800);
const IDLE_DURATION: Duration = Duration::from_secs(10);
/// How many applications are added one by one after the others run.
const LATER_APPLICATIONS: u32 = 5;
/// How often a daemon that has clients returns free memory to the kernel.
const TRIM_INTERVAL: Duration = Duration::from_secs(10);
const WRITE_DURATION: Duration = Duration::from_secs(5);

#[tokio::main]
async fn main() -> Outcome {
    let files = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files })?;
    set_parent_process_death_signal(Some(Signal::KILL))?;
    let args: Vec<String> = std::env::args().skip(1).collect();
    match args.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["agents", leader, token, from, to] => agents::run(leader, token, from.parse()?..to.parse()?).await,
        ["manager", leader, token] => follow(leader, token).await,
        [agents, applications, tasks, store] => {
            lead(agents.parse()?, applications.parse()?, tasks.parse()?, store).await
        }
        [agents, applications, tasks] => ["embedded", "etcd"].into_iter().try_for_each(|store| {
            let status = Process::start(&[agents, applications, tasks, store])?.0.wait()?;
            if status.success() { Ok(()) } else { Err(format!("the {store} benchmark failed").into()) }
        }),
        _ => Err("usage: scale AGENTS APPLICATIONS TASKS [embedded|etcd]".into()),
    }
}

/// A child process running this executable, killed on drop.
struct Process(Child);

impl Process {
    fn start(args: &[&str]) -> Outcome<Self> {
        Ok(Self(Command::new(std::env::current_exe()?).args(args).spawn()?))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

async fn follow(leader: &str, token: &str) -> Outcome {
    let machine = Machine::with("follower", Timing::default()).await;
    let (listen_addr, advertise_addr) = (machine.addr.clone(), machine.addr.clone());
    let (remote_addrs, token, availability) =
        (vec![leader.to_owned()], token.to_owned(), Availability::Drain);
    let request = JoinRequest {
        remote_addrs,
        token,
        listen_addr,
        advertise_addr,
        availability,
        ..JoinRequest::default()
    };
    machine.cluster.join(request).await?;
    evaluate_alerts(machine.cluster.clone()).await
}

/// Evaluates the alert rules as each manager does. Returns only with an error.
async fn evaluate_alerts(cluster: Cluster) -> Outcome {
    let shared = Arc::new((cluster, alerts::Alerts::default(), alerts::rules::Rules::default()));
    loop {
        tokio::time::sleep(alerts::EVALUATION_INTERVAL).await;
        let shared = Arc::clone(&shared);
        gantry_task::spawn_blocking(move || alerts::evaluate_cluster(&shared.0, &shared.1, false, &shared.2))
            .await?;
    }
}

async fn lead(agents: u32, applications: u32, tasks: u32, store: &str) -> Outcome {
    let each =
        tasks.checked_div(applications).filter(|it| *it >= 2).ok_or("an application needs two tasks")?;
    println!("\n### {store}: {agents} agents, {applications} applications of {each} tasks\n");
    // Child processes create their directories under this one, so they are cleaned up with it.
    let dir = tempfile::tempdir()?;
    let etcd = (store == "etcd").then(|| lab::new_etcd(&[]));
    let leader = Machine::with("leader", Timing::default()).await;
    let cluster = &leader.cluster;
    cluster.controllers().register(|_| DeploymentController::default());
    tokio::spawn(evaluate_alerts(cluster.clone()));
    std::thread::spawn(|| {
        loop {
            std::thread::sleep(TRIM_INTERVAL);
            gantry_linux::process::trim_heap();
        }
    });
    let mut spec = SwarmSpec { name: "default".into(), ..SwarmSpec::default() };
    spec.dispatcher.heartbeat_period = HEARTBEAT_INTERVAL.as_nanos().try_into()?;
    let (listen_addr, advertise_addr) = (leader.addr.clone(), leader.addr.clone());
    let store = etcd.as_deref().map_or_else(StoreSpec::default, lab::spec_of);
    let availability = Availability::Drain;
    cluster
        .init(InitRequest {
            listen_addr,
            advertise_addr,
            spec,
            store,
            availability,
            ..InitRequest::default()
        })
        .await?;
    let tokens = cluster.swarm().await?.join_tokens;
    println!("| step | seconds | leader's CPU seconds | leader's MB |\n|---|---|---|---|");
    let mut managers = Vec::new();
    for count in [2, 3] {
        let step = Step::begin()?;
        let mut command = Command::new(std::env::current_exe()?);
        managers.push(Process(
            command.args(["manager", &leader.addr, &tokens.manager]).env("TMPDIR", dir.path()).spawn()?,
        ));
        until(cluster, |state| {
            state.nodes().iter().filter(|node| node.manager_status.is_some()).count() == count
        })
        .await?;
        step.end(&format!("manager {count} starts and joins"))?;
    }
    write(cluster).await?;

    let (step, lost) = (Step::begin()?, agents / FAILURE_DIVISOR);
    let crowd = |from: u32, to: u32| {
        Process::start(&["agents", &leader.addr, &tokens.worker, &from.to_string(), &to.to_string()])
    };
    let (doomed, _others) = (crowd(0, lost)?, crowd(lost, agents)?);
    until(cluster, |state| nodes_in(state, NodeState::Ready) == agents as usize + 3).await?;
    step.end(&format!("{agents} agents join"))?;
    let tasks = tokio::select! {
        tasks = run_applications(cluster, applications, each) => tasks?,
        failed = applications::log_in(cluster) => return failed,
    };

    let step = Step::begin()?;
    tokio::time::sleep(IDLE_DURATION).await;
    step.end("heartbeats only")?;
    update(cluster).await?;

    let step = Step::begin()?;
    drop(doomed);
    until(cluster, |state| nodes_in(state, NodeState::Down) >= lost as usize).await?;
    until(cluster, |state| have(state, tasks, TaskState::Assigned)).await?;
    step.end(&format!("{lost} nodes fail and their tasks are rescheduled"))?;
    until(cluster, |state| have(state, tasks, TaskState::Running)).await?;
    step.end("same, until the rescheduled tasks are running")?;
    let peaks = managers.iter().map(|manager| megabytes(&manager.0.id().to_string(), "VmHWM"));
    println!(
        "\nPeak memory: leader {} MB, followers {:?} MB.",
        megabytes("self", "VmHWM")?,
        peaks.collect::<Outcome<Vec<_>>>()?
    );
    Ok(())
}

/// Measures the throughput of API writes, which the leader serializes.
async fn write(cluster: &Cluster) -> Outcome {
    let (step, mut count) = (Step::begin()?, 0);
    while step.at.elapsed() < WRITE_DURATION {
        let id = cluster
            .create_config(DataSpec { name: "one".into(), data: "eA==".into(), ..DataSpec::default() })
            .await?;
        cluster.remove_config(id.as_str()).await?;
        count += 2;
    }
    step.end(&format!("{} sequential writes per second", count / WRITE_DURATION.as_secs()))
}

/// Deploys the applications, and then a few more one by one. Returns the number of tasks.
async fn run_applications(cluster: &Cluster, count: u32, each: u32) -> Outcome<u32> {
    let step = Step::begin()?;
    for number in 0..count {
        applications::deploy(cluster, &format!("app{number}"), each).await?;
    }
    until(cluster, |state| have(state, count * each, TaskState::Running)).await?;
    step.end(&format!("{count} applications with {} tasks run", count * each))?;
    let step = Step::begin()?;
    let has_ended = |state: &State, number| status(state, &format!("app{number}")).running().is_none();
    until(cluster, |state| (0..count).all(|number| has_ended(state, number))).await?;
    settle(cluster).await?;
    step.end("after that, until the deployments have ended and the nodes have the routes")?;
    for name in (count..count + LATER_APPLICATIONS).map(|number| format!("app{number}")) {
        let step = Step::begin()?;
        applications::deploy(cluster, &name, each).await?;
        let running = |state: &State| {
            let tasks = services(state, &name).flat_map(|service| state.tasks_of_service(&service.id));
            tasks.filter(|task| task.status.state == TaskState::Running).count()
        };
        until(cluster, |state| running(state) == each as usize).await?;
        step.end("one more application runs")?;
        until(cluster, |state| status(state, &name).running().is_none()).await?;
        cluster.settle().await?;
    }
    Ok((count + LATER_APPLICATIONS) * each)
}

/// Waits until all nodes have the current routes. [`Cluster::settle`] gives up after five seconds.
async fn settle(cluster: &Cluster) -> Outcome {
    let begun = Instant::now();
    while begun.elapsed() < STEP_TIMEOUT {
        if let Ok(settled) = tokio::time::timeout(Duration::from_millis(4900), cluster.settle()).await {
            return Ok(settled?);
        }
    }
    Err("the nodes have not got the routes".into())
}

async fn update(cluster: &Cluster) -> Outcome {
    const NAME: &str = "app0_web";
    let (step, service) = (Step::begin()?, cluster.service(NAME).await?);
    let mut spec = service.spec.clone();
    spec.task_template.container_spec.get_or_insert_default().image = "second".into();
    cluster.update_service(NAME, service.version, spec, RegistryAuthFrom::Spec, Rollback::No).await?;
    let status = |state: &State| Some(state.service_named(NAME)?.update_status.as_ref()?.state);
    until(cluster, |state| status(state).is_some_and(|status| status.is_completed())).await?;
    step.end("a service is updated, a tenth at a time")
}

fn nodes_in(state: &State, wanted: NodeState) -> usize {
    state.nodes().iter().filter(|node| node.status.state == wanted).count()
}

/// Returns whether exactly `count` active tasks are assigned to ready nodes and every task has reached the
/// state given by `least`.
fn have(state: &State, count: u32, least: TaskState) -> bool {
    let ready = || state.nodes().iter().filter(|node| node.status.state == NodeState::Ready);
    let mut tasks = ready().flat_map(|node| state.tasks_of_node(&node.id));
    ready().filter_map(|node| state.load_of(&node.id)).map(|load| load.active).sum::<u32>() == count
        && (least == TaskState::Assigned || tasks.all(|task| task.status.state >= least))
}

/// Polls until `is_reached` returns `true`. Polling adds to the leader's CPU usage, which the benchmark
/// measures. This function therefore spends at most about 5% of its time polling.
async fn until(cluster: &Cluster, is_reached: impl Fn(&State) -> bool) -> Outcome {
    let (begun, mut led) = (Instant::now(), Instant::now());
    while begun.elapsed() < STEP_TIMEOUT {
        let looked = Instant::now();
        if cluster.log_state().is_some_and(|log| log.leads) {
            led = looked;
        } else if led.elapsed() > IDLE_DURATION {
            return Err("leadership moved to another manager".into());
        }
        if cluster.known_state().is_some_and(|state| is_reached(&state)) {
            return Ok(());
        }
        tokio::time::sleep(
            (looked.elapsed() * 20).clamp(Duration::from_millis(2), Duration::from_millis(500)),
        )
        .await;
    }
    Err("a step has timed out".into())
}

/// Wall-clock and CPU time at the start of a benchmark step.
struct Step {
    at: Instant,
    cpu: f64,
}

impl Step {
    fn begin() -> Outcome<Self> {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
        Ok(Self { at: Instant::now(), cpu: Duration::try_from(time)?.as_secs_f64() })
    }

    fn end(&self, what: &str) -> Outcome {
        let (seconds, cpu) = (self.at.elapsed().as_secs_f64(), Self::begin()?.cpu - self.cpu);
        println!("| {what} | {seconds:.2} | {cpu:.2} | {} |", megabytes("self", "VmRSS")?);
        Ok(())
    }
}

fn megabytes(process: &str, field: &str) -> Outcome<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field));
    Ok(line.and_then(|line| line.split_whitespace().nth(1)).ok_or("no such field")?.parse::<u64>()? / 1000)
}
