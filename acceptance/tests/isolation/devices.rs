//! Generic resources, with two stand-ins for GPUs.

use crate::isolation::{await_text, refuses};
use acceptance::machine::{HOST, Machine, Owner};
use acceptance::suite::{Case, case, full};
use serde_json::json;

pub const CASES: &[Case<()>] = &[
    case("a gpu is given to one task and hidden from all others", one_holder),
    full("an application reserves a gpu and keeps it through an update", application),
    full("a device that vanishes is an event", vanishing),
    full("a step of a build gets the devices that are allowed", building),
];

/// Starts a machine whose fake GPU device nodes are symlinks to standard devices.
fn with_gpus(flags: &str) -> Machine {
    let machine = Machine::up(Owner::Root, flags);
    machine.sh("ln -s /dev/zero gpu0; ln -s /dev/full gpu1");
    let node = |number| json!({"path": format!("/dev/gpu{number}"), "hostPath": machine.path(&format!("gpu{number}"))});
    let device = |name: &str, nodes| json!({"name": name, "containerEdits": {"deviceNodes": nodes}});
    let devices = [
        device("0", json!([node(0)])),
        device("GPU-aa", json!([node(0)])),
        device("1", json!([node(1)])),
        device("GPU-bb", json!([node(1)])),
        device("all", json!([node(0), node(1)])),
    ];
    let file = json!({"cdiVersion": "0.6.0", "kind": "test.org/gpu", "devices": devices});
    machine.write("cdi/test.json", &file.to_string());
    machine
}

const SHOW: &str = "echo /dev/gpu* $DOCKER_RESOURCE_GPU $DOCKER_RESOURCE_SEAT";

fn task_of(machine: &Machine, service: &str) -> String {
    await_text(service, || machine.docker.ok(&format!("ps --format {{{{.Names}}}} -f name={service}")))
}

fn one_holder((): &()) {
    let mut machine = with_gpus("--node-generic-resource seat=3");
    let (docker, cli) = (machine.docker.clone(), machine.cli());
    docker.ok(&format!("swarm init --advertise-addr {HOST}"));
    let create = "service create -d --no-resolve-image --generic-resource";
    docker.ok(&format!("{create} gpu=1 --generic-resource seat=2 --name train sample:1"));
    let train = task_of(&machine, "train");
    assert_eq!(machine.exec(&train, SHOW), "/dev/gpu0 GPU-aa 2");
    let task = &docker.list("tasks").unwrap()[0];
    // The Docker CLI sends resource kinds in unspecified order.
    let mut assigned = task["AssignedGenericResources"].as_array().into_iter().flatten();
    assert!(assigned.any(|one| one["NamedResourceSpec"]["Value"] == "test.org/gpu=GPU-aa"), "{task}");
    assert_eq!(machine.run("", SHOW), "/dev/gpu*");
    assert_eq!(machine.run("--gpus all", SHOW), "/dev/gpu1");

    cli.ok(&format!("{create} gpu=2 --name both sample:1"));
    let held = format!("{train} holds gpu test.org/gpu=GPU-aa");
    await_text(&held, || docker.ok("service ps --no-trunc both"));
    assert!(cli.ok("node inspect --pretty self").contains(&format!("seat 2 by {train}")));

    machine.stop("KILL");
    machine.start();
    refuses(
        &docker,
        "run --rm --device test.org/gpu=0 sample:1 true",
        &format!("{train} has test.org/gpu=GPU-aa"),
    );
    await_text("train", || docker.try_run(["service", "ls"]).out);
    cli.ok("service update -d --generic-resource-rm gpu train");
    assert_eq!(machine.exec(&task_of(&machine, "both"), "echo /dev/gpu*"), "/dev/gpu0 /dev/gpu1");
}

fn application((): &()) {
    let machine = with_gpus("");
    let up = |version: u32| {
        let text = format!(
            "services:
  learn:
    image: sample:1
    environment: [VERSION={version}]
    deploy: {{resources: {{reservations: {{generic_resources: [{{discrete_resource_spec: {{kind: gpu, value: 2}}}}]}}}}}}
"
        );
        machine.cli().ok(&format!("up -f {}", machine.write("app/compose.yaml", &text)));
        machine.exec(&task_of(&machine, "learn"), "echo $VERSION /dev/gpu*")
    };
    assert_eq!(up(1), "1 /dev/gpu0 /dev/gpu1");
    assert_eq!(up(2), "2 /dev/gpu0 /dev/gpu1");
}

fn vanishing((): &()) {
    let machine = with_gpus("");
    let docker = &machine.docker;
    let events = || docker.ok("events --since 1h --until 0s -f type=device");
    let offers = || docker.get("info").unwrap()["GenericResources"].to_string();
    await_text("device add test.org/gpu=1", events);
    assert!(offers().contains("GPU-aa") && offers().contains("GPU-bb"), "{}", offers());
    docker.ok("run -d --name user --gpus device=1 sample:1");
    assert!(!offers().contains("GPU-bb"), "what a container uses can't be reserved");
    machine.sh("rm gpu0 gpu1");
    await_text("device remove test.org/gpu=1 (containers=user,", events);
    assert_eq!(offers(), "null");
    refuses(docker, "run --rm --gpus all sample:1 true", "gpu0 does not exist");
    refuses(docker, "run --rm --device test.org/gpu=0 sample:1 true", "a requested device is missing");
    machine.write(
        "cdi/slip.yaml",
        "{kind: test.org/fpga, devices: [{name: a, containerEdits: {devicenodes: []}}]}",
    );
    let warnings = docker.try_run(["info"]).err;
    assert!(warnings.contains("slip.yaml") && warnings.contains("unknown field `devicenodes`"), "{warnings}");
}

fn building((): &()) {
    let machine = with_gpus("");
    let build = |device: &str, flags: &str| {
        machine.write(
            "project/Dockerfile",
            &format!("FROM sample:1\nRUN --device={device} echo /dev/gpu* >/seen\n"),
        );
        let line = format!("build --no-cache -t built {flags} {}", machine.path("project").display());
        match machine.cli().try_run(line.split_whitespace()) {
            answer if answer.code == 0 => machine.docker.ok("run --rm built cat /seen"),
            answer => answer.err,
        }
    };
    assert_eq!(build("test.org/gpu=1", "--allow device"), "/dev/gpu1");
    assert_eq!(build("test.org/gpu", "--allow device=test.org/gpu=*"), "/dev/gpu0");
    assert_eq!(build("fast", "--allow device=test.org/gpu=1,alias=fast"), "/dev/gpu1");
    assert_eq!(build("other.org/gpu", ""), "/dev/gpu*");
    assert!(
        build("other.org/gpu,required", "--allow device").contains("required device other.org/gpu is not")
    );
    assert!(
        build("test.org/gpu=1", "--allow device=test.org/gpu=0").contains("test.org/gpu=1 is not allowed")
    );
}
