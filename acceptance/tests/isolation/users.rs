//! User namespaces: container root is unprivileged on the host, and file ownership looks unchanged.

use crate::isolation::{await_text, refuses};
use acceptance::machine::{HOST, Machine, Owner, ROUTER_ADDRESS};
use acceptance::sandbox::finish;
use acceptance::suite::{Case, case, full};

pub const CASES: &[Case<()>] = &[
    case("a remapped root is a stranger on the host and master of its own network", remapped),
    full("files keep their owners in a remapped daemon", remapped_owners),
    full("remapped tasks read their secrets", secrets),
    full("a private user namespace has ids of its own", private),
    full("isolation that this host lacks is refused", lacking),
];

/// Prints the groups allowed to use unprivileged ping. BusyBox cannot test it directly, because its ping
/// needs a capability.
pub const PRINT_PING_GROUPS: &str = "echo $(cat /proc/sys/net/ipv4/ping_group_range) > /dev/stdout";
const REMAP: &str = "--userns-remap tenant";

fn remapped((): &()) {
    let mut machine = Machine::up(Owner::Root, REMAP);
    let docker = machine.docker.clone();
    assert!(docker.ok("info").contains("userns"));
    docker.ok("network create net");
    docker
        .ok("run -d --name web --network net -p 8080:80 --cap-add NET_ADMIN --ipc shareable --init sample:1");
    let pid = docker.inspect("web")["State"]["Pid"].to_string();
    assert_eq!(machine.sh(&format!("stat -c %u:%g /proc/{pid}")), "200000:300000");
    let script = "ip address add 10.9.9.9/32 dev eth0; echo $(id -u) /sys/class/net/* > /dev/stdout";
    assert_eq!(machine.exec("web", script), "0 /sys/class/net/eth0 /sys/class/net/lo");
    await_text("host=", || machine.try_sh("bin/sample-server get http://127.0.0.1:8080/").out);
    let client = format!("ping -c1 {ROUTER_ADDRESS} > /dev/stderr; wget -qO- web/health");
    assert_eq!(machine.run("--network net", &client), "ok");
    assert_eq!(machine.run("--user 1000", PRINT_PING_GROUPS), "0 65535");
    assert_eq!(machine.run("--network container:web", "wget -qO- 10.9.9.9/health"), "ok");
    assert_eq!(machine.run("--pid container:web --ipc container:web", "ps | grep -c '[s]ample-server'"), "2");
    assert_eq!(machine.run("-t --device /dev/zero:/dev/mine", "head -c3 /dev/mine | wc -c"), "3");

    machine.sh("mkdir kept; echo secret > kept/file; chmod 600 kept/file");
    let bind = format!("-v {}:/kept", machine.path("kept").display());
    refuses(&docker, &format!("run --rm {bind} sample:1 cat /kept/file"), "Permission denied");
    assert_eq!(machine.run(&format!("{bind} --userns host"), "cat /kept/file"), "secret");
    machine.run(&format!("-v {}:/new", machine.path("new").display()), "touch /new/file");
    for flag in ["--privileged", "--network host", "--pid host"] {
        refuses(&docker, &format!("run --rm {flag} sample:1 true"), "incompatible with user namespaces");
    }
    shares_ipc(&machine);
    refuses(
        &machine.cli(),
        "run --rm --userns private --pid container:web sample:1 true",
        "the daemon-wide ID mapping",
    );
    refuses(&docker, "run --rm --user 100000 sample:1 true", "only maps IDs 0 to 65535");
    machine.write("app/Dockerfile", "FROM sample:1\nRUN true\n");
    let built = machine
        .try_sh(&format!("bin/gantry -H unix://{} build --network host app", docker.socket().display()));
    assert!(built.code != 0 && built.err.contains("For a build, remove the conflicting option"), "{built:?}");
    machine.stop("KILL");
    machine.start();
    assert_eq!(machine.exec("web", "awk '{print $2}' /proc/self/uid_map"), "200000");
}

/// `--ipc host` works even though the container cannot mount the host's message queues.
pub fn shares_ipc(machine: &Machine) {
    let show = "readlink /proc/self/ns/ipc";
    assert_eq!(machine.run("--ipc host", show), machine.sh(show));
}

fn remapped_owners((): &()) {
    let machine = Machine::up(Owner::Root, REMAP);
    owners(&machine);
    let volume = machine.docker.ok("volume inspect -f {{.Mountpoint}} data");
    assert_eq!(
        machine.sh(&format!("stat -c %u:%g {volume}/file")),
        "70:29",
        "on the disk nothing is shifted"
    );
    assert_eq!(machine.run("--userns host -v data:/data", "stat -c %u:%g /data/file"), "70:29");
}

const DOCKERFILE: &str = "FROM sample:1 AS first
RUN mkdir /made && echo 1 > /made/file && chmod 600 /made/file && chown 70:29 /made/file
FROM sample:1
COPY --chown=1:10 file /copied
RUN --mount=from=first,target=/first --mount=type=cache,target=/cache --mount=target=/context,rw \\
    touch /cache/x /context/x && echo $(stat -c %u:%g /first/made/file /cache/x /context/file) > /seen
RUN rm -r /var && mkdir /var
";

/// Volumes, cp, commit, save and build preserve file ownership under any ID mapping.
pub fn owners(machine: &Machine) {
    let docker = &machine.docker;
    let owner = |paths: &str| format!("echo $(stat -c %u:%g {paths})");
    docker.ok("run -d --name box -v data:/data sample:1");
    machine.exec(
        "box",
        "touch /data/file /file; chown 70:29 /data/file /file; echo >> /etc/hosts; rm -r /var; mkdir /var",
    );
    assert_eq!(machine.exec("box", &owner("/ /bin/busybox /etc/hosts /data")), "0:0 0:0 0:0 0:0");
    let file = machine.write("context/file", "x");
    for step in ["start", "stop"] {
        docker.ok(&format!("{step} box"));
        docker.ok(&format!("cp {file} box:/{step}"));
        docker.ok(&format!("cp {file} box:/data/{step}"));
        let archive = machine.path("out.tar");
        std::fs::write(&archive, docker.ok("cp box:/file -")).unwrap();
        assert!(machine.sh("tar --numeric-owner -tvf out.tar").contains(" 70/29 "), "after {step}");
    }
    docker.ok("start box");
    assert_eq!(machine.exec("box", &owner("/start /stop /data/start /data/stop")), "0:0 0:0 0:0 0:0");
    docker.ok("commit box kept:1");
    let archive = machine.path("kept.tar").display().to_string();
    for line in [&format!("save -o {archive} kept:1"), "rmi kept:1", &format!("load -i {archive}")] {
        docker.ok(line);
    }
    let run = |image, script: &str| docker.ok_args(&["run", "--rm", image, "sh", "-ec", script]);
    assert_eq!(run("kept:1", &format!("ls /var; {}", owner("/file /start"))), "70:29 0:0");
    machine.write("context/Dockerfile", DOCKERFILE);
    machine.sh(&format!("bin/gantry -H unix://{} build -t built:1 context", docker.socket().display()));
    assert_eq!(
        run("built:1", &format!("ls /var; cat /seen; {}", owner("/copied /seen"))),
        "70:29 0:0 0:0\n1:10 0:0"
    );
}

fn secrets((): &()) {
    let machine = Machine::up(Owner::Root, "--userns-remap default");
    let docker = &machine.docker;
    docker.ok(&format!("swarm init --advertise-addr {HOST}"));
    assert_eq!(docker.with_input("secret create key -", b"open").code, 0);
    docker.ok("network create -d overlay wide");
    let secret = "--secret source=key,uid=70,gid=29,mode=0400 --user 70";
    docker.ok(&format!("service create -d --no-resolve-image --name db --network wide {secret} sample:1"));
    let task = await_text("db.1", || docker.ok("ps --format {{.Names}}"));
    let script = "stat -c %u:%g /run/secrets/key; awk '{print $2}' /proc/self/uid_map; cat /run/secrets/key";
    assert_eq!(machine.exec(&task, script), "70:29\n1879048192\nopen");
    await_text("ok", || docker.try_run(["exec", &task, "wget", "-qO-", "db/health"]).out);
}

/// Uses Gantry's CLI, because the Docker CLI only accepts `--userns host`.
fn private((): &()) {
    let mut machine = Machine::up(Owner::Root, "");
    let (docker, cli) = (machine.docker.clone(), machine.cli());
    let root = |name: &str| docker.ok_args(&["exec", name, "awk", "{print $2}", "/proc/self/uid_map"]);
    let own = format!("-v {}:/own", machine.path("own").display());
    cli.ok(&format!("run -d --name one --userns private -v data:/data {own} sample:1"));
    machine.exec("one", "umask 077; echo 1 > /data/file; echo mine > /own/file");
    let first = root("one");
    docker.ok("stop one");
    machine.stop("KILL");
    machine.start();
    cli.ok(&format!("run -d --name two --userns auto -v data:/data {own} sample:1"));
    refuses(&docker, "exec two cat /own/file", "Permission denied");
    docker.ok("start one");
    assert_eq!(machine.exec("one", "cat /own/file"), "mine");
    docker.ok("run -d --name plain sample:1");
    docker.ok("run -d --name beside --network container:one sample:1 sleep 1000");
    assert_eq!(["one", "beside", "plain"].map(root), [first.as_str(), first.as_str(), "0"]);
    assert_eq!(machine.exec("two", "cat /data/file"), "1");
    refuses(
        &cli,
        "run --rm --userns private --network container:plain sample:1 true",
        "has no user namespace",
    );
}

fn lacking((): &()) {
    let answer = finish(&mut Machine::new(Owner::Root, "--userns-remap stranger").daemon());
    assert!(
        answer.code != 0 && answer.err.contains("Add an entry such as stranger:100000:65536 to /etc/subuid"),
        "{}",
        answer.err
    );
    let machine = Machine::up(Owner::Root, "");
    let docker = &machine.docker;
    // Assumes that the host has no such profile and no project quotas on its temporary directory.
    refuses(
        docker,
        "run --rm --security-opt apparmor=none-such sample:1 true",
        "cannot apply apparmor=none-such",
    );
    refuses(docker, "create --storage-opt size=1G sample:1", "does not enforce project quotas");
    refuses(docker, "create --storage-opt colour=red sample:1", "expected size=");
    assert_eq!(docker.ok("ps -aq"), "");
}
