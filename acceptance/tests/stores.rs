//! Runs the commands from docs/guides/etcd.md on three nodes with Debian's etcd, while a
//! service handles traffic.

use acceptance::cluster::{WAIT_TIMEOUT, up_with_image};
use acceptance::docker::answer;
use acceptance::etcd::{Etcd, MEMBERS};
use acceptance::nodes::Nodes;
use acceptance::object_store::{ObjectStore, Transport};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::{fixtures, wait};
use std::process::Stdio;

const CASES: &[Case<Nodes>] = &[
    case("to_etcd_and_back_and_no_container_notices", to_etcd_and_back_and_no_container_notices),
    case("a_backup_brings_a_removed_service_back", a_backup_brings_a_removed_service_back),
    full("s3_holds_the_backup_of_a_swarm", s3_holds_the_backup_of_a_swarm).requires(fixtures::micromamba),
    full("a_repair_says_what_may_be_lost_and_asks", a_repair_says_what_may_be_lost_and_asks),
    case("a_swarm_begins_on_etcd_and_outlives_its_manager", a_swarm_begins_on_etcd_and_outlives_its_manager),
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("stores", || up_with_image(3), &[CASES]);
}

fn new_etcd(nodes: &Nodes) -> Etcd {
    Etcd::start(&nodes.outside_address().to_string(), &[])
}

fn store(nodes: &Nodes, number: usize) -> String {
    nodes.cli(number).ok("swarm store inspect --format {{.URL}}")
}

/// Waits until three managers use the store of the manager `number`, and each of them votes.
pub fn await_three_managers(nodes: &Nodes, number: usize) {
    wait::until("three managers work with one store", WAIT_TIMEOUT, || {
        let format = "{{range .Managers}}<{{.Error}}>{{end}}";
        let errors = nodes.cli(number).try_run(["swarm", "store", "inspect", "--format", format]);
        wait::that(errors.out.trim() == "<><><>", errors.out + &errors.err)?;
        let listed = nodes.docker(number).try_run(["node", "ls", "--format", "{{.ManagerStatus}}"]);
        let voters = listed.out.lines().filter(|status| matches!(*status, "Leader" | "Reachable"));
        wait::that(voters.count() == 3, format!("{listed:?}"))
    });
}

fn to_etcd_and_back_and_no_container_notices(nodes: &Nodes) {
    let etcd = new_etcd(nodes);
    let web = nodes.service("web").replicas(3).publish("8080:80").create();
    let before = web.containers();
    let refused = nodes.cli(2).fails(&format!("swarm store move {}", etcd.url()));
    assert!(
        refused.err.contains("remains in the current store") && refused.err.contains("--store-cacert"),
        "{}",
        refused.err
    );
    let line = format!("swarm store move {} {}", etcd.url(), etcd.access());
    assert!(nodes.cli(2).ok(&format!("{line} --dry-run")).contains("state was not moved"));
    assert_eq!(store(nodes, 1), "embedded");
    let told = nodes.cli(2).ok(&line);
    assert!(told.contains("Keys:       /gantry/") && told.contains("gantry swarm store key"), "{told}");
    assert_eq!((told.matches("leader").count(), told.matches("follower").count()), (1, 2), "{told}");
    assert_eq!(store(nodes, 3), etcd.url());

    (0..MEMBERS).for_each(|member| etcd.kill(member));
    wait::until("Docker's client hears what the swarm waits for", WAIT_TIMEOUT, || {
        let refused = nodes.docker(3).try_run(["service", "update", "-d", "--label-add", "a=b", "web"]);
        wait::that(refused.err.contains("waiting for etcd"), refused.err)
    });
    assert!(nodes.docker(3).try_run(["info"]).out.contains("waiting for etcd"));
    nodes.from_outside("http://NODE2:8080/");
    etcd.revive();
    wait::until("the state moves back", WAIT_TIMEOUT, || {
        let answer = nodes.cli(3).try_run(["swarm", "store", "move", "embedded"]);
        wait::that(answer.code == 0, answer.err)
    });
    assert_eq!((store(nodes, 1), etcd.keys()), ("embedded".to_owned(), Vec::new()));
    assert_eq!(web.containers(), before);
    let key = std::fs::read_to_string(etcd.file("gantry.key")).unwrap_or_default();
    let key = key.lines().nth(1).unwrap_or_default();
    assert!((1..=3).all(|number| !nodes.daemon_log(number).contains(key)));
}

fn a_backup_brings_a_removed_service_back(nodes: &Nodes) {
    let web = nodes.service("web").replicas(2).publish("8080:80").create();
    let file = nodes.path("swarm.backup").display().to_string();
    let saved = nodes.cli(2).try_run(["swarm", "backup", &file]);
    assert!(saved.code == 0 && saved.err.contains("gantry swarm store key"), "{saved:?}");
    drop(web);
    nodes.cli(1).ok("quota create shop --cpu 1");
    let user =
        nodes.cli(1).with_input("user create admin --grant administrator --password-stdin", b"correct horse");
    assert_eq!(user.code, 0, "{user:?}");
    let plan = nodes.cli(3).ok(&format!("swarm restore --dry-run {file}"));
    let parts = [
        "Services that are recreated: web.",
        "Resources of kind quota",
        "admin",
        "restoring the backup turns access control off",
        "join tokens",
    ];
    assert!(parts.iter().all(|part| plan.contains(part)), "{plan}");
    nodes.docker(1).fails("service inspect web");
    let backup = std::fs::read(&file).unwrap_or_default();
    let restored = nodes.cli(3).with_input("swarm restore --force -", &backup);
    assert!(restored.out.contains("The swarm is restored"), "{restored:?}");
    await_three_managers(nodes, 3);
    wait::until("the service answers again", WAIT_TIMEOUT, || nodes.try_from_outside("http://NODE1:8080/"));
}

fn s3_holds_the_backup_of_a_swarm(nodes: &Nodes) {
    let store = ObjectStore::start(nodes, Transport::Plain);
    // Only the first node reaches the store.
    let run = |line: &str| {
        let mut command = nodes.cli(1).command(line.split(' '));
        store.set_env(command.stdout(Stdio::piped()).stderr(Stdio::piped()));
        answer(wait::finish(&mut nodes.spawn_on(1, command)).expect("wait for gantry"))
    };
    nodes.docker(1).with_input("config create saved -", b"x");
    let saved = run("swarm backup s3://tests/swarm/monday");
    assert_eq!(saved.code, 0, "{saved:?}");
    nodes.docker(1).ok("config rm saved");
    let missing = run("swarm restore --force s3://tests/swarm/sunday");
    assert!(
        missing.code != 0 && missing.err.contains("backup s3://tests/swarm/sunday not found"),
        "{missing:?}"
    );
    let restored = run("swarm restore --force s3://tests/swarm/monday");
    assert_eq!(restored.code, 0, "{restored:?}");
    await_three_managers(nodes, 1);
    assert_eq!(nodes.docker(1).ok("config ls --format {{.Name}}"), "saved");
}

fn a_repair_says_what_may_be_lost_and_asks(nodes: &Nodes) {
    nodes.docker(1).with_input("config create last -", b"x");
    assert!(nodes.cli(1).fails("swarm repair").err.contains("needs no repair"));
    nodes.kill_daemon(2);
    nodes.kill_daemon(3);
    let asked = wait::until("the repair asks", WAIT_TIMEOUT, || {
        let answer = nodes.cli(1).with_input("swarm repair", b"n\n");
        if answer.out.contains("[y/N]") { Ok(answer) } else { Err(answer.err) }
    });
    for words in ["the last change was to config last", "may be lost", "Manager node3", "is unreachable"] {
        assert!(asked.code != 0 && asked.out.contains(words), "{words}: {asked:?}");
    }
    assert_eq!(nodes.cli(1).with_input("swarm repair", b"y\n").code, 0);
    nodes.docker(1).ok("config rm last");
    nodes.start_daemon(2);
    nodes.start_daemon(3);
    await_three_managers(nodes, 1);
    assert_eq!(nodes.docker(3).ok("config ls -q"), "");
}

fn a_swarm_begins_on_etcd_and_outlives_its_manager(nodes: &Nodes) {
    let (etcd, gantry, docker) = (new_etcd(nodes), nodes.cli(3), nodes.docker(3));
    docker.ok("swarm leave --force");
    let flags = format!("--advertise-addr {} {}", nodes.address(3), etcd.access());
    assert!(
        gantry.ok(&format!("swarm init --store {} {flags}", etcd.url())).contains("gantry swarm store key")
    );
    docker.with_input("config create kept -", b"x");
    let key = nodes.path("store.key");
    std::fs::write(&key, gantry.ok("swarm store key")).unwrap_or_else(|e| panic!("keep the key: {e}"));
    assert!(docker.fails("swarm leave").err.contains("The swarm state remains in etcd"));
    docker.ok("swarm leave --force");
    wait::until("the swarm is restored from etcd", WAIT_TIMEOUT, || {
        let line = format!("swarm restore --force --key-file {} {flags} {}", key.display(), etcd.url());
        let answer = gantry.try_run(line.split(' '));
        wait::that(answer.code == 0, answer.err)
    });
    assert_eq!(docker.ok("config ls --format {{.Name}}"), "kept");
    docker.ok("swarm leave --force");
}
