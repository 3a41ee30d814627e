//! The cluster-wide ingress configuration, and applications that were written for Traefik.

use crate::http_ingress::{answers, ask, asks, routers};
use acceptance::cluster::{WAIT_TIMEOUT, image};
use acceptance::nodes::Nodes;
use acceptance::suite::{Case, case, full};
use acceptance::traffic::Traffic;
use acceptance::wait;
use serde_json::{Value, json};
use std::time::Duration;

pub const CASES: &[Case<Nodes>] = &[
    case("an imported Traefik configuration applies on every node", imported),
    full("Traefik's YAML, TOML and flags import alike", formats),
    full("default middlewares hold while a daemon and its router restart", restarts),
    full("Traefik labels refer to other containers of the application", references),
    full("an application's own proxy takes over port 80", own_proxy),
    full("only the chosen nodes serve routes, also for tasks on the others", ingress_nodes),
];

const COMPOSE: &str = "name: edge
services:
  proxy:
    image: traefik:v3
    ports: ['80:8000', '443:8443']
    volumes: ['./dynamic.yml:/conf/dynamic.yml', './users:/users']
    command:
      - --api
      - --providers.docker.exposedByDefault=false
      - --providers.file.directory=/conf
      - --entryPoints.public.address=:8000
      - --entryPoints.public.http.middlewares=headers@file
      - --entryPoints.public.forwardedHeaders.trustedIPs=192.0.2.1,fd00::/8
      - --entryPoints.tls.address=:8443
";

const DYNAMIC: &str = "http:
  middlewares:
    headers: {headers: {customResponseHeaders: {X-DNS-Prefetch-Control: off}}}
    login: {basicAuth: {usersFile: /users}}
    bouncer: {plugin: {bouncer: {key: secret}}}
  serversTransports:
    lax: {insecureSkipVerify: true}
";

fn write(nodes: &Nodes, name: &str, text: &str) -> String {
    std::fs::write(nodes.path(name), text).expect("write a file");
    nodes.path(name).display().to_string()
}

/// Waits until every node rejects requests for `host` with `status`.
fn rejects(nodes: &Nodes, host: &str, status: &str) {
    for node in 1..=3 {
        wait::until(&format!("node {node} responds with {status}"), WAIT_TIMEOUT, || {
            let response = ask(nodes, node, host, "");
            wait::that(response.as_ref().is_err_and(|error| error.contains(status)), format!("{response:?}"))
        });
    }
}

fn imported(nodes: &Nodes) {
    let cli = nodes.cli(1);
    let _web = nodes
        .service("web")
        .flags("-l traefik.enable=true -l traefik.http.routers.web.entrypoints=public")
        .flags("-l traefik.http.routers.web.middlewares=login@file")
        .submit();
    let _hidden = nodes.service("hidden").flags("-l traefik.http.routers.hidden.priority=1").create();
    rejects(nodes, "web", "503");
    write(nodes, "dynamic.yml", DYNAMIC);
    write(nodes, "users", "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n");
    let output = cli.try_run(["ingress", "import", &write(nodes, "edge.yaml", COMPOSE)]);
    assert_eq!((output.code, output.err.lines().count()), (0, 2), "{}", output.err);
    assert!(output.err.contains("not imported: api") && output.err.contains("plugin is not supported"));
    rejects(nodes, "web", "401");
    rejects(nodes, "hidden", "404");
    assert_eq!(cli.ok("ingress middleware ls -q"), "headers\nlogin");
    assert!(cli.ok("ingress inspect").contains(r#"x-dns-prefetch-control": "off""#));
    assert!(cli.fails("ingress middleware rm headers").err.contains("HTTP.Middlewares"));
    assert!(cli.fails("ingress middleware set a ipallowlist.sourcerange=x").err.contains("Middlewares.a"));
    cli.ok("resource rm ingress-config default");
    answers(nodes, "hidden");
    rejects(nodes, "web", "503");
}

fn formats(nodes: &Nodes) {
    let toml = "[entryPoints.a]\naddress = ':80'\nhttp.redirections.entryPoint.to = 'b'\n\
        [entryPoints.b]\naddress = ':443'\nhttp = {tls = {}, middlewares = ['m@file']}\n\
        proxyProtocol.trustedIPs = ['192.0.2.1', 'fd00::/8']";
    let yaml = "entryPoints:\n a: {address: ':80', http: {redirections: {entryPoint: {to: b}}}}\n \
        b: {address: ':443', http: {tls: {}, middlewares: [m@file]}, \
        proxyProtocol: {trustedIPs: [192.0.2.1, 'fd00::/8']}}";
    let flags = "name: edge\nservices:\n t:\n  image: traefik\n  command: --entrypoints.a.address=:80 \
        --entrypoints.a.http.redirections.entrypoint.to=b --entrypoints.b.address=:443 \
        --entrypoints.b.http.tls --entrypoints.b.http.middlewares m@file \
        --entrypoints.b.proxyprotocol.trustedips=192.0.2.1,fd00::/8";
    let (cli, dynamic) =
        (nodes.cli(1), write(nodes, "m.toml", "[http.middlewares.m.rateLimit]\naverage = 5"));
    for (name, text) in [("traefik.toml", toml), ("traefik.yml", yaml), ("compose.yaml", flags)] {
        let file = write(nodes, name, text);
        assert!(cli.fails(&format!("ingress import {file}")).err.contains("default middleware m"));
        cli.ok(&format!("ingress import --dry-run --skip-middleware m {file}"));
        let output = cli.try_run(["ingress", "import", "--dry-run", &file, &dynamic]);
        assert_eq!(output.err, "", "{name}");
        let config: Value = serde_json::from_str(&output.out).expect("JSON");
        let https = json!({"Names": ["b"], "AsDefault": true, "Middlewares": ["m"], "TrustedProxies": [],
            "ProxyProtocol": ["192.0.2.1/32", "fd00::/8"]});
        assert_eq!(config[0]["HTTPS"], https, "{name}");
        assert_eq!(config[0]["HTTPSRedirect"], "permanent");
        assert_eq!(config[0]["Middlewares"], json!({"m": {"ratelimit.average": "5"}}));
    }
    assert_eq!(cli.ok("ingress middleware ls -q"), "", "a dry run has stored something");
}

fn restarts(nodes: &Nodes) {
    nodes.cli(1).ok("ingress middleware set office ipallowlist.sourcerange=192.0.2.0/24");
    nodes.cli(1).ok("ingress update --middleware office");
    let served = |_: Duration, response: &Result<String, String>| response.clone().ok();
    let traffic = Traffic::start(asks(nodes, &[3], "web", ""), served);
    let _web = nodes.service("web").replicas(3).flags("-l gantry.http.host=web").create();
    rejects(nodes, "web", "403");
    // Without a leader, the node has only the assignment on its disk.
    (1..=3).for_each(|node| nodes.kill_daemon(node));
    for pid in routers(nodes, 3).into_iter().filter_map(rustix::process::Pid::from_raw) {
        rustix::process::kill_process(pid, rustix::process::Signal::KILL).expect("kill the router");
    }
    nodes.start_daemon(3);
    rejects(nodes, "web", "403");
    (1..=2).for_each(|node| nodes.start_daemon(node));
    let (count, served) = traffic.stop();
    assert!(count > 0 && served.is_empty(), "{served:?}");
    wait::until("the default is removed", WAIT_TIMEOUT, || {
        let output = nodes.cli(1).try_run(["ingress", "update", "--middleware="]);
        wait::that(output.code == 0, output.err)
    });
    answers(nodes, "web");
}

fn references(nodes: &Nodes) {
    let image = image(nodes);
    let project = json!({"name": "shop", "services": {
        "app": {"image": image, "labels": [
            "traefik.http.routers.app.rule=Host(`app`)",
            "traefik.http.routers.app.service=other",
            "traefik.http.routers.app.middlewares=login",
            "traefik.http.middlewares.login.forwardauth.address=http://the-auth:80/"]},
        "auth": {"image": image, "container_name": "the-auth", "environment": ["VERSION=other"],
            "labels": ["traefik.http.services.other.loadbalancer.server.port=80"]}}});
    let output = nodes.cli(1).try_run(["up", "-f", &write(nodes, "shop.yaml", &project.to_string())]);
    assert!(output.code == 0 && !output.err.contains("route app"), "{}", output.err);
    answers(nodes, "app");
    assert!(ask(nodes, 2, "app", "").is_ok_and(|body| body.contains("version=other")));
    nodes.cli(1).ok("service update -d --label-add traefik.http.middlewares.login.forwardauth.address=http://typo/ shop_app");
    let hosts = nodes.cli(1).ok("service hosts");
    assert!(hosts.contains("forwardauth: no service"), "{hosts}");
    nodes.cli(1).ok("down -p shop");
}

fn own_proxy(nodes: &Nodes) {
    let (cli, image) = (nodes.cli(1), image(nodes));
    let app = json!({"image": image, "labels": ["traefik.http.routers.app.rule=Host(`app`)"]});
    let up = |name: &str, services: Value| {
        let file = write(nodes, "proxy.yaml", &json!({"name": name, "services": services}).to_string());
        format!("up --remove-orphans -f {file}")
    };
    let served_by = |version: &str| {
        wait::until(&format!("{version} serves port 80"), WAIT_TIMEOUT, || {
            let body = ask(nodes, 1, "app", "")?;
            wait::that(body.contains(version), body)
        });
    };
    for mode in ["ingress", "host"] {
        let proxy = json!({"image": image, "environment": ["VERSION=proxy"], "deploy": {"mode": "global"},
            "ports": [{"target": 80, "published": "80", "mode": mode}]});
        cli.ok(&up("shop", json!({"app": app})));
        served_by("version=1");
        answers(nodes, "app");
        let error = cli.fails(&up("other", json!({"proxy": proxy}))).err;
        assert!(error.contains("HTTP ingress listens on it"), "{error}");
        cli.ok(&up("shop", json!({"app": app, "proxy": proxy})));
        served_by("version=proxy");
    }
    cli.ok("down -p shop");
}

fn ingress_nodes(nodes: &Nodes) {
    let cli = nodes.cli(1);
    let place = format!("--replicas 2 --constraint node.hostname=={}", nodes.hostname(3));
    cli.ok(&format!("service create --name web {place} -l gantry.http.host=web.test {}", image(nodes)));
    answers(nodes, "web.test");
    cli.ok(&format!("node update --label-add ingress=true {}", nodes.hostname(2)));
    assert!(
        cli.try_run(["ingress", "update", "--constraint", "node.labels.typo==true"])
            .err
            .contains("no node meets")
    );
    cli.ok("ingress update --constraint node.labels.ingress==true");
    wait::until("only node 2 answers", WAIT_TIMEOUT, || {
        let served = [1, 2, 3].map(|node| ask(nodes, node, "web.test", "").is_ok());
        wait::that(served == [false, true, false], format!("{served:?}"))
    });
    cli.ok("service update --force web");
    ask(nodes, 2, "web.test", "").expect("an answer from a new task");
    cli.ok_args(&["ingress", "update", "--constraint", ""]);
    answers(nodes, "web.test");
}
