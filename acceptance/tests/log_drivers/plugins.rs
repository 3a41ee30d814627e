//! Tests the example log plugin from the documentation.

use crate::log_drivers::receivers::{MaskedDir, Receiver};
use crate::log_drivers::{WAIT_TIMEOUT, await_event, await_no_queue, run};
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::suite::{Case, case};
use acceptance::wait;

pub const CASES: &[Case<Nodes>] =
    &[case("a_plugin_gets_all_lines_although_it_and_the_daemon_are_killed", a_plugin_gets_all_lines)];

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/plugins/log.py");

fn start(nodes: &Nodes, hidden: &MaskedDir) -> Receiver {
    wait::stdout(&mut hidden.command("rm -f /run/docker/plugins/prefix.sock"));
    let plugin = Receiver::start(nodes, hidden.command(&format!("exec python3 {EXAMPLE}")));
    wait::until("the plug-in listens", WAIT_TIMEOUT, || {
        let found = hidden.command("grep -q '00010000 .*/prefix.sock' /proc/net/unix").status();
        wait::that(found.is_ok_and(|status| status.success()), "there is no socket")
    });
    plugin
}

fn a_plugin_gets_all_lines(nodes: &Nodes) {
    let (docker, hidden) = (nodes.docker(1), MaskedDir::new(nodes, "/run/docker"));
    let without_option = format!("run --rm --log-driver prefix {IMAGE} true");
    assert!(docker.fails(&without_option).err.contains("no log driver named 'prefix'"));
    let plugin = start(nodes, &hidden);
    let refused = docker.fails(&without_option).err;
    assert!(
        refused.contains("plugin prefix: LogDriver.StartLogging: the option prefix is missing"),
        "{refused}"
    );

    run(nodes, "--rm --name brief", "prefix prefix=brief", "seq 10000; sleep 0.1; echo err >&2");
    let found = plugin.await_count("brief", 10001);
    assert!(found.iter().zip(1..=10000).all(|(line, number)| line["text"] == number.to_string().as_str()));
    assert_eq!(["name", "stream", "text"].map(|key| &found[10000][key]), ["/brief", "stderr", "err"]);
    assert!(crate::log_drivers::is_now(found[0]["time"].as_f64().expect("a time")));
    plugin.await_count("stopped", 1);

    run(nodes, "-d --name long", "prefix prefix=long", "echo first; sleep 600");
    let say =
        |text: &str| docker.ok_args(&["exec", "long", "sh", "-c", &format!("echo {text} >/proc/1/fd/1")]);
    let await_last = |plugin: &Receiver, text: &str| {
        plugin.await_that("long", |all| all.last().is_some_and(|it| it["text"] == text))
    };
    await_last(&plugin, "first");
    drop(plugin);
    say("second");
    assert!(await_event(nodes, "long", "log_failed")["error"].to_string().contains("plugin prefix"));
    let plugin = start(nodes, &hidden);
    await_last(&plugin, "second");
    nodes.kill_daemon(1);
    nodes.start_daemon(1);
    say("third");
    await_last(&plugin, "third");
    assert_eq!(docker.ok("logs long"), "first\nsecond\nthird");
    docker.ok("rm -f long");
    await_no_queue(nodes);
    // Three sessions: before the plugin was killed, before the daemon was killed, and the final one.
    plugin.await_count("stopped", 3);
    assert_eq!(wait::stdout(&mut hidden.command("ls /run/docker/logging")), "");
}
