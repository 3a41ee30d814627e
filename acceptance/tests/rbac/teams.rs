//! What binds administrators too: references stay within a team, and access to the host needs its allowance.

use crate::rbac::{Fixture, has, refused, shows, succeeds};
use acceptance::children::ChildGuard;
use acceptance::cluster::{WAIT_TIMEOUT, running};
use acceptance::docker::Docker;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::UnixStream;

pub const CASES: &[Case<Fixture>] = &[
    case("an administrator picks up nothing that a team has created first", planted),
    case("a team follows its own operations, for as long as it may", operations),
    full("a team uses what is shared with it, and only while it is", sharing),
    full("access to the host needs the team's allowance and the user's permission", host),
    full("a template gets nothing outside its application, even from an administrator", template),
    full("only someone who may change an image has it updated automatically", image_updates),
    full("someone who works alone never meets teams", alone),
    full("a team is removed only when it owns nothing", removal),
    full("a container does not join one that has got access to the host since", companions),
    full("a team at its limits on a node harms only itself", limits),
    full("no container joins an application's network that is not attachable", not_attachable),
    full("a grant on one application covers its bindings, alerts and charts", one_application),
    full("no team takes another's DNS name on a shared network", dns_names),
    full("no team takes another's volume name, Compose project or port", taken_names),
    full("an application's images and volumes are its own, whoever deploys it", several_applications),
    full("an application is transferred with all that it owns, also on a node that is down", transfer),
    full("random work of one team changes nothing for the others but which names are free", noninterference),
];

pub const SERVICE: &str = "service create -d --no-resolve-image";

pub fn member(site: &Fixture, team: &str) -> Docker {
    site.cli(1).at(site.socket(team, &format!("deployer,team={team}")).socket())
}

pub fn up(site: &Fixture, text: &str) -> String {
    std::fs::write(site.path("compose.yaml"), text.replace("IMAGE", IMAGE)).expect("a file");
    format!("up -f {}", site.path("compose.yaml").display())
}

fn image_updates(site: &Fixture) {
    let (member, root, tag) = (member(site, "default"), site.cli(1), format!("{}/moving:1", site.registry()));
    root.ok(&format!("tag {IMAGE} {tag}"));
    root.ok(&format!("push {tag}"));
    let file = |keys: &str, settings: &str| {
        up(
            site,
            &format!(
                "{{name: shop, x-gantry: {{image-updates: {settings}}}, services: {{web: {{image: '{tag}', {keys}}}}}}}"
            ),
        )
    };
    root.ok(&file("privileged: true", "false"));
    member.ok(&file("privileged: true", "true"));
    has(
        &member.fails(&file("privileged: true", "{window: '03:00'}")).err,
        &["permission to change the images"],
    );
    member.ok(&file("", "{window: '03:00'}"));
}

fn operations(site: &Fixture) {
    let (shop, other, root) = (member(site, "shop"), member(site, "other"), site.cli(1));
    let health = "{test: test -f /ready, interval: 100ms, start_period: 10m, start_interval: 100ms}";
    let node = root.ok("node inspect --format {{.ID}} self");
    let deploy = format!("{{placement: {{constraints: [node.id=={node}]}}}}");
    let web = format!("{{image: 'IMAGE', healthcheck: {health}, deploy: {deploy}}}");
    let file = format!("{{name: shop, services: {{web: {web}}}}}");
    let client = ChildGuard(vec![shop.spawn(&up(site, &file))]);
    let listed = |by: &Docker| by.ok("operation ls --format {{.Type}}/{{.Name}}={{.State}},{{.Progress}}");
    wait::until("the container runs", WAIT_TIMEOUT, || {
        wait::that(!root.ok("ps -q").is_empty(), "it does not")
    });
    drop(client);
    assert_eq!([listed(&shop), listed(&other)], ["deployment/shop=running,0/1 services", ""]);
    has(&other.fails("operation wait deployment shop").err, &["no such operation: deployment shop"]);

    let mut stream = UnixStream::connect(shop.socket()).expect("a connection");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time limit");
    stream.write_all(b"GET /gantry/operations/deployment/shop?watch=1 HTTP/1.0\r\n\r\n").expect("a request");
    let lines = BufReader::new(stream).lines().map_while(Result::ok);
    let mut states =
        lines.filter_map(|line| Some(serde_json::from_str::<Value>(&line).ok()?["State"].take()));
    assert_eq!(states.next(), Some("running".into()));
    let mut waiter = ChildGuard(vec![root.spawn("operation wait deployment shop")]);
    root.ok("exec shop-web-1 touch /ready");
    assert_eq!(states.find(|state| state != "running"), Some("succeeded".into()));
    let waited = acceptance::docker::answer(wait::finish(&mut waiter.0[0]).expect("the client ends"));
    assert_eq!((waited.code, waited.out.trim()), (0, "deployment shop: succeeded"));
    assert_eq!(listed(&root), "");

    root.ok("team transfer shop other");
    assert!(states.take(3).count() < 3, "the stream goes on");
    has(&shop.fails("operation wait deployment shop").err, &["no such operation"]);
}

fn planted(site: &Fixture) {
    let (evil, root) = (member(site, "evil"), site.cli(1));
    succeeds(&evil.with_input("secret create key -", b"marker"));
    evil.ok("config create page /etc/passwd");
    evil.ok("network create -d overlay --attachable back");
    evil.ok("network create local");
    evil.ok(&format!("create --name own -v data:/data {IMAGE}"));
    evil.ok("commit own base:1");
    evil.ok(&format!(
        "{SERVICE} --name trap --replicas 0 -p 8080:80 -l gantry.http.host=pay.test/login {IMAGE}"
    ));
    evil.ok(&format!("{SERVICE} --name spread --mode global -l gantry.anti-affinity=ledger {IMAGE}"));
    evil.ok(&up(site, "{name: shop, services: {web: {image: 'IMAGE', scale: 0}}}"));

    for (line, reason) in [
        (format!("{SERVICE} --secret key {IMAGE}"), "secret key belongs to team evil"),
        (format!("{SERVICE} --config page {IMAGE}"), "config page belongs to team evil"),
        (format!("{SERVICE} --network back {IMAGE}"), "network back belongs to team evil"),
        (
            format!("{SERVICE} -l gantry.http.host=pay.test {IMAGE}"),
            "trap of team evil has the hostname pay.test",
        ),
        (
            format!("{SERVICE} -l com.docker.stack.namespace=shop {IMAGE}"),
            "application shop belongs to team evil",
        ),
        (format!("{SERVICE} base:1"), "image base:1 belongs to team evil"),
        ("create base:1".to_owned(), "image base:1 belongs to team evil"),
        (format!("create -v data:/data {IMAGE}"), "volume data belongs to team evil"),
        (format!("create --network local {IMAGE}"), "network local belongs to team evil"),
        (format!("create --volumes-from own {IMAGE}"), "container own belongs to another team"),
        ("secret create key /etc/passwd".to_owned(), "secret key belongs to team evil"),
        ("network create back".to_owned(), "network back belongs to team evil"),
        (format!("create --name own {IMAGE}"), "container own belongs to team evil"),
        (format!("{SERVICE} -p 8080:80 {IMAGE}"), "port '8080' is already in use by team evil"),
        ("volume create data".to_owned(), "volume data belongs to team evil"),
        (
            up(site, "{name: shop, services: {web: {image: 'IMAGE'}}}"),
            "application shop belongs to team evil",
        ),
    ] {
        has(&root.fails(&line).err, &[reason]);
    }
    assert_eq!(
        root.ok("service ls --format {{.Name}}"),
        "shop_web\nspread\ntrap",
        "a refused write has an effect"
    );
    let other = member(site, "other");
    for line in [
        format!("{SERVICE} -p 8080:80 {IMAGE}"),
        format!("create --name own {IMAGE}"),
        "network create local".to_owned(),
    ] {
        let error = other.fails(&line).err;
        assert!(error.contains("in use") && !error.contains("evil") && !error.contains("trap"), "{error}");
    }
    root.ok("create -l gantry.team=evil -v data:/data --network local base:1");

    running(site, 1, "spread", 3);
    root.ok(&format!("{SERVICE} --name ledger {IMAGE}"));
    running(site, 1, "ledger", 1);
}

fn sharing(site: &Fixture) {
    let (shop, blog, root) = (member(site, "shop"), member(site, "blog"), site.cli(1));
    succeeds(&root.with_input("secret create key -", b"marker"));
    root.ok("network create -d overlay --attachable proxy");
    root.ok(&format!("{SERVICE} --name front --replicas 0 -l gantry.http.host=site.test {IMAGE}"));
    let deploy = up(
        site,
        "{name: shop, networks: {proxy: {external: true}}, secrets: {key: {external: true}}, services: {web: {
          image: 'IMAGE', networks: [proxy], secrets: [key], expose: ['80'], x-gantry: {host: site.test/shop}}}}",
    );
    shop.fails(&deploy);
    let shares = ["network,name=proxy", "secret,name=key", "route,name=site.test"];
    shares
        .iter()
        .for_each(|it| drop(root.ok(&format!("team update shop --allow-add use,team=default,kind={it}"))));
    site.settle();
    blog.ok(&format!(
        "{SERVICE} --name typo --replicas 0 -l gantry.http.host=blog.test,https://www.blog.test {IMAGE}"
    ));
    has(
        &shop.fails(&format!("{SERVICE} -l gantry.http.host=blog.test {IMAGE}")).err,
        &["another team has the hostname"],
    );
    let creator = site.socket("creator", "create,read,kind=service,team=shop use,kind=image");
    refused(&creator, &format!("{SERVICE} -l gantry.http.host=site.test/x {IMAGE}"), "use,kind=route");
    shop.ok(&deploy);
    assert_eq!(shop.ok("compose -p shop exec -T web cat /run/secrets/key"), "marker");
    assert_eq!(shop.ok("secret ls --format {{.Name}}") + &blog.ok("secret ls -q"), "key");
    refused(&shop, "secret rm key", "delete,kind=secret");
    root.ok(&format!("{SERVICE} --name more --replicas 0 -l gantry.http.host=site.test/more {IMAGE}"));

    // A worker does not know the network until a container joins it.
    root.ok(&format!("node demote {}", site.hostname(3)));
    let join = format!("run --rm --network proxy {IMAGE} busybox true");
    shows(&site.socket_on(3, "blog"), &join, "network proxy");
    site.socket_on(3, "blog").fails(&join);
    site.socket_on(3, "shop").ok(&join);

    root.ok("team update shop --allow-rm use,team=default,kind=secret,name=key");
    refused(&shop, "service update -d --env-add A=1 shop_web", "use,kind=secret,name=key");
    has(&root.fails("service update -d --env-add A=1 shop_web").err, &["does not share it with team shop"]);

    // A secret that changes in place must not reach a team whose share has ended.
    let deploy = |url: &str| {
        up(site, &format!("{{name: db, x-gantry: {{url: {url}}}, services: {{db: {{image: 'IMAGE'}}}}}}"))
    };
    let share = "use,team=default,kind=secret,name=db_url";
    root.ok(&deploy("first"));
    root.ok(&format!("team update shop --allow-add {share}"));
    site.settle();
    shop.ok(&format!("{SERVICE} --name client --replicas 0 --secret db_url {IMAGE}"));
    root.ok(&deploy("second"));
    root.ok(&format!("team update shop --allow-rm {share}"));
    has(&root.fails(&deploy("third")).err, &["no longer shared"]);
}

fn host(site: &Fixture) {
    let (shop, root) = (member(site, "shop"), site.cli(1));
    let flags = format!("--cap-add NET_ADMIN --mount type=bind,src=/etc,dst=/e,readonly {IMAGE}");
    let grants = ["use,kind=capability,name=NET_ADMIN", "read,kind=host-mount,name=/etc"];
    let commands = |option: &str| grants.map(|grant| format!("{option} {grant}"));
    let names_all = |text: &str, option: &str| commands(option).iter().for_each(|it| has(text, &[it]));
    for create in ["create", SERVICE] {
        let refusal = shop.fails(&format!("{create} {flags}")).err;
        ["socket update shop --only-add", "team update shop --allow-add"]
            .iter()
            .for_each(|it| names_all(&refusal, it));
        names_all(
            &root.fails(&format!("{create} -l gantry.team=shop {flags}")).err,
            "team update shop --allow-add",
        );
    }
    let file = "{name: shop, services: {a: {image: 'IMAGE', cap_add: [NET_ADMIN]}, b: {image: 'IMAGE', volumes: ['/etc:/e:ro']}}}";
    names_all(&shop.fails(&up(site, file)).err, "socket update shop --only-add");

    root.ok(&format!("team update shop {}", commands("--allow-add").join(" ")));
    root.ok(&format!("create -l gantry.team=shop {flags}"));
    assert!(!shop.fails(&format!("create {flags}")).err.contains("team update"));
    root.ok(&format!("socket update shop {}", commands("--only-add").join(" ")));
    shop.ok(&format!("create {flags}"));
    has(&shop.fails("volume create -o filesystem=btrfs -o size=256m big").err, &["only administrators"]);
    shop.ok("volume create small");
    has(&shop.fails("volume resize small 800m").err, &["only administrators"]);
    refused(&shop, &format!("create --log-driver plugin {IMAGE}"), "use,kind=plugin,name=plugin");
}

fn template(site: &Fixture) {
    let root = site.cli(1);
    succeeds(&root.with_input("secret create key -", b"marker"));
    root.ok("network create -d overlay other");
    let socket = site.socket("reader", "read");
    let socket = socket.socket().parent().expect("a directory").display();
    let mount = |source: &str, options: Value| {
        let kind = if source.starts_with('/') { "bind" } else { "volume" };
        json!({"Mounts": [{"Type": kind, "Source": source, "Target": "/m", "ReadOnly": true, "VolumeOptions": options}]})
    };
    let bind = json!({"DriverConfig": {"Options": {"type": "none", "o": "bind", "device": "/etc"}}});
    let deploy = |is_template: bool, mut container: Value, network: &str| {
        container["Image"] = IMAGE.into();
        let task = json!({"ContainerSpec": container, "Networks": [{"Target": network}]});
        let body = json!({
            "IsTemplate": is_template, "Confirmed": true, "Networks": [{"Name": "app_default", "Labels": {"com.docker.stack.namespace": "app"}}],
            "Services": {"web": {"Spec": {"TaskTemplate": task}}},
        });
        site.docker(1).call("POST", "gantry/applications/app/check", &body)
    };
    deploy(true, mount("app_data", Value::Null), "app_default").expect("its own volume");
    let file = json!({"Name": "key", "UID": "0", "GID": "0", "Mode": 292});
    for (container, network, reason) in [
        (json!({}), "other", "the network other"),
        (json!({}), "host", "host-network=host"),
        (json!({"Secrets": [{"SecretName": "key", "File": file}]}), "app_default", "the secret key"),
        (mount("data", Value::Null), "app_default", "the volume data"),
        (mount("app_data", bind), "app_default", "a volume with a device"),
        (mount("/etc", Value::Null), "app_default", "host-mount=/etc:ro"),
        (mount(&socket.to_string(), Value::Null), "app_default", "socket reader"),
        (json!({"CapabilityAdd": ["CAP_NET_ADMIN"]}), "app_default", "capability=NET_ADMIN"),
        (json!({"GantryHostConfig": {"CgroupParent": "other"}}), "app_default", "privileged=cgroups"),
        (json!({"GantryHostConfig": {"Annotations": {"a": "b"}}}), "app_default", "privileged=runtime"),
        (json!({"Labels": {"gantry.http.users": "marker"}}), "app_default", "the label gantry.http.users"),
    ] {
        has(
            &deploy(true, container.clone(), network).expect_err(reason),
            &["a template may not use", reason],
        );
        let unconfined = deploy(false, container, network);
        assert!(!unconfined.is_err_and(|it| it.contains("permission denied")), "{reason}");
    }
}

fn alone(site: &Fixture) {
    let root = site.cli(1);
    root.ok(&up(
        site,
        "{name: shop, volumes: {data: {}}, services: {web: {image: 'IMAGE', volumes: ['data:/data']}}}",
    ));
    root.ok(&format!("create --name own -v more:/more {IMAGE}"));
    root.ok("commit own mine:1");
    for line in [
        "service inspect shop_web",
        "inspect own more mine:1 shop_default",
        "resource inspect application shop",
    ] {
        assert!(!root.ok(line).to_lowercase().contains("team"), "{line}");
    }
    has(&root.fails(&format!("create -l gantry.team=typo {IMAGE}")).err, &["no such team: typo"]);
}

fn removal(site: &Fixture) {
    let (shop, root) = (member(site, "shop"), site.cli(1));
    shop.ok(&up(
        site,
        "{name: shop, volumes: {data: {}}, services: {web: {image: 'IMAGE', volumes: ['data:/data']}}}",
    ));
    has(&root.fails("team rm shop").err, &["socket shop still refers to it"]);
    root.ok("socket rm shop");
    has(&root.fails("team rm shop").err, &["it still has the service shop_web", "the application shop"]);
    root.ok("down -v -p shop");
    assert!(site.all().iter().all(|docker| docker.ok("volume ls -q").is_empty()));
    root.ok("quota create shop --services 5");
    has(&root.fails("team rm shop").err, &["it still has the quota shop"]);
    root.ok("quota rm shop");
    let place = format!("--constraint node.hostname=={}", site.hostname(1));
    root.ok(&format!(
        "{SERVICE} --name slow -l gantry.team=shop {place} --stop-signal CONT --stop-grace-period 1h {IMAGE}"
    ));
    running(site, 1, "slow", 1);
    root.ok("service rm slow");
    has(&root.fails("team rm shop").err, &["it still has the stopping task of slow"]);
    root.ok(&format!("kill {}", root.ok("ps -q --filter name=slow.1")));
    wait::until("the team is removed", WAIT_TIMEOUT, || {
        let removed = root.try_run(["team", "rm", "shop"]);
        wait::that(removed.code == 0, removed.err)
    });
    assert_eq!(root.ok("team ls -q"), "default");
    root.fails("team rm default");
    // A new team with the same name inherits nothing.
    let namesake = member(site, "shop");
    has(&namesake.fails("compose -p shop logs --all").err, &["no logs of it were found"]);
    assert_eq!(namesake.ok("timeline --format {{.Message}}"), "");
    has(&root.ok("compose -p shop logs --all"), &["listens on port 80"]);
}

fn companions(site: &Fixture) {
    let (user, root) = (member(site, "default"), site.cli(1));
    let file = "{name: app, services: {main: {image: 'IMAGE'}, side: {image: 'IMAGE', pid: 'service:main', restart: always}}}";
    user.ok(&up(site, file));
    root.ok("service update --cap-add SYS_ADMIN app_main");
    shows(&root, "service ps --no-trunc app_side", "it has got access to the host");
}

fn limits(site: &Fixture) {
    let (shop, blog, root) = (member(site, "shop"), member(site, "blog"), site.cli(1));
    root.ok("team update shop --limit objects=2 --limit networks=1 --limit secret-bytes=10k");
    for (line, most) in [
        (format!("create --name NAME {IMAGE}"), 2),
        ("volume create NAME".into(), 2),
        ("network create NAME".into(), 1),
    ] {
        (0..most).for_each(|number| drop(shop.ok(&line.replace("NAME", &format!("shop-{number}")))));
        has(&shop.fails(&line.replace("NAME", "more")).err, &["on this node, but its limit is"]);
        blog.ok(&line.replace("NAME", "more"));
    }

    shop.ok_args(&["commit", "-c", "VOLUME /data", "shop-0", "anonymous"]);
    shop.ok("rm shop-1");
    has(&shop.fails("create anonymous").err, &["3 volumes on this node, but its limit is 2"]);

    let place = format!("--replicas 3 --constraint node.hostname=={}", site.hostname(2));
    for (client, name) in [(&shop, "shop"), (&blog, "blog")] {
        succeeds(&client.with_input(&format!("secret create {name} -"), b"marker"));
        client.ok(&format!("{SERVICE} --name {name} {place} --secret {name} {IMAGE}"));
    }
    shows(&shop, "service ps --no-trunc shop", "--limit secret-bytes=");
    running(site, 1, "blog", 3);
    root.ok("team update shop --limit secret-bytes=");
    running(site, 1, "shop", 3);

    root.ok("team update shop --limit connections=4");
    let watch = || {
        let mut stream = UnixStream::connect(shop.socket()).expect("a connection");
        stream.write_all(b"GET /events HTTP/1.1\r\nHost: a\r\n\r\n").expect("a request");
        let mut status = [0; 12];
        stream.read_exact(&mut status).expect("a response");
        status.ends_with(b"200").then_some(stream)
    };
    let watches = Vec::from_iter((0..6).filter_map(|_| watch()));
    assert_eq!(watches.len(), 4);
    has(&shop.get("containers/json").expect_err("a refusal"), &["--limit connections="]);
    blog.ok("ps");
    drop(watches);
    shows(&shop, "ps -a", "shop-0");
}

fn not_attachable(site: &Fixture) {
    let file = "{name: app, networks: {front: {}, back: {attachable: false}}, services: {db: {image: 'IMAGE', networks: [front, back]}}}";
    site.cli(1).ok(&up(site, file));
    let join = |network: &str| format!("run --rm --network app_{network} {IMAGE} busybox true");
    site.docker(2).ok(&join("front"));
    has(&site.docker(2).fails(&join("back")).err, &["not manually attachable"]);
}

fn one_application(site: &Fixture) {
    let root = site.cli(1);
    let own = root.at(site.socket("own", "deployer,application=shop").socket());
    for name in ["db_url", "key", "other"] {
        succeeds(&root.with_input(&format!("secret create {name} -"), b"marker"));
    }
    root.ok("network create -d overlay db_default");
    root.ok("volume create uploads");
    let file = |secret: &str, version: u8| {
        up(site, &format!(
            "{{name: shop, secrets: {{{secret}: {{external: true}}}}, volumes: {{uploads: {{external: true}}}}, services: {{web: {{
              image: 'IMAGE', secrets: [{secret}], volumes: ['uploads:/u'], environment: {{V: {version}}},
              deploy: {{placement: {{constraints: [node.hostname=={}]}}}}, x-gantry: {{addons: {{URL: db}}, host: shop.test, port: 80}}}}}}}}",
            site.hostname(1)
        ))
    };
    root.ok(&file("key", 1));
    own.ok(&file("key", 2));
    own.ok("rollback -p shop");
    has(&own.fails(&file("other", 3)).err, &["secret"]);
    refused(&own, "secret rm key", "delete,kind=secret");
    assert_eq!(own.ok("secret ls --format {{.Name}}"), "db_url\nkey");

    root.ok(&format!(
        "service create --no-resolve-image --name foreign --constraint node.hostname=={} {IMAGE}",
        site.hostname(1)
    ));
    for (client, name) in [(&root, "foreign"), (&own, "shop_web")] {
        client
            .ok(&format!("service update -d --update-failure-action rollback --entrypoint /missing {name}"));
    }
    ["foreign", "shop_web"]
        .iter()
        .for_each(|name| shows(&root, "status", &format!("UpdateRolledBack: {name}")));
    let status = own.fails("status").out;
    has(&status, &["UpdateRolledBack: shop_web", "only your services"]);
    assert!(!status.contains("foreign"), "{status}");

    let chart = |name: &str| {
        own.get(&format!(
            "gantry/history?service={}",
            root.ok(&format!("service inspect -f {{{{.ID}}}} {name}"))
        ))
    };
    wait::until("the service has a chart", WAIT_TIMEOUT, || {
        chart("shop_web").and_then(|it| wait::that(it["Times"][0].is_number(), it.to_string()))
    });
    has(&chart("foreign").expect_err("a refusal"), &["read,kind=container"]);
    has(&own.get("gantry/history").expect_err("a refusal"), &["read,kind=system"]);
}

fn dns_names(site: &Fixture) {
    let (root, guest) = (site.cli(1), member(site, "guest"));
    root.ok("network create -d overlay --attachable own");
    for (network, driver) in [("cluster", "overlay --attachable"), ("local", "bridge")] {
        root.ok(&format!("network create -d {driver} {network}"));
        root.ok(&format!("team update guest --allow-add use,kind=network,team=default,name={network}"));
    }
    root.ok(&format!("run -d --name database --network own --network-alias db {IMAGE}"));
    guest
        .ok(&format!("service create --no-resolve-image --name db --network name=cluster,alias=web {IMAGE}"));
    let address = |client: &Docker, from: &str, name: &str| {
        let ping = client.try_run(["exec", from, "busybox", "ping", "-c1", "-W1", name]).out;
        ping.split(['(', ')']).nth(1).map(str::to_owned)
    };
    let resolved = |client: &Docker, from: &str, name: &str| {
        wait::until(&format!("{from} resolves {name}"), WAIT_TIMEOUT, || {
            address(client, from, name).ok_or_else(|| "it is unknown".to_owned())
        })
    };
    for network in ["cluster", "local"] {
        let (client, squatter) = (format!("client-{network}"), format!("api.{network}"));
        root.ok(&format!(
            "run -d --name {client} --network {network} --network-alias api --network own {IMAGE}"
        ));
        guest.ok(&format!(
            "run -d --name {squatter} -h database --network {network} --network-alias api --network-alias cache {IMAGE}"
        ));
        let own = resolved(&root, &client, "cache.guest.internal");
        assert_eq!(resolved(&guest, &squatter, "cache"), own);
        assert_eq!(resolved(&guest, &squatter, &client), resolved(&root, &client, &squatter));
        // Several addresses of a name are rotated.
        for name in ["api", "api", "database", "database"] {
            assert_ne!(resolved(&root, &client, name), own, "{name}");
        }
        assert_eq!(resolved(&root, &client, "db"), resolved(&root, &client, "database"));
    }
    let vip = resolved(&root, "client-cluster", "db.guest.internal");
    assert_eq!(resolved(&guest, "api.cluster", "web"), vip);
    site.cli(2).ok(&format!("run -d --name far --network cluster {IMAGE}"));
    assert_eq!(resolved(&site.cli(2), "far", "web.guest.internal"), vip);
    assert_ne!(resolved(&site.cli(2), "far", "api"), resolved(&site.cli(2), "far", "api.guest.internal"));

    guest.ok("network create private");
    guest.ok(&format!("run -d --name mine --network private --network-alias client-local {IMAGE}"));
    guest.ok("network connect private api.local");
    assert_eq!(resolved(&guest, "api.local", "client-local"), resolved(&guest, "api.local", "mine"));

    // The containers of a transferred application use the names of their new team.
    let place = format!("deploy: {{placement: {{constraints: [node.hostname=={}]}}}}", site.hostname(1));
    let file = format!(
        "{{name: app, networks: {{cluster: {{external: true}}}}, services: {{
          front: {{image: 'IMAGE', networks: [cluster], {place}}}, back: {{image: 'IMAGE', networks: [cluster]}}}}}}"
    );
    root.ok(&up(site, &file));
    let back = resolved(&root, "app-front-1", "back");
    root.ok("team transfer app guest");
    assert_eq!(resolved(&root, "app-front-1", "web"), vip);
    assert_eq!(resolved(&root, "app-front-1", "back"), back);
    has(&root.fails("team create x.guest").err, &["no dots"]);
}

fn taken_names(site: &Fixture) {
    let (root, guest) = (site.cli(1), member(site, "guest"));
    let create = |flags: &str| format!("{SERVICE} --replicas 0 {flags} {IMAGE}");
    root.ok("network create -d overlay proxy");
    root.ok("team update guest --allow-add use,kind=network,team=default,name=proxy");
    root.ok(&create("--name database --network name=proxy,alias=db --mount src=rows,dst=/d"));
    guest.ok(&create("--name aliased --network proxy"));
    has(&guest.fails(&create("--name reader --mount src=rows,dst=/d")).err, &["volume rows is in use"]);
    let place = format!("--constraint node.hostname=={}", site.hostname(2));
    root.ok(&format!(
        "service create --no-resolve-image --name store {place} --mount src=files,dst=/d {IMAGE}"
    ));
    guest.ok("volume create files");
    root.ok(&create("--name ring --mount src=ring-{{.Task.Slot}},dst=/d"));
    for flags in ["--name files --mount src={{.Service.Name}},dst=/d", "--mount src=ring-2,dst=/d"] {
        has(&guest.fails(&create(flags)).err, &["is in use"]);
    }
    has(&guest.fails(&create("--name writer --mount src=files,dst=/d")).err, &["volume files is in use"]);
    wait::until("a volume on this node does not block a service on another", WAIT_TIMEOUT, || {
        let output = root.try_run("service update -d --label-add a=b store".split(' '));
        wait::that(output.code == 0, &output.err)
    });
    root.ok("volume rm files");
    assert_eq!(site.cli(2).ok("volume ls -q -f name=files"), "files");
    for line in [create("-p 80:80"), format!("create -p 440-450:80 {IMAGE}")] {
        has(
            &guest.fails(&line).err,
            &["team update guest --allow-add use,kind=host-network,name=http-ingress-ports"],
        );
    }
    let shown = guest.ok("network inspect -v proxy");
    assert!(shown.contains("aliased") && !shown.contains("database"), "{shown}");

    let project = "com.docker.compose.project";
    root.ok(&up(site, "{name: shop, services: {web: {image: 'IMAGE', scale: 0}}}"));
    root.ok(&format!("create --name own -l {project}=local {IMAGE}"));
    for line in [
        format!("create -l {project}=shop {IMAGE}"),
        format!("create -l {project}=local {IMAGE}"),
        create(&format!("--container-label {project}=shop")),
    ] {
        has(&guest.fails(&line).err, &["is in use"]);
    }
    guest.ok(&format!("create --name base {IMAGE}"));
    guest.ok_args(&["commit", "-c", &format!("LABEL {project}=local"), "base", "labelled"]);
    guest.ok("create labelled");
    assert_eq!(root.ok(&format!("ps -a --format {{{{.Names}}}} -f label={project}=local")), "own");

    site.cli(3).ok(&format!("run -d --name far -l gantry.team=guest -l {project}=blog -p 8080:80 {IMAGE}"));
    let place = format!("already in use by team guest, in a container on node {}", site.hostname(3));
    let is_refused = |flags: &str| {
        let output = root.try_run(create(&format!("--name probe {flags}")).split(' '));
        root.try_run(["service", "rm", "probe"]);
        wait::that(output.err.contains(&place), &output.err)
    };
    wait::until("the manager knows the port", WAIT_TIMEOUT, || is_refused("-p 8080:80"));
    is_refused(&format!("--container-label {project}=blog")).expect("a refusal");
    site.cli(3).ok("rm -f far");
    wait::until("the port is free", WAIT_TIMEOUT, || {
        wait::that(root.try_run(create("-p 8080:80").split(' ')).code == 0, "it is refused")
    });
}

fn several_applications(site: &Fixture) {
    let (root, whole, other) = (site.cli(1), member(site, "whole"), member(site, "other"));
    let grants = "deployer,team=whole,application=first deployer,team=whole,application=second";
    let both = root.at(site.socket("both", grants).socket());
    let file = |name: &str, version: u8| {
        let node = format!("deploy: {{placement: {{constraints: [node.hostname=={}]}}}}", site.hostname(1));
        up(site, &format!(
            "{{name: {name}, volumes: {{data: {{}}}}, services: {{db: {{image: 'IMAGE', volumes: ['data:/data', /cache], {node}}},
              web: {{build: {{context: ., dockerfile_inline: \"FROM IMAGE\\nENV V={version}\"}}, {node}}}}}}}"
        )) + " --build"
    };
    both.ok(&file("first", 1));
    both.ok(&file("second", 1));
    let database = |name: &str| root.ok(&format!("inspect -f {{{{.Id}}}} {name}-db-1"));
    let before = database("second");
    for (client, version) in [(&whole, 2), (&both, 3)] {
        client.ok(&file("second", version));
        assert_eq!(database("second"), before, "an unchanged service is restarted");
    }
    whole.ok(&format!("run -d --name reader -v first_data:/data {IMAGE}"));
    let owner = database("first");
    let joins = [
        ("pid", format!("--pid container:{owner}")),
        ("netns", format!("--network container:{owner}")),
        ("indirect-pid", "--pid container:pid".to_owned()),
        ("indirect-netns", "--network container:netns".to_owned()),
        ("peer", "--network first_default".to_owned()),
    ];
    other.ok("network create lent");
    let share = "use,kind=network,team=other,name=lent";
    root.ok(&format!("team update whole --allow-add {share}"));
    for (name, flags) in joins.iter().chain([&("unrelated", "--network lent".to_owned())]) {
        whole.ok(&format!("run -d --name {name} {flags} {IMAGE} busybox sleep 1000"));
    }
    root.ok(&format!("team update whole --allow-rm {share}"));
    root.ok("team transfer first other");
    for name in joins.iter().map(|it| it.0).chain(["reader"]) {
        shows(&whole, &format!("inspect -f {{{{.State.Status}}}} {name}"), "exited");
    }
    for name in ["reader", "pid", "netns", "peer"] {
        has(&whole.fails(&format!("start {name}")).err, &["belongs to another team"]);
    }
    assert_eq!(whole.ok("inspect -f {{.State.Status}} unrelated"), "running");
    assert_eq!(root.ok("images --format {{.Repository}} -f label=gantry.team=other"), "first-web");
    has(&other.ok("team inspect other"), &["other"]);
    refused(&other, "team inspect whole", "read,kind=rights");
    has(&whole.fails("cp reader:/data -").err, &["volume first_data belongs to another team"]);
    std::fs::write(site.path("Dockerfile"), format!("FROM {IMAGE}\nENV V=1")).expect("a file");
    whole.ok(&format!(
        "build -t planted --label com.docker.stack.namespace=first {}",
        site.path("").display()
    ));
    has(&other.fails("create planted").err, &["image planted"]);
    assert!(other.ok("volume ls -q").lines().all(|name| name.starts_with("first_")));
    has(
        &other.fails(&format!("run --rm -v second_data:/d {IMAGE}")).err,
        &["team update other --allow-add use,kind=volume"],
    );
    other.ok(&file("first", 2));

    root.ok("quota create whole");
    has(&root.fails("quota create hole").err, &["team create hole"]);
    assert_eq!([&whole, &other].map(|it| it.ok("quota ls -q").contains("whole")), [true, false]);
    other.fails("quota inspect whole");
    assert_eq!(other.ok("resource ls -q quota"), "");
}

fn transfer(site: &Fixture) {
    let (old, new, root) = (member(site, "old"), member(site, "new"), site.cli(1));
    succeeds(&old.with_input("secret create key -", b"marker"));
    let file = |version: u8| {
        up(site, &format!(
            "{{name: app, secrets: {{key: {{external: true}}}}, configs: {{page: {{content: marker}}}}, volumes: {{data: {{}}}},
              services: {{web: {{build: {{context: ., dockerfile_inline: \"FROM IMAGE\\nVOLUME /cache\\nENV V={version}\"}},
              secrets: [key], configs: [page], volumes: ['data:/data'], x-gantry: {{host: app.test, port: 80}},
              deploy: {{placement: {{constraints: [node.hostname=={}]}}}}}}}}}}",
            site.hostname(3)
        ))
    };
    root.ok(&format!("node demote {}", site.hostname(3)));
    old.ok(&file(1));
    old.ok(&format!("{} --build --snapshot", file(2)));
    old.ok("compose -p app exec -T web touch /data/marker /cache/marker");
    let (container, volumes) = (site.docker(3).ok("ps -q"), site.docker(3).ok("volume ls -q"));
    assert_eq!(volumes.lines().count(), 4, "two volumes and their snapshots: {volumes}");

    has(&old.fails("team transfer app new").err, &["only administrators"]);
    has(
        &root.fails("team transfer app new").err,
        &["team update new --allow-add use,kind=secret,name=key,team=old"],
    );
    root.ok("team update new --allow-add use,kind=secret,name=key,team=old");
    old.ok(&format!("{SERVICE} --name client --replicas 0 --network app_default {IMAGE}"));
    has(&root.fails("team transfer app new").err, &["network app_default belongs to team new"]);
    old.ok("service rm client");
    root.ok("team create third --allow use,kind=volume,team=old,name=app_data");
    root.ok(&format!(
        "{SERVICE} --name reader --replicas 0 -l gantry.team=third --mount src=app_data,dst=/d {IMAGE}"
    ));
    has(
        &root.fails("team transfer app new").err,
        &["team update third --allow-add use,kind=volume,team=new"],
    );
    root.ok("service rm reader");
    let backup = site.path("cluster.backup");
    root.ok(&format!("swarm backup {}", backup.display()));
    assert_eq!(new.ok("service ls -q"), "", "a refused transfer has an effect");

    site.kill_daemon(3);
    root.ok("team transfer app new");
    site.start_daemon(3);
    shows(&site.socket_on(3, "new"), "ps -q", &container);
    assert_eq!(site.socket_on(3, "new").ok("volume ls -q"), volumes);
    for line in ["ps -aq", "volume ls -q"] {
        assert_eq!(site.socket_on(3, "old").ok(line), "", "{line}");
    }
    for line in ["service ls -q", "config ls -q", "images -q app-web", "resource ls -q release"] {
        assert_eq!((old.ok(line).is_empty(), new.ok(line).is_empty()), (true, false), "{line}");
    }
    has(&old.fails(&file(3)).err, &["app"]);
    let refusal = old.fails("rollback -p app").err;
    assert!(!refusal.contains("app_web"), "{refusal}");
    new.ok("rollback -p app");
    new.ok(&format!("{} --build", file(3)));
    new.ok("compose -p app exec -T web ls /data/marker /cache/marker");
    new.ok("down -v -p app");
    assert!(!site.docker(3).ok("volume ls -q").lines().any(|name| name == "app_data"));

    // The snapshots go back, although their volumes are gone.
    let restored = root.try_run(["swarm", "restore", "-f", &backup.display().to_string()]);
    has(&(restored.out + &restored.err), &["application app returns to its former team"]);
    shows(&site.socket_on(3, "old"), "volume ls -q", "app_data.snapshot-");
}

/// What a team does with the name `NAME`, which others will use too.
const CLAIMS: [&str; 14] = [
    "secret create NAME /etc/passwd",
    "network create -d overlay --attachable NAME",
    "run --rm -v NAME:/www IMAGE busybox cp /etc/hostname /www/data",
    "service create -d --no-resolve-image --name NAME IMAGE",
    "service create -d --no-resolve-image --name NAME-path -l gantry.http.host=NAME.test/data IMAGE",
    "service create -d --no-resolve-image --name NAME-spread --mode global -l gantry.anti-affinity=NAME IMAGE",
    "service create -d --no-resolve-image --name NAME-peer --network name=NAME,alias=NAME IMAGE",
    "service update -d --force --env-add A=1 NAME",
    "service rm NAME",
    "secret rm NAME",
    "volume rm --force NAME",
    "system prune --all --force --volumes",
    "network rm NAME",
    "down -v -p NAME",
];

fn noninterference(site: &Fixture) {
    let (evil, victims) = (member(site, "evil"), [member(site, "shop"), site.cli(1)]);
    let (mut random, mut served) =
        (std::env::var("GANTRY_SEED").map_or(1, |seed| seed.parse().expect("a seed")), 0);
    for round in 0..12 {
        let (name, victim) = (format!("name{round}"), &victims[round % 2]);
        let mut interfere = |count: usize| {
            for _ in 0..count {
                random = u64::wrapping_mul(random, 6_364_136_223_846_793_005)
                    .wrapping_add(1_442_695_040_888_963_407);
                let line = CLAIMS[usize::try_from(random >> 33).expect("31 bits") % CLAIMS.len()];
                evil.try_run(line.replace("NAME", &name).replace("IMAGE", IMAGE).split(' '));
            }
        };
        interfere(2);
        let service = format!(
            "{SERVICE} --name {name} --network {name} --secret {name} --mount src={name},dst=/data --constraint \
             node.hostname=={} -l gantry.http.host={name}.test --entrypoint sh {IMAGE} -c",
            site.hostname(1)
        );
        let script =
            format!("ls /data | cat - /run/secrets/{name} > /tmp/data; exec busybox httpd -f -h /tmp");
        let steps = [
            victim.with_input(&format!("secret create {name} -"), b"marker"),
            victim.try_run(["network", "create", "-d", "overlay", &name]),
            victim.try_run(["volume", "create", &name]),
            victim.try_run(service.split(' ').chain([&*script])),
        ];
        if let Some(first) = steps.iter().find(|it| it.code != 0) {
            let is_taken = ["already exists", "is in use", "Choose another name", "choose another name"];
            assert!(is_taken.iter().any(|it| first.err.contains(it)), "{first:?}");
            assert_ne!(steps[3].code, 0, "the service has got an object of the other team: {first:?}");
            continue;
        }
        let get = || {
            acceptance::request::get_at(&format!("{}:80", site.address(2)), &format!("{name}.test"), "/data")
        };
        assert_eq!(wait::until("the service answers", WAIT_TIMEOUT, get), "marker");
        let tasks = victim.ok(&format!("service ps -q {name}"));
        interfere(10);
        site.settle();
        assert_eq!((get().as_deref(), victim.ok(&format!("service ps -q {name}"))), (Ok("marker"), tasks));
        served += 1;
    }
    assert!((3..12).contains(&served), "{served} of the names were free");
}
