//! Third-party clients on scoped sockets: a reverse proxy and typical CI tools.

use crate::clients::packages as python;
use crate::rbac::{Fixture, has, refused, succeeds};
use acceptance::children::ChildGuard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::{self, Docker};
use acceptance::image::{Image, Rootfs};
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, forky, wait};
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};

pub const CASES: &[Case<Fixture>] = &[
    full(
        "Traefik finds its team's containers through a socket that only reads, also after a restart",
        traefik,
    )
    .requires(fixtures::micromamba),
    full(
        "docker-py and Testcontainers work through a scoped socket, and the reaper takes only its own",
        testcontainers,
    ),
    case("docker compose and gantry up run an application through a scoped socket", applications),
    full(
        "one grant covers an existing application, and a viewer cannot check guesses of its secrets",
        one_application,
    ),
    full("root deploys a team's application only by naming the team", root_changes),
    full("root's rollback does not give a team the config of another", foreign_config),
    full("a grant that selects one job does not repeat its failed follower", foreign_follower),
    full("a release hides the jobs that a user may not read, and its rollback is refused", hidden_job),
    full("a refused command does not cancel the running deployment", refused_cancel),
    full("a grant for the names of an application's services covers the application", name_scope),
    full("an operator stops and starts a global service, with a timeout", operator_stops),
];

/// Imports an image containing BusyBox, a host executable and its shared libraries.
fn import_program(docker: &Docker, name: &str, program: &Path, script: &str) {
    let mut root = Rootfs::with_busybox(&["sh", "nc", "xargs", "tr", "cat"]);
    let libraries = Command::new("ldd").arg(program).output().expect("ldd").stdout;
    let (libraries, loader) = (String::from_utf8_lossy(&libraries), "/lib64/ld-linux-x86-64.so.2");
    for path in libraries.split_whitespace().filter(|word| word.starts_with('/') && *word != loader) {
        let file = Path::new(path).file_name().expect("a name").to_string_lossy();
        root.file(&format!("lib/{file}"), 0o755, &std::fs::read(path).expect(path));
    }
    // Traefik needs the dynamic loader even though ldd reports it as static.
    root.file(&loader[1..], 0o755, &std::fs::read(loader).expect(loader));
    root.file("program", 0o755, &std::fs::read(program).expect("the program"));
    root.file("script", 0o755, script.as_bytes());
    let image = Image::new(&root.finish()).change("ENV PATH=/usr/bin:/bin LD_LIBRARY_PATH=/lib");
    image.change(r#"CMD ["sh", "/script"]"#).change("STOPSIGNAL SIGKILL").import(docker, name);
}

fn traefik(site: &Fixture) {
    let tree = fixtures::conda(&["traefik=3.6.12"]);
    let (root, socket) = (site.docker(1), site.socket("proxy", "read,team=a"));
    let flags = "--entrypoints.web.address=:80 --providers.docker.endpoint=unix:///api/docker.sock \
                 --providers.providersThrottleDuration=10ms --log.level=DEBUG";
    site.create_teams("team=b");
    import_program(root, "traefik", &tree.join("bin/traefik"), &format!("exec /program {flags}"));
    let dir = socket.socket().parent().expect("a folder").display();
    let run = |name: &str, team: &str| {
        let labels = format!(
            "-l gantry.team={team} -l traefik.http.routers.{name}.rule=PathPrefix(`/{name}`) --expose 80"
        );
        root.ok(&format!("run -d --name {name} --hostname {name} {labels} {IMAGE}"));
    };
    let get = |name: &str| {
        site.try_from_outside(&format!("http://{}:8000/{name}", site.address(1)))
            .unwrap_or_else(|reason| reason)
    };
    let reaches = |name: &str| {
        wait::until(name, WAIT_TIMEOUT, || {
            let answer = get(name);
            wait::that(answer.contains(&format!("host={name}")), answer)
        });
    };
    // Traefik lists containers before subscribing to events, so it misses any that start in between.
    let listens = |mark: &str| {
        wait::until("Traefik follows the events", WAIT_TIMEOUT, || {
            root.ok(&format!("run --rm -l gantry.team=a -l mark={mark} {IMAGE} busybox true"));
            let log = root.ok("logs proxy");
            let has_heard = |line: &str| line.contains("Provider event received") && line.contains(mark);
            wait::that(log.lines().any(has_heard), log.lines().next_back().unwrap_or_default())
        });
    };
    run("early", "a");
    root.ok(&format!("run -d --name proxy --user 1000 -p 8000:80 -v {dir}:/api:ro traefik"));
    reaches("early");
    listens("before-the-restart");
    run("theirs", "b");
    run("first", "a");
    reaches("first");
    site.kill_daemon(1);
    site.start_daemon(1);
    listens("after-the-restart");
    run("second", "a");
    reaches("second");
    assert!(!get("theirs").contains("host="));
    refused(&socket, "kill first", "operate,kind=container");
}

/// A stand-in for Ryuk, which no package registry provides. It uses the same protocol and API calls. Set
/// `GANTRY_RYUK` to a Ryuk executable to use that instead.
const REAPER: &str = r#"echo ' Started!'
filter=$(nc -l -p 8080 | tr -d '\r')
/program ps -aq --filter "$filter" | xargs /program rm -fv
/program network prune -f --filter "$filter"; /program volume prune -af --filter "$filter"; /program image prune -af --filter "$filter"
"#;

const TEST: &str = r#"
import os, docker, urllib.request
from testcontainers.core.container import DockerContainer
from testcontainers.core.labels import LABEL_SESSION_ID, SESSION_ID
from testcontainers.core.network import Network
client = docker.from_env()
assert client.containers.run("sample:1", ["busybox", "echo", "hello"], remove=True) == b"hello\n"
try:
    client.containers.run("sample:1", volumes={"/": {"bind": "/host"}})
    assert False
except docker.errors.APIError as error:
    assert error.status_code == 403 and "host-mount" in error.explanation, error
box = DockerContainer("sample:1").with_exposed_ports(80).with_network(Network().create()).start()
assert box.exec(["busybox", "echo", "inside"]).output == b"inside\n"
assert "other" not in [one.name for one in client.containers.list()]
client.volumes.create("left", labels={LABEL_SESSION_ID: SESSION_ID})
box.get_wrapped_container().commit("left", conf={"Labels": {LABEL_SESSION_ID: SESSION_ID}})
print(LABEL_SESSION_ID + "=" + SESSION_ID, flush=True)
input()
os._exit(0)
"#;

fn testcontainers(site: &Fixture) {
    use std::io::{BufRead, BufReader, Write};
    let (root, socket) = (site.docker(1), site.socket("ci", "all,team=ci"));
    let client = || forky::docker().join("usr/bin/docker");
    match std::env::var_os("GANTRY_RYUK") {
        Some(ryuk) => import_program(root, "reaper", Path::new(&ryuk), "exec /program"),
        None => import_program(root, "reaper", &client(), REAPER),
    }
    let mut command = socket.by("python3".into()).command(["-c", TEST]);
    command
        .env("PYTHONPATH", python::python())
        .env("RYUK_CONTAINER_IMAGE", "reaper")
        .env("RYUK_RECONNECTION_TIMEOUT", "1s")
        .env("TC_HOST", "127.0.0.1");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let (mut test, mut session) = (site.spawn_on(1, command), String::new());
    BufReader::new(test.stdout.as_mut().expect("a pipe")).read_line(&mut session).expect("a line");
    if !session.is_empty() {
        // The reaper must not remove another team's container, even if it has the session label.
        root.ok(&format!("run -d --name other -l {} {IMAGE}", session.trim()));
        test.stdin.take().expect("a pipe").write_all(b"\n").expect("a line");
    }
    succeeds(&docker::answer(wait::finish(&mut test).expect("Python")));
    wait::until("the reaper has tidied up", WAIT_TIMEOUT, || {
        let things = ["network ls", "volume ls", "images"]
            .map(|list| root.ok(&format!("{list} -q -f label=gantry.team=ci")));
        let left = root.ok("ps -a --format {{.Names}}") + &things.concat();
        wait::that(left == "other", left)
    });
}

const APPLICATION: &str = "name: shop
services:
  db:
    image: sample:1
    volumes: [data:/data]
  web:
    image: sample:1
    depends_on: [db]
    ports: ['8001:80']
volumes:
  data:
";

fn applications(site: &Fixture) {
    let socket = site.socket("ci", "deployer,team=ci");
    let compose = acceptance::docker::compose();
    let (good, bad) = (site.path("good.yml"), site.path("bad.yml"));
    std::fs::write(&good, APPLICATION).expect("a file");
    std::fs::write(&bad, APPLICATION.replace("data:/data", "/:/data")).expect("a file");
    for (client, start, up) in
        [(socket.by(compose), "", "up -d"), (site.cli(1).at(socket.socket()), "compose ", "up")]
    {
        let line = |file: &Path, rest: &str| format!("{start}-f {} {rest}", file.display());
        refused(&client, &line(&bad, up), "use,kind=host-mount");
        if !start.is_empty() {
            let made = socket.ok("service ls -q") + &socket.ok("network ls -q --filter name=shop");
            assert_eq!(made, "", "the rights are checked before anything is made");
        }
        client.ok(&line(&good, up));
        let containers = client.ok(&line(&good, "ps -q"));
        assert_eq!(containers.lines().count(), 2);
        has(&client.ok(&line(&good, "exec -T web /sample-server get http://db/")), &["host="]);
        client.ok(&line(&good, up));
        assert_eq!(client.ok(&line(&good, "ps -q")), containers, "the added labels are no change");
        client.ok(&line(&good, "run --rm -T db busybox true"));
        client.ok(&line(&good, "logs"));
        if !start.is_empty() {
            std::fs::write(&bad, APPLICATION.replace("    ports:", "    environment: [NEW=1]\n    ports:"))
                .expect("a file");
            has(
                &client.ok(&line(&bad, "up --dry-run")),
                &["keep   service db", "environment.NEW: (not set) -> 1"],
            );
            client.ok(&line(&bad, up));
            client.ok("rollback -p shop");
            assert!(!socket.ok("service inspect --format {{.Spec}} shop_web").contains("NEW=1"));
            assert_eq!(client.ok("releases -q -p shop").lines().count(), 3);
        }
        client.ok(&line(&good, "down -v"));
        assert_eq!(socket.ok("ps -aq") + &socket.ok("volume ls -q") + &socket.ok("service ls -q"), "");
    }
    assert_eq!(
        site.cli(1)
            .ok("audit --since 5m --refused --user socket:ci --format {{.Kind}}")
            .replace("host-mount", "")
            .trim(),
        ""
    );
}

fn one_application(site: &Fixture) {
    let (file, pages) = (site.path("compose.yaml"), site.path("pages"));
    std::fs::create_dir_all(&pages).expect("a directory");
    std::fs::write(pages.join("index.html"), "page").expect("a file");
    let placement = format!("{{placement: {{constraints: [node.hostname == {}]}}}}", site.hostname(1));
    let write = |more: &str| {
        let text = format!(
            "name: blog
services: {{web: {{image: '{IMAGE}', secrets: [word], deploy: {placement}, {more}}}}}
secrets: {{word: {{file: pages/index.html}}}}
configs: {{pages: {{file: pages}}}}"
        );
        std::fs::write(&file, text).expect("a file");
    };
    let (root, up) = (site.cli(1), format!("up -f {}", file.display()));
    write("");
    root.ok(&up);
    let container = root.ok("ps -q");

    let socket = site.socket("blog", "deployer,application=blog");
    let deployer = root.at(socket.socket());
    deployer.ok(&up);
    assert_eq!(
        deployer.ok("compose -p blog ps -q").get(..12),
        Some(container.as_str()),
        "nothing was replaced"
    );
    deployer.ok("compose -p blog logs");
    assert_eq!(deployer.ok("compose -p blog exec -T web cat /run/secrets/word"), "page");
    has(
        &socket.fails(&format!("update -m 2g --memory-swap 4g {container}")).err,
        &["belongs to service blog_web"],
    );
    socket.ok("system prune -f");
    std::fs::write(pages.join("more.html"), "more").expect("a file");
    write("configs: [{source: pages, target: /pages}]");
    deployer.ok(&up);
    assert_eq!(deployer.ok("compose -p blog exec -T web cat /pages/more.html"), "more");

    let key = socket.get("gantry/applications/blog/secret-key").expect("the key");
    let key = key.as_str().filter(|key| !key.is_empty()).expect("a key");
    let viewer = site.socket("viewer", "viewer");
    has(&viewer.get("gantry/applications/blog/secret-key").unwrap_err(), &["permission denied"]);
    for path in [
        "configs",
        "secrets",
        "services",
        "gantry/resources/application",
        "gantry/resources/release",
        "gantry/applications/blog",
    ] {
        assert!(!viewer.get(path).expect(path).to_string().contains(key), "{path}");
    }
    deployer.ok("down -p blog");
    assert_eq!(root.ok("resource ls -q application") + &root.ok("resource ls -q release"), "");
}

fn root_changes(site: &Fixture) {
    let (root, file) = (site.cli(1), site.path("compose.yaml"));
    let team = root.at(site.socket("a", "deployer,team=a").socket());
    let write = |page: &str, more: &str| {
        let web = format!("{{image: '{IMAGE}', configs: [page]}}");
        let text =
            format!("name: blog\nservices: {{web: {web}}}\nconfigs: {{page: {{content: {page}}}}}\n{more}");
        std::fs::write(&file, text).expect("a file");
    };
    let up = format!("up -f {}", file.display());
    let team_of = || site.docker(1).inspect("blog_web")["Spec"]["Labels"]["gantry.team"].clone();
    for page in ["one", "two"] {
        write(page, "");
        team.ok(&up);
    }
    for line in
        ["compose -p blog restart", "compose -p blog stop", "compose -p blog start", "rollback -p blog 1"]
    {
        root.ok(line);
        assert_eq!(team_of(), "a", "{line}");
    }

    write("three", "");
    let (configs, refusal) =
        (root.ok("config ls -q"), ["application blog belongs to team a", "x-gantry.team"]);
    has(&root.fails(&format!("{up} --dry-run")).err, &refusal);
    has(&root.fails(&up).err, &refusal);
    assert_eq!(root.ok("config ls -q"), configs, "nothing was created");

    write("three", "x-gantry: {team: a}");
    root.ok(&up);
    let (container, releases) = (team.ok("compose -p blog ps -q"), root.ok("releases -q -p blog"));
    assert_eq!(team.ok("compose -p blog exec -T web cat /page"), "three");
    write("three", "");
    team.ok(&up);
    assert_eq!((team.ok("compose -p blog ps -q"), root.ok("releases -q -p blog")), (container, releases));
    root.ok("down -p blog");
    assert_eq!(root.ok("config ls -q"), "");
}

fn foreign_config(site: &Fixture) {
    let [a, b] =
        ["a", "b"].map(|team| site.cli(1).at(site.socket(team, &format!("deployer,team={team}")).socket()));
    let file = site.path("compose.yaml");
    a.ok("config create page /etc/passwd");
    for configs in ["[page]", "[]"] {
        let service = format!("{{image: '{IMAGE}', configs: {configs}}}");
        let text = format!("name: blog\nservices: {{web: {service}}}\nconfigs: {{page: {{external: true}}}}");
        std::fs::write(&file, text).expect("a file");
        a.ok(&format!("up -f {}", file.display()));
    }
    has(&a.fails("config rm page").err, &["needed for a rollback"]);
    a.ok("service rm blog_web");
    a.ok("config rm page");
    has(
        &site.cli(1).fails("rollback -p blog 1").err,
        &["the release's config page was removed", "gantry up"],
    );
    b.ok("config create page /etc/passwd");
    has(&site.cli(1).fails("rollback -p blog 1").err, &["config page belongs to team b"]);
    a.ok("down -p blog");
}

fn foreign_follower(site: &Fixture) {
    let root = site.cli(1);
    root.ok(&format!("job create --name first -l part=a --schedule @yearly {IMAGE} busybox true"));
    root.ok(&format!("job create --name second -l part=b --after first {IMAGE} busybox false"));
    let operator = site.socket("operator", "operator,label=part=a");
    operator.call("POST", "gantry/jobs/first/run", &Value::Null).expect("a run");
    wait::until("the follower has failed", WAIT_TIMEOUT, || {
        let run = site.docker(1).get("gantry/jobs/second/runs/last")?;
        wait::that(run["State"] == "failed", run.to_string())
    });
    let refusal = operator.call("POST", "gantry/jobs/first/run?failed=1", &Value::Null).unwrap_err();
    has(&refusal, &["operate,kind=job,name=second"]);
}

fn hidden_job(site: &Fixture) {
    let (root, file) = (site.cli(1), site.path("compose.yaml"));
    let job =
        format!("cron: {{image: '{IMAGE}', environment: [KEY=hunter2], x-gantry: {{schedule: '@yearly'}}}}");
    for more in [job.as_str(), ""] {
        let text = format!("name: blog\nservices: {{web: {{image: '{IMAGE}'}}, {more}}}");
        std::fs::write(&file, text).expect("a file");
        root.ok(&format!("up --remove-orphans -f {}", file.display()));
    }
    let socket = site.socket("services", "all,kind=service");
    for path in ["gantry/resources/release", "gantry/resources/release/blog.release-1"] {
        has(&site.docker(1).get(path).expect(path).to_string(), &["hunter2"]);
        let served = socket.get(path).expect(path).to_string();
        assert!(served.contains("blog_web") && !served.contains("hunter2"), "{served}");
    }
    refused(&root.at(socket.socket()), "rollback -p blog 1", "read,kind=job,name=blog_cron");
    root.ok("down -p blog");
}

fn refused_cancel(site: &Fixture) {
    let (root, file) = (site.cli(1), site.path("compose.yaml"));
    let write = |more: &str| {
        let text = format!("name: blog\nservices: {{web: {{image: '{IMAGE}', {more}}}}}");
        std::fs::write(&file, text).expect("a file");
    };
    let [deployer, operator] = ["deployer", "operator"].map(|role| root.at(site.socket(role, role).socket()));
    write("healthcheck: {test: 'false', start_period: 10m}");
    let _client = ChildGuard(vec![root.spawn(&format!("up -f {}", file.display()))]);
    wait::until("the service exists", WAIT_TIMEOUT, || site.docker(1).get("services/blog_web"));
    write("privileged: true");
    refused(&deployer, &format!("up --replace -f {}", file.display()), "use,kind=privileged");
    refused(&operator, "down -p blog", "delete,kind=service");
    assert_eq!(root.ok("releases -p blog --format {{.State}}"), "deploying");
    deployer.ok("down -p blog");
}

fn name_scope(site: &Fixture) {
    let (root, file) = (site.cli(1), site.path("compose.yaml"));
    std::fs::write(&file, format!("name: blog\nservices: {{web: {{image: '{IMAGE}'}}}}")).expect("a file");
    let up = format!("up -f {}", file.display());
    let client = |name: &str, names: &str| {
        root.at(site.socket(name, &format!("deployer,{names} read,use,create,kind=image")).socket())
    };
    refused(
        &client("narrow", "name=blog_web,name=blog_default,name=blog-*"),
        &up,
        "read,kind=service,name=blog_*",
    );
    refused(&client("services", "name=blog_*"), &up, "create,kind=container,name=blog-web");
    assert_eq!(root.ok("resource ls -q application"), "");
    let deployer = client("wide", "name=blog_*,name=blog-*");
    deployer.ok(&up);
    assert_eq!(deployer.ok("releases -q -p blog"), "1");
    deployer.ok("down -p blog");
    assert_eq!(root.ok("resource ls -q application") + &root.ok("resource ls -q release"), "");
}

fn operator_stops(site: &Fixture) {
    let (root, file) = (site.cli(1), site.path("compose.yaml"));
    let text = format!("name: blog\nservices: {{web: {{image: '{IMAGE}', deploy: {{mode: global}}}}}}");
    std::fs::write(&file, text).expect("a file");
    root.ok(&format!("up -f {}", file.display()));
    let operator = site.user("olga", "operator");
    site.settle();
    refused(&operator, &format!("update --restart always {}", root.ok("ps -q")), "update,kind=container");
    for seconds in [-1, 601] {
        refused(&operator, &format!("compose -p blog stop -t {seconds}"), "update,kind=container");
    }
    operator.ok("compose -p blog stop -t 1");
    wait::until("the container has stopped", WAIT_TIMEOUT, || {
        wait::that(root.ok("ps -q").is_empty(), "it runs")
    });
    operator.ok("compose -p blog start");
    assert_eq!(root.ok("ps -q").lines().count(), 1);
    root.ok("down -p blog");
}
