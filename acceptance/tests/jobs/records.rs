//! Job run observability: history, logs, webhooks, alerts, metrics and the trace.

use crate::jobs::{create, has, job, ok, runs, with_sample};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::{http, wait};
use serde_json::Value;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use tempfile::TempDir;

pub const CASES: &[Case<Nodes>] = &[
    full("runs and their logs leave the history by number and by age", history),
    full("a web hook hears of a failed run, also if it refuses at first", webhook),
    full("jobs that fail, are stuck or late are named by the doctor and in the figures", troubles),
];

pub const STANDALONE_CASES: &[Case<()>] = &[
    case("a single machine runs a job, keeps its image, and writes the trace as lines", lines),
    full("all managers write one trace into PostgreSQL, also what it has missed", postgres),
];

fn history(nodes: &Nodes) {
    create(nodes, "counted", "--keep 2", "seq 20000");
    create(nodes, "aged", "--keep-for 1s", "echo old");
    for name in ["aged", "counted", "counted", "counted"] {
        ok(nodes, &format!("run -q {name}"));
    }
    runs(nodes, "aged", "its run is gone", <[_]>::is_empty);
    runs(nodes, "counted", "two runs are left", |runs| runs.len() == 2);
    assert_eq!(ok(nodes, "logs counted 2").lines().count(), 20000);
    assert_eq!(ok(nodes, "logs --tail 2 counted"), "19999\n20000");
    has(&job(nodes, "logs counted 1").err, &["run 1 of job counted not found"]);
    let dirs: Vec<_> = nodes.playground().nodes.iter().map(|node| node.data.join("run-logs.1")).collect();
    wait::until("two logs are left", WAIT_TIMEOUT, || {
        let files: Vec<_> = dirs.iter().flat_map(std::fs::read_dir).flatten().collect();
        wait::that(files.len() == 2, format!("{files:?}"))
    });
}

fn webhook(nodes: &Nodes) {
    let hook = TcpListener::bind((nodes.outside_address(), 0)).expect("a port");
    hook.set_nonblocking(true).expect("it does not block");
    create(
        nodes,
        "hooked",
        &format!("--webhook http://{}/hook", hook.local_addr().expect("an address")),
        "exit $((GANTRY_RUN-1))",
    );
    assert_eq!([job(nodes, "run hooked").code, job(nodes, "run hooked").code], [0, 1]);
    for status in ["500 No", "200 OK"] {
        let (stream, _) =
            wait::until("the hook is called", WAIT_TIMEOUT, || hook.accept().map_err(|e| e.to_string()));
        let mut reader = BufReader::new(&stream);
        (&mut reader).lines().map_while(Result::ok).find(String::is_empty);
        let message: Value =
            serde_json::Deserializer::from_reader(reader).into_iter().next().expect("a body").expect("JSON");
        assert_eq!(message["text"], "Run 2 of job hooked finished with state failed: non-zero exit (1)");
        write!(&stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
            .expect("an answer");
    }
    runs(nodes, "hooked", "nothing is left to tell", |runs| runs.iter().all(|run| !run.unnotified));
}

fn troubles(nodes: &Nodes) {
    create(nodes, "hangs", "-s '@every 2s'", "[ $GANTRY_RUN = 1 ] || sleep 600");
    create(nodes, "homeless", "-s '@every 2s' --constraint node.labels.gpu==yes", "true");
    create(nodes, "broken", "-s '@every 5s'", "exit 3");
    wait::until("the doctor names all three", WAIT_TIMEOUT * 3, || {
        let alerts = nodes.docker(2).get("gantry/alerts")?.to_string();
        wait::that(["JobFails", "JobStuck", "JobLate"].iter().all(|rule| alerts.contains(rule)), alerts)
    });
    has(&nodes.gantry(2, &["doctor"]).out, &["broken is failing", "hangs is stuck", "homeless is late"]);
    let metrics = http::request(nodes.docker(3).socket(), "GET", "/metrics", "").body;
    has(
        &metrics,
        &[
            r#"name="broken",trouble="failing""#,
            r#"name="hangs",trouble="stuck""#,
            r#"name="homeless",trouble="late""#,
        ],
    );
    has(&ok(nodes, "ls --filter trouble=late"), &["homeless", "constraints not satisfied on 3 nodes"]);
    has(
        &nodes.docker(1).ok("events --since 5m --until 0s --filter type=job"),
        &["job failed", "name=broken"],
    );
}

fn lines((): &()) {
    let dir = tempfile::tempdir().expect("a folder");
    let path = dir.path().join("trace").display().to_string();
    let nodes = with_sample(Setup::new(1).flags(&["--job-trace", &path]).up());
    create(&nodes, "backup", "", "true");
    let mut expected = String::new();
    for run in 1..=2 {
        ok(&nodes, "run backup");
        expected += &format!(r#"{run} "run" "running",{run} "attempt" "succeeded",{run} "run" "succeeded","#);
        wait::until("the trace has each event once", WAIT_TIMEOUT, || {
            let text = std::fs::read_to_string(&path).unwrap_or_default();
            let events = text.lines().flat_map(serde_json::from_str::<Value>);
            let seen: String = events
                .map(|event| format!("{} {} {},", event["run"], event["kind"], event["state"]))
                .collect();
            wait::that(seen == expected && nodes.docker(1).ok("ps -aq").is_empty(), seen)
        });
        nodes.docker(1).ok("image prune --all --force");
        nodes.docker(1).inspect(IMAGE);
        nodes.kill_daemon(1);
        nodes.start_daemon(1);
    }
}

/// Debian's PostgreSQL server, listening on a Unix socket in a temporary directory.
struct Postgres(TempDir);

impl Postgres {
    fn command(&self, program: &str, arguments: &[&str]) -> Command {
        let mut command = Command::new("runuser");
        command
            .args(["-u", "postgres", "--", &format!("/usr/lib/postgresql/15/bin/{program}")])
            .args(arguments);
        command.current_dir(self.0.path()).env("PGDATA", self.0.path()).env("PGHOST", self.0.path());
        command
    }

    fn start(&self) {
        wait::stdout(&mut self.command(
            "pg_ctl",
            &["start", "-l", "log", "-o", &format!("-F -h '' -k {}", self.0.path().display())],
        ));
    }

    fn stop(&self) {
        drop(wait::output(&mut self.command("pg_ctl", &["stop", "-m", "fast"])));
    }

    fn answers(&self, query: &str, expected: &str) {
        wait::until(query, WAIT_TIMEOUT, || {
            let output =
                wait::output(&mut self.command("psql", &["-Atc", query])).map_err(|e| e.to_string())?;
            wait::that(output.stdout.trim_ascii() == expected.as_bytes(), format!("{output:?}"))
        });
    }
}

impl Drop for Postgres {
    fn drop(&mut self) {
        self.stop();
    }
}

fn postgres((): &()) {
    let server = Postgres(tempfile::tempdir().expect("a folder"));
    wait::stdout(Command::new("chown").arg("postgres").arg(server.0.path()));
    wait::stdout(&mut server.command("initdb", &["--no-sync", "--auth=trust"]));
    server.start();
    let address =
        format!("postgres:///postgres?user=postgres&password=hush&host={}", server.0.path().display());
    let nodes = with_sample(Setup::new(3).flags(&["--job-trace", &address]).up());
    create(&nodes, "import", "--shards a,b", "exit $GANTRY_SHARD");
    job(&nodes, "run import");
    server.answers(
        "SELECT shard, state, exit_code FROM gantry_job_events WHERE kind = 'attempt' ORDER BY 1",
        "a|succeeded|0\nb|failed|1",
    );
    server.stop();
    job(&nodes, "run import");
    wait::until("the trouble is told", WAIT_TIMEOUT, || {
        wait::that(nodes.daemon_log(1).contains("JobTraceFails"), "")
    });
    server.start();
    server.answers("SELECT run, count(*) FROM gantry_job_events GROUP BY 1 ORDER BY 1", "1|4\n2|4");
    assert!(!nodes.daemon_log(1).contains("hush"));
}
