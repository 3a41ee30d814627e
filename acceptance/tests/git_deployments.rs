//! Tests of deployments from Git and of the catalog, with real Git repositories.

mod catalog;
mod first_hour;
mod gitea;
mod sources;
mod state;

use crate::dashboard::{Dashboard, browse};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::Docker;
use acceptance::nodes::{Nodes, Setup};
use acceptance::private_registry::{self, PrivateRegistry};
use acceptance::suite::{Case, Suite, case, full};
use acceptance::{fixtures, wait};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

const CASES: &[Case<Fixture>] = &[
    case("a webhook deploys the latest commit if it is signed and the tests pass", webhooks),
    full("a branch gets a preview of its own until it is deleted or expires", previews),
    full("variables, credentials and secrets reach only the environments that they are for", settings),
    full("tests run on the new image of the service that they build on", base_images),
    full("a build step has a memory limit, which can be changed", build_memory),
    full("concurrent changes of a repository are all kept", concurrent_updates),
    full("a repository deploys with its user's permissions, and reads nothing of the host", permissions),
    full("a limited user adds, redeploys and removes a repository in the browser", browser),
];

const CLUSTER_CASES: &[Case<Fixture>] =
    &[full("the next leader finishes an interrupted deployment", failover)];

/// An image that serves the file `page`. Its tests fail if the page says "broken".
const DOCKERFILE: &str = "FROM sample:1 AS base\nCOPY page /www/index.html\n\
    FROM base AS test\nRUN ! grep broken /www/index.html\n\
    FROM base\nEXPOSE 80\nHEALTHCHECK --interval=100ms CMD wget -qO- http://127.0.0.1/\n\
    CMD [\"/bin/busybox\", \"httpd\", \"-f\", \"-p\", \"80\", \"-h\", \"/www\"]\n";

const COMPOSE_FILE: &str = "
services:
  web:
    build: .
    ports: ['8080:80']
    volumes: ['data:/data']
    x-gantry: {host: shop.test}
volumes: {data: {}}
";

const PASSWORD: &str = "correct horse";

/// A server process. It is killed with its children when dropped.
pub struct Server(Child);

impl Server {
    fn start(command: &mut Command, address: SocketAddr) -> Self {
        let server = Self(command.process_group(0).stdin(Stdio::null()).spawn().expect("start a server"));
        wait::until("the server listens", WAIT_TIMEOUT, || {
            TcpStream::connect(address).map_err(|e| e.to_string())
        });
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let group = rustix::process::Pid::from_child(&self.0);
        let _killed = rustix::process::kill_process_group(group, rustix::process::Signal::KILL);
        let _status = self.0.wait();
    }
}

/// Nodes, and a working copy that `git daemon` serves to them.
pub struct Fixture {
    _server: Server,
    nodes: Nodes,
    url: String,
}

fn free_address(nodes: &Nodes) -> SocketAddr {
    TcpListener::bind((nodes.outside_address(), 0)).and_then(|it| it.local_addr()).expect("find a port")
}

/// Serves the repositories in the directory `repositories`, and returns the URL of `shop`.
pub fn serve(nodes: &Nodes) -> (Server, String) {
    let (address, mut daemon) = (free_address(nodes), Command::new("git"));
    daemon.args(["daemon", "--export-all", &format!("--base-path={}", nodes.path("repositories").display())]);
    daemon.args([format!("--listen={}", address.ip()), format!("--port={}", address.port())]);
    (Server::start(&mut daemon, address), format!("git://{address}/shop"))
}

impl Fixture {
    fn new(count: usize) -> Self {
        fixtures::isolate_network();
        let setup = Setup::new(count);
        let own = rcgen::generate_simple_self_signed(["node1".to_owned()]).expect("make a certificate");
        let mut flags = vec!["--dashboard-listen=0.0.0.0:9321".to_owned()];
        for (name, pem) in [("cert", own.cert.pem()), ("key", own.signing_key.serialize_pem())] {
            std::fs::write(setup.path(name), pem).expect("write a file");
            flags.push(format!("--dashboard-tls-{name}={}", setup.path(name).display()));
        }
        Self::on(setup.flags(&Vec::from_iter(flags.iter().map(String::as_str))).up())
    }

    fn on(nodes: Nodes) -> Self {
        (1..=nodes.all().len()).for_each(|number| nodes.import_quick_to_stop(number));
        std::fs::create_dir_all(nodes.path("repositories/shop")).expect("create a directory");
        let (_server, url) = serve(&nodes);
        let fixture = Self { _server, nodes, url };
        fixture.git("init --quiet --initial-branch=main");
        fixture.commit(&[("Dockerfile", DOCKERFILE), ("compose.yaml", COMPOSE_FILE), ("page", "one")]);
        fixture
    }

    fn cli(&self) -> Docker {
        self.nodes.cli(1).with("XDG_DATA_HOME", self.nodes.path("data").display().to_string())
    }

    fn git(&self, line: &str) -> String {
        let mut git = Command::new("git");
        git.current_dir(self.nodes.path("repositories/shop")).env("no_proxy", "*");
        git.args(["-c", "user.name=Test", "-c", "user.email=test@example.org"]).args(line.split(' '));
        wait::stdout(&mut git).trim().to_owned()
    }

    /// Commits these files to the current branch, and returns the commit.
    fn commit(&self, files: &[(&str, &str)]) -> String {
        for (name, text) in files {
            let path = self.nodes.path("repositories/shop").join(name);
            std::fs::create_dir_all(path.parent().expect("a parent")).expect("create a directory");
            std::fs::write(path, text).expect("write a file");
        }
        self.git("add .");
        self.git("commit --quiet --allow-empty --message=change");
        self.git("rev-parse HEAD")
    }

    fn secret(&self, name: &str, content: &str) {
        let made = self.cli().with_input(&format!("secret create {name} -"), content.as_bytes());
        assert_eq!(made.code, 0, "{}", made.err);
    }

    /// Creates the user `bob`, who may deploy for one team, and returns a client that is logged in as him.
    fn limited_user(&self) -> Docker {
        self.user("ada", "--grant administrator");
        self.cli().ok("team create b --allow use,kind=host-network,name=download");
        self.user("bob", "--grant deployer,team=b --grant use,kind=host-network,name=download")
    }

    /// Creates a user, and returns a client that is logged in as that user.
    fn user(&self, name: &str, grants: &str) -> Docker {
        let create = format!("user create {name} {grants} --password-stdin");
        let made = self.cli().with_input(&create, PASSWORD.as_bytes());
        assert_eq!(made.code, 0, "{}", made.err);
        let client = Docker::new(self.cli().socket(), &self.nodes.path(name)).by(acceptance::nodes::gantry());
        let login =
            client.with_input(&format!("login --cluster -u {name} --password-stdin"), PASSWORD.as_bytes());
        assert_eq!(login.code, 0, "{}", login.err);
        client
    }

    /// Waits until node `number` sees `commit` in `state`, and returns its environment.
    fn await_on(&self, number: usize, commit: &str, state: &str) -> Value {
        wait::until(&format!("commit {commit} is {state}"), WAIT_TIMEOUT * 2, || {
            let status = self.nodes.cli(number).get("gantry/resources/git-repository/shop")?["Status"].take();
            let mut all = status["Environments"].as_array().into_iter().flatten();
            all.find(|it| it["Commit"] == commit && it["State"] == state)
                .cloned()
                .ok_or_else(|| format!("{status:#}"))
        })
    }

    fn await_state(&self, commit: &str, state: &str) -> Value {
        self.await_on(1, commit, state)
    }

    /// Waits until `commit` has failed, and returns the output of its deployment.
    fn await_failure(&self, commit: &str) -> String {
        let application = self.await_state(commit, "failed")["Application"].take();
        self.cli().ok(&format!("git logs {}", application.as_str().expect("a name")))
    }

    fn page(&self) -> String {
        self.nodes.from_outside("http://NODE1:8080/")
    }

    /// Waits until the HTTP ingress serves `text` for `host`.
    fn await_page(&self, host: &str, text: &str) {
        wait::until(&format!("{host} serves {text}"), WAIT_TIMEOUT, || {
            let page = acceptance::request::get_at(&format!("{}:80", self.nodes.address(1)), host, "/")?;
            wait::that(page == text, page)
        });
    }

    fn webhook_url(&self, name: &str) -> String {
        format!("https://{}:9321/webhooks/{name}", self.nodes.address(1))
    }

    fn services(&self) -> String {
        self.cli().ok("service ls --format {{.Name}}")
    }
}

/// Sends a POST request, and returns the status code.
fn post(url: &str, header: &str, body: &str) -> String {
    let mut curl = Command::new("curl");
    curl.args([
        "-sk",
        "--noproxy",
        "*",
        "-o",
        "/dev/null",
        "-w",
        "%{http_code}",
        "-H",
        header,
        "-d",
        body,
        url,
    ]);
    wait::stdout(&mut curl)
}

fn webhooks(it: &Fixture) {
    // The example in GitHub's documentation.
    let (secret, body) = ("It's a Secret to Everybody", "Hello, World!");
    let signed =
        "X-Hub-Signature-256: sha256=757107ea0eb2509fc211221cce984b8a37570b6d7586c22c46f4379c8b043e17";
    let (cli, url) = (it.cli(), it.webhook_url("shop"));
    let first = it.git("rev-parse HEAD");
    cli.ok(&format!("git add --poll 0 shop {}", it.url));
    assert_eq!(it.page(), "one");
    assert_eq!(post(&url, "X-Gitlab-Token;", body), "401", "a repository without a secret accepts webhooks");
    it.secret("hook", secret);
    cli.ok("git update --webhook-secret hook shop");
    assert!(cli.fails("secret rm hook").err.contains("Git repository shop"));

    for (url, header, body) in
        [(&url, signed, "{}"), (&url, "A: b", body), (&it.webhook_url("other"), signed, body)]
    {
        assert_eq!(post(url, header, body), "401");
    }
    assert_eq!(cli.ok("resource inspect -f {{.Status.Webhooks}} git-repository shop"), "0");
    let second = it.commit(&[("page", "two")]);
    // A delayed webhook names an older commit.
    let delayed = json!({"ref": "refs/heads/main", "after": first}).to_string();
    assert_eq!(post(&url, &format!("X-Gitlab-Token: {secret}"), &delayed), "202");
    it.await_state(&second, "deployed");
    assert_eq!(it.page(), "two");

    let snapshot = || ["releases -p shop -q", "images shop-web -q", "ps -q"].map(|line| cli.ok(line));
    wait::until("the old container has stopped", WAIT_TIMEOUT, || {
        wait::that(!cli.ok("ps -q").contains('\n'), "")
    });
    let (before, third) = (snapshot(), it.commit(&[("page", "broken")]));
    assert_eq!(post(&url, signed, body), "202");
    assert_eq!(it.await_state(&third, "failed")["DeployedCommit"], second.as_str());
    assert!(
        cli.ok("git logs shop").contains("the tests of service web failed"),
        "{}",
        cli.ok("git logs shop")
    );
    assert!(cli.fails("git redeploy shop").err.contains(&third[..12]));
    assert_eq!((snapshot(), it.page()), (before, "two".to_owned()));
    assert!(cli.ok("releases -p shop").contains(&second[..7]), "{}", cli.ok("releases -p shop"));
    cli.ok("git rm shop");
    assert_eq!((cli.ok("git ls -q"), it.page()), (String::new(), "two".to_owned()));
}

fn previews(it: &Fixture) {
    let cli = it.cli();
    let set_ttl = |ttl: &str| cli.ok(&format!("git update --preview-ttl {ttl} shop"));
    let await_removal = || {
        wait::until("only the branch is deployed", WAIT_TIMEOUT, || {
            let tags = cli.ok("images --format {{.Repository}} shop*");
            let left = format!("{} {} {tags}", it.services(), cli.ok("volume ls -q"));
            wait::that(left == "shop_web shop_data shop-web", left)
        });
    };
    let push = |branch: &str, page: &str| {
        it.git(&format!("switch --quiet --force-create {branch}"));
        let name = it.await_state(&it.commit(&[("page", page)]), "deployed")["Application"].take();
        let name = name.as_str().expect("a name").to_owned();
        it.await_page(&format!("{name}.preview.test"), page);
        name
    };
    cli.ok(&format!(
        "git add --poll 1s --preview-branches f/* --preview-domain preview.test shop {}",
        it.url
    ));
    let name = push("f/cart", "cart");
    assert!(
        name.starts_with("shop-cart-") && cli.ok("volume ls -q").contains(&format!("{name}_data")),
        "{name}"
    );
    let mut routes =
        Vec::from_iter(cli.ok("service hosts --format {{.Host}}={{.Service}}").lines().map(str::to_owned));
    routes.sort();
    assert_eq!(routes, [format!("{name}.preview.test={name}_web"), "shop.test=shop_web".to_owned()]);
    assert_eq!(it.page(), "one");

    // A repository that is being restored has no branches for a while.
    let repository = it.nodes.path("repositories/shop/.git/refs");
    std::fs::rename(repository.join("heads"), repository.join("lost")).expect("hide the branches");
    wait::until("the manager has seen the empty repository", WAIT_TIMEOUT, || {
        let status = cli.get("gantry/resources/git-repository/shop")?["Status"].to_string();
        wait::that(status.contains("has no branch main"), status)
    });
    assert!(it.services().contains(&name) && cli.ok("volume ls -q").contains(&name));
    std::fs::rename(repository.join("lost"), repository.join("heads")).expect("restore the branches");

    it.git("switch --quiet main");
    it.git("branch --quiet -D f/cart");
    await_removal();

    let name = push("f/search", "search");
    set_ttl("1s");
    await_removal();
    set_ttl("1h");
    assert_eq!(it.services(), "shop_web", "an expired preview came back without a commit");
    assert_eq!(push("f/search", "again"), name);
    // This preview has no application to remove.
    it.git("switch --quiet --create f/broken");
    it.await_state(&it.commit(&[("page", "broken")]), "failed");
    cli.ok("git rm shop");
    await_removal();

    it.git("switch --quiet main");
    it.commit(&[("plain/Dockerfile", DOCKERFILE), ("plain/page", "plain")]);
    let output = cli.ok(&format!("git add --directory plain -e COLOR=$red plain {}", it.url));
    let url = output.lines().rfind(|line| line.starts_with("http://")).expect("a URL");
    let port = url.rsplit(':').next().expect("a port");
    assert_eq!(it.nodes.from_outside(&format!("http://NODE1:{port}/")), "plain");
    assert!(environment(&cli, "plain_web").contains("COLOR=$red"));
}

fn environment(cli: &Docker, service: &str) -> String {
    cli.ok(&format!("service inspect -f {{{{.Spec.TaskTemplate.ContainerSpec.Env}}}} {service}"))
}

fn settings(it: &Fixture) {
    let (cli, registry) = (it.cli(), PrivateRegistry::start(&it.nodes, 5443));
    registry.trust();
    cli.ok("swarm init");
    let auth = STANDARD.encode(format!("anna:{}", private_registry::PASSWORD));
    let credentials = json!({"auths": {&registry.host: {"auth": auth}}}).to_string();
    // These images exist only in the registry.
    let [base, worker] = ["base", "worker"].map(|name| {
        let (image, file) = (registry.image(name), format!("FROM sample:1\nRUN echo {name} > /name\n"));
        assert_eq!(cli.with_input(&format!("build -q -t {image} -"), file.as_bytes()).code, 0);
        cli.with("DOCKER_AUTH_CONFIG", credentials.clone()).ok(&format!("push {image}"));
        cli.ok(&format!("rmi {image}"));
        image
    });
    let file = format!(
        "services:
  web:
    build: .
    environment: {{SEEN: '${{COLOR:-none}} ${{SIZE:-none}} ${{DOCKER_AUTH_CONFIG:-hidden}}'}}
    secrets: [key]
  worker: {{image: '{worker}', command: sleep 600}}
secrets: {{key: {{external: true, name: '${{GANTRY_ENVIRONMENT}}_key'}}}}"
    );
    it.commit(&[("compose.yaml", &file), ("Dockerfile", &DOCKERFILE.replace("sample:1", &base))]);
    for (name, content) in [("registry", &*credentials), ("production_key", "a"), ("preview_key", "b")] {
        it.secret(name, content);
    }
    // In the CLI's environment, the last variable would make it fail.
    let flags =
        "--poll 1s --preview-branches f/* -e COLOR=red -e SIZE=9 --preview-env COLOR=blue -e GANTRY_TOKEN=x";
    let error = cli.fails(&format!("git add {flags} shop {}", it.url)).err;
    assert!(error.contains(&registry.host), "{error}");
    assert!(
        cli.fails("git update --registry-secret preview_key shop").err.contains("no registry credentials")
    );
    cli.ok("git update --registry-secret registry shop");
    assert_eq!(environment(&cli, "shop_web"), "[SEEN=red 9 hidden]");
    cli.ok("git update --env-rm SIZE shop");
    assert_eq!(environment(&cli, "shop_web"), "[SEEN=red none hidden]");

    cli.ok("git update -e SIZE=9 shop");
    it.git("switch --quiet --create f/cart");
    let commit = it.commit(&[("page", "cart")]);
    let log = it.await_failure(&commit);
    assert!(log.contains("a preview may not use the secret preview_key"), "{log}");
    cli.ok("git update --preview-allow preview_key shop");
    let name = it.await_state(&commit, "deployed")["Application"].take();
    let service = format!("{}_web", name.as_str().expect("a name"));
    assert_eq!(environment(&cli, &service), "[SEEN=blue none hidden]");
    assert!(!(cli.ok("resource inspect git-repository shop") + &it.nodes.daemon_log(1)).contains(&auth));
}

fn base_images(it: &Fixture) {
    let file = "
services:
  base: {build: {context: ., dockerfile_inline: \"FROM sample:1\\nCOPY page /www/index.html\"}, scale: 0}
  web: {build: {context: ., additional_contexts: {parent: 'service:base'}}, ports: ['8080:80']}";
    let dockerfile = DOCKERFILE.replace("sample:1 AS base\nCOPY page /www/index.html", "parent AS base");
    it.git("rm --quiet compose.yaml");
    it.commit(&[("production.yaml", file), ("Dockerfile", &dockerfile)]);
    let cli = it.cli();
    cli.ok(&format!("git add --poll 0 -e COMPOSE_FILE=production.yaml shop {}", it.url));
    let tags = || cli.ok("images --format {{.Repository}}:{{.Tag}}={{.ID}} shop-*");
    let before = tags();
    assert!(before.lines().count() == 2 && it.page() == "one", "{before}");
    it.commit(&[("page", "broken")]);
    assert!(cli.fails("git redeploy shop").err.contains("the tests of service web failed"));
    assert_eq!((tags(), it.page()), (before, "one".to_owned()));
}

fn build_memory(it: &Fixture) {
    let step = "RUN cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes; \
                exec busybox dd if=/dev/zero of=/dev/null bs=200M count=1\nEXPOSE 80";
    it.commit(&[("Dockerfile", &DOCKERFILE.replace("EXPOSE 80", step))]);
    let cli = it.cli();
    let error = cli.fails(&format!("git add --poll 0 --build-memory 32m shop {}", it.url)).err;
    assert!(error.contains("exceeded its memory limit of 32 MiB"), "{error}");
    let log = cli.ok("git update --build-memory 0 shop");
    let half = gantry_linux::host::Host::observe().memory / 2;
    assert!(
        log.split_whitespace().any(|it| it.parse().is_ok_and(|it: u64| it.abs_diff(half) < 1 << 20)),
        "{log}"
    );
    assert!(cli.fails("git update --build-memory 1k shop").err.contains("at least 6 MiB"));
}

fn concurrent_updates(it: &Fixture) {
    let cli = it.cli();
    cli.ok(&format!("git add --detach --branch none shop {}", it.url));
    let clients =
        Vec::from_iter((0..8).map(|number| cli.spawn(&format!("git update -d -e V{number}=1 shop"))));
    for mut client in clients {
        assert!(wait::finish(&mut client).expect("the client ends").status.success());
    }
    let spec = cli.get("gantry/resources/git-repository/shop").expect("the repository")["Spec"].take();
    assert_eq!(spec["Variables"].as_object().map(serde_json::Map::len), Some(8), "{spec}");
}

fn permissions(it: &Fixture) {
    let (root, add) = (it.cli(), format!("git add --poll 0 shop {}", it.url));
    root.ok(&format!("git add --detach --branch none other {}", it.url));
    it.secret("theirs", "x");
    let bob = it.limited_user();
    let script = root.with("GANTRY_TOKEN", root.ok("token create --user bob"));
    assert!(script.fails(&add).err.contains("a token or a scoped socket cannot"));
    assert!(bob.fails(&format!("{add} --token-secret theirs")).err.contains("use,kind=secret"));
    let takeover = json!({"Spec": {"URL": it.url}}).to_string();
    let header = format!("Authorization: Bearer {}\r\n", root.ok("token create --user bob"));
    let path = "/gantry/resources/git-repository/other";
    let refusal = acceptance::http::request_with(root.socket(), &header, "PUT", path, &takeover);
    assert!(refusal.status == 403 && refusal.body.contains("update"), "{refusal:?}");
    bob.ok(&add);
    assert_eq!(bob.ok("git ls -q"), "shop");
    assert_eq!(root.inspect("shop_web")["Spec"]["Labels"]["gantry.team"], "b");
    assert!(root.ok("audit --user bob").contains("/shop/deploy"), "{}", root.ok("audit --user bob"));
    script.ok("git redeploy shop");
    let user = || root.ok("resource inspect -f {{.Spec.User}} git-repository shop");
    root.ok("git update --preview-max 1 shop");
    assert_eq!(user(), "bob", "an administrator's change gave the repository all permissions");
    let eve = it.user("eve", "--grant deployer,team=b");
    assert!(eve.fails("git update --branch other shop").err.contains("--take-over"));
    assert!(eve.fails("git update --take-over shop").err.contains("host-network"));
    let vic = it.user("vic", "--grant read,kind=service");
    assert!(bob.ok("git logs shop").contains("nothing has changed"));
    assert_eq!(vic.ok("git logs shop"), "You may not read the logs.");

    let link = it.nodes.path("repositories/shop/link");
    std::os::unix::fs::symlink("/etc/passwd", link).expect("create a link");
    for (keys, expected) in [
        ("privileged: true", "kind=privileged"),
        ("env_file: /etc/passwd", "/etc/passwd"),
        ("env_file: link", "link"),
        ("volumes: ['./page:/page']", "Add :ro"),
        ("volumes: ['./link:/page:ro']", "the repository has no such file"),
        ("volumes: ['../../tmp:/page:ro']", "the repository has no such file"),
        ("provider: {type: /checkout/page}", "providers"),
    ] {
        it.commit(&[("compose.yaml", &format!("services: {{web: {{image: 'sample:1', {keys}}}}}"))]);
        // Root's retry must not lend the repository root's permissions.
        let error = root.fails("git redeploy shop").err;
        assert!(error.contains(expected) && !error.contains("/bin/"), "{keys}: {error}");
    }
    root.ok("user update bob --grant-rm use,kind=host-network,name=download");
    assert!(root.fails("git redeploy shop").err.contains("host-network"));
    // Only now has the check ended that began with the grant, and that would deploy this commit.
    it.commit(&[("compose.yaml", COMPOSE_FILE), ("page", "two")]);
    assert!(root.fails("git redeploy shop").err.contains("host-network"));
    root.ok("user update bob --disable");
    assert!(root.fails("git redeploy shop").err.contains("bob is disabled"));
    assert_eq!(it.page(), "one");
    root.ok("user rm bob");
    root.ok("user create bob --grant administrator");
    assert!(
        root.fails("git redeploy shop").err.contains("was removed"),
        "a namesake inherited the repository"
    );
    assert!(root.fails("git update --take-over shop").err.contains("belongs to team b"));
    root.ok("user update eve --grant-add use,kind=host-network,name=download");
    eve.ok("git update --take-over shop");
    assert_eq!((user(), it.page()), ("eve".to_owned(), "two".to_owned()));
}

fn browser(it: &Fixture) {
    it.cli().ok(&format!("git add --detach --branch none other {}", it.url));
    let bob = it.limited_user();
    browse_with("git", &Dashboard::by(&bob, "dashboard"), &it.url);
    assert_eq!(it.page(), "one");
    for (user, name) in [(bob, "kept"), (it.user("max", "--grant administrator"), "taken")] {
        user.ok(&format!("git add --detach --branch none {name} {}", it.url));
    }
    browse_with("takeOver", &Dashboard::by(&it.cli(), "dashboard"), "");
    let users =
        it.cli().ok("resource inspect -f {{.Spec.User}}:{{.Spec.Previews.Max}} git-repository kept taken");
    assert_eq!(users, "bob:2\nroot:2");
}

/// Runs a browser scenario that enters `source` as the URL of a repository.
fn browse_with(case: &str, dashboard: &Dashboard, source: &str) {
    browse(case, &dashboard.address.replacen('#', &format!("?source={source}#"), 1));
}

fn failover(it: &Fixture) {
    let db = "  db: {image: 'sample:1', command: sleep 600, volumes: ['./conf:/conf:ro'], restart: always}\nvolumes:";
    it.commit(&[("compose.yaml", &COMPOSE_FILE.replace("\nvolumes:", &format!("\n{db}"))), ("conf", "same")]);
    it.cli().ok(&format!("git add --poll 1s shop {}", it.url));
    let mounted = |node| {
        it.nodes
            .docker(node)
            .ok("service inspect -f {{.Spec.TaskTemplate.ContainerSpec.Mounts}} shop_db")
            .split(' ')
            .nth(1)
            .map(str::to_owned)
    };
    let before = mounted(1).filter(|it| it.starts_with("sha256:")).expect("an image ID");
    let leads = |number: &usize| {
        it.nodes.docker(*number).get("nodes/self").is_ok_and(|node| node["ManagerStatus"]["Leader"] == true)
    };
    let old = (1..=3).find(leads).expect("a leader");
    // The tests run for as long as their connection is open.
    let gate = TcpListener::bind((it.nodes.outside_address(), 0)).expect("listen");
    gate.set_nonblocking(true).expect("configure the listener");
    let address = gate.local_addr().expect("an address");
    let dockerfile = DOCKERFILE.replace("RUN ", &format!("RUN nc {} {}; ", address.ip(), address.port()));
    let commit = it.commit(&[("Dockerfile", &dockerfile), ("page", "two")]);
    let accept = || wait::until("the tests start", WAIT_TIMEOUT, || gate.accept().map_err(|e| e.to_string()));
    let _first = accept();
    wait::until("the log shows the running tests", WAIT_TIMEOUT, || {
        let log = it.cli().ok("git logs shop");
        wait::that(log.contains("RUN nc"), log)
    });
    it.nodes.kill_daemon(old);
    let (second, other) = (accept(), old % 3 + 1);
    it.nodes.start_daemon(old);
    drop(second);
    it.await_on(other, &commit, "deployed");
    it.await_page("shop.test", "two");
    assert_eq!(mounted(other), Some(before), "the new leader has replaced unchanged files");
    for node in 1..=3 {
        assert_eq!(it.nodes.cli(node).ok("compose -p shop run --rm db cat /conf"), "same");
    }
}

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.add(
        "git_deployments",
        || Fixture::new(1),
        &[CASES, catalog::CASES, gitea::CASES, sources::CASES, state::CASES],
    );
    suite.add("git_deployments", first_hour::empty_server, &[first_hour::CASES]);
    suite.add("git_deployments", || Fixture::new(3), &[CLUSTER_CASES]);
}
