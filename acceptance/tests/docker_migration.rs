//! Tests of `gantry migrate` against real Docker daemons: Debian 12's, and 28.5.2 with both image stores.
//! Each test gets its own machine.

mod faults;
pub mod machine;
mod server;
mod swarm;

use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;
use machine::{Kind, Machine};
use serde_json::Value;
use server::Server;

const CASES: &[Case<()>] = &[
    full("a server leaves Debian's Docker, goes back, and leaves for good", |()| {
        there_and_back(Kind::Debian)
    }),
    full("a server leaves the containerd store, goes back, and leaves for good", |()| {
        there_and_back(Kind::Containerd)
    }),
    full("a stopped Docker is read from its classic store", |()| stopped(Kind::Classic)),
    full("a stopped Docker is read from its containerd store", |()| stopped(Kind::Containerd)),
    case("containers keep their settings, files, logs and ties", settings),
    full("layers that only Docker can read come through its API", hidden_layers),
    full("a swarm's services move with their networks, configs and secrets", swarm::services),
    full("what can't be taken over is said before anything changes", faults::obstacles),
    full("a container that fails under Gantry sends everything back", faults::failure),
    full("after a kill at any step either Docker works or Gantry does", faults::kills),
];

fn there_and_back(kind: Kind) {
    let machine = Machine::new(kind);
    let server = Server::set_up(&machine);
    let before = machine.fingerprint();
    let plan = machine.migrate("--dry-run");
    for expected in ["servers:1", "shared, not copied", "10.77.0.0/24", "(Compose project shop)", "DOWNTIME"]
    {
        assert!(plan.contains(expected), "{expected} is missing in {plan}");
    }
    assert_eq!(
        (machine.fingerprint(), machine.gantry().ok("images -q")),
        (before, String::new()),
        "a dry run changes nothing"
    );

    machine.migrate("--yes");
    server.works_under("gantry", &["docker"]);
    machine.docker_is_kept_from_starting();
    server.write("gantry");

    server.renew_project();
    machine.gantry().ok("migrate --back --yes --force");
    server.works_under("docker", &["docker", "gantry"]);
    machine.gantry_is_empty();

    machine.migrate("--yes");
    machine.gantry().ok("migrate --finish --yes");
    let left: Vec<String> =
        ["containers", "image", "overlay2", "containerd", "volumes/pgdata"].map(str::to_owned).into();
    assert_eq!(left.iter().find(|name| machine.root().join(name).exists()), None);
    server.write("finished");
    machine.remove_dockers_dir();
    machine.gantry().ok("restart pg");
    server.works_under("gantry", &["docker", "gantry", "finished"]);
    assert!(machine.gantry().fails("migrate --back --yes").err.contains("was finished"));
}

fn stopped(kind: Kind) {
    let machine = Machine::new(kind);
    let server = Server::set_up(&machine);
    machine.docker().ok("run -d --name halted --restart unless-stopped --stop-timeout 0 servers:1");
    machine.docker().ok("stop halted");
    machine.stop_docker();
    let before = machine.records();
    let told = machine.gantry().ok(&format!(
        "migrate docker --yes --from {} --data-root {}",
        machine.docker().socket().display(),
        machine.root().display()
    ));
    assert!(told.contains("the stopped Docker"), "{told}");
    server.works_under("gantry", &["docker"]);
    assert_eq!(machine.gantry().inspect("halted")["State"]["Status"], "exited");
    assert_eq!(machine.records(), before, "Docker's records are untouched");
    machine.gantry().ok("migrate --back --yes");
    machine.start_docker();
    server.works_under("docker", &["docker"]);
}

/// Extracts the requested configuration, treating null, zero and empty values as equal.
fn asked(inspected: &Value) -> Value {
    fn essence(value: &Value) -> Option<Value> {
        match value {
            Value::Object(map) => {
                let kept: serde_json::Map<_, _> =
                    map.iter().filter_map(|(key, value)| Some((key.clone(), essence(value)?))).collect();
                (!kept.is_empty()).then_some(kept.into())
            }
            Value::Array(list) => list
                .iter()
                .any(|value| essence(value).is_some())
                .then(|| list.iter().filter_map(essence).collect()),
            other => {
                (![Value::Null, false.into(), 0.into(), "".into()].contains(other)).then(|| other.clone())
            }
        }
    }
    let mut mounts: Vec<String> = inspected["Mounts"]
        .as_array()
        .into_iter()
        .flatten()
        .map(|mount| format!("{} {} {}", mount["Destination"], mount["Name"], mount["RW"]))
        .collect();
    mounts.sort();
    let parts = ["Id", "Created", "Config", "HostConfig"].map(|key| (key.to_owned(), inspected[key].clone()));
    let status = [
        ("Status".to_owned(), inspected["State"]["Status"].clone()),
        ("Exit".to_owned(), inspected["State"]["ExitCode"].clone()),
    ];
    essence(
        &parts
            .into_iter()
            .chain(status)
            .chain([("Mounts".to_owned(), mounts.into())])
            .collect::<serde_json::Map<_, _>>()
            .into(),
    )
    .unwrap_or_default()
}

fn settings((): &()) {
    let machine = Machine::new(Kind::Classic);
    let docker = machine.docker();
    machine.import_sample();
    docker.ok("network create --ipv6 --subnet fd00:77::/64 --label a=b six");
    docker.ok("network create --internal --subnet 10.78.0.0/24 inner");
    // Add a route like one that a VPN would create.
    wait::stdout(machine.inside("ip").args(["route", "add", "blackhole", "10.78.0.0/15"]));
    docker.ok("volume create --opt type=tmpfs --opt device=tmpfs --label c=d memory");
    let run = |flags: &str, script: &str| {
        let words: Vec<&str> = "run -d --stop-timeout 0"
            .split(' ')
            .chain(flags.split(' '))
            .chain(["sample:1", "sh", "-c", script])
            .collect();
        docker.ok_args(&words)
    };
    run(
        "--name rich --network six --network-alias other --mac-address 02:00:00:00:77:01 -e A=1 -w /var -u 1000:50 --group-add audio \
         -h box --dns-search example.org --add-host far:192.0.2.1 --cap-drop NET_RAW --cap-add SYS_PTRACE -m 64m --cpu-shares 512 --pids-limit 99 \
         --ulimit nofile=512:1024 --shm-size 8m --sysctl net.ipv4.ip_default_ttl=33 --tmpfs /run --read-only --security-opt no-new-privileges \
         -v memory:/memory -v /etc/hostname:/name:ro -p 127.0.0.1:8099:80 --restart on-failure:3 -l e=f --log-opt max-size=1m --stop-signal KILL",
        "sleep 1000",
    );
    docker.ok("network connect inner rich");
    docker.ok("network connect bridge rich");
    run("--name files -v /anonymous --mount type=volume,dst=/mounted", "echo said; sleep 1000");
    docker.ok_args(&[
        "exec",
        "files",
        "sh",
        "-c",
        "echo new >/new; rm /etc/group; rm -r /var; mkdir /var; echo kept >/anonymous/file; echo mine >/bin/.wh.ls; ln /new /same; dd if=/new of=/holes bs=1M seek=300",
    ]);
    run(
        "--name local --log-driver local --link files:friend --volumes-from files:ro",
        "echo said >&2; sleep 1000",
    );
    run("--name sidecar --network container:files --pid container:files", "sleep 1000");
    run("--name frozen", "sleep 1000");
    docker.ok("pause frozen");
    run("--name ended", "exit 7");
    docker.ok("wait ended");
    docker.ok("create --name unborn sample:1 true");
    run("--name giver -v /given", "echo given >/given/file");
    docker.ok("wait giver");
    run("--name heir --volumes-from giver", "sleep 1000");
    docker.ok("rm giver");
    let names = ["rich", "files", "local", "sidecar", "frozen", "ended", "unborn"];
    let before = names.map(|name| asked(&docker.inspect(name)));
    let places = "inspect --format {{range.NetworkSettings.Networks}}{{.IPAddress}},{{.GlobalIPv6Address}};{{end}} rich files local";
    let addresses = docker.ok(places);
    let gateway = || {
        docker
            .ok("exec rich ip route")
            .lines()
            .find_map(|line| Some(line.strip_prefix("default via ")?.split(' ').next()?.to_owned()))
    };
    let route = gateway();

    machine.migrate("--yes");
    for (name, before) in names.iter().zip(before) {
        // Use the API version of Docker 20.10. Version 1.52 removed `Config.MacAddress`.
        let mut after = asked(&docker.with("DOCKER_API_VERSION", "1.41").inspect(name));
        if *name == "frozen" || after["Status"] == "running" {
            after.as_object_mut().map(|all| all.remove("Exit"));
        }
        assert_eq!(after, before, "{name}");
    }
    assert_eq!(docker.ok(places), addresses);
    assert_eq!(
        docker.inspect("rich")["NetworkSettings"]["Networks"]["six"]["MacAddress"],
        "02:00:00:00:77:01"
    );
    assert_eq!(docker.ok("exec files cat /new /anonymous/file"), "new\nkept");
    assert_eq!(docker.ok("exec files ls /var"), "");
    docker.fails("exec files cat /etc/group");
    assert_eq!(docker.ok("exec files cat /bin/.wh.ls"), "mine");
    assert_eq!(docker.ok("exec files stat -c %h,%b /same /holes"), "2,8\n1,8");
    assert_eq!(gateway(), route);
    assert_eq!(docker.ok("exec local cat /anonymous/file"), "kept");
    assert!(docker.ok("exec local cat /etc/hosts").contains("friend"));
    assert_eq!(docker.ok("exec heir cat /given/file"), "given");
    machine.until("both runs are in the logs", || {
        let logs = (docker.ok("logs files"), docker.try_run(["logs", "local"]).err);
        acceptance::wait::that(
            logs == ("said\nsaid".to_owned(), "said\nsaid\n".to_owned()),
            format!("{logs:?}"),
        )
    });
    assert_eq!(docker.ok("volume inspect --format {{.Labels.c}},{{.Options.type}} memory"), "d,tmpfs");

    // Simulate a reboot, which removes the socket symlink.
    machine.nodes.kill_daemon(1);
    std::fs::remove_file(docker.socket()).expect("the link");
    machine.nodes.start_daemon(1);
    docker.ok("run -d --name newcomer --stop-timeout 0 --network six sample:1");
    assert!(machine.gantry().fails("migrate --back --yes").err.contains("container newcomer"));
    docker.ok("rm -fv files");
    // Simulate a reboot during rollback, where a container that bind-mounts the socket creates a directory in
    // its place.
    let dir = || std::fs::remove_file(docker.socket()).and_then(|()| std::fs::create_dir(docker.socket()));
    docker.ok("rm -f rich");
    docker.ok("volume rm memory");
    docker.ok("run --rm -v memory:/new sample:1 touch /new/file");
    dir().expect("a folder");
    machine.gantry().ok("migrate --back --yes --force");
    assert_eq!(machine.gantry().ok("run --rm -v memory:/new sample:1 ls /new"), "file", "new data stay");
    machine.gantry().ok("volume rm memory");
    machine.gantry_is_empty();
    assert_eq!(docker.ok("exec files cat /anonymous/file"), "kept", "Docker's data are untouched");
    assert_eq!(docker.inspect("frozen")["State"]["Status"], "paused");
}

fn hidden_layers((): &()) {
    let machine = Machine::new(Kind::Vfs);
    machine.import_sample();
    machine.docker().ok("run -d --name web --stop-timeout 0 -p 8080:80 sample:1");
    let id = machine.docker().ok("images -q --no-trunc sample:1");
    assert!(machine.migrate("--yes").contains("outside volumes will not be migrated"));
    assert_eq!(machine.gantry().ok("images -q --no-trunc sample:1"), id);
    machine.answers("http://NODE1:8080/");
    // Debian's Docker CLI keeps working with both builders.
    let dir = machine.nodes.path("context");
    std::fs::create_dir(&dir)
        .and_then(|()| std::fs::write(dir.join("Dockerfile"), "FROM sample:1\nRUN touch /made"))
        .expect("a context");
    for buildkit in ["0", "1"] {
        let mut build = machine.docker().by("/usr/bin/docker".into()).command([
            "build",
            "-t",
            &format!("made:{buildkit}"),
        ]);
        wait::stdout(build.env("DOCKER_BUILDKIT", buildkit).arg(&dir));
        machine.docker().ok(&format!("run made:{buildkit} ls /made"));
    }
    let used = machine.docker().by("/usr/bin/docker".into()).ok("system df");
    assert!(!used.contains(" -"), "{used}");
}

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("docker_migration", || (), &[CASES]);
}
