//! The duration of PostgreSQL's switchover and failover, against the same Patroni without Gantry.

use super::{POSTGRES, RECOVERY_TIMEOUT, SPARE, create};
use crate::applications::Fixture;
use crate::stateful::Members;
use acceptance::bench::{median_ms, table};
use acceptance::children::ChildGuard;
use acceptance::{fixtures, wait};
use gantry_model::member::MemberView;
use serde_json::{Value, json};
use std::process::Command;
use std::time::{Duration, SystemTime};

const PLAIN_PATRONI: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stateful/addons/plain_patroni.sh");
const TEMPLATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../crates/client/deploy/src/addon/templates");
const MEMBERS: [&str; 3] = ["postgres-1", "postgres-2", "postgres-3"];

/// Connects to the hosts `$1` until a member other than `$2` has committed a write, and prints the time.
const WRITE: &str = r#"
old=$(getent hosts $2 | cut -d ' ' -f 1)
until PGCONNECT_TIMEOUT=2 /usr/lib/postgresql/15/bin/psql -Atq "${URL%@*}@$1/app?target_session_attrs=read-write" \
    -c "CREATE TABLE IF NOT EXISTS log (id text);
        INSERT INTO log SELECT 'x' WHERE host(inet_server_addr()) <> '$old' RETURNING id" 2> /dev/null | grep -q x
do sleep 0.1; done
date +%s%N"#;

/// Writes to the hosts `$1` from two connections, and connects again after an error.
const LOAD: &str = r#"
export PGCONNECT_TIMEOUT=2
echo "INSERT INTO log VALUES ('load')" > /tmp/load.sql
while [ -e /tmp/load.sql ]; do
    timeout 3 pgbench -n -c 2 -R 100 -T 2 -f /tmp/load.sql "${URL%@*}@$1/app?target_session_attrs=read-write" || sleep 0.2
done > /dev/null 2>&1"#;

/// Succeeds on a primary that has all of its synchronous standbys, one of which is `$1`.
const IS_SYNCHRONOUS: &str = r#"
names=$(psql -Atc "SELECT application_name FROM pg_stat_replication WHERE sync_state = 'sync'")
echo "$names" | grep -qx $1 && curl -s localhost:8008/config | grep -q "_node_count\": $(echo $names | wc -w)"
"#;

#[derive(Debug, Clone, Copy)]
enum Change {
    Switchover,
    /// The primary's host, which also has a member of etcd, loses its network.
    Failover,
    /// The same happens to the host of a synchronous standby.
    StandbyLoss,
}

/// Three members under Patroni, and a client.
trait Deployment {
    /// Returns a command that runs a shell script in a member, or in `client`.
    fn sh(&self, name: &str, script: &str) -> Command;
    /// Returns libpq's list of hosts for finding the successor of `primary`.
    fn hosts(&self, primary: &str) -> String;
    fn set_link(&self, member: &str, is_up: bool);
}

struct OnGantry<'n>(Members<'n>);

impl OnGantry<'_> {
    fn member(&self, name: &str) -> MemberView {
        let all = wait::until("the members are listed", RECOVERY_TIMEOUT, || self.0.list());
        all.into_iter().find(|it| it.name == name).expect("a member")
    }
}

impl Deployment for OnGantry<'_> {
    fn sh(&self, name: &str, script: &str) -> Command {
        let (node, id) = if name == "client" {
            (
                SPARE,
                self.0
                    .nodes
                    .docker(SPARE)
                    .ok("ps -q --filter label=com.docker.swarm.service.name=app_client"),
            )
        } else {
            self.0.container(self.member(name).slot)
        };
        self.0.nodes.docker(node).command(["exec", &id, "sh", "-c", script, "sh"])
    }

    fn hosts(&self, _: &str) -> String {
        self.0.await_ready(3, RECOVERY_TIMEOUT);
        "main-primary".to_owned()
    }

    fn set_link(&self, member: &str, is_up: bool) {
        // The manager that lists the members may be the one that is cut off.
        let nodes = self.0.nodes;
        let has_member = |number: &usize| {
            nodes.docker(*number).ok("ps -a --format {{.Names}}").lines().any(|name| name.ends_with(member))
        };
        let node = (1..SPARE).find(has_member).expect("the member's node");
        nodes.playground().set_link(node, is_up).expect("set the link");
    }
}

/// The add-on's images as plain processes, which end with this value.
struct Plain(ChildGuard);

impl Plain {
    fn start(directory: &std::path::Path, variables: &str) -> Self {
        let mut command = Command::new("unshare");
        command.args(["--net", "--ipc", "--pid", "--mount-proc", "--kill-child", "sh", PLAIN_PATRONI]);
        command.args([TEMPLATES, variables]);
        let child = ChildGuard(vec![command.current_dir(directory).spawn().expect("start Patroni")]);
        // A command that entered the PID namespace first would be its init process, and would end it.
        let children = format!("/proc/{0}/task/{0}/children", child.0[0].id());
        wait::until("the namespace has its init process", RECOVERY_TIMEOUT, || {
            wait::that(std::fs::read(&children).is_ok_and(|it| !it.is_empty()), &children)
        });
        Self(child)
    }

    fn enter(&self) -> Command {
        let (pid, mut command) = (self.0.0[0].id(), Command::new("nsenter"));
        command.args([format!("--target={pid}"), format!("--pid=/proc/{pid}/ns/pid_for_children")]);
        command.args(["--net", "--mount", "--wd"]);
        command
    }
}

impl Deployment for Plain {
    fn sh(&self, name: &str, script: &str) -> Command {
        let mut command = self.enter();
        command.args(["sh", "enter", name, "sh", "-c", script, "sh"]);
        command
    }

    /// The primary comes last, so that the client does not wait for it once there is a successor.
    fn hosts(&self, primary: &str) -> String {
        let mut members = MEMBERS;
        members.sort_by_key(|name| *name == primary);
        members.join(",")
    }

    fn set_link(&self, member: &str, is_up: bool) {
        wait::stdout(self.enter().args(["ip", "link", "set", member, if is_up { "up" } else { "down" }]));
    }
}

/// Waits until both replicas follow a primary other than `former`. Returns it and its synchronous standby.
fn settle(deployment: &dyn Deployment, former: &str) -> (String, String) {
    wait::until("both replicas follow the primary", RECOVERY_TIMEOUT, || {
        let output = wait::output(&mut deployment.sh(MEMBERS[0], "curl -sm 5 localhost:8008/cluster"));
        let output = output.expect("run curl");
        let state: Value = serde_json::from_slice(&output.stdout).map_err(|_| format!("{output:?}"))?;
        let all = || state["members"].as_array().into_iter().flatten();
        let name = |role: &str| Some(all().find(|it| it["role"] == role)?["name"].as_str()?.to_owned());
        let is_settled = all().filter(|it| it["state"] == "streaming").count() == 2
            && all().all(|it| it["timeline"] == state["members"][0]["timeline"]);
        let primary = name("leader").filter(|name| is_settled && name != former);
        let (primary, standby) = primary.zip(name("sync_standby")).ok_or(state.to_string())?;
        // A member that was cut off still has its earlier view of the cluster.
        let output = wait::output(deployment.sh(&primary, IS_SYNCHRONOUS).arg(&standby)).expect("run psql");
        wait::that(output.status.success(), format!("{output:?}")).map(|()| (primary, standby))
    })
}

/// Returns the median milliseconds from each kind of change to the first write.
fn measure(deployment: &dyn Deployment, changes: [(Change, usize); 2]) -> [f64; 2] {
    let parse = |output: String| Duration::from_nanos(output.parse().expect("a time"));
    let mut former = String::new();
    changes.map(|(change, rounds)| {
        let round = |_| {
            let (primary, standby) = settle(deployment, &former);
            let hosts = deployment.hosts(&primary);
            let [mut before, mut after] = [&standby, &primary].map(|excluded| {
                let mut command = deployment.sh("client", WRITE);
                command.args([&hosts, excluded]);
                command
            });
            let request = json!({"leader": primary, "candidate": standby});
            let curl = format!(
                "curl -fsSo /dev/null -u patroni:$INTERNAL_PASSWORD localhost:8008/switchover -d '{request}'"
            );
            let mut switch = deployment.sh(&primary, &format!("date +%s%N; {curl}"));
            wait::stdout_within(&mut before, RECOVERY_TIMEOUT);
            let mut load =
                ChildGuard(vec![deployment.sh("client", LOAD).arg(&hosts).spawn().expect("start pgbench")]);
            wait::stdout_within(&mut before, RECOVERY_TIMEOUT);
            let (lost, next) = if let Change::StandbyLoss = change {
                (&standby, &mut before)
            } else {
                (&primary, &mut after)
            };
            let mut write = || parse(wait::stdout_within(next, RECOVERY_TIMEOUT));
            let (start, end) = match change {
                Change::Switchover => std::thread::scope(|scope| {
                    let end = scope.spawn(write);
                    (parse(wait::stdout(&mut switch)), end.join().expect("the client"))
                }),
                // The client starts afterwards, because psql never gives up on a query that is cut off.
                Change::Failover | Change::StandbyLoss => {
                    deployment.set_link(lost, false);
                    (SystemTime::UNIX_EPOCH.elapsed().expect("the time"), write())
                }
            };
            let time = end.saturating_sub(start);
            deployment.set_link(lost, true);
            wait::stdout(&mut deployment.sh("client", "rm /tmp/load.sql"));
            wait::finish(&mut load.0[0]).expect("pgbench ends");
            println!(
                "{change:?} of {lost}: the next write is acknowledged after {time:.2?}, through {hosts}"
            );
            former = if let Change::StandbyLoss = change { String::new() } else { primary };
            time
        };
        median_ms(&mut (0..rounds).map(round).collect::<Vec<_>>())
    })
}

pub fn compare(fixture: &Fixture) {
    // The phase of Patroni's loop adds up to 2 seconds, which matters less in a failover of more than 20.
    run(fixture, "--ha", "", [(Change::Switchover, 5, 1.2), (Change::Failover, 3, 1.5)]);
}

pub fn compare_fast(fixture: &Fixture) {
    let cases = [(Change::Failover, 5, 0.4), (Change::StandbyLoss, 5, 0.4)];
    run(fixture, "--ha --set fast_failover=true", "FAST_FAILOVER=true HEARTBEAT_MILLISECONDS=100", cases);
}

/// Each case has a change, the number of rounds and the target for the ratio.
fn run(fixture: &Fixture, flags: &str, variables: &str, cases: [(Change, usize, f64); 2]) {
    let (nodes, directory) = (&fixture.nodes, fixture.nodes.path("plain"));
    let changes = cases.map(|(change, rounds, _)| (change, rounds));
    create(fixture, &POSTGRES, flags);
    std::fs::create_dir(&directory).expect("create a directory");
    for kind in ["postgres", "etcd"] {
        let (node, id) = Members::new(nodes, &format!("main_{kind}")).container(1);
        nodes.docker(node).ok(&format!("export --output {}/{kind}.tar {id}", directory.display()));
    }
    std::os::unix::fs::symlink(fixtures::debian(super::CLIENT_PACKAGES), directory.join("client.tar"))
        .expect("link the client's image");
    wait::stdout(Command::new("sync").arg("-f").arg(&directory));

    println!("with Gantry:");
    let own = measure(&OnGantry(Members::new(nodes, "main_postgres")), changes);
    // The daemons and their health checks must not slow the baseline down.
    (1..=SPARE).for_each(|number| nodes.playground().kill_node(number).expect("kill the node"));
    println!("without Gantry:");
    let plain = measure(&Plain::start(&directory, variables), changes);

    let cases = [0, 1].map(|index| (cases[index].0, own[index], plain[index], cases[index].2));
    let rows = cases.map(|(name, own, plain, target)| {
        let ratio = format!("{:.2}", own / plain);
        vec![format!("{name:?}"), format!("{own:.0}"), format!("{plain:.0}"), ratio, format!("≤ {target}")]
    });
    table(&["case", "Gantry, ms", "without, ms", "ratio", "target"], &rows);
    assert!(cases.iter().all(|(_, own, plain, target)| own / plain <= *target), "a target is missed");
}
