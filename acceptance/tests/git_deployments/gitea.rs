//! Deployments from a private repository on a real Gitea server.

use super::{Fixture, Server, browse_with, free_address};
use crate::dashboard::Dashboard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, full};
use acceptance::{fixtures, wait};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::Command;

pub const CASES: &[Case<Fixture>] = &[
    full("Gitea sends webhooks and gets commit statuses, and forks get no secrets", gitea)
        .requires(fixtures::micromamba),
    full("a repository with LFS files and a submodule is deployed over HTTP and SSH", lfs_and_ssh)
        .requires(fixtures::micromamba),
    full("a private catalog is added and updated in the browser", catalog).requires(fixtures::micromamba),
];

const WEBHOOK_SECRET: &str = "open-sesame";

pub struct Gitea {
    _server: Server,
    pub address: SocketAddr,
    ssh_address: SocketAddr,
    /// The token of `ada`, who owns the repository.
    pub owner: String,
    /// The token of `eve`, who may only read it.
    reader: String,
}

impl Gitea {
    /// Starts Gitea. It resolves `gantry.shop.example` to the first node.
    pub fn start(it: &Fixture) -> Self {
        let bin = fixtures::conda(&["gitea=1.25.5"]).join("bin");
        let (dir, address) = (it.nodes.path("gitea"), free_address(&it.nodes));
        let ssh_address = free_address(&it.nodes);
        let config = format!(
            "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true\n[database]\nDB_TYPE = sqlite3\n[security]\nINSTALL_LOCK = true\n\
             [server]\nHTTP_ADDR = {}\nHTTP_PORT = {}\nROOT_URL = http://{address}/\nLFS_START_SERVER = true\n\
             START_SSH_SERVER = true\nBUILTIN_SSH_SERVER_USER = git\nSSH_LISTEN_PORT = {}\n\
             [api]\nMAX_RESPONSE_ITEMS = 2\n[webhook]\nALLOWED_HOST_LIST = *\nSKIP_TLS_VERIFY = true\n[log]\nLEVEL = warn\n",
            address.ip(),
            address.port(),
            ssh_address.port()
        );
        std::fs::create_dir_all(&dir)
            .and_then(|()| std::fs::write(dir.join("app.ini"), config))
            .expect("configure");
        let hosts = format!("127.0.0.1 localhost\n{} gantry.shop.example\n", it.nodes.address(1));
        std::fs::write(dir.join("hosts"), hosts).expect("write a file");
        let gitea = |line: &str| {
            let mut command = fixtures::with_private_mounts("sh");
            command
                .args(["-c", r#"mount --bind "$HOME/hosts" /etc/hosts && exec "$0" "$@""#])
                .arg(bin.join("gitea"));
            command.env_clear().env("PATH", "/usr/bin:/bin").env("HOME", &dir).env("USER", "root");
            command
                .env("GITEA_WORK_DIR", &dir)
                .arg("--config")
                .arg(dir.join("app.ini"))
                .args(line.split(' '));
            command
        };
        wait::stdout(&mut gitea("migrate"));
        let [owner, reader] = ["ada", "eve"].map(|user| {
            let flags = "--password a-long-password --must-change-password=false";
            wait::stdout(&mut gitea(&format!(
                "admin user create --username {user} --email {user}@example.org {flags}"
            )));
            let token = format!("admin user generate-access-token --username {user} --scopes all --raw");
            wait::stdout(&mut gitea(&token)).lines().last().expect("a token").to_owned()
        });
        Self { _server: Server::start(&mut gitea("web"), address), address, ssh_address, owner, reader }
    }

    pub fn call(&self, token: &str, method: &str, path: &str, body: &Value) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "-X", method, "--json", &body.to_string()]);
        curl.args([
            "-H",
            &format!("Authorization: token {token}"),
            &format!("http://{}/api/v1/{path}", self.address),
        ]);
        serde_json::from_str(&wait::stdout(&mut curl)).unwrap_or_default()
    }

    /// Waits until a commit has these statuses, oldest first. Returns the link of the last one.
    pub fn await_statuses(&self, commit: &str, expected: &[&str]) -> String {
        wait::until("the statuses are reported", WAIT_TIMEOUT, || {
            let listed =
                self.call(&self.owner, "GET", &format!("repos/ada/shop/statuses/{commit}"), &json!({}));
            let mut all = listed.as_array().cloned().unwrap_or_default();
            all.sort_by_key(|it| it["id"].as_u64());
            wait::that(all.iter().map(|it| &it["status"]).eq(expected.iter()), listed.to_string())?;
            Ok(all.last().and_then(|it| it["target_url"].as_str()).unwrap_or_default().to_owned())
        })
    }
}

fn catalog(it: &Fixture) {
    let gitea = Gitea::start(it);
    gitea.call(&gitea.owner, "POST", "user/repos", &json!({"name": "shop", "private": true}));
    let url = format!("http://ada:{}@{}/ada/shop.git", gitea.owner, gitea.address);
    for (case, template) in [("privateCatalog", "first"), ("updateCatalog", "second")] {
        let file = "x-template: {description: Private}\nservices: {web: {image: 'sample:1'}}";
        it.commit(&[(&format!("{template}/compose.yaml"), file)]);
        it.git(&format!("push --quiet {url} main"));
        browse_with(case, &Dashboard::by(&it.cli(), "dashboard"), &url);
    }
    assert!(!it.cli().ok("resource inspect catalog team").contains(&gitea.owner));
}

fn gitea(it: &Fixture) {
    let (gitea, cli) = (Gitea::start(it), it.cli());
    let owner = |method, path: &str, body| gitea.call(&gitea.owner, method, path, &body);
    let push = |user: &str, token: &str, branch: &str| {
        it.git(&format!(
            "push --quiet http://{user}:{token}@{}/{user}/shop.git HEAD:refs/heads/{branch}",
            gitea.address
        ));
    };
    owner("POST", "user/repos", json!({"name": "shop", "private": true}));
    owner("PUT", "repos/ada/shop/collaborators/eve", json!({"permission": "read"}));
    let with_secret = super::COMPOSE_FILE.replace("build: .", "build: .\n    secrets: [database]")
        + "secrets: {database: {external: true}}\n";
    let first = it.commit(&[("compose.yaml", &with_secret)]);
    push("ada", &gitea.owner, "main");

    let url = format!("http://{}/ada/shop.git", gitea.address);
    assert!(cli.fails(&format!("git add shop {url}")).err.contains("requires a valid access token"));
    for (name, content) in [("token", gitea.owner.as_str()), ("hook", WEBHOOK_SECRET), ("database", "x")] {
        it.secret(name, content);
    }
    let flags = "--poll 0 --provider gitea --token-secret token --webhook-secret hook --preview-forks";
    cli.ok(&format!(
        "git update {flags} -e COLOR=red --preview-env COLOR=blue --preview-domain preview.test shop"
    ));
    gitea.await_statuses(&first, &["pending", "success"]);
    let config = json!({"url": it.webhook_url("shop"), "content_type": "json", "secret": WEBHOOK_SECRET});
    let hook = json!({"type": "gitea", "active": true, "events": ["push", "pull_request"], "config": config});
    owner("POST", "repos/ada/shop/hooks", hook);
    for (page, result) in [("two", "success"), ("broken", "failure")] {
        let commit = it.commit(&[("page", page)]);
        push("ada", &gitea.owner, "main");
        let link = gitea.await_statuses(&commit, &["pending", result]);
        assert!(link.starts_with("https://node1:9321/#/git/shop/"), "{link}");
        assert_eq!(it.page(), "two");
    }

    gitea.call(&gitea.reader, "POST", "repos/ada/shop/forks", &json!({}));
    let greedy = it.commit(&[("page", "fork")]);
    push("eve", &gitea.reader, "idea");
    let request = json!({"base": "main", "head": "eve:idea", "title": "An idea"});
    gitea.call(&gitea.reader, "POST", "repos/ada/shop/pulls", &request);
    let preview = it.await_state(&greedy, "failed");
    let log = it.await_failure(&greedy);
    assert!(log.contains("a pull request from a fork may not use the secret"), "{log}");
    assert_eq!(it.services(), "shop_web");
    let download = format!("{}ADD http://{}/api/healthz /got\n", super::DOCKERFILE, gitea.address);
    let curious = it.commit(&[("compose.yaml", super::COMPOSE_FILE), ("Dockerfile", &download)]);
    push("eve", &gitea.reader, "idea");
    let log = it.await_failure(&curious);
    assert!(log.contains("a pull request from a fork cannot fetch from"), "{log}");
    let with_variable =
        super::COMPOSE_FILE.replace("build: .", "build: .\n    environment: ['COLOR=${COLOR:-none}']");
    let modest = it.commit(&[("Dockerfile", super::DOCKERFILE), ("compose.yaml", &with_variable)]);
    push("eve", &gitea.reader, "idea");
    let name = preview["Application"].as_str().expect("a name");
    assert_eq!(gitea.await_statuses(&modest, &["pending", "success"]), format!("http://{name}.preview.test"));
    it.await_page(&format!("{name}.preview.test"), "fork");
    assert_eq!(super::environment(&cli, &format!("{name}_web")), "[COLOR=none]");
    // Newer pull requests move the fork's to the second page.
    it.git(&format!("reset --quiet --hard {first}"));
    for branch in ["a", "b"] {
        it.commit(&[(branch, "")]);
        push("ada", &gitea.owner, branch);
        owner("POST", "repos/ada/shop/pulls", json!({"base": "main", "head": branch, "title": branch}));
    }
    cli.fails("git redeploy shop");
    assert!(cli.ok("git ls -q").contains(name), "{}", cli.ok("git ls --all"));
    owner("PATCH", "repos/ada/shop/pulls/1", json!({"state": "closed"}));
    wait::until("the preview is removed", WAIT_TIMEOUT, || {
        wait::that(it.services() == "shop_web", it.services())
    });

    it.commit(&[("hello/compose.yaml", "x-template: {}")]);
    push("ada", &gitea.owner, "templates");
    cli.ok(&format!("catalog add team {}#templates", url.replace("//", &format!("//ada:{}@", gitea.owner))));
    let saved = std::fs::read_to_string(it.nodes.path("data/gantry/sources/catalog.team/.git/config"));
    assert!(!saved.expect("the clone's settings").contains(&gitea.owner));

    let visible = cli.ok("resource inspect git-repository shop") + &it.nodes.daemon_log(1);
    assert!(!visible.contains(&gitea.owner) && !visible.contains(WEBHOOK_SECRET));
}

fn lfs_and_ssh(it: &Fixture) {
    let (gitea, cli) = (Gitea::start(it), it.cli());
    let owner = |method, path: &str, body| gitea.call(&gitea.owner, method, path, &body);
    let url = |name: &str| format!("http://ada:{}@{}/ada/{name}.git", gitea.owner, gitea.address);
    let lfs = fixtures::conda(&["git-lfs=3.7.1"]).join("bin/git-lfs");
    let push_objects = || {
        let mut push = Command::new(&lfs);
        push.current_dir(it.nodes.path("repositories/shop")).env("no_proxy", "*");
        wait::stdout(push.args(["push", "--all", "origin"]));
    };
    for name in ["shop", "theme"] {
        owner("POST", "user/repos", json!({"name": name, "private": true}));
    }
    let theme = it.commit(&[("style", "dark")]);
    it.git(&format!("push --quiet {} main", url("theme")));
    it.git(&format!("remote add origin {}", url("shop")));
    it.git(&format!("config filter.lfs.clean {}\tclean", lfs.display()));
    let modules =
        format!("[submodule \"theme\"]\npath = theme\nurl = ssh://git@{}/ada/theme.git\n", gitea.ssh_address);
    let dockerfile =
        super::DOCKERFILE.replace("EXPOSE", "COPY theme/style /\nRUN cat /style >> /www/index.html\nEXPOSE");
    it.pin_submodule("theme", &theme);
    let files = [
        (".gitattributes", "page filter=lfs"),
        (".gitmodules", &modules),
        ("Dockerfile", &dockerfile),
        ("page", "large "),
    ];
    it.commit(&files);
    assert!(it.git("show HEAD:page").starts_with("version https://git-lfs"));
    push_objects();
    it.git("push --quiet --no-verify origin main");
    it.secret("token", &gitea.owner);
    cli.ok(&format!("git add --poll 0 --token-secret token shop http://{}/ada/shop.git", gitea.address));
    assert_eq!(it.page(), "large dark");

    it.commit(&[("page", "larger ")]);
    it.git("push --quiet --no-verify origin main");
    let error = cli.fails("git redeploy shop").err;
    assert!(
        error.contains("failed to download the LFS object of page") && it.page() == "large dark",
        "{error}"
    );
    push_objects();

    let error = cli
        .fails(&format!("git update --token-secret= --url ssh://git@{}/ada/shop.git shop", gitea.ssh_address))
        .err;
    let key = cli.ok("resource inspect -f {{.Spec.DeployKey}} git-repository shop");
    assert!(key.starts_with("ssh-ed25519 ") && error.contains(&key), "{error}");
    for name in ["shop", "theme"] {
        owner(
            "POST",
            &format!("repos/ada/{name}/keys"),
            json!({"title": "gantry", "key": key, "read_only": true}),
        );
    }
    cli.ok("git redeploy shop");
    assert_eq!(it.page(), "larger dark");
    let pinned = cli.ok("resource inspect -f {{.Status.KnownHosts}} git-repository shop");
    let error = wait::output(&mut cli.command(["git", "update", "--host-key", &key, "shop"]))
        .expect("run gantry")
        .stderr;
    assert!(String::from_utf8_lossy(&error).contains("does not have the pinned host key"));
    cli.ok_args(&["git", "update", "--host-key", &pinned, "shop"]);
    assert!(!cli.ok("resource inspect git-repository shop").contains("PRIVATE KEY"));
}
