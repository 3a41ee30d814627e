//! A running cluster is upgraded to the current build, node by node, while clients keep sending requests.

use crate::upgrade::builds::{before, install_before, install_current, restart};
use crate::upgrade::containers;
use crate::upgrade::inventory::Inventory;
use crate::upgrade::labeled_services::{LabeledServices, with_config};
use acceptance::cluster::{WAIT_TIMEOUT, image, running, values, with_image};
use acceptance::docker::Docker;
use acceptance::nodes::{Nodes, Setup, client_of};
use acceptance::request;
use acceptance::suite::{Case, full};
use acceptance::traffic::{RequestFn, Traffic};
use acceptance::wait;
use std::time::Instant;

/// The tests in this module.
pub const CASES: &[Case<()>] = &[
    full("a cluster is upgraded node by node and no request is lost", |()| roll()).serial(),
    full("resources survive an upgrade, a downgrade and finalizing", |()| resources()),
];

/// Upgrades each node in turn, while clients send requests.
fn roll() {
    let setup = Setup::new(3);
    let before = before(&setup);
    let nodes = with_image(setup.run_by(before.clone()).up());
    make_services(&nodes);
    nodes.all().iter().for_each(|docker| containers::make(docker, &image(&nodes)));
    wait::until("all nodes have reported their new bridge network", WAIT_TIMEOUT, || {
        let all = nodes.docker(1).list("nodes")?;
        wait::that(all.iter().all(|node| node.to_string().contains("10.98.0.0/24")), format!("{all:?}"))
    });
    let cluster = Inventory::of_cluster(nodes.docker(1));
    let own: Vec<Inventory> = nodes.all().iter().map(Inventory::of_node).collect();

    let traffic = Traffic::start(asks(&nodes), |_, answer| answer.as_ref().err().cloned());
    let begun = Instant::now();
    for number in [3, 1, 2] {
        println!("  after {:.1} s: node {number}", begun.elapsed().as_secs_f64());
        install_current(&nodes, number, &before);
        restart(&nodes, number);
        wait::until("the cluster is as it was", WAIT_TIMEOUT, || {
            cluster.are_in(&Inventory::of_cluster(nodes.docker(number)))
        });
        let now = Inventory::of_node(nodes.docker(number));
        own[number - 1].are_in(&now).unwrap_or_else(|reason| panic!("node {number} changed:\n{reason}"));
        // A mixed-version cluster must work regardless of which build is the leader.
        a_cluster_of_two_builds_works(&nodes, number);
    }
    let (asked, lost) = traffic.stop();
    println!("  {asked} requests within {:.1} s", begun.elapsed().as_secs_f64());
    assert!(lost.is_empty(), "{} of {asked} requests were lost:\n{}", lost.len(), lost.join("\n"));

    nodes.all().iter().for_each(containers::running_can_be_used);
    nodes.all().iter().for_each(containers::all_can_be_used);
    services_can_be_used(&nodes);
}

/// Quotas, users and releases are written by one build and read by the other, in both directions.
/// Certificates, labels and daemon.json keep their effect throughout.
fn resources() {
    let setup = with_config(Setup::new(3));
    let before = before(&setup);
    let nodes = setup.run_by(before.clone()).up();
    nodes.import_quick_to_stop(1);
    let labeled = LabeledServices::create(&nodes);
    let (old, new) = (nodes.docker(1).by(before.clone()), nodes.cli(1));
    let file = nodes.path("compose.yaml");
    let up = |client: &Docker, version: u32| {
        let service = format!("{{image: sample:1, environment: [VERSION={version}], secrets: [word]}}");
        std::fs::write(
            &file,
            format!("name: shop\nservices: {{web: {service}}}\nsecrets: {{word: {{file: word}}}}"),
        )
        .expect("a file");
        let answer = client.try_run(["up", "-f", &file.display().to_string()]);
        assert_eq!(answer.code, 0, "{answer:?}");
        answer.err
    };
    let roll = |install: &dyn Fn(usize)| {
        for number in [3, 2, 1] {
            install(number);
            restart(&nodes, number);
            wait::until("it has a leader", WAIT_TIMEOUT, || nodes.docker(number).list("nodes"));
            labeled.assert_same_certificate();
        }
    };
    std::fs::write(nodes.path("word"), "hidden").expect("a file");
    old.ok("quota create --cpu 2 first");
    assert_eq!(
        old.with_input("user create admin --grant administrator --password-stdin", b"correct horse").code,
        0
    );
    up(&old, 1);
    labeled.assert_working("before");

    roll(&|number| install_current(&nodes, number, &before));
    labeled.assert_working("upgraded");
    labeled.await_certificate_resource();
    assert!(up(&new, 1).contains("as release 1: nothing has changed"));
    new.ok("quota create --cpu 3 second");
    up(&new, 2);

    roll(&|number| install_before(&nodes, number, &before));
    labeled.assert_working("downgraded");
    assert_eq!(
        (old.ok("quota ls -q"), old.ok("releases -q -p shop")),
        ("first\nsecond".into(), "2\n1".into())
    );
    assert!(up(&old, 2).contains("as release 2: nothing has changed"));
    old.ok("rollback -p shop 1");

    roll(&|number| install_current(&nodes, number, &before));
    wait::until("the feature version is raised", WAIT_TIMEOUT, || {
        let answer = new.try_run(["swarm", "finalize-upgrade"]);
        wait::that(answer.code == 0, answer.err)
    });
    assert!(up(&new, 2).contains("as release 4: updated web"));
    roll(&|_| ());
    labeled.assert_working("finalized");
    labeled.await_certificate_resource();
    assert_eq!((new.ok("quota ls -q"), new.ok("user ls -q")), ("first\nsecond".into(), "admin".into()));
    assert_eq!(new.ok("releases -q -p shop"), "4\n3\n2\n1");
}

/// Creates services that use every option of a task. They are removed with the cluster.
fn make_services(nodes: &Nodes) {
    let docker = nodes.docker(1);
    assert_eq!(docker.with_input("secret create word -", b"hidden").code, 0);
    assert_eq!(docker.with_input("config create page -", b"shown").code, 0);
    docker.ok("network create -d overlay --attachable --label of=before inner");
    docker.ok(&format!("node update --label-add place=here {}", nodes.hostname(2)));
    let image = image(nodes);
    docker.ok(&format!(
        "service create -d --name web --replicas 3 --network name=inner,alias=front --publish 8050:80 --label a=b \
         --secret word --config source=page,target=/page --env WHO={{{{.Node.Hostname}}}} --limit-memory 100m \
         --mount type=volume,source=web,target=/data --health-cmd true --health-interval 1s --update-order start-first \
         --update-monitor 500ms {image}"
    ));
    docker.ok(&format!(
        "service create -d --name everywhere --mode global --network inner --publish mode=host,published=8052,target=80 {image}"
    ));
    docker.ok(&format!(
        "service create -d --name there --constraint node.labels.place==here --endpoint-mode dnsrr --network inner {image} sleep 600"
    ));
    docker.ok(&format!("service create --name done --mode replicated-job {image} /sample-server exit 0"));
    for (service, count) in [("web", 3), ("everywhere", 3), ("there", 1)] {
        running(nodes, 1, service, count);
    }
    for (number, docker) in (1..).zip(nodes.all()) {
        docker.ok(&format!("run -d --name client{number} --network inner {image} sleep 600"));
        wait::until("the services have names", WAIT_TIMEOUT, || {
            let seen = docker.try_run([
                "exec",
                &format!("client{number}"),
                "/sample-server",
                "get",
                "http://front/",
                "30",
            ]);
            wait::that(values(&seen.out, "host").len() == 3, seen.out + &seen.err)
        });
    }
}

/// Returns request functions for each node: from outside to every kind of published port, and by service name
/// from a container.
fn asks(nodes: &Nodes) -> Vec<RequestFn> {
    let mut asks: Vec<RequestFn> = Vec::new();
    for (number, docker) in (1..).zip(nodes.all()) {
        for port in [8050, 8051, 8052] {
            let url = format!("http://{}:{port}/", nodes.address(number));
            wait::until(&url, WAIT_TIMEOUT, || request::get(&url));
            asks.push(Box::new(move || request::get(&url)));
        }
        let pid = docker.inspect(&format!("client{number}"))["State"]["Pid"].as_i64().unwrap_or_default();
        asks.push(Box::new(move || {
            let answer = client_of(pid, &["/sample-server", "get", "http://web/"]);
            if answer.code == 0 { Ok(answer.out) } else { Err(format!("on node {number}: {}", answer.err)) }
        }));
    }
    asks
}

/// Changes that are sent to the node that has just been upgraded reach all nodes.
fn a_cluster_of_two_builds_works(nodes: &Nodes, number: usize) {
    let docker = nodes.docker(number);
    let name = format!("step{number}");
    let step = nodes.service(&name).by(docker).global().network("inner").create();
    wait::until("all nodes have its names", WAIT_TIMEOUT, || {
        for (number, docker) in (1..).zip(nodes.all()) {
            let client = format!("client{number}");
            let seen =
                docker.try_run(["exec", &client, "/sample-server", "get", &format!("http://{name}/"), "30"]);
            wait::that(values(&seen.out, "host").len() == 3, seen.out + &seen.err)?;
        }
        Ok(())
    });
    docker.ok(&format!("service update -d --env-add A=b --force {name}"));
    step.await_tasks(3);
}

/// Services that the old build created can still be changed.
fn services_can_be_used(nodes: &Nodes) {
    let docker = nodes.docker(2);
    let (number, id) = nodes.container_of("web");
    let seen = nodes.docker(number).ok(&format!("exec {id} cat /run/secrets/word /page"));
    assert_eq!(seen, "hiddenshown");
    docker.ok("service update --env-add NEW=1 web");
    docker.ok("service rollback web");
    docker.ok("service scale web=5");
    assert!(docker.ok("service logs web").contains("listens on port 80"));
    for (number, docker) in (1..).zip(nodes.all()) {
        docker.ok(&format!("rm -f client{number}"));
    }
    docker.ok("service rm web everywhere there done");
    wait::until("all of it can be removed", WAIT_TIMEOUT, || {
        let lines = ["network rm inner", "secret rm word", "config rm page"];
        let failed = lines.map(|line| docker.try_run(line.split(' ')).err).concat();
        wait::that(failed.is_empty() || failed.lines().all(|l| l.contains("not found")), failed)
    });
}
