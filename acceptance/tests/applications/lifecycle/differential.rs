//! Runs the same lifecycle sequences with `docker compose` on dockerd and with `gantry compose`, and compares
//! what happens. A feature that affects the lifecycle adds a row to [`SEQUENCES`].

use crate::docker_migration::machine::{self, Kind, Machine};
use Probe::{Containers, ExitCode, File, Log, Starts, State};
use Step::{Clock, Differs, Run, Same, Spawn, Write};
use acceptance::children::ChildGuard;
use acceptance::docker::Docker;
use acceptance::suite::{Case, full};
use acceptance::wait;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, thread};

pub const CASES: &[Case<()>] =
    &[full("lifecycle sequences have the results of docker compose", |()| compare())];

/// How many sequences run at a time, each on both engines.
const CONCURRENCY: usize = 4;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// The script that every service runs, with the arguments NAME and SCRIPT. It records each start and the
/// container's hostname in the project directory, which is mounted at `/w`.
const PROGRAM: &str = r#"echo started
hostname >> /w/$1.starts
await() { until test -e /w/$1; do sleep 0.2; done; }
serve() { touch /ok; exec sleep 1000; }
eval "$2"
"#;

/// A service's name, its script for [`PROGRAM`] and extra Compose keys.
type Service = (&'static str, &'static str, &'static str);

/// The service behind [`Step::Clock`].
const CLOCK: Service = ("clock", "await tick; rm /w/tick", "restart: always");

/// A project and the steps to run against it.
struct Sequence {
    name: &'static str,
    services: &'static [Service],
    steps: &'static [Step],
}

#[derive(Debug, Clone, Copy)]
enum Step {
    /// Runs `compose …`, or `docker VERB SERVICE …` for the first container of a service. It must succeed.
    Run(&'static str),
    /// Like [`Step::Run`], but in the background. See [`Probe::ExitCode`].
    Spawn(&'static str),
    /// Writes a file in the project's directory.
    Write(&'static str, &'static str),
    /// Makes the clock service exit this many times and waits for each restart, giving the engine time for
    /// any pending restart or kill.
    Clock(usize),
    /// Waits until the probe returns this value on both engines.
    Same(Probe, &'static str),
    /// An intended difference. `documented` is the text that lists it in docs/guides/applications.md.
    Differs { probe: Probe, docker: &'static str, gantry: &'static str, documented: &'static str },
}

/// A user-visible property to compare.
#[derive(Debug, Clone, Copy)]
enum Probe {
    /// The number of times a service's process has started.
    Starts(&'static str),
    /// The number of distinct containers in which a service has started.
    Containers(&'static str),
    /// The state and health of a service's containers that are running or have a name like `app-web-1`.
    State(&'static str),
    /// The output of `compose logs` for a service.
    Log(&'static str),
    /// The content of a file in the project's directory.
    File(&'static str),
    /// The exit code of the last spawned command.
    ExitCode,
}

const UP: Step = Run("compose up -d");
const GO: Step = Write("go", "");
const NEXT_VERSION: Step = Write(".env", "VERSION=2\n");
const ONE_CONTAINER: Step = Same(Containers("app"), "1");

const SEQUENCES: &[Sequence] = &[
    Sequence {
        name: "up waits for a program that exits until its dependency is ready (W20)",
        services: &[(
            "app",
            "test $$(wc -l < /w/app.starts) = 4 && serve",
            "restart: always, healthcheck: {test: test -e /ok, interval: 500ms, retries: 100}",
        )],
        steps: &[UP, Same(State("app"), "running healthy"), Same(Starts("app"), "4")],
    },
    Sequence {
        name: "on-failure:2 starts a program three times",
        services: &[("app", "await go; exit 1", "restart: 'on-failure:2'")],
        steps: &[
            UP,
            GO,
            Same(Starts("app"), "3"),
            Clock(3),
            Same(State("app"), "exited"),
            Same(Starts("app"), "3"),
        ],
    },
    Sequence {
        name: "a first start that outlasts its health check finishes (N4, W3)",
        services: &[(
            "app",
            "await go; serve",
            "restart: unless-stopped, healthcheck: {test: test -e /ok, interval: 500ms, retries: 2}",
        )],
        steps: &[
            Spawn("compose up -d"),
            Same(State("app"), "running unhealthy"),
            Clock(2),
            GO,
            Same(State("app"), "running healthy"),
            Same(ExitCode, "0"),
            Same(Starts("app"), "1"),
        ],
    },
    Sequence {
        name: "a migration that outlasts its health check finishes, and the old version stays away (W2)",
        services: &[(
            "app",
            "echo $$VERSION >> /w/versions; test $$VERSION = 1 || await go; serve",
            "restart: unless-stopped, environment: ['VERSION=${VERSION}'], \
             healthcheck: {test: test -e /ok, interval: 500ms, retries: 2}",
        )],
        steps: &[
            UP,
            Same(State("app"), "running healthy"),
            NEXT_VERSION,
            Spawn("compose up -d"),
            Same(Starts("app"), "2"),
            Same(State("app"), "running unhealthy"),
            Clock(2),
            GO,
            Same(State("app"), "running healthy"),
            Same(ExitCode, "0"),
            Same(File("versions"), "1\n2"),
        ],
    },
    Sequence {
        name: "docker stop and start keep one container (W1)",
        services: &[("app", "serve", "restart: unless-stopped")],
        steps: &[
            UP,
            Same(Starts("app"), "1"),
            Run("docker stop app"),
            Clock(2),
            Same(State("app"), "exited"),
            Same(Starts("app"), "1"),
            Run("docker start app"),
            Clock(1),
            Same(State("app"), "running"),
            Same(Starts("app"), "2"),
            Same(Containers("app"), "1"),
        ],
    },
    Sequence {
        name: "a container that was killed or removed stays down until up",
        services: &[("app", "serve", "restart: always")],
        steps: &[
            UP,
            Same(Starts("app"), "1"),
            Run("compose kill app"),
            Clock(2),
            Same(State("app"), "exited"),
            Run("docker rm app"),
            Clock(1),
            Same(State("app"), ""),
            Same(Starts("app"), "1"),
            UP,
            Same(State("app"), "running"),
            Same(Starts("app"), "2"),
        ],
    },
    Sequence {
        name: "without restart and with restart: no, a failed program runs again only at up (W19)",
        services: &[("app", "await go; exit 1", ""), ("never", "await go; exit 1", "restart: 'no'")],
        steps: &[
            UP,
            GO,
            Same(State("app"), "exited"),
            Same(State("never"), "exited"),
            Clock(2),
            Same(Starts("app"), "1"),
            Same(Starts("never"), "1"),
            Run("docker exec clock rm /w/go"),
            UP,
            Same(Starts("app"), "2"),
            Same(Starts("never"), "2"),
            ONE_CONTAINER,
        ],
    },
    Sequence {
        name: "one-off services run at each up (W18, B17)",
        services: &[
            ("migrate", "cat /w/word >> /w/applied", ""),
            (
                "app",
                "serve",
                "environment: ['VERSION=${VERSION}'], \
                 depends_on: {migrate: {condition: service_completed_successfully}}",
            ),
        ],
        steps: &[
            UP,
            Write("word", "two\n"),
            UP,
            Same(File("applied"), "one\ntwo"),
            Same(Starts("app"), "1"),
            NEXT_VERSION,
            UP,
            Same(File("applied"), "one\ntwo\ntwo"),
            Same(Starts("app"), "2"),
        ],
    },
    Sequence {
        name: "restart and start read the files of secrets again (W23)",
        services: &[("app", "cat /run/secrets/word >> /w/seen; serve", "secrets: [word]")],
        steps: &[
            UP,
            Same(File("seen"), "one"),
            Write("word", "two\n"),
            Run("compose restart"),
            Same(File("seen"), "one\ntwo"),
            Run("compose stop"),
            Write("word", "three\n"),
            Run("compose start"),
            Same(File("seen"), "one\ntwo\nthree"),
            ONE_CONTAINER,
            Run("compose up -d --force-recreate"),
            Same(Containers("app"), "2"),
        ],
    },
    Sequence {
        name: "a stopped service keeps the logs of its restarts, and starts again (N13)",
        services: &[("app", "await go; rm /w/go; exit 2", "restart: always")],
        steps: &[
            UP,
            GO,
            Same(Starts("app"), "2"),
            Run("compose stop app"),
            Clock(2),
            Same(State("app"), "exited"),
            Same(Log("app"), "started\nstarted"),
            Run("compose start app"),
            Same(State("app"), "running"),
            Same(Log("app"), "started\nstarted\nstarted"),
            ONE_CONTAINER,
        ],
    },
    Sequence {
        name: "restart also starts what has exited",
        services: &[("app", "serve", ""), ("seed", "true", "")],
        steps: &[
            UP,
            Same(Starts("app"), "1"),
            Run("docker restart app"),
            Same(Starts("app"), "2"),
            Same(Containers("app"), "1"),
            Same(State("seed"), "exited"),
            Run("compose restart"),
            Same(Starts("app"), "3"),
            Same(Starts("seed"), "2"),
            Same(State("app"), "running"),
            ONE_CONTAINER,
        ],
    },
    Sequence {
        name: "up --no-recreate starts what has exited, and keeps what has changed",
        services: &[
            ("app", "echo $$VERSION >> /w/versions; serve", "environment: ['VERSION=${VERSION}']"),
            ("seed", "true", "restart: on-failure"),
        ],
        steps: &[
            UP,
            Same(State("seed"), "exited"),
            NEXT_VERSION,
            Run("compose up -d --no-recreate"),
            Same(Starts("seed"), "2"),
            Same(State("seed"), "exited"),
            Same(File("versions"), "1"),
            UP,
            Same(Starts("seed"), "3"),
            Same(File("versions"), "1\n2"),
        ],
    },
    Sequence {
        name: "scale leaves the other containers alone",
        services: &[("app", "serve", "")],
        steps: &[
            UP,
            Run("compose scale app=3"),
            Same(State("app"), "running, running, running"),
            Same(Starts("app"), "3"),
            Run("compose scale app=1"),
            Same(State("app"), "running"),
            Same(Starts("app"), "3"),
        ],
    },
    Sequence {
        name: "a program that exits before it is ready stays down",
        services: &[("app", "exit 1", "healthcheck: {test: test -e /ok, interval: 500ms, retries: 100}")],
        steps: &[
            Spawn("compose up -d"),
            Differs {
                probe: ExitCode,
                docker: "0",
                gantry: "1",
                documented: "Waits until all services are running. Fails if",
            },
            Clock(2),
            Same(State("app"), "exited"),
            Same(Starts("app"), "1"),
            Spawn("docker start app"),
            Same(ExitCode, "0"),
            Same(Starts("app"), "2"),
            ONE_CONTAINER,
        ],
    },
];

/// The clients of Docker or of Gantry.
struct Engine {
    name: &'static str,
    docker: Docker,
    compose: Docker,
    /// Arguments that precede the Compose flags.
    prefix: &'static [&'static str],
}

fn compare() {
    let page = include_str!("../../../../docs/guides/applications.md");
    for step in SEQUENCES.iter().flat_map(|sequence| sequence.steps) {
        if let Differs { documented, .. } = *step {
            assert!(page.contains(documented), "docs/guides/applications.md does not list {documented:?}");
        }
    }
    let machine = Machine::new(Kind::Classic);
    let nodes = &machine.nodes;
    machine.import_sample();
    nodes.import_sample(1);
    // Otherwise the first deployments would all try to create the cluster.
    nodes.docker(1).ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    let plugin = machine::newest().join("usr/libexec/docker/cli-plugins/docker-compose");
    let engines = [
        Engine {
            name: "docker",
            docker: machine.docker(),
            compose: machine.docker().by(plugin),
            prefix: &[],
        },
        Engine {
            name: "gantry",
            docker: nodes.docker(1).clone(),
            compose: nodes.cli(1),
            prefix: &["compose"],
        },
    ];
    let (root, mut failed) = (nodes.path("projects"), Vec::new());
    let numbered: Vec<(usize, &Sequence)> = SEQUENCES.iter().enumerate().collect();
    for batch in numbered.chunks(CONCURRENCY) {
        thread::scope(|scope| {
            let mut runs = Vec::new();
            for &(number, sequence) in batch {
                for engine in &engines {
                    let (title, root) = (format!("{}: {}", engine.name, sequence.name), &root);
                    let run = move || Project::new(engine, root, number, sequence).run(sequence.steps);
                    let spawned = thread::Builder::new().name(title.clone()).spawn_scoped(scope, run);
                    runs.push((title, spawned.expect("a thread")));
                }
            }
            failed.extend(runs.into_iter().filter_map(|(title, run)| run.join().is_err().then_some(title)));
        });
    }
    assert!(failed.is_empty(), "these sequences failed, for the reasons above: {failed:#?}");
}

/// The project of one sequence on one engine.
struct Project<'a> {
    engine: &'a Engine,
    name: String,
    dir: PathBuf,
    spawned: ChildGuard,
    /// Number of clock service restarts so far.
    ticks: usize,
}

impl<'a> Project<'a> {
    fn new(engine: &'a Engine, root: &Path, number: usize, sequence: &Sequence) -> Self {
        let name = format!("row{number}");
        let dir = root.join(engine.name).join(&name);
        fs::create_dir_all(&dir).expect("create the project's directory");
        let project = Self { engine, name, dir, spawned: ChildGuard(Vec::new()), ticks: 0 };
        let has_clock = sequence.steps.iter().any(|step| matches!(step, Clock(_)));
        let service = |(name, script, keys): Service| {
            // Without networks, the two engines do not compete for subnets and firewall rules.
            let common = "image: 'sample:1', network_mode: none, stop_signal: SIGKILL, volumes: ['.:/w']";
            format!("  {name}: {{{common}, command: [sh, /w/program, {name}, '{script}'], {keys}}}\n")
        };
        let services: String =
            sequence.services.iter().copied().chain(has_clock.then_some(CLOCK)).map(service).collect();
        project.write("compose.yaml", &format!("services:\n{services}secrets: {{word: {{file: ./word}}}}\n"));
        project.write("program", PROGRAM);
        project.write("word", "one\n");
        project.write(".env", "VERSION=1\n");
        project
    }

    fn run(mut self, steps: &[Step]) {
        for (index, &step) in steps.iter().enumerate() {
            let what = format!("step {index}, {step:?}");
            match step {
                Run(line) => {
                    self.await_task_states();
                    wait::stdout(&mut self.command(line));
                }
                Spawn(line) => {
                    self.await_task_states();
                    let errors = fs::File::create(self.dir.join("errors")).expect("create a file");
                    let child = self.command(line).stdout(Stdio::null()).stderr(errors).spawn();
                    self.spawned.0.push(child.expect("start the client"));
                }
                Write(name, content) => self.write(name, content),
                Clock(restarts) => {
                    for _ in 0..restarts {
                        self.ticks += 1;
                        self.write("tick", "");
                        let starts = (self.ticks + 1).to_string();
                        self.await_value(&what, Starts("clock"), &starts);
                    }
                }
                Same(probe, value) => self.await_value(&what, probe, value),
                Differs { probe, docker, gantry, .. } => {
                    let value = if self.engine.name == "docker" { docker } else { gantry };
                    self.await_value(&what, probe, value);
                }
            }
        }
        wait::stdout(&mut self.command("compose down"));
    }

    fn write(&self, name: &str, content: &str) {
        fs::write(self.dir.join(name), content).unwrap_or_else(|e| panic!("write {name}: {e}"));
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.dir.join(name)).unwrap_or_default().trim().to_owned()
    }

    fn command(&self, line: &str) -> Command {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["compose", rest @ ..] => {
                let mut command = self.engine.compose.command(self.engine.prefix);
                command.arg("-f").arg(self.dir.join("compose.yaml")).args(rest);
                command
            }
            ["docker", verb, service, rest @ ..] => {
                let mut command = self.engine.docker.command([verb]);
                command.arg(format!("{}-{service}-1", self.name)).args(rest);
                command
            }
            _ => panic!("{line:?} is not a command of a sequence"),
        }
    }

    fn await_value(&mut self, what: &str, probe: Probe, wanted: &str) {
        wait::until(what, WAIT_TIMEOUT, || {
            let seen = self.observe(probe);
            wait::that(seen == wanted, format!("it is {seen:?}\n{}", self.read("errors")))
        });
    }

    fn observe(&mut self, probe: Probe) -> String {
        match probe {
            Starts(service) => self.read(&format!("{service}.starts")).lines().count().to_string(),
            Containers(service) => {
                self.read(&format!("{service}.starts")).lines().collect::<BTreeSet<_>>().len().to_string()
            }
            State(service) => self.states(service).join(", "),
            Log(service) => {
                wait::stdout(&mut self.command(&format!("compose logs --no-log-prefix {service}")))
            }
            File(name) => self.read(name),
            ExitCode => {
                let child = self.spawned.0.last_mut().expect("a spawned command");
                let code = child.try_wait().expect("its status").and_then(|status| status.code());
                code.map_or_else(|| "still running".to_owned(), |code| code.to_string())
            }
        }
    }

    fn containers(&self) -> Vec<Value> {
        let mut all = self.engine.docker.list("containers/json?all=1").expect("the containers");
        all.retain(|container| container["Labels"]["com.docker.compose.project"] == self.name.as_str());
        all
    }

    fn states(&self, service: &str) -> Vec<String> {
        let prefix = format!("/{}-{service}-", self.name);
        let describe = |container: &Value| {
            let (state, status) = (container["State"].as_str()?, container["Status"].as_str()?);
            // Gantry keeps earlier containers for their logs, under the names of their tasks.
            let is_current = state == "running" || container["Names"][0].as_str()?.starts_with(&prefix);
            let health = ["healthy", "unhealthy"].into_iter().find(|it| status.contains(&format!("({it})")));
            (is_current && container["Labels"]["com.docker.compose.service"] == service)
                .then(|| health.map_or_else(|| state.to_owned(), |health| format!("{state} {health}")))
        };
        self.containers().iter().filter_map(describe).collect()
    }

    /// Waits until Gantry's managers have seen every container exit. Commands act on manager state, which
    /// lags behind the node. Docker has no tasks to wait for.
    fn await_task_states(&self) {
        wait::until("the tasks have the states of their containers", WAIT_TIMEOUT, || {
            let containers = self.containers();
            let is_stale = |task: &Value| {
                let status = &task["Status"];
                let id = &status["ContainerStatus"]["ContainerID"];
                matches!(status["State"].as_str(), Some("starting" | "running"))
                    && status["GantryCondition"] != "stopped"
                    && containers.iter().any(|it| it["Id"] == *id && it["State"] == "exited")
            };
            let tasks = self.engine.docker.list("tasks").unwrap_or_default();
            tasks.into_iter().find(is_stale).map_or(Ok(()), |task| Err(task.to_string()))
        });
    }
}
