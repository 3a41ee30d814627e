//! Access control for HTTP ingress: functions and forward auth.

use crate::rbac::{Fixture, has, refused, succeeds};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, full};
use acceptance::{request, wait};

pub const CASES: &[Case<Fixture>] = &[
    full("a function and its calls belong to a team", owned),
    full("each call of a function counts in a quota", counted),
    full("no team decides who comes in at another's door", doors),
    full("a team cannot order other certificates through an administrator's host pattern", tls_domains),
    full("root's rollback does not give a team the host name of another", rollback),
    full("promoting or aborting an update needs permission to update the service", promotion),
    full("only administrators control the ingress configuration and its auth servers", ingress_config),
];

const SERVICE: &str = "service create -d --no-resolve-image";

fn owned(site: &Fixture) {
    let (a, b) = (site.socket("a", "deployer,team=a"), site.socket("b", "deployer,team=b"));
    let create = |name: &str, flags: &str| {
        format!(
            "{SERVICE} --name {name} --constraint node.hostname=={} -l gantry.function=stdio \
             -l gantry.function.warm=1 -l gantry.http.host=upper.example {flags} {IMAGE} busybox tr a-z A-Z",
            site.hostname(1)
        )
    };
    refused(&site.socket("viewer", "viewer"), &create("upper", ""), "create,kind=service");
    refused(&a, &create("upper", "--mount type=bind,src=/,dst=/host"), "use,kind=host-mount");
    a.ok(&create("upper", ""));
    let call = || request::post_at(&format!("{}:80", site.address(1)), "upper.example", "", "hello");
    assert_eq!(wait::until("the function answers", WAIT_TIMEOUT, call), "HELLO");
    let calls = "ps -q --filter label=gantry.function.host";
    let waiting = wait::until("its team sees a container that waits for a call", WAIT_TIMEOUT, || {
        let listed = a.ok(calls);
        wait::that(listed.lines().count() == 1 && a.try_run(["exec", &listed, "true"]).code == 0, &listed)
            .map(|()| listed)
    });
    assert_eq!(b.ok(calls) + &b.ok("service ls -q"), "");
    for line in [format!("exec {waiting} true"), format!("kill {waiting}"), "service logs upper".to_owned()] {
        b.fails(&line);
    }
    b.fails("service update -d --label-add gantry.function=cgi upper");
    b.fails(&create("thief", ""));
    assert_eq!(call().as_deref(), Ok("HELLO"));
}

fn counted(site: &Fixture) {
    let cli = site.cli(1);
    cli.ok("team create calls");
    cli.ok("quota create calls --memory 64m");
    let create = |at_once: u8| {
        let function = format!(
            "-l gantry.function=stdio -l gantry.function.warm=1 -l gantry.function.at-once={at_once}"
        );
        cli.try_run(
            format!("{SERVICE} --name f{at_once} -l gantry.team=calls --limit-memory 32m {function} {IMAGE}")
                .split(' '),
        )
    };
    has(&create(2).err, &["quota of calls exceeded: memory limit"]);
    succeeds(&create(1));
    cli.ok("service rm f1");
    cli.ok("quota rm calls");
}

fn doors(site: &Fixture) {
    let (a, b) = (site.socket("a", "deployer,team=a"), site.socket("b", "deployer,team=b"));
    let create = |name: &str, flags: &str| format!("{SERVICE} --replicas 0 --name {name} {flags} {IMAGE}");
    let login = |name: &str, host: &str| {
        format!("-l traefik.http.middlewares.{name}.forwardauth.address=http://{host}/")
    };
    let route = "-l traefik.http.routers.b.rule=Host(`b.test`) -l traefik.http.routers.b.middlewares=login,Later@docker";
    b.ok(&create("shop_web", &format!("{route} {}", login("login", "auth"))));
    for (name, flags, reason) in [
        ("x", login("own", "127.0.0.1:1"), "use,kind=host-network"),
        ("x", login("own", "shop_web"), "another team would receive forwardauth requests"),
        (
            "x",
            "-l traefik.http.routers.x.rule=Host(`x.test`) -l traefik.http.routers.x.middlewares=login"
                .to_owned(),
            "has the middleware login",
        ),
        ("x", login("LOGIN", "mine"), "has the middleware login"),
        ("x", login("later", "mine"), "has the middleware later"),
        ("shop_auth", String::new(), "would send forwardauth requests to shop_auth"),
        ("auth", String::new(), "would send forwardauth requests to auth"),
    ] {
        has(&a.fails(&create(name, &flags)).err, &[reason]);
    }
    a.ok(&create("blog_web", &login("own", "door")));
    a.ok(&create("blog_door", ""));
    b.ok(&create("shop_auth", ""));
    // A host pattern set by an administrator does not authorize other patterns.
    site.docker(1).ok(&create("wild", "-l gantry.team=a -l gantry.http.host=*.a.test"));
    a.ok("service update -d --label-add gantry.http.port=81 wild");
    refused(
        &a,
        "service update -d --label-add traefik.http.routers.x.rule=PathPrefix(`/`) wild",
        "update,kind=service",
    );
}

fn tls_domains(site: &Fixture) {
    let team = site.socket("a", "deployer,team=a");
    let (create, router) = (format!("{SERVICE} --replicas 0 -l gantry.team=a"), "traefik.http.routers.x");
    let main = format!("-l {router}.tls.domains[0].main=a.test {IMAGE}");
    site.docker(1).ok(&format!("{create} --name wild -l {router}.rule=HostRegexp(`^a-.+$`) {main}"));
    team.ok(&format!("{create} --name fixed -l {router}.rule=Host(`a.test`) {main}"));
    team.ok("service update -d --label-add version=2 wild");
    for label in ["main=b.test", "sans=*.b.test"] {
        let update = format!("service update -d --label-add {router}.tls.domains[0].{label} wild");
        refused(&team, &update, "update,kind=service");
    }
}

fn ingress_config(site: &Fixture) {
    let (a, b) = (site.socket("a", "deployer,team=a"), site.socket("b", "deployer,team=b"));
    let (root, team) = (site.cli(1), site.cli(1).at(a.socket()));
    root.ok("ingress middleware set login forwardauth.address=http://sso/?key=hunter2");
    has(&root.ok("ingress inspect"), &["hunter2"]);
    has(&team.ok("ingress inspect"), &["redacted"]);
    assert!(!a.get("gantry/resources/ingress-config").expect("a list").to_string().contains("hunter2"));
    for line in ["ingress update --trusted-proxy 0.0.0.0/0", "resource rm ingress-config default"] {
        has(&team.fails(line).err, &["permission denied"]);
    }
    let create = |name: &str, flags: &str| format!("{SERVICE} --replicas 0 --name {name} {flags} {IMAGE}");
    has(&a.fails(&create("sso", "")).err, &["A shared middleware would send"]);

    b.ok("network create -d overlay common");
    let login = |name: &str| {
        format!("--network common -l traefik.http.middlewares.{name}.forwardauth.address=http://{name}/")
    };
    root.ok("team update default --allow-add use,kind=network,team=b,name=common");
    root.ok(&create("theirs", &login("first")));
    has(&b.fails(&create("x", "--network name=common,alias=first")).err, &["to a network alias of x"]);
    b.ok(&create("x", "--network name=common,alias=second"));
    has(&root.fails(&create("later", &login("second"))).err, &["through its network alias"]);
}

fn rollback(site: &Fixture) {
    let (root, file) = (site.cli(1), site.path("compose.yaml"));
    let (a, b) = (site.socket("a", "deployer,team=a"), site.socket("b", "deployer,team=b"));
    for host in ["old.test", "new.test"] {
        let web = format!("{{image: '{IMAGE}', scale: 0, expose: ['80'], x-gantry: {{host: {host}}}}}");
        std::fs::write(&file, format!("name: blog\nservices: {{web: {web}}}")).expect("a file");
        root.at(a.socket()).ok(&format!("up -f {}", file.display()));
    }
    b.ok(&format!(
        "{SERVICE} --replicas 0 --name shop -l gantry.http.host=old.test -l gantry.http.port=80 {IMAGE}"
    ));
    has(&root.fails("rollback -p blog 1").err, &["shop of team b has the hostname old.test"]);
    b.ok("service rm shop");
    root.ok("rollback -p blog 1");
    root.ok("down -p blog");
}

fn promotion(site: &Fixture) {
    let cli = |name, grant| site.cli(1).at(site.socket(name, grant).socket());
    let (a, b) = (cli("a", "deployer,team=a"), cli("b", "deployer,team=b"));
    let (operator, node) = (cli("operator", "operator"), site.hostname(1));
    let flags = "--update-strategy blue-green --update-monitor 100ms";
    a.ok(&format!("{SERVICE} --name staged --constraint node.hostname=={node} {flags} {IMAGE}"));
    for command in ["service abort staged", "service promote staged"] {
        a.ok("service update --env-add VERSION=2 staged");
        refused(&operator, command, "update,kind=service");
        b.fails(command);
        a.ok(command);
    }
}
