//! Submits the dashboard's forms in a browser against one node, and checks their effects with the CLI.

use super::Dashboard;
use acceptance::docker::Docker;
use acceptance::nodes::{Nodes, Setup};
use acceptance::private_registry::{PASSWORD, PrivateRegistry};
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, wait};
use serde_json::json;
use std::io::{Read, Write};
use std::sync::mpsc::RecvTimeoutError;
use std::time::Duration;

pub const CASES: &[Case<Nodes>] = &[
    case("a running application is edited and keeps its secrets", edit),
    full("an application shows its address, requests and own alerts", observe),
    full("a project with a build and other files is edited", built),
    full("a service is updated with a form", update),
    full("lists are sorted, filtered and acted on", lists),
    full("secrets, configs, volumes and certificates are created", objects),
    full("a volume is backed up and restored", backup),
    full("users are managed, and a limited user deploys", users),
    full("an invited colleague rolls back, and turns on one-time codes", invitation),
    full("a node pool is managed, and a reboot and a rebalance are started", fleet),
    full("an image is run from a form, and a .env file is pasted", run_image),
    full("a limited user deploys and pulls private images", private_images),
    full("a service is pinned to the new digest of its tag", pinned),
    full("a Git repository gets variables and registry credentials", git_settings),
    full("logs and files are downloaded, and a file is uploaded", files),
    full("a job, networks and node labels are created", cluster_objects),
    full("a limited user's forms work only for the user's team", team),
];

const TIMEOUT: Duration = Duration::from_secs(60);

const SHOP: &str = "# The shop
services:
  web:
    image: sample:1
    command: [sh, -c, 'mkdir /www; echo queue 7 > /www/metrics; exec busybox httpd -f -p 9090 -h /www']
    environment:
      COLOR: ${COLOR}
    secrets: [key]
    configs: [greeting]
    x-gantry:
      port: 9090
      host: shop.test
secrets:
  key: {environment: KEY}
configs:
  greeting: {content: hello}
";

pub fn node() -> Nodes {
    fixtures::isolate_network();
    let nodes = Setup::new(1).up();
    nodes.import_quick_to_stop(1);
    nodes
}

fn browse(nodes: &Nodes, case: &str, variables: &[(&str, String)]) {
    browse_as(&nodes.cli(1), case, variables);
}

fn browse_as(user: &Docker, case: &str, variables: &[(&str, String)]) {
    let dashboard = Dashboard::by(user, "dashboard");
    super::browse_with_env(case, &dashboard.address, variables);
}

/// Deploys an application, and returns what `gantry up` printed.
fn deploy(nodes: &Nodes, file: &str) -> String {
    let cli = nodes.cli(1).with("COLOR", "red").with("KEY", "open sesame");
    let answer = cli.with_input("up --project-name shop --file -", file.as_bytes());
    assert_eq!(answer.code, 0, "{}", answer.err);
    answer.err
}

fn exec(nodes: &Nodes, service: &str, script: &str) -> String {
    nodes.docker(1).ok_args(&["exec", &nodes.container_of(service).1, "sh", "-c", script])
}

fn edit(nodes: &Nodes) {
    let output = deploy(nodes, SHOP);
    assert!(output.contains("web is available at http://shop.test"), "{output}");
    browse(nodes, "edit", &[]);
    let script = "echo $COLOR, $SIZE, $(cat /run/secrets/key), $(cat /run/secrets/token)";
    assert_eq!(exec(nodes, "shop_web", script), "blue, large $5, open sesame, second secret");
    let files = |release| nodes.docker(1).get(&format!("/gantry/applications/shop/releases/{release}/files"));
    assert_eq!(files(2).unwrap()["Compose"]["Variables"], json!({"COLOR": "blue", "SIZE": "large $5"}));
    assert!(!nodes.cli(1).ok("resource inspect release shop.release-2").contains("# The shop"));

    nodes.cli(1).ok("rollback --project-name shop 1");
    assert_eq!(files(3).unwrap()["Compose"], files(1).unwrap()["Compose"]);
    deploy(nodes, &SHOP.replace("# The shop", "# Only a comment"));
    assert!(files(3).unwrap()["Compose"]["Text"].as_str().unwrap().starts_with("# Only a comment"));
}

fn observe(nodes: &Nodes) {
    let labels = "labels: {gantry.metrics.port: 9090, gantry.alert.LongQueue: queue > 5 for 0s, \
                  gantry.alert.ShortQueue: queue < 5 for 0s}\n    secrets: [key]";
    let file = SHOP.replace("secrets: [key]", labels).replace("shop.test", "[shop.test, www.shop.test]");
    deploy(nodes, &file);
    let address = (nodes.address(1), 80);
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let client = std::thread::spawn(move || {
        while stopped.recv_timeout(Duration::from_millis(200)) == Err(RecvTimeoutError::Timeout) {
            let mut connection = std::net::TcpStream::connect(address).unwrap();
            connection.write_all(b"GET /missing HTTP/1.0\r\nHost: shop.test\r\n\r\n").unwrap();
            connection.read_to_end(&mut Vec::new()).unwrap();
        }
    });
    browse(nodes, "observe", &[]);
    drop(stop);
    client.join().unwrap();
    assert_eq!(exec(nodes, "shop_web", "cat /run/secrets/key"), "rotated");
    for (value, firing, resolved) in [(7, "LongQueue", "ShortQueue"), (1, "ShortQueue", "LongQueue")] {
        exec(nodes, "shop_web", &format!("echo queue {value} > /www/metrics"));
        wait::until("the alerts follow the metric", TIMEOUT, || {
            let alerts = nodes.cli(1).ok("alert ls --format {{.Rule}}:{{.Summary}}");
            let is_firing = alerts.contains(&format!("{firing}:queue is {value} in container"));
            wait::that(is_firing && !alerts.contains(resolved), alerts)
        });
    }
}

fn built(nodes: &Nodes) {
    let dir = nodes.path("built");
    std::fs::create_dir_all(&dir).unwrap();
    let file = "services: {web: {build: {args: {TOKEN: hunter2}}, env_file: web.env, secrets: [key], configs: [motd]}}\n\
                secrets: {key: {file: key.txt}}\nconfigs: {motd: {file: motd.txt}}\n";
    for (name, text) in [
        ("compose.yaml", file),
        ("Dockerfile", "FROM sample:1\nRUN echo compiled $((40 + 2))\n"),
        ("web.env", "PRICE='$5'\n"),
        ("key.txt", "open sesame"),
        ("motd.txt", "costs $5"),
    ] {
        std::fs::write(dir.join(name), text).unwrap();
    }
    nodes.cli(1).ok(&format!("up --quiet --file {}/compose.yaml", dir.display()));
    let stored = nodes.docker(1).get("/gantry/applications/built/releases/1/files").unwrap().to_string();
    assert!(!stored.contains("hunter2") && !stored.contains("sesame"), "{stored}");
    std::fs::remove_dir_all(dir).unwrap();
    browse(nodes, "built", &[]);
    let script = "echo $EDITED, $PRICE, $(cat /run/secrets/key), $(cat /motd)";
    assert_eq!(exec(nodes, "built_web", script), "yes, $5, open sesame, costs $5");
}

fn update(nodes: &Nodes) {
    deploy(nodes, SHOP);
    nodes.cli(1).ok("service create --name alone --env DB_PASSWORD=hunter2 sample:1");
    nodes.cli(1).ok_args(&["service", "update", "--detach", "--env-add", "LINES=a\nb", "alone"]);
    browse(nodes, "update", &[]);
    let spec = &nodes.docker(1).get("/services/alone").unwrap()["Spec"];
    let task = &spec["TaskTemplate"];
    assert_eq!(task["ContainerSpec"]["Env"], json!(["DB_PASSWORD=hunter2", "LINES=a\nc", "MODE=fast"]));
    assert_eq!(task["ContainerSpec"]["Args"], json!(["sleep", "600"]));
    assert_eq!(task["Resources"]["Limits"]["NanoCPUs"], 500_000_000);
    assert_eq!(task["Resources"]["Limits"]["MemoryBytes"], 64 << 20);
    assert_eq!(task["Placement"]["Constraints"], json!(["node.role==manager"]));
    assert_eq!(spec["Labels"], json!({"gantry.http.host": "alone.test", "tier": "front"}));
    assert_eq!(spec["EndpointSpec"]["Ports"][0]["PublishedPort"], 8099);
}

fn lists(nodes: &Nodes) {
    for line in ["--name a-2 sample:1 true", "--name a-10 sample:1 true", "-d --name zoo sample:1"] {
        nodes.docker(1).ok(&format!("run {line}"));
    }
    browse(nodes, "lists", &[]);
    assert_eq!(nodes.docker(1).ok("ps -a --format {{.Names}}:{{.State}}"), "zoo:exited");
}

fn objects(nodes: &Nodes) {
    deploy(nodes, "services: {web: {image: 'sample:1', x-gantry: {host: site.test}}}");
    let cli = nodes.cli(1);
    assert_eq!(cli.with_input("secret create --label gantry.http.challenge= internal -", b"x").code, 0);
    let site = rcgen::generate_simple_self_signed(["site.test".to_owned()]).unwrap();
    browse(nodes, "objects", &[("CERTIFICATE", site.cert.pem()), ("KEY", site.signing_key.serialize_pem())]);
    cli.ok("service create --name reader --secret door --config colors sample:1");
    assert_eq!(exec(nodes, "reader", "cat /run/secrets/door /colors"), "öffne dichsky = grün");
    assert_eq!(cli.ok("volume ls -q --filter label=team=a"), "kept");
}

fn backup(nodes: &Nodes) {
    deploy(nodes, SHOP);
    let cli = nodes.cli(1);
    std::fs::create_dir(nodes.path("backups")).unwrap();
    browse(nodes, "destination", &[("DESTINATION", nodes.path("backups").display().to_string())]);
    // This opens the repository that the form has created, so it fails unless the password is the same.
    std::fs::write(nodes.path("password"), "correct horse battery staple").unwrap();
    assert_eq!(cli.get("/gantry/resources/backup-config/default").unwrap()["Spec"]["Schedule"], "@daily");
    cli.ok(&format!("backup init --password-file {0}/password {0}/backups", nodes.path("").display()));
    cli.ok("service create --name db --label gantry.backup=true --mount src=notes,dst=/notes sample:1");
    exec(nodes, "db", "echo old > /notes/text");
    browse(nodes, "backup", &[]);
    exec(nodes, "db", "echo new > /notes/text");
    browse(nodes, "restore", &[]);
    wait::until("the old text is back", TIMEOUT, || {
        let text = nodes.docker(1).try_run(["exec", &nodes.try_container_of("db")?.1, "cat", "/notes/text"]);
        wait::that(text.out.trim() == "old", text.out)
    });
}

fn users(nodes: &Nodes) {
    deploy(nodes, SHOP);
    browse(nodes, "users", &[]);
    assert_eq!(nodes.cli(1).ok("user ls -q"), "ada\nbob");
    browse(nodes, "limited", &[]);
    assert_eq!(exec(nodes, "blog_web", "echo $LD_PRELOAD $(cat /run/secrets/key)"), "/none.so of bob");
    for kind in ["secret", "volume"] {
        assert!(
            nodes.cli(1).ok(&format!("{kind} ls --filter label=gantry.team=a")).contains("of-bob"),
            "{kind}"
        );
    }
}

fn invitation(nodes: &Nodes) {
    for color in ["red", "blue"] {
        deploy(nodes, &format!("services: {{web: {{image: sample:1, environment: [COLOR={color}]}}}}"));
    }
    nodes.cli(1).ok("user create ada --grant administrator --no-password");
    browse(nodes, "invitation", &[]);
    assert_eq!(exec(nodes, "shop_web", "echo $COLOR"), "red");
    assert_eq!(nodes.cli(1).ok("user ls -q"), "ada\ncarol");
}

fn fleet(nodes: &Nodes) {
    nodes.cli(1).ok("swarm init");
    browse(nodes, "fleet", &[]);
    assert!(nodes.cli(1).fails("cluster status").err.contains("node web-1"));
    wait::until("the failed reboot is an alert", TIMEOUT, || {
        let status = nodes.cli(1).try_run(["status"]).out;
        wait::that(status.contains("The cluster reboot has stopped"), status)
    });
}

/// Turns on access control, and returns the client of bob, who may only deploy for team a.
fn limited_user(nodes: &Nodes) -> Docker {
    let password = b"a rather long password";
    nodes.cli(1).ok("team create a --allow use,kind=host-network,name=download");
    for user in ["ada --grant administrator", "bob --grant deployer,team=a"] {
        let created = nodes.cli(1).with_input(&format!("user create {user} --password-stdin"), password);
        assert_eq!(created.code, 0, "{}", created.err);
    }
    let bob = Docker::new(nodes.cli(1).socket(), &nodes.path("bob")).by(acceptance::nodes::gantry());
    let login = bob.with_input("login --cluster -u bob --password-stdin", password);
    assert_eq!(login.code, 0, "{}", login.err);
    bob
}

fn run_image(nodes: &Nodes) {
    browse(nodes, "runImage", &[]);
    let script = r#"echo "$PRICE|$DEBUG|$PLAIN|$QUOTED|$LINES|$EMPTY|"; ls -d /data"#;
    assert_eq!(exec(nodes, "blog_app", script), "$5|no|a#b|it's # $HOME|one\ntwo!||\n/data");
    let spec = &nodes.docker(1).get("/services/blog_app").unwrap()["Spec"];
    assert_eq!(spec["Mode"]["Replicated"]["Replicas"], 2);
    assert_eq!(spec["TaskTemplate"]["RestartPolicy"]["Condition"], "any");
    assert_eq!(spec["EndpointSpec"]["Ports"][0]["PublishedPort"], 8099);
    assert_eq!(spec["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["Source"], "blog_data");
}

fn private_images(nodes: &Nodes) {
    let registry = PrivateRegistry::start(nodes, 5443);
    registry.trust();
    let (docker, image) = (nodes.docker(1), registry.image("private/app:1"));
    let login = format!("login -u anna --password-stdin {}", registry.host);
    assert_eq!(docker.with_input(&login, PASSWORD.as_bytes()).code, 0);
    let bob = limited_user(nodes);
    // Afterward the node has the same images as before, so only a pull finds the new version.
    let publish = |version: &str| {
        let old = docker.try_run(["image", "inspect", "--format={{.Id}}", &image]).out;
        // An image that is built here keeps its team in any registry.
        let container = bob.ok("create sample:1");
        let new = bob.ok_args(&["commit", "-c", &format!("ENV VERSION={version}"), &container, &image]);
        bob.ok(&format!("rm {container}"));
        docker.ok(&format!("push {image}"));
        docker.ok(&format!("rmi --force {new}"));
        if !old.trim().is_empty() {
            docker.ok(&format!("tag {} {image}", old.trim()));
        }
    };
    let runs = |service: &str, version: &str| {
        wait::until(&format!("{service} runs version {version}"), TIMEOUT, || {
            let container = nodes.try_container_of(service)?.1;
            let found = docker.try_run(["exec", &container, "sh", "-c", "echo $VERSION"]).out;
            wait::that(found.trim() == version, found)
        });
    };
    let variables = [("REGISTRY", registry.host.clone()), ("IMAGE", image.clone())];
    for (case, version) in [("credentials", "1"), ("redeploy", "2"), ("restartWithPull", "3")] {
        publish(version);
        browse_as(&bob, case, &variables);
        runs("blog_app", version);
    }
    bob.ok("secret rm wrong");
    let create = format!("secret create --label gantry.registry={} of-root -", registry.host);
    assert_eq!(nodes.cli(1).with_input(&create, b"{}").code, 0);
    browse(nodes, "defaultCredentials", &[]);
    publish("4");
    browse_as(&bob, "pullImage", &variables);
    assert!(docker.ok(&format!("image inspect {image}")).contains("VERSION=4"));

    let other = registry.image("private/other:1");
    for line in ["tag sample:1", "push", "rmi"] {
        docker.ok(&format!("{line} {other}"));
    }
    let template = nodes.path("templates/private");
    std::fs::create_dir_all(&template).unwrap();
    let file = format!(
        "x-template: {{parameters: [{{name: WORKERS, default: '2'}}, {{name: TITLE, default: old}}]}}\n\
         services: {{web: {{image: '{other}', environment: ['BOTH=$WORKERS $TITLE']}}}}"
    );
    std::fs::write(template.join("compose.yaml"), file).unwrap();
    nodes.cli(1).ok(&format!("catalog add team {}", nodes.path("templates").display()));
    browse_as(&bob, "privateTemplate", &[]);
    assert!(docker.ok("service inspect private_web").contains(&format!("{other}@sha256:")));
    let spec = &docker.get("/services/private_web").unwrap()["Spec"];
    assert_eq!(spec["TaskTemplate"]["ContainerSpec"]["Env"], json!(["BOTH=7 new"]));
}

fn pinned(nodes: &Nodes) {
    let (cli, name) = (nodes.cli(1), format!("{}/app", nodes.registry()));
    let publish = |tag: &str, version: u32| {
        let container = cli.ok("create sample:1");
        let image = format!("{name}:{tag}");
        cli.ok_args(&["commit", "-c", &format!("ENV VERSION={version}"), &container, &image]);
        cli.ok(&format!("push {image}"));
        let found = cli.get(&format!("/distribution/{image}/json")).unwrap();
        format!("{image}@{}", found["Descriptor"]["digest"].as_str().unwrap())
    };
    publish("1", 1);
    cli.ok("swarm init");
    cli.ok(&format!("service create --name web {name}:1"));
    for (case, tag, version) in [("newDigest", "1", 2), ("newTag", "2", 3)] {
        let expected = publish(tag, version);
        browse(nodes, case, &[("IMAGE", format!("{name}:{tag}"))]);
        let spec = &cli.get("/services/web").unwrap()["Spec"];
        assert_eq!(spec["TaskTemplate"]["ContainerSpec"]["Image"], expected);
    }
}

fn git_settings(nodes: &Nodes) {
    browse(nodes, "gitSettings", &[]);
    let spec = &nodes.cli(1).get("/gantry/resources/git-repository/shop").unwrap()["Spec"];
    assert_eq!(spec["Variables"], json!({"API_KEY": "hunter2", "TEXT": "two\nlines", "COLOR": "red"}));
    assert_eq!(spec["RegistrySecret"], "hub");
    assert_eq!(spec["APIURL"], "http://127.0.0.1:1/api/v1");
    assert_eq!(spec["Previews"]["Variables"], json!({"COLOR": "gray"}));
    assert_eq!(spec["Previews"]["Allow"], json!(["hub", "db"]));
    assert_eq!(nodes.cli(1).ok("secret ls --format {{.Name}}").matches("shop_token").count(), 1);
    nodes.cli(1).ok("service create --name reader --secret hub sample:1");
    let config: serde_json::Value = exec(nodes, "reader", "cat /run/secrets/hub").parse().unwrap();
    assert_eq!(config, json!({"auths": {"https://index.docker.io/v1/": {"auth": "YW5uYTpncsO8bg=="}}}));

    let bob = limited_user(nodes);
    nodes.cli(1).ok("user update bob --grant-add use,kind=host-network,name=download");
    assert_eq!(bob.with_input("secret create blog_token_readonly -", b"of bob").code, 0);
    bob.ok("git add --detach --token-secret blog_token_readonly blog http://127.0.0.1:1/team/blog.git");
    browse(nodes, "teamToken", &[]);
    let spec = &bob.get("/gantry/resources/git-repository/blog").unwrap()["Spec"];
    let token = nodes.cli(1).get(&format!("/secrets/{}", spec["TokenSecret"].as_str().unwrap())).unwrap();
    assert_ne!(token["Spec"]["Name"], "blog_token_readonly");
    assert_eq!(token["Spec"]["Labels"], json!({"gantry.team": "a"}));
    bob.ok("secret inspect blog_token_readonly");
}

const TALKER: &str = "services:
  web:
    image: sample:1
    command: [sh, -c, 'i=0; while [ $$((i += 1)) -le 1500 ]; do echo line $$i; done; exec sleep 600']
    volumes: ['data:/data']
  db: {image: 'sample:1', command: [sh, -c, 'echo ready >&2; exec sleep 600']}
volumes: {data: {}}
";

fn files(nodes: &Nodes) {
    deploy(nodes, TALKER);
    exec(nodes, "shop_web", "echo hello > /data/text; busybox ln -s text /data/link");
    browse(nodes, "files", &[]);
    let script = "cd /data; cat typed; busybox stat -c '%a %s' ü*";
    assert_eq!(exec(nodes, "shop_web", script), "service\ntask\n600 1000");
}

fn cluster_objects(nodes: &Nodes) {
    let cli = nodes.cli(1);
    cli.ok("swarm init");
    cli.ok(&format!("node update --label-add old=1 --label-add kept=1 {}", nodes.hostname(1)));
    browse(nodes, "clusterObjects", &[]);
    assert_eq!(cli.get("/nodes/self").unwrap()["Spec"]["Labels"], json!({"kept": "1", "zone": "east"}));
    let format = "{{.Driver}},{{.Internal}},{{.Attachable}}";
    assert_eq!(
        cli.ok(&format!("network inspect --format {format} wide local")),
        "overlay,false,true\nbridge,true,false"
    );
    assert_eq!(cli.get("/networks/local").unwrap()["IPAM"]["Config"][0]["Subnet"], "10.99.0.0/24");
    let settings = &cli.get("/gantry/jobs/report").unwrap()["Settings"];
    assert_eq!((&settings["Schedule"], &settings["Zone"]), (&json!("30 2 1 1 *"), &json!("Europe/Berlin")));
    assert_eq!(cli.ok("job run report"), "hello /out");
}

fn team(nodes: &Nodes) {
    deploy(nodes, SHOP);
    let (bob, cli) = (limited_user(nodes), nodes.cli(1));
    cli.ok("user update bob --grant-add read,kind=service --grant-add read,kind=container");
    cli.ok("user update bob --grant-add read,kind=node");
    browse_as(&bob, "team", &[]);
    assert_eq!(exec(nodes, "blog_app", "cat /note"), "of bob");
    for kind in ["job", "network"] {
        assert!(cli.ok(&format!("{kind} ls --filter label=gantry.team=a")).contains("of-bob"), "{kind}");
    }
}
