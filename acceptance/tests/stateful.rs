//! Stateful services, plans, backups and add-ons on real nodes. The planner's `stateful` tests cover the
//! decisions.

mod addons;
mod archives;
mod backups;
mod btrfs;
mod django;
mod recovery;
mod shared_storage;
mod snapshots;
mod standby;

use crate::applications::Fixture;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::CommandOutput;
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;
use gantry_model::member::MemberView;
use std::path::Path;
use std::time::Duration;

const CASES: &[Case<Fixture>] = &[
    case("members keep their names, addresses and data, and can be replaced", members),
    full("a plan survives a change of leader, and a failed step can be retried", plans),
    full("a job of a plan reaches the members, and repairs the volume of a stopped one", jobs),
    full("a rejected update leaves the running container its name", rejected_update),
    full("members keep running and resolving each other without managers", without_managers),
    full("prune and down spare the data of members, and up finds it again", down_and_up),
];

/// Each start logs why it starts and how many members it can resolve. `/data/role` sets the role.
const FILE: &str = r#"
services:
  db:
    image: sample:1
    command:
      - sh
      - -c
      - echo $$GANTRY_START_REASON >> /data/starts; nslookup -type=a members.db > /tmp/found; exec /sample-server
    environment: {VERSION: "1"}
    volumes: [data:/data]
    deploy: {replicas: 3}
    healthcheck: {test: "cat /data/role || true", interval: 200ms}
    x-gantry:
      stateful:
        before-join: echo $$GANTRY_TARGET_MEMBER >> /data/joined
      plans:
        repair: until test -e /data/go; do sleep 0.1; done; cat /data/repairable
volumes: {data: {}}
"#;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("stateful", || with_image(3), &[CASES]);
    suite.add("stateful::backups", || with_image(1), &[backups::CASES]);
    suite.add("stateful::recovery", || with_image(1), &[recovery::CASES]);
    suite.add("stateful::recovery", || with_image(3), &[recovery::CLUSTER_CASES]);
    suite.add("stateful::snapshots", || with_image(1), &[snapshots::CASES]);
    suite.add("stateful::django", || with_image(1), &[django::CASES]);
    suite.add("stateful::btrfs", || with_image(1), &[btrfs::CASES]);
    suite.add("stateful::btrfs", || with_image(3), &[btrfs::CLUSTER_CASES]);
    suite.add("stateful::snapshots", || with_image(3), &[snapshots::CLUSTER_CASES]);
    suite.add("stateful::backups", || with_image(3), &[backups::CLUSTER_CASES]);
    suite.add("stateful::standby", || with_image(3), &[standby::CASES]);
    suite.add("stateful::shared_storage", || (), &[shared_storage::CASES]);
    suite.add("stateful::addons", || Fixture::new(4), &[addons::CASES]);
    suite.add("stateful::addons", || Fixture::new(1), &[addons::SINGLE_CASES]);
    suite.add("stateful::archives", || with_image(1), &[archives::CASES]);
}

fn with_image(count: usize) -> Fixture {
    let fixture = Fixture::new(count);
    (2..=count).for_each(|number| fixture.nodes.import_quick_to_stop(number));
    fixture
}

/// A stateful service, as seen through one manager.
#[derive(Clone, Copy)]
struct Members<'n> {
    nodes: &'n Nodes,
    service: &'n str,
    manager: usize,
}

impl<'n> Members<'n> {
    fn new(nodes: &'n Nodes, service: &'n str) -> Self {
        Self { nodes, service, manager: 1 }
    }

    fn list(self) -> Result<Vec<MemberView>, String> {
        let listed =
            self.nodes.docker(self.manager).get(&format!("gantry/services/{}/members", self.service))?;
        serde_json::from_value(listed).map_err(|error| error.to_string())
    }

    /// Waits until `count` members are ready, and returns all members.
    fn await_ready(self, count: usize, timeout: Duration) -> Vec<MemberView> {
        wait::until(&format!("{count} members of {} are ready", self.service), timeout, || {
            let all = self.list()?;
            wait::that(all.iter().filter(|it| it.ready).count() == count, format!("{all:#?}")).map(|()| all)
        })
    }

    fn identities(self, count: usize) -> Vec<String> {
        let all = self.await_ready(count, WAIT_TIMEOUT * 2);
        all.iter().map(|it| format!("{} {} {:?}", it.name, it.node, it.address)).collect()
    }

    fn node_of(self, member: &MemberView) -> usize {
        let mut numbers = 1..=self.nodes.all().len();
        numbers.find(|number| self.nodes.hostname(*number) == member.node).expect("the member has a node")
    }

    /// Returns the node and ID of the running container of the member in `slot`.
    fn container(self, slot: u64) -> (usize, String) {
        wait::until("the member has a running container", WAIT_TIMEOUT, || {
            let member = self.list()?.into_iter().find(|it| it.slot == slot).ok_or("no such member")?;
            let (node, task) = (self.node_of(&member), member.task_id.ok_or("no task")?);
            let id =
                self.nodes.docker(node).ok(&format!("ps -q --filter label=com.docker.swarm.task.id={task}"));
            wait::that(!id.is_empty(), member.message).map(|()| (node, id))
        })
    }

    fn try_sh(self, slot: u64, script: &str) -> CommandOutput {
        let (node, id) = self.container(slot);
        self.nodes.docker(node).try_run(["exec", &id, "sh", "-ec", script])
    }

    fn sh(self, slot: u64, script: &str) -> String {
        let output = self.try_sh(slot, script);
        assert_eq!(output.code, 0, "{script}: {output:?}");
        output.out.trim().to_owned()
    }
}

fn await_alert(nodes: &Nodes, name: &str, is_raised: bool) {
    wait::until(&format!("alert {name} is raised: {is_raised}"), WAIT_TIMEOUT, || {
        let alerts = nodes.docker(1).get("gantry/alerts")?.to_string();
        wait::that(alerts.contains(name) == is_raised, alerts)
    });
}

fn members(fixture: &Fixture) {
    let db = Members::new(&fixture.nodes, "app_db");
    let output = fixture.up(FILE);
    assert!(!output.contains("WARNING"), "{output}");
    let (before, all) = (db.identities(3), db.await_ready(3, WAIT_TIMEOUT));
    let address = |slot: usize| all[slot - 1].address.expect("an address").to_string();
    for slot in 1..=3 {
        let found = db.sh(slot, "hostname; echo $GANTRY_MEMBERS; cat /tmp/found");
        assert!(found.starts_with(&format!("db-{slot}\ndb-1,db-2,db-3\n")), "{found}");
        assert!((1..=3).all(|other| found.contains(&address(other))), "at its first command: {found}");
    }
    for primary in [2, 3] {
        db.sh(primary, "echo role=primary > /data/role");
        wait::until("the name follows the latest primary", WAIT_TIMEOUT, || {
            let found = db.try_sh(1, "nslookup -type=a db-primary").out;
            let named: Vec<u64> = (1..=3).filter(|slot| found.contains(&address(*slot as usize))).collect();
            wait::that(named == [primary], found)
        });
    }

    fixture.up(&FILE.replace(r#"VERSION: "1""#, r#"VERSION: "2""#));
    assert_eq!(db.identities(3), before);
    assert_eq!(db.sh(2, "cat /data/starts; echo $VERSION"), "bootstrap\nrestart\n2");
    db.sh(2, "wget -q -O /dev/null http://db-1/ && wget -q -O /dev/null http://db-3/");

    fixture.gantry().ok("member replace --force app_db db-2");
    assert_eq!(
        db.sh(2, "cat /data/starts; echo $GANTRY_REPLACED_ADDRESS"),
        format!("replace\n{}", address(2))
    );
    assert_eq!(db.sh(1, "cat /data/joined; wget -q -O /dev/null http://db-2/"), "db-2");
    let home = fixture.nodes.docker(db.container(2).0);
    let kept = home.ok("volume ls -q --filter name=app_data-2.replaced");
    assert_eq!(home.ok(&format!("run --rm -v {kept}:/old sample:1 cat /old/starts")), "bootstrap\nrestart");
}

fn plans(fixture: &Fixture) {
    let nodes = &fixture.nodes;
    fixture.up(FILE);
    let db = Members::new(nodes, "app_db");
    let change_leader = || {
        let old = nodes.leader();
        nodes.kill_daemon(old);
        assert_ne!(nodes.leader(), old);
        nodes.start_daemon(old);
    };
    // A command fails if its own node's daemon restarts.
    if nodes.leader() == db.container(3).0 {
        change_leader();
    }
    let await_plan = |text: &str| {
        wait::until(text, WAIT_TIMEOUT * 2, || {
            let listed = nodes.cli(db.manager).try_run(["plan", "inspect", "app_db", "repair"]).out;
            wait::that(listed.contains(text), listed)
        });
    };
    nodes.cli(1).ok("plan start --detach app_db repair");
    await_plan("running on node");
    change_leader();
    db.sh(3, "touch /data/go /data/repairable");
    db.sh(2, "touch /data/go");
    await_plan("failed: run db-2: ");
    await_plan("/data/repairable");
    await_alert(nodes, "PlanFailed", true);
    db.sh(2, "touch /data/repairable");
    nodes.cli(1).ok("plan retry app_db repair");
    await_plan("running on node");
    db.sh(1, "touch /data/go /data/repairable");
    await_plan("is complete");
    await_alert(nodes, "PlanFailed", false);
}

fn without_managers(fixture: &Fixture) {
    let (nodes, db) = (&fixture.nodes, Members::new(&fixture.nodes, "app_db"));
    fixture.up(FILE);
    let containers = [1, 2, 3].map(|slot| db.container(slot));
    let (survivor, id) = &containers[0];
    let others = || (1..=3).filter(|number| number != survivor);
    others().for_each(|number| nodes.kill_daemon(number));
    // Longer than a singleton's lease and a node's heartbeat timeout.
    let script = "for i in $(seq 25); do wget -q -O /dev/null http://db-2/; sleep 1; done";
    nodes.docker(*survivor).ok_args(&["exec", id, "sh", "-ec", script]);
    others().for_each(|number| nodes.start_daemon(number));
    db.await_ready(3, WAIT_TIMEOUT * 2);
    assert_eq!([1, 2, 3].map(|slot| db.container(slot)), containers);
}

fn down_and_up(fixture: &Fixture) {
    let db = Members::new(&fixture.nodes, "app_db");
    fixture.up(FILE);
    let (before, [stopped, healthy]) = (db.identities(3), [1, 2].map(|slot| db.container(slot)));
    fixture.nodes.docker(stopped.0).ok(&format!("stop {}", stopped.1));
    db.await_ready(2, WAIT_TIMEOUT);
    fixture.done(&["start"]);
    assert_eq!((db.identities(3), db.container(2)), (before.clone(), healthy));
    fixture.done(&["stop"]);
    for docker in fixture.nodes.all() {
        docker.ok("system prune -af --volumes");
        docker.ok("volume prune -af");
    }
    fixture.done(&["start"]);
    assert_eq!(db.identities(3), before);
    fixture.done(&["down"]);
    fixture.up(FILE);
    (2..=3).for_each(|slot| assert_eq!(db.sh(slot, "cat /data/starts"), "bootstrap\nrestart\nrestart"));
    fixture.done(&["down", "--volumes"]);
    fixture.up(FILE);
    (1..=3).for_each(|slot| assert_eq!(db.sh(slot, "cat /data/starts"), "bootstrap"));

    // Another team takes the name of the next member's volume.
    let (gantry, docker) = (fixture.gantry(), fixture.nodes.docker(1));
    gantry.ok("team create other");
    let team = docker.at(Path::new(&gantry.ok("socket create other --only deployer,team=other")));
    team.ok("volume create app_data-4");
    gantry.ok("service scale -d app_db=4");
    wait::until("the member is blocked", WAIT_TIMEOUT, || {
        let tasks = gantry.ok("service ps --no-trunc app_db");
        wait::that(tasks.contains("belongs to another team"), tasks)
    });
    docker.ok("volume prune -af");
    wait::until("the volume is removed", WAIT_TIMEOUT, || {
        // Each attempt to start the member uses the volume for a moment.
        let removed = docker.try_run(["volume", "rm", "app_data-4"]);
        wait::that(removed.code == 0, removed.err)
    });
    db.await_ready(4, WAIT_TIMEOUT * 2);
    gantry.ok("socket rm other");
}

fn jobs(fixture: &Fixture) {
    let file = r#"
services:
  db:
    image: sample:1
    volumes: [data:/data]
    secrets: [token]
    deploy: {replicas: 2}
    x-gantry:
      stateful: true
      plans:
        fix:
          - steps:
              - job: test ! -e /data/row && wget -q -O /dev/null http://db-1/ && wget -q -O /dev/null http://db-2/
              - stop
              - job:
                  command: echo $$GANTRY_TARGET_MEMBER $$(cat /run/secrets/token) >> /data/row; test $$(wc -l < /data/row) = 3
                  volumes: true
                  retries: 1
              - start
        fail: [{members: any, steps: [job: echo no such table; exit 3]}]
        slow: [{members: any, steps: [job: "until test -e /go; do sleep 0.1; done"]}]
        linger: [{members: any, steps: [job: "trap 'sleep 3; exit' TERM; touch /trapped; while sleep 0.1; do :; done"]}]
        lead: [{members: primary, steps: [restart]}]
        hang: [{members: any, steps: [job: {command: [/sample-server], timeout: 2s}]}]
volumes: {data: {}}
secrets: {token: {file: ./token}}
"#;
    let (db, gantry) = (Members::new(&fixture.nodes, "app_db"), fixture.gantry());
    fixture.write("token", "geheim");
    fixture.up(file);
    (1..=2).for_each(|slot| drop(db.sh(slot, "echo old > /data/row")));
    gantry.ok("plan start app_db fix");
    assert_eq!(db.sh(2, "cat /data/row"), "old\ndb-2 geheim\ndb-2 geheim");
    for (plan, reason) in [
        ("fail", "exited with code 3: no such table"),
        ("hang", "timed out after 2s"),
        ("lead", "select primary: no replica matches"),
    ] {
        let error = gantry.fails(&format!("plan start app_db {plan}")).err;
        assert!(error.contains(reason) && !error.contains("db-0"), "{error}");
    }
    gantry.ok("plan start --detach app_db slow");
    let (node, _) = db.container(1);
    let await_job = |text: &str| {
        wait::until("the job runs", WAIT_TIMEOUT, || {
            let all = fixture.nodes.docker(node).ok("ps --no-trunc --format {{.ID}}={{.Command}}");
            all.lines().find(|it| it.contains(text)).map(|it| it[..12].to_owned()).ok_or(all.clone())
        })
    };
    let job = await_job("/go");
    fixture.nodes.kill_daemon(node);
    fixture.nodes.start_daemon(node);
    // The container may exit before the exec returns.
    fixture.nodes.docker(node).try_run(["exec", &job, "touch", "/go"]);
    wait::until("the job has outlived the daemon", WAIT_TIMEOUT, || {
        let plans = gantry.try_run(["plan", "ls"]).out;
        wait::that(plans.lines().any(|it| it.contains(" slow ") && it.contains(" complete ")), plans)
    });
    wait::until("only the members run", WAIT_TIMEOUT, || {
        let running: Vec<String> = fixture.nodes.all().iter().map(|node| node.ok("ps -q")).collect();
        wait::that(running.iter().flat_map(|ids| ids.lines()).count() == 2, running.join(" "))
    });

    // `down` waits for a job that is slow to stop, whichever node it is connected to.
    for client in [node % 3 + 1, node] {
        fixture.up(file);
        gantry.ok("plan start --detach app_db linger");
        let job = await_job("/trapped");
        fixture.nodes.docker(node).ok_args(&[
            "exec",
            &job,
            "sh",
            "-c",
            "until test -e /trapped; do sleep 0.1; done",
        ]);
        fixture.nodes.cli(client).ok("compose -p app down");
        assert_eq!(fixture.nodes.docker(node).ok("ps -aq"), "", "through node {client}");
    }
}

fn rejected_update(fixture: &Fixture) {
    let db = Members::new(&fixture.nodes, "app_db");
    fixture.up("services: {db: {image: 'sample:1', x-gantry: {stateful: true}}}");
    let (node, id) = db.container(1);
    // Only the node notices that the path is missing, after it has freed the name for the new container.
    let update = "service update -d --no-resolve-image --mount-add type=bind,src=/missing,dst=/bad app_db";
    fixture.gantry().ok(update);
    wait::until("the new task is rejected", WAIT_TIMEOUT, || {
        let tasks = fixture.gantry().ok("service ps app_db");
        wait::that(tasks.contains("Rejected"), tasks)
    });
    wait::until("the old container has its name", WAIT_TIMEOUT, || {
        let name = fixture.nodes.docker(node).ok(&format!("inspect --format {{{{.Name}}}} {id}"));
        wait::that(name == "/app-db-1", name)
    });
}

/// Returns when the container of a service was last started.
fn started_at(fixture: &Fixture, service: &str) -> String {
    let (number, id) = fixture.nodes.container_of(service);
    fixture.nodes.docker(number).ok(&format!("inspect --format {{{{.State.StartedAt}}}} {id}"))
}

/// Runs `work` while a path on the first node cannot be renamed.
fn while_immutable<T>(fixture: &Fixture, path: &str, work: impl FnOnce() -> T) -> T {
    fixture.nodes.sh(1, &format!("chattr +i {path}"));
    let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(work));
    fixture.nodes.sh(1, &format!("chattr -i {path}"));
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
