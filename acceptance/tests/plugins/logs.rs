//! Managed log plugins and reading logs back from plugins. Plugin crashes are covered in `log_drivers`.

use crate::plugins::{Fixture, WAIT_TIMEOUT};
use acceptance::suite::{Case, full};
use acceptance::{plugin, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader};
use std::process::Stdio;

pub const CASES: &[Case<()>] = &[
    full("a managed log plug-in gets the lines, also those that came while it was disabled", managed),
    full("without a cache, docker logs asks the plug-in", read_back),
];

fn managed(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, script) =
        (bench.docker(), "exec python3 -B /log.py /run/docker/plugins/p.sock >>/out/lines");
    let mut config = plugin::config("logdriver", &["/bin/sh", "-c", script]);
    config["mounts"].as_array_mut().unwrap().push(plugin::mount(bench.dir.path(), "/out", "rw"));
    bench.create(docker, "prefix", &config);
    docker.ok("plugin enable prefix");
    let await_lines = |wanted: Value| {
        wait::until("the plug-in has the lines", WAIT_TIMEOUT, || {
            let text = std::fs::read_to_string(bench.dir.path().join("lines")).unwrap_or_default();
            let all = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let found: Value =
                all.filter(|line| line["tag"] == "p").map(|line| line["text"].clone()).collect();
            wait::that(found == wanted, text)
        });
    };
    docker.ok("run -d --name box --log-driver prefix --log-opt prefix=p sample:1 sleep 1000");
    say(&bench, "echo one");
    await_lines(json!(["one"]));
    docker.ok("plugin disable -f prefix");
    say(&bench, "echo two");
    assert_eq!(docker.ok("logs box"), "one\ntwo");
    docker.ok("plugin enable prefix");
    await_lines(json!(["one", "two"]));
    docker.ok("create --name mute --log-driver prefix --log-opt cache-disabled=true sample:1");
    bench.refuses("logs mute", &["does not support reading"]);
}

/// Runs a script that writes to the stdout of the container `box`.
fn say(bench: &Fixture, script: &str) {
    bench.docker().ok_args(&[
        "exec",
        "box",
        "sh",
        "-c",
        &format!("exec >/proc/1/fd/1 2>/proc/1/fd/2; {script}"),
    ]);
}

fn read_back(_: &()) {
    let bench = Fixture::new(&[]).with_image();
    let (docker, store) = (bench.docker(), bench.start("log_store", "store", &[]));
    docker.ok("run -d --name box --log-driver store --log-opt cache-disabled=true sample:1 sleep 1000");
    let long = "0".repeat(40_000);
    say(&bench, "echo bad >&2; printf '%040000d\\n' 0; echo last");
    wait::until("the plug-in gives the lines back", WAIT_TIMEOUT, || {
        let logs = docker.try_run(["logs", "box"]);
        wait::that(logs.out == format!("{long}\nlast\n") && logs.err == "bad\n", logs.err)
    });
    assert_eq!(docker.ok("logs --until 1h box"), "");

    let mut follower =
        docker.command(["logs", "-f", "--tail", "0", "box"]).stdout(Stdio::piped()).spawn().unwrap();
    wait::until("the plug-in is asked to follow", WAIT_TIMEOUT, || {
        let calls = store.calls("LogDriver.ReadLogs");
        wait::that(calls.iter().any(|call| call["Config"]["Follow"] == true), format!("{calls:?}"))
    });
    say(&bench, "echo new");
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines().map_while(Result::ok);
    assert_eq!(lines.next().as_deref(), Some("new"));
    docker.ok("kill box");
    assert!(wait::finish(&mut follower).unwrap().status.success());
    assert_eq!(docker.ok("logs --tail 2 box"), "last\nnew");

    for (fault, reason) in
        [("hang", "no response within 4 s"), ("huge", "invalid response: message too large")]
    {
        let _fault = store.fault("LogDriver.ReadLogs", fault);
        bench.refuses("logs box", &["plugin store: LogDriver.ReadLogs", reason]);
    }
}
