//! A Gantry daemon inside a container.

use acceptance::nodes::{IMAGE, Nodes, gantry};
use acceptance::suite::{Case, full};
use acceptance::{image, wait};
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] =
    &[full("as_pid_1_the_daemon_stops_its_containers", as_pid_1_the_daemon_stops_its_containers)];

fn as_pid_1_the_daemon_stops_its_containers(nodes: &Nodes) {
    let (outer, shared) = (nodes.docker(1), nodes.path("nested"));
    outer.ok(&format!(
        "run -d --name outer --privileged -v /var/lib/gantry -v /lib:/lib:ro -v /lib64:/lib64:ro \
         -v {}:/opt:ro -v {}:/shared {IMAGE} /opt/gantry daemon --host unix:///shared/api.sock",
        gantry().parent().expect("a directory").display(),
        shared.display()
    ));
    let inner = outer.at(&shared.join("api.sock"));
    let await_daemon = || {
        wait::until("the inner daemon is ready", Duration::from_secs(60), || {
            wait::that(inner.try_run(["ps"]).code == 0, outer.try_run(["logs", "outer"]).err)
        });
    };
    await_daemon();
    assert_eq!(inner.with_input(&format!("import - {IMAGE}"), &image::sample_rootfs()).code, 0);
    let script = "trap 'exit 7' TERM; echo ready; sleep 300 & wait";
    inner.ok_args(&["run", "-d", "--name=inner", "-m", "64m", IMAGE, "sh", "-c", script]);
    wait::until("the trap is set", Duration::from_secs(30), || {
        wait::that(inner.ok("logs inner") == "ready", "no output")
    });
    outer.ok("stop -t 60 outer");
    assert_eq!(outer.ok("wait outer"), "0", "{}", outer.try_run(["logs", "outer"]).err);
    outer.ok("start outer");
    await_daemon();
    assert_eq!(inner.inspect("inner")["State"]["ExitCode"], 7);
    outer.ok("rm -fv outer");
}
