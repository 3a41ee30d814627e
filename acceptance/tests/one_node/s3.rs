//! S3-backed registries with the Docker CLI, and the restore of volume archives.

use acceptance::docker::{CommandOutput, answer};
use acceptance::nodes::{IMAGE, Nodes, gantry};
use acceptance::object_store::{ObjectStore, SECRET, Transport};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, volume_archive, wait};
use rustix::fs::{XattrFlags, setxattr};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("s3_holds_a_registry_with_a_replica_and_a_cache", s3_holds_a_registry_with_a_replica_and_a_cache)
        .requires(fixtures::micromamba),
    full("s3_holds_the_backup_of_a_volume", s3_holds_the_backup_of_a_volume).requires(fixtures::micromamba),
    case("a_backup_keeps_owners_modes_and_attributes", a_backup_keeps_owners_modes_and_attributes),
    full(
        "a_damaged_or_interrupted_backup_restores_nothing",
        a_damaged_or_interrupted_backup_restores_nothing,
    ),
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

/// Runs a script with a volume as its working directory.
fn within(nodes: &Nodes, volume: &str, script: &str) -> String {
    nodes.docker(1).ok_args(&[
        "run",
        "--rm",
        "-v",
        &format!("{volume}:/v"),
        "-w",
        "/v",
        IMAGE,
        "sh",
        "-ec",
        script,
    ])
}

fn dir_of(nodes: &Nodes, volume: &str) -> PathBuf {
    nodes.docker(1).ok(&format!("volume inspect -f {{{{.Mountpoint}}}} {volume}")).into()
}

fn s3_holds_the_backup_of_a_volume(nodes: &Nodes) {
    let store = ObjectStore::start(nodes, Transport::Tls);
    let run = |line: &str, variables: &[(&str, &str)]| {
        let mut command = nodes.cli(1).command(line.split(' '));
        store.set_env(&mut command);
        command.envs(variables.iter().copied());
        on_node(nodes, command)
    };
    let sum = within(nodes, "source", "dd if=/dev/urandom of=noise bs=1M count=11 2>/dev/null; md5sum noise");
    let file = nodes.path("source.tar.zst");
    std::fs::write(&file, volume_archive::pack(&dir_of(nodes, "source"))).expect("write the archive");
    let saved = on_node(nodes, store.upload_command(&file, "volumes/%C3%A4%2B1%3D2.tar.zst"));
    assert_eq!((saved.code, saved.err.as_str()), (0, ""));
    let restore = "volume restore copy s3://tests/volumes/ä+1=2.tar.zst";
    for (variable, cause) in
        [(("AWS_CA_BUNDLE", ""), "private CA"), (("AWS_SECRET_ACCESS_KEY", "falsch"), "403")]
    {
        let refused = run(restore, &[variable]);
        assert!(
            refused.code == 1 && refused.err.contains(cause) && !refused.err.contains("falsch"),
            "{refused:?}"
        );
    }
    let missing = run("volume restore copy s3://tests/none", &[]).err;
    assert!(missing.contains("backup s3://tests/none not found"), "{missing}");
    assert_eq!(run(restore, &[]).out.trim(), "copy");
    assert_eq!(within(nodes, "copy", "md5sum noise"), sum);
}

fn a_backup_keeps_owners_modes_and_attributes(nodes: &Nodes) {
    let (docker, cli, file) = (nodes.docker(1), nodes.cli(1), nodes.path("kept.tar.zst"));
    assert_eq!(cli.with_input("volume restore released -", volume_archive::RELEASED).code, 0);
    assert_eq!(within(nodes, "released", "cat file"), "content");
    let make = "mkdir -p a/empty; echo text > a/file; ln a/file second; ln -s /nowhere link; mkfifo pipe; touch .wh.name; \
        chown 70:71 . a/file; chown -h 5:6 link; chmod 4750 a/file; chmod 2700 .; touch -d '2020-02-02 02:02:02' a/file a";
    within(nodes, "source", make);
    for path in ["", "a/file"] {
        setxattr(dir_of(nodes, "source").join(path), "user.colour", b"green", XattrFlags::empty())
            .expect("set");
    }
    let show = "find . | sort | xargs stat -c '%N %F %a %u %g %h %Y'; cat second";
    let piped = volume_archive::pack(&dir_of(nodes, "source"));
    std::fs::write(&file, &piped).expect("write the archive");
    let file = file.display();
    assert_eq!(cli.ok(&format!("volume restore copy {file}")), "copy");
    assert_eq!(within(nodes, "copy", show), within(nodes, "source", show));
    assert_eq!(docker.inspect("copy")["Labels"]["a"], "b");
    for path in ["", "a/file"] {
        let attribute = gantry_linux::root::Root::open(dir_of(nodes, "copy")).expect("open");
        let attribute = attribute.get_xattr(path, gantry_linux::root::Links::Keep, "user.colour".as_ref());
        assert_eq!(attribute.expect("read").as_deref(), Some(&b"green"[..]), "{path}");
    }

    within(nodes, "copy", "echo later > later");
    assert!(
        cli.fails(&format!("volume restore copy {file}"))
            .err
            .contains("contents with the backup, use --force")
    );
    docker.ok(&format!("run -d --name user -v copy:/v {IMAGE}"));
    assert!(cli.fails(&format!("volume restore -f copy {file}")).err.contains("it is in use"));
    docker.ok("rm -f user");
    assert_eq!(cli.with_input("volume restore --force copy -", &piped).code, 0);
    assert_eq!(within(nodes, "copy", show), within(nodes, "source", show));
    assert!(cli.fails(&format!("volume restore ../out {file}")).err.contains("../out"));
}

fn a_damaged_or_interrupted_backup_restores_nothing(nodes: &Nodes) {
    let (docker, cli) = (nodes.docker(1), nodes.cli(1));
    within(nodes, "source", "echo first > first; dd if=/dev/urandom of=noise bs=1M count=2");
    within(nodes, "former", "echo former > former");
    let backup = volume_archive::pack(&dir_of(nodes, "source"));
    let leaving = dir_of(nodes, "former").ancestors().nth(3).expect("the data folder").join("leaving");
    let staged = |name: &str| -> usize {
        let stages = leaving.read_dir().expect("list").flatten();
        stages.filter(|stage| stage.path().join(Path::new(name)).exists()).count()
    };
    let nothing_has_changed = || {
        wait::until("nothing is left", WAIT_TIMEOUT, || wait::that(staged("") == 0, "files of a restore"));
        assert_eq!(within(nodes, "former", "ls -A"), "former");
        docker.fails("volume inspect new");
    };
    let mut changed = backup.clone();
    changed[backup.len() / 2] ^= 1;
    for wrong in [&changed[..], &backup[..backup.len() - 1], b"", b"something else"] {
        for target in ["new", "--force former"] {
            let refused = cli.with_input(&format!("volume restore {target} -"), wrong);
            assert!(
                refused.code == 1 && refused.err.contains("the backup is damaged or incomplete"),
                "{refused:?}"
            );
        }
    }
    nothing_has_changed();

    let begin = |target: &str| {
        let mut client = cli.spawn(&format!("volume restore {target} -"));
        client.stdin.as_mut().expect("a pipe").write_all(&backup[..backup.len() / 2]).expect("write");
        wait::until("a file is unpacked", WAIT_TIMEOUT, || wait::that(staged("_data/first") == 1, "none"));
        client
    };
    let mut client = begin("--force former");
    client.kill().and_then(|()| client.wait()).expect("kill the client");
    nothing_has_changed();
    let mut client = begin("new");
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    drop(client.stdin.take());
    assert!(!wait::finish(&mut client).expect("wait").status.success());
    nothing_has_changed();
}
