//! The add-on templates with the real databases, under a writing client and through faults.

mod mariadb;
mod postgres;
mod previews;
mod role_changes;

use super::Members;
use super::backups::Destination;
use crate::applications::Fixture;
use crate::builds::proxy::Proxy;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::{CommandOutput, answer};
use acceptance::suite::{Case, full};
use acceptance::{fixtures, forky, wait};
use gantry_model::member::MemberView;
use serde_json::json;
use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

pub const CASES: &[Case<Fixture>] = &[
    full("PostgreSQL loses no acknowledged write", |fixture| faults(fixture, &POSTGRES)).serial(),
    full("etcd loses no acknowledged write", |fixture| faults(fixture, &ETCD)).serial(),
    full("Valkey re-forms without help", |fixture| faults(fixture, &VALKEY)).serial(),
    full("RabbitMQ re-forms without help", |fixture| faults(fixture, &RABBITMQ)).serial(),
    full("a stale PostgreSQL replica is not ready, and is cloned again", postgres::stale_replica),
    full(
        "PostgreSQL is restored across a failover, and upgraded with all members",
        postgres::failover_in_backlog,
    ),
    full("a fast failover of PostgreSQL loses no acknowledged write", postgres::fast_failover).serial(),
    full("an empty Valkey primary does not erase its replica", valkey_members),
    full("a Valkey cluster, which stores addresses, survives a restart of all members", valkey_cluster),
    full("a Valkey cluster takes its seeds from another Gantry cluster", two_clusters),
    full("a switchover and a failover take little longer than without Gantry", role_changes::compare)
        .serial(),
    full("a fast failover takes a fraction of the time without Gantry", role_changes::compare_fast).serial(),
];

pub const SINGLE_CASES: &[Case<Fixture>] = &[
    full("PostgreSQL is restored to a time, as a copy and in place", postgres::point_in_time),
    full("PostgreSQL is changed by name, upgraded and exported", postgres::by_name),
    full("PostgreSQL archives to S3, and is recovered on a new server", postgres::lost_server)
        .requires(fixtures::micromamba),
    full("each preview of a Git repository gets its own copy of PostgreSQL", previews::copies),
    full("WordPress runs on MariaDB, through a rotation and a restore", mariadb::wordpress),
    full("a single etcd is restored after a rotation", |fixture| restore(fixture, &ETCD)),
    full("a single Valkey is restored after a rotation", |fixture| restore(fixture, &VALKEY)),
    full("a single RabbitMQ is restored after a rotation", |fixture| restore(fixture, &RABBITMQ)),
    full("RabbitMQ restarts when its quorum queues have stopped", rabbitmq_without_log),
];

const BUILD_TIMEOUT: Duration = Duration::from_mins(20);
const RECOVERY_TIMEOUT: Duration = Duration::from_mins(4);
/// The node of the client. It gets a member only when one is replaced.
const SPARE: usize = 4;
const CLIENT_PACKAGES: &str = "postgresql-client,etcd-client,redis-tools,python3-pika";

/// How an ordinary client uses an add-on through `$URL`.
struct Addon {
    kind: &'static str,
    replicas: usize,
    /// Shell command that stores `$1`.
    write: &'static str,
    /// Shell command that prints the stored values.
    read: &'static str,
    /// Whether a failover keeps every acknowledged write.
    is_synchronous: bool,
}

const POSTGRES: Addon = Addon {
    kind: "postgres",
    replicas: 3,
    write: r#"psql -qc "CREATE TABLE IF NOT EXISTS log (id text); INSERT INTO log VALUES ('$1')" $URL"#,
    read: "psql -Atc 'SELECT id FROM log' $URL",
    is_synchronous: true,
};
const ETCD: Addon = Addon {
    kind: "etcd",
    replicas: 3,
    write: "user=${URL#*//}; etcdctl --user ${user%@*} --endpoints ${URL#*@} put $1 x",
    read: "user=${URL#*//}; etcdctl --user ${user%@*} --endpoints ${URL#*@} get --prefix --keys-only ''",
    is_synchronous: true,
};
const VALKEY: Addon = Addon {
    kind: "valkey",
    replicas: 2,
    write: "test $(redis-cli --no-auth-warning -u $URL sadd log $1) = 1",
    read: "redis-cli --no-auth-warning -u $URL smembers log",
    is_synchronous: false,
};
const RABBITMQ: Addon = Addon {
    kind: "rabbitmq",
    replicas: 3,
    write: r#"python3 -c "import pika
channel = pika.BlockingConnection(pika.URLParameters('$URL')).channel()
channel.queue_declare('log', durable=True, arguments={'x-queue-type': 'quorum'})
channel.confirm_delivery()
channel.basic_publish('', 'log', '$1')""#,
    read: r#"python3 -c "import pika
channel = pika.BlockingConnection(pika.URLParameters('$URL')).channel()
channel.basic_qos(prefetch_count=2000)
for _, _, body in channel.consume('log', inactivity_timeout=3):
    if not body: break
    print(body.decode())
    if body.isdigit() and int(body) > $(date +%s%N): break""#,
    is_synchronous: true,
};

/// Lets the builds that `run` starts reach the package mirror.
fn with_proxy<T>(fixture: &Fixture, run: impl FnOnce() -> T) -> T {
    let proxy = Proxy::start(fixture.nodes.outside_address());
    fixture.write(
        "../config.json",
        &json!({"proxies": {"default": {"httpProxy": proxy.to_string()}}}).to_string(),
    );
    let result = run();
    fixture.write("../config.json", "{}");
    result
}

/// Runs a command that may take long, and that may build images with Debian's packages.
fn try_build(fixture: &Fixture, words: &str) -> CommandOutput {
    let (gantry, start) = (fixture.gantry(), std::time::Instant::now());
    let output = with_proxy(fixture, || {
        let mut command = gantry.command(words.split_whitespace());
        gantry_linux::process::output_within(command.current_dir(fixture.nodes.path("")), BUILD_TIMEOUT)
    });
    println!("gantry {words}: {:.0?}", start.elapsed());
    answer(output.expect("run gantry"))
}

fn build(fixture: &Fixture, words: &str) -> String {
    let output = try_build(fixture, words);
    assert_eq!(output.code, 0, "gantry {words}: {}{}", output.out, output.err);
    output.out
}

fn import_base(fixture: &Fixture, release: &str) {
    let archive = forky::minimal(release);
    fixture.nodes.docker(1).ok(&format!("import {} debian:{release}-slim", archive.display()));
}

/// Returns the node of the client.
fn spare(fixture: &Fixture) -> usize {
    fixture.nodes.all().len()
}

fn client_file(fixture: &Fixture) -> String {
    format!(
        "
services:
  client:
    image: client
    command: [sleep, infinity]
    restart: always
    stop_signal: SIGKILL
    deploy: {{placement: {{constraints: [node.hostname == {}]}}}}
    x-gantry: {{addons: {{URL: main}}}}
",
        fixture.nodes.hostname(spare(fixture))
    )
}

/// Runs a command that places members, and keeps them off the spare node.
fn place(fixture: &Fixture, words: &str) {
    let set = |availability: &str| {
        if fixture.is_cluster() {
            let spare = fixture.nodes.hostname(SPARE);
            fixture.nodes.docker(1).ok(&format!("node update --availability {availability} {spare}"));
        }
    };
    set("pause");
    build(fixture, words);
    set("active");
}

/// Creates the add-on `main`, and a client on the spare node.
fn create(fixture: &Fixture, addon: &Addon, flags: &str) {
    import_base(fixture, "trixie");
    place(fixture, &format!("addon create {flags} {} main", addon.kind));
    let image = fixtures::debian(CLIENT_PACKAGES);
    fixture.nodes.docker(1).ok(&format!("import {} client", image.display()));
    fixture.up(&client_file(fixture));
}

/// Runs a script in the client. It is killed if the database does not answer.
fn client(fixture: &Fixture, script: &str, argument: &str) -> Result<String, String> {
    let docker = fixture.nodes.docker(spare(fixture));
    let id = docker.try_run(["ps", "-q", "--filter", "label=com.docker.swarm.service.name=app_client"]).out;
    let output = docker.try_run(["exec", id.trim(), "timeout", "15", "sh", "-ec", script, "sh", argument]);
    wait::that(output.code == 0, output.err).map(|()| output.out)
}

fn stored(fixture: &Fixture, addon: &Addon) -> BTreeSet<String> {
    let text = wait::until("the client reads", RECOVERY_TIMEOUT, || client(fixture, addon.read, ""));
    text.split_whitespace().map(str::to_owned).collect()
}

/// A client that writes continuously, and logs each acknowledged write to a file on the host.
struct Writer<'f> {
    fixture: &'f Fixture,
    addon: &'f Addon,
    /// The number of acknowledged writes that may have been lost.
    forgiven: usize,
}

impl Writer<'_> {
    fn acknowledged(&self) -> Vec<String> {
        let text = std::fs::read_to_string(self.fixture.nodes.path("writer/log")).unwrap_or_default();
        text.lines().map(str::to_owned).collect()
    }

    fn start(&self) {
        let script = self.fixture.write("../writer/write", self.addon.write);
        let (dir, spare) = (script.with_file_name(""), self.fixture.nodes.hostname(spare(self.fixture)));
        // The spare node has received the image by its ID, without the tag.
        let image = self.fixture.nodes.docker(1).ok("image inspect --format {{.Id}} client");
        let create = format!(
            "service create -d --no-resolve-image --name writer --network main_default --stop-signal KILL \
             --restart-delay 1s --secret src=main_url,target=/run/gantry/env/URL --constraint node.hostname=={spare} \
             --mount type=bind,src={},dst=/w {image} sh -c",
            dir.display()
        );
        let body = "while sleep 0.5; do id=$(date +%s%N); \
             if timeout 5 sh -e /w/write $id; then echo $id >> /w/log; else echo $id >> /w/failed; fi; done";
        self.fixture.nodes.docker(1).ok_args(&create.split_whitespace().chain([body]).collect::<Vec<_>>());
    }

    fn await_writes(&self, when: &str) {
        let (before, start) = (self.acknowledged().len(), std::time::Instant::now());
        wait::until(&format!("the client writes {when}"), RECOVERY_TIMEOUT, || {
            wait::that(self.acknowledged().len() >= before + 5, "it does not")
        });
        println!("the client writes {when}, after {:?}", start.elapsed());
    }

    /// Rotates the password, and asserts that no write fails and that the old URL stops working.
    fn rotate(&mut self) {
        // A write that began during an earlier restart may have yet to time out.
        self.await_writes("before a rotation");
        let failed = || std::fs::read_to_string(self.fixture.nodes.path("writer/failed")).unwrap_or_default();
        let (before, old) = (failed(), client(self.fixture, "echo $URL", "").expect("the URL"));
        build(self.fixture, "addon rotate-password main");
        self.await_writes("after a rotation");
        assert_eq!(failed(), before);
        let refused = client(self.fixture, &format!("URL={}; {}", old.trim(), self.addon.write), "old");
        assert!(refused.is_err(), "the old password is still valid");
        let new = client(self.fixture, "echo $URL", "").expect("the URL");
        assert_eq!(new.trim(), self.fixture.gantry().ok("addon url main"));
        self.check("after a rotation", true);
    }

    /// Waits until a fault has made a write fail, or 30 writes have succeeded despite it.
    fn await_effect(&self) {
        let failed = || std::fs::read(self.fixture.nodes.path("writer/failed")).unwrap_or_default().len();
        let before = (failed(), self.acknowledged().len());
        wait::until("the client has tried to write", RECOVERY_TIMEOUT, || {
            wait::that(failed() > before.0 || self.acknowledged().len() >= before.1 + 30, "it has not")
        });
    }

    /// Asserts that the database accepts writes, and has all acknowledged ones.
    fn check(&mut self, when: &str, was_planned: bool) {
        if !self.addon.is_synchronous && !was_planned {
            self.forgiven = self.acknowledged().len();
        }
        self.await_writes(when);
        let (acknowledged, stored) = (self.acknowledged(), stored(self.fixture, self.addon));
        let lost: Vec<&String> =
            acknowledged[self.forgiven..].iter().filter(|id| !stored.contains(*id)).collect();
        assert!(lost.is_empty() && stored.contains(&acknowledged[0]), "{when}, these are lost: {lost:?}");
    }
}

impl Drop for Writer<'_> {
    fn drop(&mut self) {
        for docker in self.fixture.nodes.all().iter().filter(|_| std::thread::panicking()) {
            for name in docker.try_run(["ps", "--all", "--format", "{{.Names}}"]).out.lines() {
                let log = docker.try_run(["logs", "--tail", "40", name]);
                println!("--- {name} ---\n{}{}", log.out, log.err);
            }
        }
    }
}

fn signal_all(fixture: &Fixture, (node, id): &(usize, String), signal: &str) {
    let pids = fixture.nodes.docker(*node).ok(&format!("top {id} -o pid"));
    // A health check may exit in the meantime.
    drop(Command::new("kill").arg(signal).args(pids.lines().skip(1).map(str::trim)).output());
}

fn faults(fixture: &Fixture, addon: &Addon) {
    let (nodes, service) = (&fixture.nodes, format!("main_{}", addon.kind));
    let (db, mut writer) = (Members::new(nodes, &service), Writer { fixture, addon, forgiven: 0 });
    nodes.move_to_disks("12G");
    create(fixture, addon, "--ha --size 512m");
    writer.start();
    writer.check("at first", true);
    writer.rotate();
    // Waits until the database has re-formed, and returns the primary, or else the first member.
    let target = || -> MemberView {
        let all = wait::until("the database has re-formed", RECOVERY_TIMEOUT, || {
            let all = db.await_ready(addon.replicas, RECOVERY_TIMEOUT);
            // A former primary is ready, but has no role, until it notices the failover.
            let has_roles = all.iter().any(|member| !member.role.is_empty());
            wait::that(all.iter().all(|it| it.role.is_empty() != has_roles), format!("{all:#?}"))
                .map(|()| all)
        });
        all.into_iter().min_by_key(|member| member.role != "primary").expect("a member")
    };

    signal_all(fixture, &db.container(target().slot), "-KILL");
    writer.await_writes("after a kill");
    let frozen = db.container(target().slot);
    writer.check("after a kill", false);

    signal_all(fixture, &frozen, "-STOP");
    writer.await_writes("while a member is frozen");
    signal_all(fixture, &frozen, "-CONT");
    let isolated = db.node_of(&target());
    writer.check("after SIGSTOP", false);

    nodes.playground().set_link(isolated, false).expect("cut the link");
    writer.await_writes("during a partition");
    nodes.playground().set_link(isolated, true).expect("restore the link");
    target();
    writer.check("after a partition", false);

    let volume = |member: &MemberView| {
        let (node, name) = (db.node_of(member), format!("main_data-{}", member.slot));
        (node, nodes.cli(node).ok(&format!("volume inspect --format {{{{.Mountpoint}}}} {name}")), name)
    };
    let (node, path, name) = volume(&target());
    // btrfs finds more room after each commit.
    nodes.sh(
        node,
        &format!("for n in 1 2 3; do cat /dev/zero >> {path}/filler || sync -f {path}/filler; done"),
    );
    writer.await_effect();
    nodes.cli(node).ok(&format!("volume resize {name} 1g"));
    writer.await_writes("after a full disk");
    target();
    writer.check("after a full disk", false);

    wait::stdout_within(
        &mut nodes.docker(1).command(["service", "update", "-q", "--force", &service]),
        BUILD_TIMEOUT,
    );
    let replaced = target();
    writer.check("after a rolling update", true);

    let replace =
        format!("member replace --force --to {} {service} {}", nodes.hostname(SPARE), replaced.name);
    wait::stdout_within(&mut nodes.cli(1).command(replace.split(' ')), BUILD_TIMEOUT);
    target();
    writer.check("after a replacement", true);

    nodes.cut_power(&[1, 2, 3, 4]);
    (1..=4).for_each(|number| nodes.boot(number));
    writer.await_writes("after a power loss");
    target();
    writer.check("after a power loss", false);
}

fn restore(fixture: &Fixture, addon: &Addon) {
    let service = format!("main_{}", addon.kind);
    let write =
        |value| wait::until("the client writes", RECOVERY_TIMEOUT, || client(fixture, addon.write, value));
    Destination::new(fixture);
    create(fixture, addon, "--backup");
    write("before");
    fixture.gantry().ok(&format!("backup create {service}"));
    let mut writer = Writer { fixture, addon, forgiven: 0 };
    writer.start();
    writer.check("at first", true);
    writer.rotate();
    writer.rotate();
    fixture.gantry().ok("service rm writer");
    fixture.gantry().ok(&format!("backup verify {service}"));
    fixture.gantry().ok(&format!("backup restore --force {service}"));
    write("restored");
    assert_eq!(Vec::from_iter(stored(fixture, addon)), ["before", "restored"]);
    let url = client(fixture, "echo $URL", "").expect("the URL");
    assert!(!fixture.gantry().ok("service inspect app_client").contains(url.trim()));
}

fn rabbitmq_without_log(fixture: &Fixture) {
    let write =
        |value| wait::until("the client writes", RECOVERY_TIMEOUT, || client(fixture, RABBITMQ.write, value));
    create(fixture, &RABBITMQ, "");
    write("before");
    let stop = "rabbitmqctl eval 'ok = supervisor:terminate_child(ra_systems_sup, quorum_queues).'";
    // The restart also finds the file that RabbitMQ does not sync, as after a power cut.
    Members::new(&fixture.nodes, "main_rabbitmq")
        .sh(1, &format!("truncate -c -s 0 /data/*-feature_flags; {stop}"));
    write("after");
    assert_eq!(Vec::from_iter(stored(fixture, &RABBITMQ)), ["after", "before"]);
}

fn valkey_members(fixture: &Fixture) {
    let db = Members::new(&fixture.nodes, "main_valkey");
    let mut writer = Writer { fixture, addon: &VALKEY, forgiven: 0 };
    create(fixture, &VALKEY, "");
    writer.start();
    writer.check("at first", true);
    let config = client(fixture, "redis-cli --no-auth-warning -u $URL config get primaryauth", "");
    assert!(config.expect("an answer").starts_with("NOPERM"));
    for setting in ["no_such_setting=1", "port=7000"] {
        let refused = try_build(fixture, &format!("addon update main --set settings={setting}"));
        assert!(refused.code == 1 && refused.err.contains("check |"), "{refused:?}");
    }
    place(fixture, "addon update --ha main --set settings=maxmemory=100mb");
    let primary =
        db.await_ready(2, RECOVERY_TIMEOUT).into_iter().find(|it| it.role == "primary").expect("a primary");

    // A replica that cannot log in falls behind.
    let replica = 3 - primary.slot;
    db.sh(replica, "member connect config set primaryauth wrong; member connect client kill type master");
    super::await_alert(&fixture.nodes, "ReplicaLagging", true);
    db.await_ready(1, RECOVERY_TIMEOUT);
    db.sh(replica, "member connect config set primaryauth $INTERNAL_PASSWORD");
    db.await_ready(2, RECOVERY_TIMEOUT);
    writer.check("with a replica", true);

    let container = db.container(primary.slot);
    db.sh(primary.slot, "rm -r /data/*");
    signal_all(fixture, &container, "-KILL");
    writer.await_writes("after the primary has lost its data");
    db.await_ready(2, RECOVERY_TIMEOUT);
    writer.check("after the primary has lost its data", false);
}

/// Builds the image `main-valkey`.
fn build_valkey(fixture: &Fixture) {
    import_base(fixture, "trixie");
    let install = "apt-get update && apt-get install --yes --no-install-recommends valkey-server";
    fixture.write("../main/Dockerfile", &format!("FROM debian:trixie-slim\nRUN {install}\nWORKDIR /data\n"));
    build(fixture, "build --tag main-valkey main");
}

fn valkey_cluster(fixture: &Fixture) {
    const FILE: &str = r#"
services:
  ring:
    image: main-valkey
    command: valkey-server --cluster-enabled yes --appendonly yes --protected-mode no
    volumes: [data:/data]
    deploy: {replicas: 3}
    healthcheck: {test: valkey-cli ping, interval: 500ms}
    x-gantry:
      stateful:
        after-bootstrap: valkey-cli --cluster create ring-1:6379 ring-2:6379 ring-3:6379 --cluster-yes
volumes: {data: {}}
"#;
    let ring = Members::new(&fixture.nodes, "app_ring");
    let await_cluster = || {
        wait::until("the cluster works", WAIT_TIMEOUT * 2, || {
            let info = [1, 2, 3].map(|slot| ring.try_sh(slot, "valkey-cli cluster info").out);
            wait::that(info.iter().all(|it| it.contains("cluster_state:ok")), info.concat())
        });
    };
    build_valkey(fixture);
    fixture.up(FILE);
    await_cluster();
    ring.sh(1, "for key in a b c; do valkey-cli -c set $key $key; done");
    fixture.done(&["stop"]);
    fixture.done(&["start"]);
    await_cluster();
    assert_eq!(ring.sh(2, "for key in a b c; do valkey-cli -c get $key; done"), "a\nb\nc");
}

fn two_clusters(fixture: &Fixture) {
    const FILE: &str = r#"
services:
  ring:
    image: main-valkey
    command: sh -c 'exec valkey-server --cluster-enabled yes --protected-mode no --cluster-announce-ip $$GANTRY_NODE_ADDRESS'
    ports: [{target: 6379, published: 6379, mode: host}, {target: 16379, published: 16379, mode: host}]
    volumes: [data:/data]
    healthcheck: {test: valkey-cli ping, interval: 500ms}
    x-gantry:
      stateful: STATEFUL
volumes: {data: {}}
"#;
    let nodes = &fixture.nodes;
    build_valkey(fixture);
    let archive = nodes.path("image.tar");
    nodes.docker(1).ok(&format!("save --output {} main-valkey", archive.display()));
    nodes.docker(SPARE).ok(&format!("load --input {}", archive.display()));
    nodes.docker(SPARE).ok("swarm leave --force");
    nodes.docker(1).ok(&format!("node rm --force {}", nodes.hostname(SPARE)));
    nodes.docker(SPARE).ok(&format!("swarm init --advertise-addr {}", nodes.address(SPARE)));

    fixture.up(&FILE.replace("STATEFUL", "{after-bootstrap: valkey-cli cluster addslotsrange 0 16383}"));
    let first = Members::new(nodes, "app_ring");
    let seeds = nodes.cli(1).ok("member seeds app_ring");
    let file = fixture.write("second.yaml", &FILE.replace("STATEFUL", &format!("{{seeds: '{seeds}'}}")));
    nodes.cli(SPARE).ok(&format!("compose -p app -f {} up", file.display()));
    let second = Members { manager: SPARE, ..first };
    second.sh(1, "test $GANTRY_START_REASON = join; valkey-cli cluster meet $GANTRY_SEEDS 6379");
    wait::until("the second cluster's member finds the key's owner", WAIT_TIMEOUT, || {
        let answer = second.try_sh(1, "valkey-cli -c set key value").out;
        wait::that(answer.trim() == "OK", answer)
    });
    assert_eq!(first.sh(1, "valkey-cli get key"), "value");
}
