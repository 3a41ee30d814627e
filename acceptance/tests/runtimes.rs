//! Other OCI runtimes under Gantry's daemon, and bundles that they start without it (docs/guides/runtime.md).

use acceptance::machine::{Machine, Owner};
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, Suite, case, full};
use acceptance::{image, wait, wasm};
use serde_json::Value;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::time::Duration;

const CASES: &[Case<()>] = &[
    case("runc runs containers and services", |()| everyday_operations("/usr/sbin/runc")),
    case("crun runs containers and services", |()| everyday_operations("/usr/bin/crun")),
    full("runsc runs containers and services", |()| everyday_operations(RUNSC)),
    full("what a sandbox lacks is an error that names the operation and the runtime", sandbox_refusals),
    full("crun runs a WebAssembly module as a container and as a service", webassembly),
    case("runc and crun start an exported bundle without the daemon", bundle),
];

/// runsc's own network stack does not start on every kernel. This flag keeps it in the container's network
/// namespace.
const RUNSC: &str = "/usr/bin/runsc --network=host";

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("runtimes", || (), &[CASES]);
}

/// Starts a machine whose runtime `other` runs this command line.
fn machine_with(runtime: &str) -> Machine {
    let mut machine = Machine::new(Owner::Root, "--add-runtime other=/run/other");
    // crun rejects hybrid cgroups.
    machine.sh("if [ -d /sys/fs/cgroup/unified ]; then umount /sys/fs/cgroup/unified; fi");
    let script =
        machine.write("other", &format!("#!/bin/sh\necho \"$@\" >> /run/calls\nexec {runtime} \"$@\"\n"));
    machine.sh(&format!("install {script} /run/other"));
    machine.start();
    image::Image::new(&image::sample_rootfs()).import(&machine.docker, IMAGE);
    machine
}

fn await_log(machine: &Machine, container: &str, line: &str) {
    wait::until(line, Duration::from_secs(60), || {
        let log = machine.docker.ok(&format!("logs {container}"));
        wait::that(log.contains(line), log)
    });
}

fn everyday_operations(runtime: &str) {
    let machine = machine_with(runtime);
    let docker = &machine.docker;
    let script = "trap 'echo usr1' USR1; trap 'exit 7' TERM; echo made > /made; echo stored > /data/file; \
                  echo guest:x:77:77::/:/bin/sh >> /etc/passwd; echo ready; while :; do sleep 0.1; done";
    let flags = "run -d --name box --runtime other -v data:/data -v fixed:/fixed:ro";
    docker.ok_args(&flags.split(' ').chain([IMAGE, "sh", "-c", script]).collect::<Vec<_>>());
    await_log(&machine, "box", "ready");
    assert_eq!(docker.ok("exec -u guest box id -u"), "77");
    assert_eq!(docker.ok("exec -t box cat /made"), "made");
    assert!(docker.fails("exec box touch /fixed/file").err.contains("Read-only"));

    let copy = machine.path("copy");
    for (path, text) in [("/made", "made\n"), ("/data/file", "stored\n")] {
        docker.ok(&format!("cp box:{path} {}", copy.display()));
        assert_eq!(machine.pen.read("copy"), text);
        docker.ok(&format!("cp {} box:{path}.new", copy.display()));
        assert_eq!(machine.exec("box", &format!("cat {path}.new")), text.trim());
    }

    for line in
        ["pause box", "unpause box", "update --memory 300m --memory-swap 300m box", "kill -s USR1 box"]
    {
        docker.ok(line);
    }
    await_log(&machine, "box", "usr1");
    docker.ok("stop box");
    let state = &docker.inspect("box")["State"];
    assert_eq!((&state["ExitCode"], &state["Error"]), (&7.into(), &"".into()));

    let missing = docker.fails(&format!("run --rm --runtime other {IMAGE} /missing")).err;
    assert!(missing.contains("/missing") && !missing.contains("delete"), "{missing}");
    let private = machine.cli().fails(&format!("run --runtime other --userns private {IMAGE} true")).err;
    assert!(private.contains("runtime other") && private.contains("user namespaces"), "{private}");

    let service =
        format!("services:\n  web: {{image: '{IMAGE}', runtime: other, command: [/sample-server]}}\n");
    machine.cli().ok(&format!("up -d -p shop -f {}", machine.write("shop/compose.yaml", &service)));
    let task = docker.ok("ps -q --no-trunc");
    assert!(machine.sh("cat /run/calls").contains(&format!("start {task}")), "{task}");
}

fn sandbox_refusals(_: &()) {
    let machine = machine_with(RUNSC);
    machine.docker.ok(&format!("run -d --name box --runtime other --tmpfs /scratch {IMAGE} sleep 600"));
    for (line, operation) in [
        ("top box".to_owned(), "list the processes"),
        ("cp box:/scratch -".to_owned(), "copy files in a tmpfs"),
        (format!("run --pid container:box {IMAGE} true"), "join the namespaces"),
        (format!("run --runtime other --pid host {IMAGE} true"), "share a PID namespace"),
        (format!("run --runtime other --ipc host {IMAGE} true"), "share an IPC namespace"),
        (format!("run --runtime other -v /dev:/host:ro {IMAGE} true"), "\"rro\""),
    ] {
        let error = machine.docker.fails(&line).err;
        assert!(error.contains(operation) && error.contains("other"), "{line}: {error}");
    }
}

fn webassembly(_: &()) {
    let machine = machine_with(&wasm::crun());
    let mut files = image::Rootfs::with_busybox::<&str>(&[]);
    files.file("hello.wasm", 0o755, wasm::MODULE);
    image::Image::new(&files.finish()).change(r#"CMD ["/hello.wasm"]"#).import(&machine.docker, "hello");
    let line = "run --rm --runtime other --annotation module.wasm.image/variant=compat hello";
    assert_eq!(machine.cli().ok(line), "hello");

    let service = "services:\n  once: {image: hello, runtime: other, annotations: [module.wasm.image/variant=compat]}\n";
    machine.cli().ok(&format!("up -d -p wasm -f {}", machine.write("wasm/compose.yaml", service)));
    await_log(&machine, &machine.docker.ok("ps -aq"), "hello");
}

fn bundle(_: &()) {
    let machine = machine_with("/usr/sbin/runc");
    let (docker, cli) = (&machine.docker, machine.cli());
    docker.ok(&format!("run -d --name peer {IMAGE} sleep 600"));
    let script = "echo $GREETING $(hostname) $(id -u) $(pwd) $$ $(cat /home/twin) $(ls /sys/class/net); \
                  touch /home/file /scratch/file; ! grep -q ' /data ' /proc/mounts";
    let flags = "create --name box --init -h shop -u 77 -w /home -e GREETING=hello -v data:/data --tmpfs /scratch \
                 --pid container:peer --memory 200m";
    docker.ok_args(&flags.split_whitespace().chain([IMAGE, "sh", "-ec", script]).collect::<Vec<_>>());
    machine.sh("mkdir -p in/home; echo kept > in/home/file; ln in/home/file in/home/twin; touch in/setuid; \
                chmod 4755 in/setuid; chown -R 77 in/home; tar -C in -cf in.tar home setuid");
    let archive = std::fs::read(machine.path("in.tar")).expect("read the archive");
    assert_eq!(docker.with_input("cp - box:/", &archive).code, 0);

    let dir = machine.path("bundle");
    let line = format!("container export --bundle {} box", dir.display());
    let exported = cli.try_run(line.split(' '));
    assert_eq!(exported.code, 0, "{}", exported.err);
    for omitted in ["volume at /data", "published ports", "other containers", "--init"] {
        assert!(exported.err.contains(omitted), "{omitted}: {}", exported.err);
    }
    assert!(cli.fails(&line).err.contains("not an empty directory"));
    let mode = |path: &str| dir.join(path).metadata().expect("stat a file").permissions().mode() & 0o7777;
    assert_eq!((mode(""), mode("rootfs/setuid")), (0o700, 0o4755));
    assert_eq!(dir.join("rootfs/home/twin").metadata().expect("stat a file").nlink(), 2);

    let text = machine.pen.read("bundle/config.json");
    let mut config: Value = serde_json::from_str(&text).expect("parse config.json");
    assert!(!config["mounts"].to_string().contains("bind"), "{text}");
    assert!(!text.contains("/ns/") && !text.contains("cgroupsPath"), "{text}");
    assert_eq!(config["linux"]["resources"]["memory"]["limit"], 200 << 20);
    config["linux"]["cgroupsPath"] = format!("{}/bundle", machine.pen.parent()).into();
    machine.write("bundle/config.json", &config.to_string());
    docker.ok("rm -f box peer");
    machine.stop("TERM");
    for runtime in ["/usr/sbin/runc", "/usr/bin/crun"] {
        // crun changes the owner of its standard streams, so none of them may be the host's /dev/null.
        let seen = machine.sh(&format!("true | {runtime} run --bundle bundle exported"));
        assert!(
            seen.starts_with("hello shop 77 /home 1 kept") && !seen.contains("eth0"),
            "{runtime}: {seen}"
        );
    }
}
