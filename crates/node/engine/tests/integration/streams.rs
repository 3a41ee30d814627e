//! Tests that output and exit codes reach clients despite slow readers, log rotation and container removal.
//! Requires root.

use crate::harness::{self, Node, collect, command, no_network, on_node, sh, within};
use futures_util::StreamExt;
use gantry_api::config::{HostConfig, LogConfig};
use gantry_engine::*;
use gantry_model::container::{ContainerStatus, StopTimeout};
use std::time::Duration;

const OUTPUT: AttachOptions =
    AttachOptions { stdin: false, stdout: true, stderr: true, logs: false, stream: true, detach_keys: None };

#[test]
fn when_the_output_ends_the_exit_code_is_known() {
    on_node(|node| async move {
        for _ in 0..20 {
            let id = node.create("", sh("echo x; exit 7"), no_network()).await;
            let attachment = node.engine.processes.attach(&id, OUTPUT).await.unwrap();
            node.engine.containers.start(&id).await.unwrap();
            assert_eq!(collect(attachment.output).await.0, "x\n");
            let state = node.engine.containers.get(&id).unwrap().state;
            assert_eq!((state.status, state.exit_code), (ContainerStatus::Exited, 7));
        }
        node
    });
}

#[test]
fn a_container_that_removed_itself_tells_its_exit_code_for_a_while() {
    on_node(|node| async move {
        let host = || HostConfig { auto_remove: true, ..no_network() };
        let id = node.run("gone", sh("exit 3"), host()).await;
        let wait = node.engine.containers.wait(&id, WaitCondition::Removed).unwrap();
        assert_eq!(within(wait.done()).await.unwrap().code, 3);
        for reference in ["gone", "/gone", id.as_str(), &id[..12]] {
            let wait = node.engine.containers.wait(reference, WaitCondition::NotRunning).unwrap();
            assert_eq!(within(wait.done()).await.unwrap().code, 3, "{reference}");
        }
        // The name now refers to a new container, and explicit removal discards the cached exit code.
        let id = node.run("gone", command(&["sleep", "1000"]), host()).await;
        node.engine
            .containers
            .remove(&id, RemoveOptions { force: true, ..RemoveOptions::default() })
            .await
            .ok();
        let refused = node.engine.containers.wait(&id, WaitCondition::NotRunning).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::NotFound);
        node
    });
}

fn rotating(max_size: &str, max_file: &str) -> HostConfig {
    let config = [("max-size", max_size), ("max-file", max_file)];
    let config = config.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    HostConfig { log_config: LogConfig { r#type: "json-file".into(), config }, ..no_network() }
}

async fn open_log(node: &Node, id: &str, follow: bool) -> ResultStream<LogLine> {
    let options = LogOptions { stderr: false, follow, ..LogOptions::default() };
    node.engine.processes.logs(id, options).await.unwrap()
}

async fn numbers(lines: ResultStream<LogLine>) -> Vec<u32> {
    let number = |line: gantry_engine::Result<LogLine>| -> u32 {
        let bytes = line.unwrap_or_else(|error| panic!("{}", error.full_message())).bytes;
        std::str::from_utf8(&bytes).unwrap().trim().parse().unwrap()
    };
    within(lines.map(number).collect()).await
}

#[test]
fn who_follows_a_log_misses_no_line_however_often_it_rotates() {
    on_node(|node| async move {
        for max_file in ["1", "3"] {
            let script = "while ! test -e /go; do sleep 0.01; done; exec seq 20000";
            let id = node.run("", sh(script), rotating("2k", max_file)).await;
            let lines = open_log(&node, &id, true).await;
            node.exec(&id, "touch /go").await;
            let followed = numbers(lines).await;
            assert!(followed.iter().copied().eq(1..=20000), "max-file={max_file}: {} lines", followed.len());
        }
        node
    });
}

#[test]
fn a_log_that_rotates_while_it_is_read_has_no_hole() {
    on_node(|node| async move {
        let endless = "i=0; while :; do i=$((i+1)); echo $i; done";
        let id = node.run("", sh(endless), rotating("20k", "4")).await;
        // Only count reads once rotation has begun, since the first ones may finish before the process writes
        // anything.
        let (mut counted, begun) = (0, std::time::Instant::now());
        while counted < 30 {
            let read = numbers(open_log(&node, &id, false).await).await;
            assert!(read.windows(2).all(|pair| pair[1] == pair[0] + 1), "a hole among {} lines", read.len());
            counted += usize::from(read.first().is_some_and(|oldest| *oldest > 1));
            assert!(begun.elapsed() < Duration::from_secs(60), "the log does not rotate");
        }
        node
    });
}

#[test]
fn a_container_is_committed_while_it_ends() {
    on_node(|node| async move {
        for round in 0..15 {
            let id = node.run("", command(&["touch", "/x"]), no_network()).await;
            let request = CommitRequest { pause: true, ..CommitRequest::default() };
            let made = node.engine.containers.commit(&id, request).await;
            made.unwrap_or_else(|error| panic!("round {round}: {}", error.full_message()));
            node.ended(&id).await;
        }
        node
    });
}

#[test]
fn a_signal_right_after_the_start_is_not_lost() {
    on_node(|node| async move {
        for _ in 0..10 {
            // The process installs its handler some time after the start request returns.
            let script =
                "i=0; while [ $i -lt 3000 ]; do i=$((i+1)); done; trap 'exit 9' TERM; while :; do :; done";
            let id = node.run("", sh(script), no_network()).await;
            node.engine
                .containers
                .stop(&id, None, Some(StopTimeout::After(Duration::from_secs(20))))
                .await
                .unwrap();
            assert_eq!(node.engine.containers.get(&id).unwrap().state.exit_code, 9);
        }
        node
    });
}

#[test]
fn a_stop_signal_that_linux_does_not_have_kills() {
    on_node(|node| async move {
        let mut config = command(&["sleep", "1000"]);
        config.stop_signal = Some("99".into());
        let id = node.run("", config, no_network()).await;
        within(node.engine.containers.stop(&id, None, Some(StopTimeout::Never))).await.unwrap();
        assert_eq!(node.engine.containers.get(&id).unwrap().state.exit_code, 137);
        node
    });
}

#[test]
fn a_check_that_takes_too_long_keeps_its_output_and_a_stopped_container_is_not_healthy() {
    on_node(|node| async move {
        let mut config = command(&["sleep", "1000"]);
        config.healthcheck = Some(gantry_model::container::HealthConfig {
            test: vec!["CMD-SHELL".into(), "echo asking; sleep 100".into()],
            interval: 50_000_000,
            timeout: 300_000_000,
            retries: 100,
            ..Default::default()
        });
        let id = node.run("", config, no_network()).await;
        let health = || node.engine.containers.get(&id).unwrap().state.health.unwrap();
        harness::until("a check", || !health().log.is_empty()).await;
        let said = health().log[0].output.clone();
        assert!(said.contains("exceeded timeout") && said.contains("asking"), "{said}");
        assert_eq!(health().status, HealthStatus::Starting);
        node.engine.containers.pause(&id).await.unwrap();
        assert_eq!(health().status, HealthStatus::Unhealthy, "nobody checks it now");
        node.engine.containers.unpause(&id).await.unwrap();
        assert_eq!(health().status, HealthStatus::Starting, "the verdict from before the pause holds");
        node.engine.containers.kill(&id, None).await.unwrap();
        assert_eq!(health().status, HealthStatus::Unhealthy);
        node
    });
}
