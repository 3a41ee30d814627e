//! Tests of the dashboard in a real browser against three nodes. The browser steps are in
//! `crates/serve/dashboard/web/test/cases`.

mod access;
mod collector;
mod forms;
mod manager_failure;
mod metrics;
mod night;

use acceptance::docker::Docker;
use acceptance::nodes::{Nodes, Setup};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::{fixtures, wait};
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

const CASES: &[Case<Fixture>] = &[
    full("every page shows what there is, to everybody", |bench| bench.shows("pages")),
    full("each thing has a page, and links lead there", things),
    case("a service is scaled, and a shell opened on each node", work),
    full("an application is deployed after a look at it", |bench| bench.shows("deploy")),
    full("a deployment goes on when its browser is closed", access::deserted),
    full("an application is stopped, started and removed", ends),
    full("a node is seen to empty, by the keyboard alone", |bench| bench.shows("drain")),
    full("a blue-green update is aborted or promoted with a button", promotion),
    full("a member is replaced, a plan is run and a snapshot is taken", members),
    full("an application is rolled back with its data", rollback_with_data),
    full("scripts of containers are text", hostile),
    full("the page goes on with another manager", manager_failure::loss),
    full("Firefox shows every page, too", firefox).requires(fixtures::micromamba),
    full("a password opens the panel from elsewhere", |bench| {
        bench.browse("password", "https://NODE1:9321/")
    }),
    full("ten thousand tasks are no burden", |bench| bench.shows("many")),
    case("only those who are logged in see anything", access::refused),
    case("a collector gets logs and traces", collector::telemetry),
    full("a trace leads from a request to the tasks on other nodes", collector::traces)
        .requires(fixtures::micromamba),
    case(
        "rules of alerts change while the daemon runs, and a channel gets those of all nodes",
        metrics::rules,
    ),
    full("a channel is added, tested and removed", |bench| bench.shows("channels")),
    full("the timeline and a chart lead to the logs of a period", |bench| {
        bench.deploy(&SHOP.replace("hunter2", "hunter3"));
        bench.shows("timeline");
    }),
    full(
        "errors are found on the timeline, the chart and in the logs after a crash and five deployments",
        night::replay,
    ),
    full("an update doesn't end the curve of a service", metrics::history),
];

/// The application that the pages show.
const SHOP: &str = "
services:
  web:
    image: sample:1
    environment: {SHOP_PASSWORD: hunter2}
    ports: ['8080:80']
    deploy: {replicas: 2}
  worker:
    image: sample:1
    command: [sh, -c, 'while :; do /sample-server get http://web; sleep 1; done']
    volumes: ['data:/data']
volumes: {data: {}}
";

/// Disables alerts that depend on the host's disk usage.
const RULES: &str = r#"{"off": ["DiskFull", "DiskFilling"]}"#;

/// The htpasswd entry for `admin`, with the password `correct horse`.
const USERS: &str = "admin:$2b$05$TfxnrIatcOaumwlwEeQn9u.LomZ392I.m.038r5J/60SYLAWgC4ie";

/// Three nodes with an application.
pub struct Fixture {
    nodes: Nodes,
}

impl Fixture {
    fn new() -> Self {
        fixtures::isolate_network();
        let setup = Setup::new(3);
        let dir = setup.path("panel");
        let write = |name: &str, text: &str| {
            let path = dir.join(name);
            std::fs::create_dir_all(&dir).and_then(|()| std::fs::write(&path, text)).expect("write a file");
            path.display().to_string()
        };
        let own = rcgen::generate_simple_self_signed(["node1".to_owned()]).expect("make a certificate");
        let flags = [
            "--dashboard-listen=0.0.0.0:9321".to_owned(),
            format!("--dashboard-tls-cert={}", write("cert.pem", &own.cert.pem())),
            format!("--dashboard-tls-key={}", write("key.pem", &own.signing_key.serialize_pem())),
            format!("--dashboard-htpasswd={}", write("users", USERS)),
            format!("--alert-rules={}", write("rules.json", RULES)),
            "--otlp-endpoint=http://127.0.0.1:4318".to_owned(),
            "--registry-listen=127.0.0.1:5000".to_owned(),
        ];
        let api = manager_failure::api_flags(&dir);
        let flags: Vec<&str> = flags.iter().chain(&api).map(String::as_str).collect();
        let bench = Self { nodes: setup.flags(&flags).up() };
        bench.nodes.import_quick_to_stop(1);
        bench.deploy(SHOP);
        bench
    }

    fn deploy(&self, file: &str) {
        let answer = self.nodes.cli(1).with_input("up --quiet --project-name shop --file -", file.as_bytes());
        assert_eq!(answer.code, 0, "{}", answer.err);
    }

    /// Starts `gantry dashboard` and runs the named browser scenario.
    fn shows(&self, case: &str) {
        let dashboard = Dashboard::open(&self.nodes, "");
        self.browse(case, &dashboard.address);
    }

    fn browse(&self, case: &str, address: &str) {
        browse(case, &address.replace("NODE1", &self.nodes.address(1).to_string()));
    }
}

/// Runs the named browser scenario.
pub fn browse(case: &str, address: &str) {
    browse_with_env(case, address, &[]);
}

/// Runs the named browser scenario with these environment variables.
pub fn browse_with_env(case: &str, address: &str, variables: &[(&str, String)]) {
    let output = wait::output(browser(case, address).envs(variables.iter().cloned())).expect("run node");
    let told = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{told}");
    print!("{}", String::from_utf8_lossy(&output.stdout));
}

fn promotion(bench: &Fixture) {
    for name in ["aborted", "promoted"] {
        let (cli, node) = (bench.nodes.cli(1), bench.nodes.hostname(1));
        cli.ok(&format!("service create -d --name {name} --constraint node.hostname=={node} sample:1"));
        cli.ok(&format!("service update -d --update-strategy blue-green --env-add VERSION=2 {name}"));
    }
    bench.shows("promotion");
}

fn rollback_with_data(bench: &Fixture) {
    let exec = |script: &str| {
        let (number, id) = bench.nodes.container_of("shop_worker");
        bench.nodes.docker(number).ok_args(&["exec", &id, "sh", "-c", script])
    };
    exec("echo old > /data/row");
    bench.deploy(&format!("x-gantry: {{snapshot: true}}{}", SHOP.replace("sleep 1", "sleep 2")));
    exec("echo new > /data/row");
    bench.shows("rollbackWithData");
    assert_eq!(exec("cat /data/row"), "old");
}

fn members(bench: &Fixture) {
    let (cli, node) = (bench.nodes.cli(1), bench.nodes.hostname(1));
    let create =
        format!("service create --name ring --constraint node.hostname=={node} --label gantry.stateful=true");
    let rest = [
        "--label",
        "gantry.plan.repair=exit 3",
        "--health-cmd",
        "echo role=primary",
        "--health-interval",
        "1s",
        "sample:1",
    ];
    cli.ok_args(&create.split(' ').chain(rest).collect::<Vec<_>>());
    cli.ok("volume create -o filesystem=btrfs -o size=256m sized");
    bench.shows("members");
}

/// Drives Firefox through WebDriver, using conda-forge's geckodriver because Debian has none.
fn firefox(bench: &Fixture) {
    let programs = fixtures::conda(&["firefox=157.0", "geckodriver=0.37.1"]);
    let dashboard = Dashboard::open(&bench.nodes, "");
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/serve/dashboard/web/test/firefox.mjs");
    let mut look = Command::new("node");
    println!("{}", wait::stdout(look.arg(script).arg(programs.join("bin")).arg(&dashboard.address)));
}

fn browser(case: &str, address: &str) -> Command {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../crates/serve/dashboard/web/test/browser.mjs");
    let picture = acceptance::artifact(&format!("panel-{case}.png"));
    let mut command = Command::new("node");
    command.arg(script).args([case, address]).env("FAILED", picture);
    command
}

/// A running `gantry dashboard`.
pub struct Dashboard {
    process: Child,
    /// The login link printed by the command.
    pub address: String,
}

impl Dashboard {
    /// Starts the dashboard on the host, connected to the first node.
    pub fn open(nodes: &Nodes, flags: &str) -> Dashboard {
        Dashboard::by(&nodes.cli(1), &format!("dashboard {flags}"))
    }

    /// Starts the dashboard with a command line that ends in `dashboard` or its flags.
    pub fn by(client: &Docker, line: &str) -> Dashboard {
        let mut process = client.spawn(&format!("{line} --no-browser --port 0"));
        let output = process.stdout.take().expect("its output");
        let lines = BufReader::new(output).lines().take(2);
        let lines: Vec<String> = lines.collect::<Result<_, _>>().expect("read its output");
        let address = lines.join(" ").split_whitespace().last().unwrap_or_default().to_owned();
        assert!(address.starts_with("http://localhost:"), "{lines:?}");
        Dashboard { process, address }
    }
}

impl Drop for Dashboard {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ended = self.process.kill();
        let _status = self.process.wait();
    }
}

/// Writes to its volume, logs one error among thousands of lines, then logs once per second.
const WORKLOAD_SCRIPT: &str = "cat /sample-server > /notes/$SLOT; echo ERROR needle of $SLOT; echo '  at the stack'; \
    i=0; while [ $((i += 1)) -le 3000 ]; do echo hay; done; i=0; while :; do echo tick $((i += 1)); sleep 1; done";

/// Populates the cluster with a second release, a job with a secret and a config, a registry image, a failing
/// container, a pending task, long logs, an unused volume, a modified node and a broken network path.
fn things(bench: &Fixture) {
    // Docker's CLI does not pin images, so every node needs the tag.
    (2..=3).for_each(|node| bench.nodes.import_quick_to_stop(node));
    let docker = bench.nodes.docker(1);
    let talker = "service create -d --no-resolve-image --name talker --replicas 2 --env SLOT={{.Task.Slot}} --mount src=notes,dst=/notes \
        sample:1 sh -c";
    docker.ok_args(&talker.split_whitespace().chain([WORKLOAD_SCRIPT]).collect::<Vec<_>>());
    docker.ok(
        "service create -d --no-resolve-image --name nowhere --constraint node.labels.zone==moon sample:1",
    );
    docker.ok_args(&[
        "run",
        "--name",
        "once",
        "-v",
        "/data",
        "sample:1",
        "sh",
        "-c",
        "cat /sample-server > /data/x",
    ]);
    docker.ok("rm once");
    for zone in ["north", "south"] {
        docker.ok(&format!("node update --label-add zone={zone} {}", bench.nodes.hostname(2)));
    }
    bench.deploy(&SHOP.replace("{SHOP_PASSWORD: hunter2}", "{SHOP_PASSWORD: hunter2, COLOUR: red}"));
    for (line, content) in [
        ("secret create door -", "open sesame"),
        ("config create colours -", "sky = blue\npassword: hunter2\n"),
    ] {
        let made = docker.with_input(line, content.as_bytes());
        assert_eq!(made.code, 0, "{}", made.err);
    }
    docker.ok(
        "service create -d --no-resolve-image --mode replicated-job --name tidy --secret door --config colours sample:1 true",
    );
    docker.ok("service create -d --no-resolve-image --name nightly --label gantry.job.schedule=@yearly sample:1 echo dumped");
    docker.ok("service create -d --no-resolve-image --name alone sample:1");
    docker.ok("service update -d --label-add team=infra --replicas 2 alone");
    docker.ok("tag sample:1 127.0.0.1:5000/team/sample:1");
    docker.ok("push --quiet 127.0.0.1:5000/team/sample:1");
    docker.ok("run -d --name broken --restart always sample:1 false");
    bench.nodes.block_udp(2, 3, 4789);
    bench.shows("things");
    metrics::metrics(bench);
}

/// Covers one application made of services and one made of Docker Compose containers on another node.
fn ends(bench: &Fixture) {
    bench.nodes.import_quick_to_stop(2);
    let docker = bench.nodes.docker(2);
    let label = "--label com.docker.compose.project=wiki";
    docker.ok(&format!("network create {label} wiki_default"));
    docker.ok(&format!(
        "run -d {label} --name wiki-web-1 --network wiki_default -v wiki_data:/data --stop-signal KILL sample:1"
    ));
    bench.shows("remove");
    let left = docker.ok(&format!("network ls -q {}", label.replace("--label ", "--filter label=")));
    assert_eq!(left, "", "a network stays");
}

/// Closing a page terminates its shells.
fn work(bench: &Fixture) {
    bench.shows("work");
    for docker in bench.nodes.all() {
        wait::until("the shells end", Duration::from_secs(20), || {
            let names = docker.ok("ps --filter name=shop-web --format {{.Names}}");
            let running: Vec<String> =
                names.lines().map(|name| docker.ok(&format!("top {name} -eo comm"))).collect();
            let has_shell =
                |list: &String| list.lines().any(|name| matches!(name, "sh" | "bash" | "busybox"));
            wait::that(!running.iter().any(has_shell), running.join("\n"))
        });
    }
}

fn hostile(bench: &Fixture) {
    let script = "<script>window.hacked=1</script>";
    let variable = format!("WORDS={script}");
    let words = "<img src=x onerror=window.hacked=1>";
    let application = format!("com.docker.compose.project={words}");
    let program = format!("echo '{words}{script}'; sleep 600");
    let labels = ["--label", script, "--label", &application, "--env", &variable];
    let line = [&["run", "-d", "--name", "hostile"], &labels[..], &["sample:1", "sh", "-c", &program]];
    bench.nodes.docker(1).ok_args(&line.concat());
    bench.shows("hostile");
}

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("dashboard", Fixture::new, &[CASES]);
    suite.add("dashboard forms", forms::node, &[forms::CASES]);
}
