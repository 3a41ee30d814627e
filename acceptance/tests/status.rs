//! For each kind of fault that breaks an application, `gantry status` must name the affected service within a
//! minute and clear after the repair. Add a row to [`ROUNDS`] for every new failure mode.

use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, Suite, full};
use acceptance::{request, wait};
use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const CASES: &[Case<Nodes>] = &[
    full("status names the service that a fault breaks, and is clean after the repair", faults).serial(),
    full("a reboot is named, and the events outlast it", reboot),
];

const DETECTION_TIMEOUT: Duration = Duration::from_secs(60);
/// A service must wait for its restart and then run for half a minute before its crash loop counts as over.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(120);

/// A scenario step, called with the service name.
type Step = fn(&Nodes, &str);

/// One kind of fault.
struct Fault {
    /// The affected service or job. No name may be a substring of another.
    service: &'static str,
    /// Sets up the scenario, leaving the cluster healthy.
    prepare: Step,
    /// Injects the fault without waiting for its effect.
    inject: Step,
    /// Substrings that a single alert must contain, in addition to the service name.
    expected: &'static [&'static str],
    repair: Step,
}

/// The faults of a round are injected together. They use node 1, except for one fault each on nodes 2 and 3.
const ROUNDS: &[&[Fault]] = &[
    &[
        Fault {
            service: "crashing",
            prepare: |nodes, name| scripted(nodes, name, "", "exit 3"),
            inject: set_flag,
            expected: &["TaskFails", "non-zero exit (3)", "first failure"],
            repair: clear_flag,
        },
        Fault {
            service: "greedy",
            prepare: |nodes, name| scripted(nodes, name, "--limit-memory 16m", "x=$(yes)"),
            inject: set_flag,
            expected: &["TaskFails", "out of memory (limit 16 MiB)"],
            repair: clear_flag,
        },
        Fault {
            service: "imageless",
            prepare: server,
            inject: |nodes, name| {
                let image = format!("{}/absent:1", nodes.registry());
                gantry(nodes, &format!("service update -d --no-resolve-image --image {image} {name}"));
            },
            expected: &["absent"],
            repair: |nodes, name| gantry(nodes, &format!("service rollback -d {name}")),
        },
        Fault {
            service: "unplaceable",
            prepare: |_, _| {},
            inject: |nodes, name| create(nodes, 1, name, "--constraint node.labels.gpu==yes", &[]),
            expected: &["TasksMissing", "constraints not satisfied"],
            repair: |nodes, _| gantry(nodes, "node update --label-add gpu=yes node1"),
        },
        Fault {
            service: "emptied",
            prepare: |nodes, name| {
                stateful(nodes, 1, name);
                gantry(nodes, &format!("service scale -d {name}=0"));
                wait::until("its container is gone", WAIT_TIMEOUT, || {
                    let left = nodes.docker(1).ok(&format!("ps -aq --filter name={name}"));
                    wait::that(left.is_empty(), left)
                });
            },
            inject: |nodes, name| {
                let content = PathBuf::from(
                    nodes.docker(1).ok(&format!("volume inspect -f {{{{.Mountpoint}}}} {name}")),
                );
                let directory = content.parent().expect("the volume's directory");
                fs::rename(directory, directory.with_file_name(".aside")).expect("move the volume away");
                fs::write(flag(nodes, name), directory.display().to_string()).expect("note its path");
                gantry(nodes, &format!("service scale -d {name}=1"));
            },
            expected: &["VolumeUnavailable", "is missing on node"],
            repair: |nodes, name| {
                let directory = PathBuf::from(fs::read_to_string(flag(nodes, name)).expect("its path"));
                fs::rename(directory.with_file_name(".aside"), &directory).expect("move the volume back");
            },
        },
        Fault {
            service: "evicted",
            prepare: |nodes, name| stateful(nodes, 2, name),
            inject: |nodes, _| gantry(nodes, "node update --availability drain node2"),
            expected: &["VolumeUnavailable", "which is drained"],
            repair: |nodes, _| gantry(nodes, "node update --availability active node2"),
        },
        Fault {
            service: ROUTED_SERVICE,
            prepare: |nodes, name| {
                let flags = format!("--label gantry.http.host={name}.test -e FAIL_IF_EXISTS=/flags/{name}");
                create(nodes, 1, name, &flags, &[]);
            },
            inject: set_flag,
            expected: &["HttpErrors", "5xx"],
            repair: clear_flag,
        },
        Fault {
            service: "nightly",
            prepare: |nodes, name| {
                let flags = common_flags(nodes, 1, name);
                gantry(
                    nodes,
                    &format!("job create {flags} --schedule @yearly {IMAGE} test ! -e /flags/{name}"),
                );
            },
            inject: |nodes, name| {
                set_flag(nodes, name);
                gantry(nodes, &format!("job run -d {name}"));
            },
            expected: &["JobRunFailed", "non-zero exit (1)"],
            repair: |nodes, name| {
                clear_flag(nodes, name);
                gantry(nodes, &format!("job run -d {name}"));
            },
        },
        Fault {
            service: "secured",
            prepare: |nodes, name| {
                create(nodes, 1, name, &format!("--label gantry.http.host={name}.test"), &[])
            },
            inject: |nodes, name| add_certificate(nodes, name, 5),
            expected: &["CertificateExpires", "Affected services: secured"],
            repair: |nodes, name| add_certificate(nodes, name, 90),
        },
        Fault {
            service: "stranded",
            prepare: |nodes, name| stateful(nodes, 3, name),
            inject: |nodes, _| nodes.playground().kill_node(3).expect("kill the node"),
            expected: &["VolumeUnavailable", "which is down"],
            repair: |nodes, _| {
                nodes.playground().set_link(3, true).expect("connect the node");
                nodes.start_daemon(3);
            },
        },
    ],
    // These faults cause no failed or pending tasks.
    &[
        Fault {
            service: "daemonizing",
            prepare: |nodes, name| scripted(nodes, name, "--label gantry.lifecycle=compose", "exit 0"),
            inject: set_flag,
            expected: &["TaskFails", "exited with code 0"],
            repair: clear_flag,
        },
        Fault {
            service: "quitting",
            prepare: |nodes, name| scripted(nodes, name, "--restart-condition none -p 8099:80", "exit 0"),
            inject: set_flag,
            expected: &["TasksMissing", "exited with code 0"],
            repair: |nodes, name| {
                clear_flag(nodes, name);
                gantry(nodes, &format!("service update -d --force {name}"));
            },
        },
        Fault {
            service: "forking",
            prepare: |nodes, name| scripted(nodes, name, "--limit-memory 16m", "sh -c 'x=$(yes)'; sleep 600"),
            inject: set_flag,
            expected: &["OutOfMemory", "out of memory (limit 16 MiB)"],
            repair: |nodes, name| {
                clear_flag(nodes, name);
                gantry(nodes, &format!("service update -d --force {name}"));
            },
        },
        Fault {
            service: "lingering",
            prepare: |_, _| {},
            inject: |nodes, name| {
                create(nodes, 3, name, "--label gantry.lifecycle=once --restart-condition none", &[]);
                running(nodes, 1, name, 1);
                gantry(nodes, "node update --availability drain node3");
            },
            expected: &["DrainIncomplete"],
            repair: |nodes, name| {
                gantry(nodes, &format!("service rm {name}"));
                gantry(nodes, "node update --availability active node3");
            },
        },
        Fault {
            service: "exporter",
            prepare: |_, _| {},
            inject: |nodes, name| {
                create(nodes, 1, name, "--mode global --constraint node.labels.ssd==yes", &[])
            },
            expected: &["TasksMissing", "is not running on any node"],
            repair: |nodes, _| gantry(nodes, "node update --label-add ssd=yes node1"),
        },
        Fault {
            service: "sleeping",
            prepare: |nodes, name| {
                stateful(nodes, 2, name);
                let labels = [
                    "http.host=sleeping.test",
                    "scale.min=0",
                    "scale.max=1",
                    "scale.idle=1s",
                    "scale.calm=1s",
                ];
                let flags = labels.map(|label| format!("--label-add gantry.{label}")).join(" ");
                gantry(nodes, &format!("service update -d {flags} {name}"));
                running(nodes, 1, name, 0);
            },
            inject: |nodes, _| gantry(nodes, "node update --availability pause node2"),
            expected: &["VolumeUnavailable", "cannot scale up from zero"],
            repair: |nodes, _| gantry(nodes, "node update --availability active node2"),
        },
    ],
    // Injected with `gantry fault`. All container effects except `kill` raise the same alert.
    &[
        Fault {
            service: "frozen",
            prepare: server,
            inject: |nodes, name| start_fault(nodes, name, "--pause --for 5m"),
            expected: &["FaultInjected"],
            repair: remove_fault,
        },
        Fault {
            service: "isolated",
            prepare: server,
            inject: |nodes, name| start_fault(nodes, name, "--cut --for 5m"),
            expected: &["FaultInjected"],
            repair: remove_fault,
        },
        Fault {
            service: "nameless",
            prepare: server,
            inject: |nodes, name| start_fault(nodes, name, "--dns servfail --for 5m"),
            expected: &["FaultInjected"],
            repair: remove_fault,
        },
        Fault {
            service: "hunted",
            prepare: server,
            inject: |nodes, name| start_fault(nodes, name, "--kill KILL --every 3s --duration 5m"),
            expected: &["TaskFails", "non-zero exit (137)"],
            repair: remove_fault,
        },
        Fault {
            service: "marooned",
            prepare: |nodes, name| stateful(nodes, 3, name),
            inject: |nodes, _| {
                gantry(nodes, "fault create outage -d --target node=node3 --node-down --for 5m")
            },
            expected: &["VolumeUnavailable", "which is down"],
            // Only the node itself can end this fault. The command fails because it cannot reach the others.
            repair: |nodes, _| drop(nodes.gantry(3, &["fault", "stop", "outage"])),
        },
    ],
];

/// The service that gets a request at each poll.
const ROUTED_SERVICE: &str = "erring";

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    let up = || {
        let setup = Setup::new(3);
        let rules = setup.path("rules.json");
        // The machine's disk is not part of the test.
        fs::write(&rules, r#"{"off": ["DiskFull", "DiskFilling"]}"#).expect("write the rules");
        fs::create_dir(setup.path("flags")).expect("create a directory");
        let nodes = setup.flags(&[format!("--alert-rules={}", rules.display()).as_str()]).up();
        (1..=3).for_each(|number| nodes.import_quick_to_stop(number));
        nodes
    };
    suite.add("status", up, &[CASES]);
}

fn faults(nodes: &Nodes) {
    ROUNDS.iter().copied().flatten().for_each(|fault| (fault.prepare)(nodes, fault.service));
    await_clean(nodes);
    for round in ROUNDS {
        let mut open: Vec<(&Fault, Instant)> = Vec::new();
        for fault in *round {
            open.push((fault, Instant::now()));
            (fault.inject)(nodes, fault.service);
        }
        // Repair each fault as soon as it is reported, to keep restart delays short.
        wait::until("status names each service", DETECTION_TIMEOUT * 2, || {
            send_request(nodes);
            let asked_at = Instant::now();
            let status = nodes.gantry(1, &["status"]);
            let alerts =
                nodes.gantry(1, &["alert", "ls", "--format", "{{.ID}} {{.Summary}} {{.Advice}}"]).out;
            open.retain(|(fault, injected_at)| {
                let name = fault.service;
                let is_expected =
                    |line: &str| line.contains(name) && fault.expected.iter().all(|part| line.contains(part));
                let is_named =
                    status.code != 0 && status.out.contains(name) && alerts.lines().any(is_expected);
                if is_named {
                    println!("{name} is named after {:.0?}", injected_at.elapsed());
                    (fault.repair)(nodes, name);
                } else {
                    let waited = asked_at.duration_since(*injected_at);
                    assert!(waited < DETECTION_TIMEOUT, "{name} is not named:\n{}\n{alerts}", status.out);
                }
                !is_named
            });
            wait::that(open.is_empty(), alerts)
        });
        await_clean(nodes);
    }
}

/// Waits for exit code 0 with all services ready, so that no alert is merely pending.
fn await_clean(nodes: &Nodes) {
    wait::until("the status is clean", RECOVERY_TIMEOUT, || {
        send_request(nodes);
        let (status, report) = (nodes.gantry(1, &["status"]), nodes.docker(1).get("gantry/status")?);
        let is_complete = report["Cluster"]["CompleteServices"] == report["Cluster"]["Services"];
        wait::that(status.code == 0 && is_complete, status.out + &status.err)
    });
}

fn send_request(nodes: &Nodes) {
    let _either = request::get_at(&format!("{}:80", nodes.address(1)), &format!("{ROUTED_SERVICE}.test"), "");
}

fn gantry(nodes: &Nodes, line: &str) {
    nodes.cli(1).ok(line);
}

/// Returns the host path of the file that containers see as `/flags/NAME`.
fn flag(nodes: &Nodes, name: &str) -> PathBuf {
    nodes.path("flags").join(name)
}

fn set_flag(nodes: &Nodes, name: &str) {
    fs::write(flag(nodes, name), "").expect("create the flag");
}

fn clear_flag(nodes: &Nodes, name: &str) {
    fs::remove_file(flag(nodes, name)).expect("remove the flag");
}

fn common_flags(nodes: &Nodes, node: usize, name: &str) -> String {
    let mount = format!("type=bind,src={},dst=/flags,readonly", nodes.path("flags").display());
    format!("-d --no-resolve-image --name {name} --constraint node.hostname==node{node} --mount {mount}")
}

fn create(nodes: &Nodes, node: usize, name: &str, flags: &str, command: &[&str]) {
    let line =
        format!("service create {} --restart-delay 1s {flags} {IMAGE}", common_flags(nodes, node, name));
    let words: Vec<&str> = line.split_whitespace().chain(command.iter().copied()).collect();
    nodes.docker(1).ok_args(&words);
}

fn server(nodes: &Nodes, name: &str) {
    create(nodes, 1, name, "", &[]);
}

/// Creates a service that runs `failure` whenever its flag is set.
fn scripted(nodes: &Nodes, name: &str, flags: &str, failure: &str) {
    let script = format!("until test -e /flags/{name}; do sleep 0.5; done; {failure}");
    create(nodes, 1, name, flags, &["sh", "-c", &script]);
}

/// Creates a service that is pinned to `node` only by a volume of the same name.
fn stateful(nodes: &Nodes, node: usize, name: &str) {
    create(nodes, node, name, &format!("--mount src={name},dst=/data"), &[]);
    running(nodes, 1, name, 1);
    wait::until("its volume is bound", WAIT_TIMEOUT, || {
        let record = nodes.docker(1).get(&format!("gantry/resources/volume/{name}"))?;
        wait::that(record["Spec"]["ID"].is_string(), record.to_string())
    });
    gantry(nodes, &format!("service update -d --constraint-rm node.hostname==node{node} {name}"));
}

fn add_certificate(nodes: &Nodes, name: &str, days: u64) {
    let key = rcgen::KeyPair::generate().expect("a key");
    let mut params = rcgen::CertificateParams::new(vec![format!("{name}.test")]).expect("a host");
    let now = std::time::UNIX_EPOCH.elapsed().expect("the time");
    params.not_after = rcgen::date_time_ymd(1970, 1, 1) + now + Duration::from_secs(days * 86_400);
    let pem = params.self_signed(&key).expect("a certificate").pem() + &key.serialize_pem();
    let line = format!("secret create --label gantry.http.certificate= {name}-{days} -");
    let created = nodes.docker(1).with_input(&line, pem.as_bytes());
    assert_eq!(created.code, 0, "{}", created.err);
}

fn start_fault(nodes: &Nodes, name: &str, flags: &str) {
    gantry(nodes, &format!("fault create {name} -d --target service={name} {flags}"));
}

/// Deletes the fault resource. Unlike `fault rm`, this does not wait for partitioned nodes.
fn remove_fault(nodes: &Nodes, name: &str) {
    gantry(nodes, &format!("resource rm fault {name}"));
}

/// Nodes share the host's boot ID, so the test simulates a reboot by changing the stored one.
fn reboot(nodes: &Nodes) {
    create(nodes, 3, "web", "", &[]);
    running(nodes, 1, "web", 1);
    let (_, container) = nodes.container_of("web");
    nodes.docker(3).ok(&format!("exec {container} echo password"));
    let node = nodes.playground().node(3).expect("the node").clone();
    nodes.playground().kill_node(3).expect("kill the node");
    fs::write(node.data.join("boot-id"), "earlier").expect("change the boot id");
    crate::upgrade::files::clear(&node.run);
    nodes.playground().set_link(3, true).expect("connect the node");
    nodes.start_daemon(3);
    wait::until("the status and the task name the reboot", DETECTION_TIMEOUT, || {
        let said = nodes.gantry(1, &["status"]).out + &nodes.docker(1).ok("service ps --no-trunc web");
        wait::that(said.contains("NodeRebooted: node3") && said.contains("the node rebooted"), said)
    });
    // That is what keeps the reboot from counting towards a crash loop.
    let tasks = nodes.docker(1).list("tasks").expect("the tasks");
    assert!(tasks.iter().any(|task| task["Status"]["GantryCondition"] == "rebooted"), "{tasks:?}");
    let events = nodes.docker(3).ok("events --since 1h --until 0s");
    assert!(
        events.contains(&format!("container start {container}")) && events.contains("daemon reboot"),
        "{events}"
    );
    assert!(!events.contains("password"), "{events}");
}
