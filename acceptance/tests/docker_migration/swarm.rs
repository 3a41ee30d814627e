//! Migration of a single-node swarm.

use crate::docker_migration::machine::{Kind, Machine};
use acceptance::wait;
use std::io::{BufRead, BufReader};

pub fn services((): &()) {
    let machine = Machine::new(Kind::Classic);
    let (docker, gantry) = (machine.docker(), machine.gantry());
    machine.import_sample();
    docker.ok(&format!("swarm init --advertise-addr {}", machine.nodes.address(1)));
    let node = docker.ok("node ls -q");
    docker.ok(&format!("node update --label-add zone=a {node}"));
    docker.ok("network create -d overlay --attachable --subnet 10.9.0.0/24 town");
    assert_eq!(
        docker.with_input("config create motto -", b"onwards").code
            + docker.with_input("secret create key -", b"hush").code,
        0
    );
    let create = "service create -d --no-resolve-image --stop-signal KILL --network town";
    docker.ok(&format!(
        "{create} --name web --replicas 2 -p 8080:80 --config motto --secret key --mount src=kept,dst=/kept \
         --constraint node.id=={node} --constraint node.labels.zone==a sample:1"
    ));
    docker.ok(&format!("{create} --name agent --mode global sample:1"));
    docker.ok(&format!("{create} --name once --mode replicated-job sample:1 true"));
    let are_up = || {
        let listed = docker.try_run("service ls --format {{.Name}}={{.Replicas}}".split(' ')).out;
        wait::that(listed.contains("agent=1/1") && listed.contains("web=2/2"), listed)
    };
    machine.until("Docker runs the services", are_up);
    docker.ok("run -d --name guest --stop-signal KILL --network town sample:1");
    let task = || {
        machine.until("a task runs", || {
            docker.ok("ps -q --filter name=web").lines().next().map(str::to_owned).ok_or_else(String::new)
        })
    };
    docker.ok(&format!("exec {} touch /kept/file", task()));

    let refused = gantry.fails(&machine.line("--yes"));
    assert!(refused.out.contains("service once: the service is a job"), "{}", refused.out);
    let refused = gantry.fails(&machine.line("--yes --skip once"));
    assert!(refused.err.contains("secret key cannot be read from Docker"), "{}", refused.err);
    let (code, screen) = gantry.typed(&machine.line("--yes --skip once"), "Secret key", b"hush\n");
    assert!(code == 0 && !screen.contains("hush"), "{screen}");

    assert_eq!(machine.engine(), "gantry");
    assert_eq!(docker.ok("service ls --format {{.Name}}={{.Replicas}}"), "agent=1/1\nweb=2/2");
    assert_eq!(docker.ok(&format!("exec {} cat /motto /run/secrets/key /kept/file", task())), "onwardshush");
    machine.answers("http://NODE1:8080/");
    machine.until("the guest reaches the service", || {
        let answer = docker.try_run("exec guest /sample-server get http://web/".split(' '));
        wait::that(answer.out.contains("client=10.9.0."), answer.err)
    });
    assert!(!machine.nodes.daemon_log(1).contains("hush"));

    gantry.ok("migrate --back --yes");
    machine.gantry_is_empty();
    machine.until("Docker runs the services again", are_up);
    assert_eq!(docker.inspect("guest")["State"]["Status"], "running");

    // Kill the daemon after it has initialized the cluster.
    let secret = machine.nodes.path("key");
    std::fs::write(&secret, "hush").expect("a file");
    let mut client =
        gantry.spawn(&machine.line(&format!("--yes --skip once --secret key={}", secret.display())));
    let mut lines = BufReader::new(client.stdout.take().expect("its output")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.contains("Creating services")));
    machine.nodes.kill_daemon(1);
    let _ended = client.kill().and_then(|()| client.wait());
    machine.nodes.start_daemon(1);
    let status = machine.until("one engine has everything", || match gantry.ok("migrate --format json") {
        status if status == "null" || status.contains("switched") => Ok(status),
        status => Err(status),
    });
    machine.until("the services run", are_up);
    if status != "null" {
        gantry.ok("migrate --back --yes");
    }
    assert_eq!(machine.engine(), "docker");
    machine.gantry_is_empty();

    machine.stop_docker();
    let refused = gantry.fails(&format!("migrate docker --yes --data-root {}", machine.root().display()));
    assert!(
        refused
            .out
            .contains("encrypts service definitions on disk, so they cannot be read while Docker is stopped"),
        "{}",
        refused.out
    );
}
