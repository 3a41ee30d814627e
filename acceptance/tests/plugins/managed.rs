//! Managed plugins, which the engine installs and runs.

use crate::plugins::{Fixture, WAIT_TIMEOUT};
use acceptance::docker::Docker;
use acceptance::private_registry::{PASSWORD, PrivateRegistry};
use acceptance::suite::{Case, case, full};
use acceptance::{plugin, wait};
use serde_json::{Value, json};
use std::path::Path;

pub const CASES: &[Case<()>] = &[
    case("a plug-in is created, pushed, installed, set, upgraded and removed by docker", by_docker),
    full("a plug-in is created, pushed, installed, set, upgraded and removed by gantry", by_gantry),
    full("a plug-in outlives the daemon, and is started again when it ends", lives_on),
    full("a plug-in that does not come up says why, and stays disabled", does_not_come_up),
    full("a managed plug-in's mount point is one of its own folders", stays_inside),
    full("a metrics plug-in gets the figures, also from the next daemon", metrics),
];

impl Fixture {
    /// Creates a managed plugin.
    pub fn create(&self, client: &Docker, name: &str, config: &Value) {
        let dir = tempfile::tempdir().expect("a folder");
        client.ok(&format!("plugin create {name} {}", plugin::write(dir.path(), config)));
    }

    /// Returns the PID of a plugin's init process, or `None` if it is not running.
    fn pid(&self, name: &str) -> Option<i32> {
        let id = self.docker().ok(&format!("plugin inspect -f {{{{.Id}}}} {name}"));
        let note = self.nodes.run_dir(1).join("p").join(&id[..24]).join("monitor/pid");
        let pid: i32 = std::fs::read_to_string(note).ok()?.split(' ').next()?.parse().ok()?;
        Path::new(&format!("/proc/{pid}/cwd")).exists().then_some(pid)
    }
}

fn by_docker(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    whole_life(&bench, bench.docker());
}

fn by_gantry(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    whole_life(&bench, &bench.nodes.cli(1));
}

fn whole_life(bench: &Fixture, client: &Docker) {
    let registry = PrivateRegistry::start(&bench.nodes, 5443);
    registry.trust();
    let (one, two) = (registry.image("shelf:1"), registry.image("shelf:2"));
    client.with_input(&format!("login -u anna --password-stdin {}", registry.host), PASSWORD.as_bytes());
    let mut config = plugin::volumes();
    for name in [&one, &two] {
        config["description"] = name.as_str().into();
        bench.create(client, name, &config);
        assert!(client.ok(&format!("plugin push {name}")).contains("digest: sha256:"));
        client.ok(&format!("plugin rm {name}"));
    }
    assert!(client.fails(&format!("pull {one}")).err.contains("plugin"));
    let refused = client.with_input(&format!("plugin install {one}"), b"n\n");
    assert!(refused.code != 0 && refused.out.contains("mount: [/usr]"), "{}", refused.out);
    assert_eq!(client.ok("plugin ls -q"), "");

    client.ok(&format!("plugin install --grant-all-permissions --alias shelf {one} DEBUG=7"));
    assert_eq!(
        client.ok("plugin ls -f enabled=true -f capability=volumedriver --format {{.Name}}"),
        "shelf:latest"
    );
    client.ok("run --rm --volume-driver shelf -v data:/d sample:1 touch /d/kept");
    assert_eq!(client.ok("volume inspect -f {{.Driver}} data"), "shelf:latest");
    assert!(client.fails("plugin set shelf DEBUG=8").err.contains("disable it first"));
    assert!(client.fails("plugin disable shelf").err.contains("in use by volume data"));
    client.ok("plugin disable -f shelf");
    assert!(client.fails("plugin set shelf DEBUG=8 UNKNOWN=1").err.contains("UNKNOWN"));
    assert_eq!(bench.pid("shelf"), None);
    assert!(
        client.fails("run --rm -v data:/d sample:1 true").err.contains("shelf:latest found but disabled")
    );

    client.ok(&format!("plugin upgrade --grant-all-permissions --skip-remote-check shelf {two}"));
    let upgraded = client.inspect("shelf");
    assert_eq!(
        json!([upgraded["Config"]["Description"], upgraded["Settings"]["Env"]]),
        json!([two, ["DEBUG=7"]])
    );
    client.ok("plugin enable shelf");
    assert_eq!(client.ok("run --rm -v data:/d sample:1 ls /d"), "kept");
    client.ok("volume rm data");
    client.fails("plugin rm shelf");
    client.ok("plugin rm -f shelf");
    let events =
        bench.nodes.cli(1).ok("events --since 1h --until 0s -f plugin=shelf:latest --format {{.Action}}");
    assert_eq!(events.replace('\n', " "), "pull enable disable pull enable disable remove");
}

fn lives_on(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let docker = bench.docker();
    bench.create(docker, "shelf", &plugin::volumes());
    docker.ok("plugin enable shelf");
    docker.ok("run -d --name box --volume-driver shelf -v data:/d sample:1");
    let first = bench.pid("shelf").unwrap();
    bench.restart();
    assert_eq!(bench.pid("shelf"), Some(first));
    let kill = |pid| {
        rustix::process::kill_process(
            rustix::process::Pid::from_raw(pid).unwrap(),
            rustix::process::Signal::KILL,
        )
    };
    kill(first).unwrap();
    docker.ok("run --rm -v data:/d sample:1 touch /d/after");
    assert_eq!(docker.ok("exec box ls /d"), "after");
    assert_eq!(
        bench
            .nodes
            .cli(1)
            .ok("events --since 1h --until 0s -f type=plugin --format {{.Action}}")
            .lines()
            .last(),
        Some("die")
    );

    let second = bench.pid("shelf").unwrap();
    bench.nodes.kill_daemon(1);
    kill(second).unwrap();
    bench.nodes.start_daemon(1);
    assert_eq!(docker.ok("run --rm -v data:/d sample:1 ls /d"), "after");
}

fn does_not_come_up(_: &()) {
    let bench = Fixture::new(&[]);
    let docker = bench.docker();
    for (program, reason) in [
        (
            &["/bin/sh", "-c", "echo no key given >&2; exit 3"][..],
            "exited with code 3; last output: no key given",
        ),
        (&["/bin/sleep", "1000"], "did not listen on /run/docker/plugins/p.sock within 1s"),
        (&["/missing"], "/missing"),
    ] {
        bench.create(docker, "p", &plugin::config("volumedriver", program));
        let said = bench.nodes.cli(1).fails("plugin enable --timeout 1 p").err;
        assert!(said.contains("enable plugin p:latest") && said.contains(reason), "{said}");
        assert_eq!((docker.ok("plugin ls --format {{.Enabled}}").as_str(), bench.pid("p")), ("false", None));
        docker.ok("plugin rm p");
    }
    let dir = plugin::write(&bench.nodes.path("mute"), &json!({ "entrypoint": ["/x"] }));
    bench.refuses(&format!("plugin create p {dir}"), &["interface.socket"]);
    assert_eq!(docker.ok("plugin ls -q"), "");
}

fn stays_inside(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let outside = bench.nodes.path("outside");
    std::fs::create_dir(&outside).unwrap();
    let script = format!(
        "ln -s {} /mnt/volumes/data; mkdir -p {0}; exec python3 -B /volume.py /run/docker/plugins/p.sock /mnt/volumes",
        outside.display()
    );
    let mut config = plugin::volumes();
    config["entrypoint"] = json!(["/bin/sh", "-c", script]);
    bench.create(bench.docker(), "p", &config);
    bench.docker().ok("plugin enable p");
    bench.refuses(
        "run --rm -v data:/d sample:1 touch /d/x",
        &["plugin p:latest: VolumeDriver.Mount", "mount point"],
    );
}

fn metrics(_: &()) {
    let bench = Fixture::new(&[]);
    let copy = bench.dir.path().join("figures");
    let mut config = plugin::example("metricscollector", "metrics", "/out/figures");
    config["mounts"].as_array_mut().unwrap().push(plugin::mount(bench.dir.path(), "/out", "rw"));
    bench.create(bench.docker(), "meter", &config);
    bench.docker().ok("plugin enable meter");
    let await_metrics = || {
        wait::until("the plug-in has copied figures", WAIT_TIMEOUT, || {
            let text = std::fs::read_to_string(&copy).unwrap_or_default();
            wait::that(text.ends_with("# EOF\n"), text)
        });
    };
    await_metrics();
    bench.nodes.kill_daemon(1);
    std::fs::remove_file(&copy).unwrap();
    bench.nodes.start_daemon(1);
    await_metrics();
}
