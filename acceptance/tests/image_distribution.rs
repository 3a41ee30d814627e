//! Peer-to-peer pulls, prefetching and copies between real nodes. The registry crate's `p2p` tests the
//! transfer and its faults, and the planner's `image_distribution` the decisions.

use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::image::{Image, filled_rootfs};
use acceptance::nodes::{Nodes, Setup};
use acceptance::private_registry::{PASSWORD, PrivateRegistry};
use acceptance::registry_link::{self, RegistryLink};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::wait;
use serde_json::Value;
use std::os::unix::fs::PermissionsExt;

const CASES: &[Case<()>] = &[
    case("a built image survives its node, and a rebuild sends only what changed", built),
    case("the registry sends one copy, and may then be down", one_copy),
    full("an update pulls on all nodes before it stops a task", prefetch),
    full("a credential helper replaces an expired token", credential_helper),
    full("a slow peer is replaced, and stays a ready node", slow_peer),
    full("a peer with a slow registry is replaced", slow_root),
    full("with RBAC, neither the digest nor the ID gives a service a private image", private_image),
    full("with RBAC, a team cannot use the private image that another has deployed", teams),
    full("up on another manager keeps the deployed build", other_manager),
    full("a rollout outlives the leader that pulls from the registry", lost_root),
    full("a manager relays an image between nodes that cannot reach each other", relayed),
];

const FILES: usize = 400;
const FILE_BYTES: usize = 20_000;
const IMAGE_BYTES: u64 = (FILES * FILE_BYTES) as u64;

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add("image_distribution", || (), &[CASES]);
}

fn up(count: usize) -> Nodes {
    Setup::new(count).flags(&[registry_link::FLAG]).up()
}

fn import(nodes: &Nodes, name: &str, version: u64) {
    let image = Image::new(&filled_rootfs(FILES, FILE_BYTES, version)).change("STOPSIGNAL SIGKILL");
    image.change(r#"CMD ["/bin/sleep", "100000"]"#).import(nodes.docker(1), name);
}

/// Puts `app:VERSION` into the registry, and on no node.
fn publish(nodes: &Nodes, version: u64) {
    let name = format!("{}/app:{version}", nodes.registry());
    import(nodes, &name, version);
    nodes.docker(1).ok(&format!("push {name}"));
    nodes.docker(1).ok(&format!("rmi {name}"));
}

/// Waits until an entry of `gantry image status` meets a condition, and returns it.
fn await_status(nodes: &Nodes, manager: usize, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    wait::until(what, WAIT_TIMEOUT * 2, || {
        let images = nodes.docker(manager).list("gantry/images")?;
        images.iter().find(|image| holds(image)).cloned().ok_or_else(|| format!("{images:?}"))
    })
}

fn count(list: &Value) -> usize {
    list.as_array().map_or(0, Vec::len)
}

/// Creates a service that runs on the nodes with the label `web`.
fn create_on_labeled(nodes: &Nodes, arguments: &str) {
    let create = "service create -d --name web --mode global --constraint node.labels.web==yes";
    nodes.docker(1).ok(&format!("{create} {arguments}"));
}

fn label(nodes: &Nodes, number: usize) {
    nodes.docker(1).ok(&format!("node update --label-add web=yes {}", nodes.hostname(number)));
}

fn limit_rate(nodes: &Nodes, number: usize, rate: &str) {
    let link = nodes.uplink(number);
    nodes.sh(number, &format!("tc qdisc add dev {link} root tbf rate {rate} burst 16k latency 200ms"));
}

fn built((): &()) {
    let (nodes, service) = (up(4), "shop_web");
    let file = nodes.path("compose.yaml");
    std::fs::write(nodes.path("Dockerfile"), "FROM base:1\nRUN echo built > /built").expect("write");
    std::fs::write(nodes.path(".dockerignore"), "*").expect("write");
    std::fs::write(&file, "services: {web: {build: .}}").expect("write");
    let deploy = |version| {
        import(&nodes, "base:1", version);
        let before = [2, 3, 4].map(|number| nodes.received_bytes(number));
        nodes.cli(1).ok(&format!("up --build -p shop -f {}", file.display()));
        [2, 3, 4].into_iter().zip(before).map(|(number, before)| nodes.received_bytes(number) - before).sum()
    };
    let (first, second): (u64, u64) = (deploy(1), deploy(2));
    assert!(first > IMAGE_BYTES && second < IMAGE_BYTES / 4, "{first} and {second} bytes");

    // `up` has waited for the copies.
    nodes.playground().kill_node(1).expect("kill");
    let is_safe = |image: &&Value| count(&image["Nodes"]) >= 2 && image["Nodes"][0] != nodes.hostname(1);
    wait::until("both releases are on two nodes again", WAIT_TIMEOUT * 3, || {
        let images = nodes.docker(2).list("gantry/images")?;
        wait::that(images.iter().filter(is_safe).count() == 2, format!("{images:?}"))
    });
    running(&nodes, 2, service, 1);
    nodes.cli(2).ok("rollback -p shop");
    assert!(nodes.cli(2).ok("image status shop").contains(service));
}

fn one_copy((): &()) {
    let nodes = up(5);
    let link = RegistryLink::start(&nodes, 40);
    publish(&nodes, 1);
    (1..=4).for_each(|number| label(&nodes, number));
    create_on_labeled(&nodes, &format!("{}/app:1", link.host));
    running(&nodes, 1, "web", 4);
    let sent = link.take_bytes();
    assert!((IMAGE_BYTES..IMAGE_BYTES * 13 / 10).contains(&sent), "{sent} bytes");
    assert_eq!(nodes.docker(5).ok("images -aq"), "");

    link.set_down(true);
    label(&nodes, 5);
    running(&nodes, 1, "web", 5);
    let [first, last] =
        [1, 5].map(|number| nodes.docker(number).ok("images --digests --format {{.ID}}{{.Digest}}"));
    assert_eq!(first, last);
}

fn prefetch((): &()) {
    let nodes = up(3);
    let file = nodes.path("compose.yaml");
    let deploy = |version| {
        // Another repository each time, so that the whole layer travels.
        import(&nodes, &format!("app{version}"), version);
        let text = format!("services: {{web: {{image: app{version}, deploy: {{mode: global}}}}}}");
        std::fs::write(&file, text).expect("write");
        let answer = nodes.gantry(1, &["up", "-p", "shop", "-f", &file.display().to_string()]);
        assert_eq!(answer.code, 0, "{}", answer.err);
        answer.out + &answer.err
    };
    deploy(1);
    limit_rate(&nodes, 1, "40mbit");
    let since = jiff::Timestamp::now().as_second() + 1;
    let output = deploy(2);
    for number in 2..=3 {
        let label = format!(" on {}", nodes.hostname(number));
        assert!(
            output.lines().any(|line| line.contains(&label) && line.contains("receiving from")),
            "{output}"
        );
    }
    // Nanoseconds since the epoch.
    let first_stops = nodes.all().iter().map(|docker| {
        let until = jiff::Timestamp::now().as_second() + 1;
        let format = "--filter event=kill --format {{.TimeNano}}";
        let times = docker.ok(&format!("events --since {since} --until {until} {format}"));
        times.lines().next().expect("a stop").parse::<i128>().expect("a number")
    });
    let first_stop = first_stops.min().expect("a stop");
    for docker in nodes.all() {
        let image = docker.inspect(&docker.ok("ps -q"))["Image"].as_str().expect("an ID").to_owned();
        let stored = docker.inspect(&image)["Metadata"]["LastTagTime"].as_str().expect("a time").to_owned();
        assert!(stored.parse::<jiff::Timestamp>().expect("a time").as_nanosecond() < first_stop);
    }
}

/// Starts a registry with an image that no node has, and logs the client in.
fn private_registry(nodes: &Nodes) -> (PrivateRegistry, String) {
    let registry = PrivateRegistry::start(nodes, 5443);
    registry.trust();
    let (docker, name) = (nodes.docker(1), registry.image("app:1"));
    let login =
        docker.with_input(&format!("login -u anna --password-stdin {}", registry.host), PASSWORD.as_bytes());
    assert_eq!(login.code, 0, "{}", login.err);
    import(nodes, &name, 1);
    docker.ok(&format!("push {name}"));
    docker.ok(&format!("rmi {name}"));
    (registry, name)
}

fn credential_helper((): &()) {
    let setup = Setup::new(2);
    let (helper, config) = (setup.path("helper"), setup.path("daemon.json"));
    std::fs::write(&config, "{}").expect("write");
    let nodes = setup.flags(&[&format!("--config-file={}", config.display())]).up();
    let (registry, name) = private_registry(&nodes);
    let docker = nodes.docker(1);
    create_on_labeled(&nodes, &format!("--with-registry-auth {name}"));
    registry.exchange_users();

    let write_helper = |script: &str| {
        std::fs::write(&helper, format!("#!/bin/sh\n{script}")).expect("write");
        std::fs::set_permissions(&helper, PermissionsExt::from_mode(0o755)).expect("chmod");
    };
    write_helper("echo no instance role; exit 1");
    std::fs::write(&config, serde_json::json!({"credential-helpers": {&registry.host: helper}}).to_string())
        .expect("write");
    nodes.kill_daemon(2);
    nodes.start_daemon(2);
    label(&nodes, 2);
    wait::until("the task reports the helper's error", WAIT_TIMEOUT, || {
        let tasks = docker.try_run(["service", "ps", "--no-trunc", "web"]).out;
        wait::that(tasks.contains("no instance role"), tasks)
    });
    let answer = r#"{"Username": "bert", "Secret": "anders"}"#;
    write_helper(&format!(r#"test "$1 $(cat)" = "get {}" && echo '{answer}'"#, registry.host));
    running(&nodes, 1, "web", 1);
    assert!(!nodes.daemon_log(2).contains("anders"));
    // Clients of the node's API do not get the node's credentials.
    nodes.docker(2).fails(&format!("pull {name}"));
}

fn slow_peer((): &()) {
    let nodes = up(3);
    let link = RegistryLink::start(&nodes, 1000);
    publish(&nodes, 1);
    label(&nodes, 2);
    create_on_labeled(&nodes, &format!("{}/app:1", link.host));
    running(&nodes, 1, "web", 1);
    let (task, _) = (nodes.container_of("web"), link.take_bytes());
    limit_rate(&nodes, 2, "1mbit");
    label(&nodes, 3);
    await_status(&nodes, 1, "the slow node sends", |image| {
        image["Transfers"][0]["Source"] == nodes.hostname(2)
    });
    running(&nodes, 1, "web", 2);
    assert!(link.take_bytes() > IMAGE_BYTES);
    assert!(nodes.daemon_log(3).contains("the peer sends only"));
    assert!(nodes.docker(2).ok("ps -q --no-trunc").starts_with(&task.1), "the slow node keeps its task");
}

fn lost_root((): &()) {
    let nodes = up(4);
    let link = RegistryLink::start(&nodes, 10);
    publish(&nodes, 1);
    create_on_labeled(&nodes, &format!("{}/app:1", link.host));
    // The first node runs the registry, so another one must be the leader.
    nodes.docker(1).ok(&format!("node promote {}", nodes.hostname(4)));
    let (root, manager) = wait::until("another node is the leader", WAIT_TIMEOUT, || {
        nodes.docker(2).try_run(["node", "demote", &nodes.hostname(1)]);
        let roles =
            nodes.docker(4).try_run(["node", "ls", "--format", "{{.Hostname}}={{.ManagerStatus}}"]).out;
        let is =
            |number, role| roles.lines().any(|line| line == format!("{}={role}", nodes.hostname(number)));
        let leader =
            (2..=4).find(|number| is(*number, "Leader") && is(1, "")).ok_or_else(|| roles.clone())?;
        Ok((leader, if leader == 2 { 3 } else { 2 }))
    });
    let label = |number| {
        nodes.docker(manager).ok(&format!("node update --label-add web=yes {}", nodes.hostname(number)))
    };
    label(root);
    await_status(&nodes, manager, "the leader pulls", |image| count(&image["Transfers"]) == 1);
    (1..=4).for_each(|number| drop(label(number)));
    await_status(&nodes, manager, "all nodes pull", |image| count(&image["Transfers"]) == 4);
    nodes.playground().kill_node(root).expect("kill");
    await_status(&nodes, manager, "the others have the image", |image| count(&image["Nodes"]) == 3);
    let sent = link.take_bytes();
    assert!(sent < IMAGE_BYTES * 5 / 2, "{sent} bytes");
}

fn relayed((): &()) {
    let nodes = up(5);
    let link = RegistryLink::start(&nodes, 1000);
    publish(&nodes, 1);
    label(&nodes, 4);
    create_on_labeled(&nodes, &format!("{}/app:1", link.host));
    running(&nodes, 1, "web", 1);
    link.set_down(true);
    nodes.cut(4, 5);
    // Too slow for a first choice, and for the pings of an ordinary connection.
    limit_rate(&nodes, 4, "1800kbit");
    label(&nodes, 5);
    await_status(&nodes, 1, "the transfer is half done", |image| {
        image["Transfers"][0]["Received"].as_u64() > Some(IMAGE_BYTES / 2)
    });
    running(&nodes, 1, "web", 2);
}

fn slow_root((): &()) {
    let nodes = up(3);
    let link = RegistryLink::start(&nodes, 1000);
    publish(&nodes, 1);
    create_on_labeled(&nodes, &format!("{}/app:1", link.host));
    let rule = format!("ip saddr {} limit rate over 50 kbytes/second drop", nodes.outside_address());
    nodes.sh(
        2,
        &format!("nft 'table ip slow {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}'"),
    );
    label(&nodes, 2);
    await_status(&nodes, 1, "the slow node pulls", |image| count(&image["Transfers"]) == 1);
    label(&nodes, 3);
    await_status(&nodes, 1, "the other node is first", |image| {
        image["Nodes"] == serde_json::json!([nodes.hostname(3)])
    });
    assert!(nodes.daemon_log(3).contains("it receives only"));
}

fn private_image((): &()) {
    let nodes = up(3);
    let (registry, name) = private_registry(&nodes);
    create_on_labeled(&nodes, &format!("--with-registry-auth {name}"));
    let docker = nodes.docker(1);
    let created =
        nodes.cli(1).with_input("user create ada --grant administrator --password-stdin", b"a long password");
    assert_eq!(created.code, 0, "{}", created.err);
    label(&nodes, 2);
    running(&nodes, 1, "web", 1);
    let pinned = docker.ok("service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} web");
    let id = nodes.docker(2).ok("images -aq --no-trunc");
    for (number, image, reason) in [
        (2, &pinned, "pull access denied"),
        (3, &pinned, "pull access denied"),
        (2, &id, "someone else's credentials"),
        (3, &id, "the image is private"),
    ] {
        let constraint = format!("--constraint node.hostname=={}", nodes.hostname(number));
        let service = docker.ok(&format!("service create -d --no-resolve-image {constraint} {image}"));
        wait::until("the task is rejected", WAIT_TIMEOUT, || {
            let tasks = docker.ok(&format!("service ps --no-trunc {service}"));
            wait::that(tasks.contains(reason), tasks)
        });
        docker.ok(&format!("service rm {service}"));
    }
    drop(registry);
    label(&nodes, 3);
    running(&nodes, 1, "web", 2);
}

fn teams((): &()) {
    let nodes = up(2);
    let (registry, name) = private_registry(&nodes);
    let root = nodes.cli(1);
    let member = |user: &str, grant: &str| {
        let created = root
            .with_input(&format!("user create {user} --grant {grant} --password-stdin"), b"a long password");
        assert_eq!(created.code, 0, "{}", created.err);
        let token = root.ok(&format!("token create --user {user}"));
        let config = nodes.path(user).display().to_string();
        nodes.cli(1).with("GANTRY_TOKEN", token).with("DOCKER_CONFIG", config)
    };
    member("ada", "administrator");
    ["shop", "blog"].iter().for_each(|team| drop(root.ok(&format!("team create {team}"))));
    let [anna, bert] = ["anna", "bert"].map(|user| member(user, "deployer,team=shop"));
    let eve = member("eve", "deployer,team=blog");
    let login = format!("login -u anna --password-stdin {}", registry.host);
    for user in [&anna, &bert] {
        let answer = user.with_input(&login, PASSWORD.as_bytes());
        assert_eq!(answer.code, 0, "{}", answer.err);
    }
    let (file, context) = (nodes.path("compose.yaml"), nodes.path("context"));
    std::fs::write(&file, format!("services: {{web: {{image: '{name}'}}}}")).expect("write");
    std::fs::create_dir(&context).expect("mkdir");
    let project = format!("-p shop -f {}", file.display());
    anna.ok(&format!("up {project}"));

    let pinned = root.ok("service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_web");
    let id = root.ok(&format!("image inspect -f {{{{.Id}}}} {name}"));
    assert_eq!(eve.ok("images -aq"), "");
    for image in [&name, &pinned, &id] {
        std::fs::write(context.join("Dockerfile"), format!("FROM {image}")).expect("write");
        eve.fails(&format!("build {}", context.display()));
        eve.fails(&format!("image inspect {image}"));
        eve.fails(&format!("create {image}"));
        eve.fails(&format!("save -o /dev/null {image}"));
        eve.fails(&format!("tag {image} mine"));
        let on_manager = format!("--constraint node.hostname=={}", nodes.hostname(1));
        let service = eve.ok(&format!("service create -d --no-resolve-image {on_manager} {image}"));
        wait::until("the task is rejected", WAIT_TIMEOUT, || {
            let tasks = root.ok(&format!("service ps {service}"));
            wait::that(tasks.contains("Rejected"), tasks)
        });
        eve.ok(&format!("service rm {service}"));
    }
    anna.ok(&format!("build {}", context.display()));
    anna.ok(&format!("save -o /dev/null {name}"));
    bert.ok("service scale shop_web=2");
    let mount = format!("{{type: image, source: '{name}', target: /other}}");
    std::fs::write(&file, format!("services: {{web: {{image: '{name}', volumes: [{mount}]}}}}"))
        .expect("write");
    anna.ok(&format!("up {project}"));
    eve.fails(&format!("create {name}"));
    std::fs::write(&file, format!("services: {{web: {{image: '{name}'}}}}")).expect("write");
    bert.ok(&format!("compose {project} run --rm web /bin/sleep 0"));

    // An administrator shares an image by pulling it.
    root.ok(&format!("pull {name}"));
    eve.ok(&format!("create {name}"));
}

fn other_manager((): &()) {
    let nodes = up(3);
    let file = nodes.path("compose.yaml");
    std::fs::write(nodes.path(".dockerignore"), "*").expect("write");
    std::fs::write(&file, "services: {web: {build: .}}").expect("write");
    let project = format!("-p shop -f {}", file.display());
    import(&nodes, "base:1", 1);
    // Another team could create this service.
    let planted = nodes.cli(1).ok("image inspect -f {{.Id}} base:1");
    let container = serde_json::json!({"Image": "shop-web", "GantryImageID": planted});
    let labels = serde_json::json!({"com.docker.stack.namespace": "shop"});
    let spec =
        serde_json::json!({"Name": "a", "Labels": labels, "TaskTemplate": {"ContainerSpec": container}});
    nodes.docker(1).call("POST", "services/create", &spec).expect("create");
    let plan = nodes.cli(2).ok(&format!("up --dry-run {project}"));
    assert!(plan.contains("build"), "{plan}");
    nodes.docker(1).ok("service rm a");
    let image = "service inspect -f {{.Spec.TaskTemplate.ContainerSpec.GantryImageID}} shop_web";
    for version in ["v1", "v2"] {
        std::fs::write(nodes.path("Dockerfile"), format!("FROM base:1\nRUN echo {version} > /v"))
            .expect("write");
        nodes.cli(1).ok(&format!("up --build {project}"));
        let built = nodes.cli(1).ok(image);
        for number in [2, 3] {
            let plan = nodes.cli(number).ok(&format!("up --dry-run {project}"));
            assert!(!plan.contains("build") && !plan.contains("update"), "{plan}");
            nodes.cli(number).ok(&format!("up {project}"));
            assert_eq!(nodes.cli(number).ok(image), built);
            assert_eq!(nodes.cli(number).ok(&format!("compose {project} run --rm web cat /v")), version);
        }
    }
    assert!(nodes.cli(2).fails("image status nothing").err.contains("no such application"));
}
