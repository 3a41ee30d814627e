//! `pre_start` init containers.

use crate::applications::Fixture;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::time::Duration;

/// Cases that are also run on three nodes.
pub const SHARED_CASES: &[Case<Fixture>] = &[
    case("init containers run in order, once per service or per replica", order),
    full("a failed init container fails the deployment with its output", failure),
];

pub const CASES: &[Case<Fixture>] = &[
    full("an init container starts only after the previous writer has stopped", single_writer),
    full("init containers survive a daemon restart and a prune, and stop with their task", interruptions),
];

const TIMEOUT: Duration = Duration::from_secs(60);

fn order(fixture: &Fixture) {
    let context = fixture.write("tool/Dockerfile", "FROM sample:1\nENV TOOL=tool\n").with_file_name("");
    fixture.gantry().ok(&format!("build -q -t tool:1 {}", context.display()));
    let file = "services:
  db: {image: sample:1}
  web:
    image: sample:1
    scale: 2
    depends_on: [db]
    cap_drop: [ALL]
    environment: {A: service, B: service}
    volumes: ['data:/data', /own]
    pre_start:
      - command: sh -c 'busybox mount -t tmpfs none /home && busybox chown 1000 /data'
        privileged: true
      - command: sh -c 'wget -qO- http://db/ && echo $$TOOL $$A $$B $$(id -u) >>log'
        image: tool:1
        user: '1000'
        working_dir: /data
        environment: {B: init}
      - command: sh -c 'echo replica >>/data/log; echo own >/own/file'
        per_replica: true
volumes: {data: {}}
";
    let log = || fixture.exec("web", &["cat", "/data/log"]);
    let once = "tool service init 1000\nreplica\nreplica";
    fixture.up(file);
    fixture.up(file);
    assert_eq!(log(), once);
    assert_eq!(fixture.exec("web", &["cat", "/own/file"]), "own");
    fixture.exec("db", &["wget", "-qO-", "http://web/"]);
    fixture.done(&["stop", "web"]);
    for docker in fixture.nodes.all() {
        assert_eq!(docker.ok("ps -aq --filter name=[.]init"), "");
        docker.ok("image prune -af");
    }
    fixture.done(&["start", "--wait", "--wait-timeout", "60"]);
    assert_eq!(log(), format!("{once}\n{once}"));
}

fn failure(fixture: &Fixture) {
    let file = "services:
  web: {image: sample:1, scale: 2, pre_start: [{command: sh -c 'echo no schema; exit 3'}]}
  proxy: {image: sample:1, depends_on: [web]}
";
    let output = fixture.try_up(file, &[]);
    assert!(
        output.code == 1 && output.err.contains("pre_start[0] exited with code 3: no schema"),
        "{output:?}"
    );
    assert_eq!(fixture.done(&["ps", "-q", "--status", "running"]), "");
    fixture.up(&file.replace("exit 3", "exit 0"));
}

fn single_writer(fixture: &Fixture) {
    for version in [1, 2] {
        fixture.up(&format!(
            "services:
  db:
    image: sample:1
    volumes: ['data:/data']
    pre_start: [{{command: sh -c 'echo init {version} >>/data/log'}}]
    pre_stop: [{{command: sh -c 'sleep 2; echo stop {version} >>/data/log'}}]
volumes: {{data: {{}}}}
"
        ));
    }
    assert_eq!(fixture.exec("db", &["cat", "/data/log"]), "init 1\nstop 1\ninit 2");
}

fn interruptions(fixture: &Fixture) {
    let file = "services:
  db:
    image: sample:1
    volumes: ['data:/data']
    pre_start:
      - command: sh -c 'echo first >>/data/log'
      - command: sh -c 'echo second >>/data/log; until test -e /go; do sleep 0.1; done'
volumes: {data: {}}
";
    let docker = fixture.nodes.docker(1);
    let start = || {
        assert_eq!(fixture.try_up(file, &["--force-recreate", "--wait-timeout", "2"]).code, 1);
        wait::until("the second init container runs", TIMEOUT, || {
            let id = docker.ok("ps -q --filter name=[.]init1");
            wait::that(!id.is_empty(), "it does not").map(|()| id)
        })
    };
    let init = start();
    docker.ok("container prune -f");
    fixture.nodes.kill_daemon(1);
    fixture.nodes.start_daemon(1);
    docker.ok(&format!("exec -d {init} touch /go"));
    let log = wait::until("the service runs", TIMEOUT, || {
        let output = fixture.compose(&["exec", "-T", "db", "cat", "/data/log"]);
        wait::that(output.code == 0, output.err).map(|()| output.out)
    });
    assert_eq!(log, "first\nsecond\n");
    start();
    fixture.done(&["down", "--volumes"]);
    assert_eq!(docker.ok("ps -aq") + &docker.ok("volume ls -q"), "");
}
