//! Rolling updates, their failure actions, and rollback.

use acceptance::cluster::{WAIT_TIMEOUT, image, values};
use acceptance::nodes::{Nodes, client_of};
use acceptance::suite::{Case, case, full};
use acceptance::traffic::{RequestFn, Traffic};
use acceptance::{request, wait};
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    full("update_replaces_and_rollback_returns", update_replaces_and_rollback_returns),
    full(
        "what_is_built_and_pushed_replaces_the_tasks_of_another_node",
        what_is_built_and_pushed_replaces_the_tasks_of_another_node,
    ),
    full("a_failing_update_pauses", a_failing_update_pauses),
    case("a_failing_update_rolls_back", a_failing_update_rolls_back),
    case("start_first_keeps_answering", start_first_keeps_answering),
    full(
        "requests_are_finished_by_the_tasks_that_are_replaced",
        requests_are_finished_by_the_tasks_that_are_replaced,
    ),
    full("no_connection_hangs_while_a_service_is_updated", no_connection_hangs_while_a_service_is_updated),
    full(
        "an_update_that_never_gets_healthy_leaves_the_very_same_tasks",
        an_update_that_never_gets_healthy_leaves_the_very_same_tasks,
    ),
    full("an_update_out_of_sequence_is_refused", an_update_out_of_sequence_is_refused),
];

fn version(nodes: &Nodes, service: &str) -> String {
    nodes.docker(1).ok_args(&[
        "service",
        "inspect",
        "--format",
        "{{json .Spec.TaskTemplate.ContainerSpec.Env}} {{if .UpdateStatus}}{{.UpdateStatus.State}}{{end}}",
        service,
    ])
}

fn update_replaces_and_rollback_returns(nodes: &Nodes) {
    let docker = nodes.docker(2);
    let rolling = nodes
        .service("rolling")
        .by(docker)
        .replicas(3)
        .flags("--env VERSION=1 --update-delay 100ms --update-monitor 500ms --rollback-monitor 500ms")
        .create();
    docker.ok("service update --env-add VERSION=2 --update-parallelism 1 rolling");
    assert_eq!(version(nodes, "rolling"), r#"["VERSION=2"] completed"#);
    let table = docker.ok_args(&["service", "ps", "rolling", "--format", "{{.DesiredState}}"]);
    assert_eq!(
        (
            table.lines().filter(|l| *l == "Running").count(),
            table.lines().filter(|l| *l == "Shutdown").count()
        ),
        (3, 3),
        "{table}"
    );
    docker.ok("service rollback rolling");
    assert_eq!(version(nodes, "rolling"), r#"["VERSION=1"] rollback_completed"#);
    rolling.await_tasks(3);
    docker.ok("service update --force -d rolling");
    rolling.await_tasks(3);
    // A rollback is refused if another service has taken the port meanwhile.
    docker.ok("service update -d --publish-add 8097:80 rolling");
    docker.ok("service update -d --publish-rm 80 rolling");
    let taker = nodes.service("taker").publish("8097:80").submit();
    let refused = docker.fails("service rollback rolling");
    assert!(refused.err.contains("port '8097' is already in use by service 'taker'"), "{}", refused.err);
    drop(taker);
    docker.ok("service rollback -d rolling");
}

fn what_is_built_and_pushed_replaces_the_tasks_of_another_node(nodes: &Nodes) {
    let (name, dir) = (format!("{}/shop", nodes.registry()), tempfile::tempdir().expect("a folder"));
    let publish = |version: u32| {
        let text = format!(
            "FROM {}\nRUN echo {version} >/version\nCMD VERSION=$(cat /version) exec /sample-server\n",
            image(nodes)
        );
        std::fs::write(dir.path().join("Dockerfile"), text).expect("a Dockerfile");
        nodes.cli(1).ok(&format!("build -t {name} --push {}", dir.path().display()));
    };
    let answers = |version: u32| {
        wait::until(&format!("version {version} answers"), WAIT_TIMEOUT, || {
            let answer = nodes.try_from_outside("http://NODE2:8096/")?;
            wait::that(answer.contains(&format!(" version={version} ")), answer)
        });
    };
    publish(7);
    let there = format!("--constraint node.hostname=={}", nodes.hostname(2));
    let _shop = nodes.service("shop").image(&name).flags(&there).publish("8096:80").create();
    answers(7);
    publish(8);
    nodes.docker(1).ok(&format!("service update -d --image {name} shop"));
    answers(8);
}

fn a_failing_update_pauses(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let flags = "--update-delay 2s --update-monitor 1s --restart-delay 200ms";
    let careful = nodes.service("careful").replicas(2).flags(flags).runs("sleep 300").create();
    docker.ok("service update -d --args false careful");
    wait::until("the update is paused", WAIT_TIMEOUT, || {
        let seen = docker.inspect("careful")["UpdateStatus"].clone();
        wait::that(
            seen["State"] == "paused" && seen["Message"].as_str().is_some_and(|m| m.contains("paused")),
            seen.to_string(),
        )
    });
    assert!(!careful.containers().is_empty(), "the update went on over all tasks");
}

fn a_failing_update_rolls_back(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let flags = "--update-failure-action rollback --update-monitor 1s --restart-delay 200ms";
    let brave = nodes.service("brave").replicas(2).flags(flags).runs("sleep 300").create();
    docker.ok("service update -d --args false brave");
    wait::until("the update is rolled back", WAIT_TIMEOUT, || {
        let seen = docker.inspect("brave");
        let back = seen["UpdateStatus"]["State"] == "rollback_completed"
            && seen["Spec"]["TaskTemplate"]["ContainerSpec"]["Args"] == serde_json::json!(["sleep", "300"]);
        wait::that(back, seen["UpdateStatus"].to_string())
    });
    brave.await_tasks(2);
}

fn start_first_keeps_answering(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let flags = "--env VERSION=1 --update-order start-first --update-monitor 500ms --stop-grace-period 1s";
    let _steady = nodes.service("steady").publish("8072:80").flags(flags).create();
    wait::until("the port answers", WAIT_TIMEOUT, || nodes.try_from_outside("http://NODE2:8072/"));
    docker.ok("service update -d --env-add VERSION=2 steady");
    let mut failures = Vec::new();
    wait::until("the new version answers", WAIT_TIMEOUT, || {
        match nodes.try_from_outside("http://NODE2:8072/") {
            Ok(answer) => wait::that(values(&answer, "version").contains("2"), answer),
            Err(reason) => {
                failures.push(reason.clone());
                Err(reason)
            }
        }
    });
    assert!(failures.is_empty(), "requests failed during the update: {failures:?}");
}

fn requests_are_finished_by_the_tasks_that_are_replaced(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let _polite = nodes.overlay("polite", "");
    // The server keeps responding after its stop signal, because SIGCONT has no effect.
    let waiter = nodes.service("waiter").replicas(3).network("polite").publish("8066:80");
    let waiter = waiter.flags("--stop-signal SIGCONT --stop-grace-period 8s").create();
    docker.ok(&format!("run -d --name patron --network polite {} sleep 300", image(nodes)));
    let id = docker.ok("ps -q --no-trunc --filter name=patron");
    let pid = docker.inspect(&id)["State"]["Pid"].as_i64().unwrap_or_default();
    let vip = wait::until("the name is known", WAIT_TIMEOUT, || {
        let found = docker.try_run(["exec", "patron", "/sample-server", "dns", "waiter"]);
        if found.code == 0 { Ok(found.out.trim().to_owned()) } else { Err(found.err) }
    });
    for number in 1..=3 {
        wait::until("the port answers", WAIT_TIMEOUT, || {
            nodes.try_from_outside(&format!("http://NODE{number}:8066/"))
        });
    }
    let before = waiter.containers();
    let requests: Vec<_> = (1..=3)
        .map(|number| format!("{}:8066", nodes.address(number)))
        .map(|to| std::thread::spawn(move || request::get_within(WAIT_TIMEOUT, &to, &to, "?ms=3000")))
        .chain((1..=3).map(|_| {
            let url = format!("http://{vip}/?ms=3000");
            std::thread::spawn(move || {
                let answer = client_of(pid, &["sample-server", "get", &url]);
                if answer.code == 0 { Ok(answer.out) } else { Err(answer.err) }
            })
        }))
        .collect();
    docker.ok("service update -d --force --update-order start-first --update-parallelism 0 waiter");
    wait::until("others serve", WAIT_TIMEOUT, || {
        let answer = nodes.try_from_outside("http://NODE1:8066/")?;
        wait::that(values(&answer, "host").is_disjoint(&before), answer)
    });
    for request in requests {
        let answer = request.join().unwrap_or_else(|_| panic!("a client panicked"));
        let answer = answer.unwrap_or_else(|reason| panic!("a request was cut off: {reason}"));
        assert!(!values(&answer, "host").is_disjoint(&before), "{answer} is none of {before:?}");
    }
    docker.ok("rm -f patron");
}

/// Flags slow requests only. A server that is not listening yet refuses connections immediately, which is
/// acceptable.
fn hung(took: Duration, answer: &Result<String, String>) -> Option<String> {
    (took > Duration::from_millis(900)).then(|| format!("{took:?}: {answer:?}"))
}

fn no_connection_hangs_while_a_service_is_updated(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let _rolls = nodes.overlay("rolls", "");
    // With two replicas on three nodes, each update removes some node's last task. Tasks exit immediately on
    // their stop signal.
    let roll = nodes.service("roll").replicas(2).network("rolls").publish("8067:80");
    let _roll = roll.flags("--update-order start-first --update-monitor 200ms").create();
    docker.ok(&format!("run -d --name roller --network rolls {} sleep 300", image(nodes)));
    let pid = docker.inspect("roller")["State"]["Pid"].as_i64().unwrap_or_default();
    let vip = wait::until("the name is known", WAIT_TIMEOUT, || {
        let found = docker.try_run(["exec", "roller", "/sample-server", "dns", "roll"]);
        if found.code == 0 { Ok(found.out.trim().to_owned()) } else { Err(found.err) }
    });
    for number in 1..=3 {
        wait::until("the port answers", WAIT_TIMEOUT, || {
            nodes.try_from_outside(&format!("http://NODE{number}:8067/"))
        });
    }
    let mut asks: Vec<RequestFn> = Vec::new();
    for number in 1..=3 {
        let url = format!("http://{}:8067/", nodes.address(number));
        asks.push(Box::new(move || request::get(&url)));
    }
    let url = format!("http://{vip}/");
    asks.push(Box::new(move || {
        let answer = client_of(pid, &["sample-server", "get", &url]);
        if answer.code == 0 { Ok(answer.out) } else { Err(answer.err) }
    }));
    let traffic = Traffic::start(asks, hung);
    for _ in 0..4 {
        docker.ok("service update -d --force roll");
        wait::until("the update is through", WAIT_TIMEOUT, || {
            let status = docker.inspect("roll")["UpdateStatus"].to_string();
            wait::that(status.contains("completed"), status)
        });
    }
    let (asked, hung) = traffic.stop();
    println!("  {asked} connections during four updates");
    assert!(hung.is_empty(), "{} of {asked} connections hung: {hung:?}", hung.len());
    docker.ok("rm -f roller");
}

fn an_update_that_never_gets_healthy_leaves_the_very_same_tasks(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let sound = nodes
        .service("sound")
        .replicas(2)
        .flags("--health-cmd true --health-interval 200ms --health-retries 1 --restart-delay 200ms")
        .flags("--update-order start-first --update-failure-action rollback --rollback-order start-first")
        .create();
    let before = sound.containers();
    docker.ok("service update -d --health-cmd false sound");
    wait::until("it is rolled back", WAIT_TIMEOUT, || {
        let status = docker.inspect("sound")["UpdateStatus"].to_string();
        wait::that(status.contains("rollback_completed"), status)
    });
    wait::until("the very same tasks run, and no others", WAIT_TIMEOUT, || {
        let now = sound.containers();
        wait::that(now == before, format!("{before:?} became {now:?}"))
    });
}

fn an_update_out_of_sequence_is_refused(nodes: &Nodes) {
    let docker = nodes.docker(1);
    let _versioned = nodes.service("versioned").runs("sleep 300").create();
    let seen = docker.inspect("versioned");
    let body = seen["Spec"].to_string();
    let path = format!("/v1.45/services/{}/update?version=1", seen["ID"].as_str().unwrap_or_default());
    let answer = acceptance::http::request(docker.socket(), "POST", &path, &body);
    assert!(answer.body.contains("update out of sequence"), "{} {}", answer.status, answer.body);
}
