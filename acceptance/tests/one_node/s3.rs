//! S3-backed registries with the Docker CLI, and backups in S3.

use acceptance::docker::{CommandOutput, answer};
use acceptance::nodes::{IMAGE, Nodes, gantry};
use acceptance::object_store::{ObjectStore, SECRET, Transport};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, wait};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("s3_holds_a_registry_with_a_replica_and_a_cache", s3_holds_a_registry_with_a_replica_and_a_cache)
        .requires(fixtures::micromamba),
    full("s3_holds_a_backup_behind_a_private_ca", s3_holds_a_backup_behind_a_private_ca)
        .requires(fixtures::micromamba),
];

const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

fn on_node(nodes: &Nodes, mut command: Command) -> CommandOutput {
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    answer(wait::finish(&mut nodes.spawn_on(1, command)).expect("wait for a command"))
}

fn s3_holds_a_registry_with_a_replica_and_a_cache(nodes: &Nodes) {
    let (store, docker) = (ObjectStore::start(nodes, Transport::Plain), nodes.docker(1));
    let storage = "--storage=s3://tests/images?part-size=5m";
    let origin = store.registry(nodes, 5601, &[storage, "--replicate-to=127.0.0.1:5602"]);
    // Make the layer large enough for a multipart upload.
    docker.ok(&format!("run --name large {IMAGE} dd if=/dev/urandom of=/noise bs=1M count=6"));
    docker.ok("commit large 127.0.0.1:5601/team/app:1");
    docker.ok("rm large");
    docker.ok("push 127.0.0.1:5601/team/app:1");
    docker.ok("rmi 127.0.0.1:5601/team/app:1");
    let runs_from = |port: u16| {
        let name = format!("127.0.0.1:{port}/team/app:1");
        wait::until("the image is pulled", WAIT_TIMEOUT, || {
            let pulled = docker.try_run(["pull", &name]);
            wait::that(pulled.code == 0, pulled.err)
        });
        assert_eq!(docker.ok(&format!("run --rm {name} stat -c %s /noise")), "6291456");
        docker.ok(&format!("rmi {name}"));
    };
    let second = on_node(nodes, store.registry_command(5604, &[storage]));
    assert!(second.code == 1 && second.err.contains("writes to this storage"), "{}", second.err);

    // Kill the origin before its replica has ever run.
    drop(origin);
    let origin = store.registry(nodes, 5601, &[storage, "--replicate-to=127.0.0.1:5602"]);
    let _replica = store.registry(nodes, 5602, &[]);
    let _cache = store.registry(
        nodes,
        5603,
        &["--storage=s3://tests/cache", "--cache-of=127.0.0.1:5601", "--no-redirect"],
    );
    [5601, 5603, 5602].into_iter().for_each(runs_from);
    drop(origin);
    runs_from(5603);

    let mut collect = Command::new(gantry());
    store.set_env(collect.args(["registry", "gc", "--data"]).arg(store.path("registry-5601")));
    let collected = on_node(nodes, collect);
    assert!(collected.out.starts_with("Removed 0 manifest(s), 0 blob(s)"), "{collected:?}");
    // Garbage collection must have released the lease.
    let _next = store.registry(nodes, 5604, &[storage]);
    runs_from(5604);
    assert!(!std::fs::read_to_string(store.path("registry-5601.log")).expect("a log").contains(SECRET));
}

fn s3_holds_a_backup_behind_a_private_ca(nodes: &Nodes) {
    let store = ObjectStore::start(nodes, Transport::Tls);
    let run = |line: &str, variables: &[(&str, &str)]| {
        let mut command = nodes.cli(1).command(line.split(' '));
        store.set_env(&mut command);
        command.envs(variables.iter().copied());
        on_node(nodes, command)
    };
    nodes.docker(1).ok(&format!("swarm init --advertise-addr {}", nodes.address(1)));
    let backup = "swarm backup s3://tests/swarm/ä+1=2";
    for (variable, cause) in
        [(("AWS_CA_BUNDLE", ""), "private CA"), (("AWS_SECRET_ACCESS_KEY", "falsch"), "403")]
    {
        let refused = run(backup, &[variable]);
        assert!(
            refused.code == 1 && refused.err.contains(cause) && !refused.err.contains("falsch"),
            "{refused:?}"
        );
    }
    for line in [backup, "swarm restore --force s3://tests/swarm/ä+1=2"] {
        let answer = run(line, &[]);
        assert_eq!(answer.code, 0, "{answer:?}");
    }
}
