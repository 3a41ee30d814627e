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
    full("a private catalog is added and updated in the browser", catalog).requires(fixtures::micromamba),
];

const WEBHOOK_SECRET: &str = "open-sesame";

struct Gitea {
    _server: Server,
    address: SocketAddr,
    /// The token of `ada`, who owns the repository.
    owner: String,
    /// The token of `eve`, who may only read it.
    reader: String,
}

impl Gitea {
    fn start(it: &Fixture) -> Self {
        let bin = fixtures::conda(&["gitea=1.25.5"]).join("bin");
        let (dir, address) = (it.nodes.path("gitea"), free_address(&it.nodes));
        let config = format!(
            "I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true\n[database]\nDB_TYPE = sqlite3\n[security]\nINSTALL_LOCK = true\n\
             [server]\nHTTP_ADDR = {}\nHTTP_PORT = {}\nROOT_URL = http://{address}/\nDISABLE_SSH = true\n\
             [api]\nMAX_RESPONSE_ITEMS = 2\n[webhook]\nALLOWED_HOST_LIST = *\nSKIP_TLS_VERIFY = true\n[log]\nLEVEL = warn\n",
            address.ip(),
            address.port()
        );
        std::fs::create_dir_all(&dir)
            .and_then(|()| std::fs::write(dir.join("app.ini"), config))
            .expect("configure");
        let gitea = |line: &str| {
            let mut command = Command::new(bin.join("gitea"));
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
        Self { _server: Server::start(&mut gitea("web"), address), address, owner, reader }
    }

    fn call(&self, token: &str, method: &str, path: &str, body: &Value) -> Value {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--fail-with-body", "--noproxy", "*", "-X", method, "--json", &body.to_string()]);
        curl.args([
            "-H",
            &format!("Authorization: token {token}"),
            &format!("http://{}/api/v1/{path}", self.address),
        ]);
        serde_json::from_str(&wait::stdout(&mut curl)).unwrap_or_default()
    }

    /// Waits until a commit has these statuses, oldest first.
    fn await_statuses(&self, commit: &str, expected: &[&str]) {
        wait::until("the statuses are reported", WAIT_TIMEOUT, || {
            let listed =
                self.call(&self.owner, "GET", &format!("repos/ada/shop/statuses/{commit}"), &json!({}));
            let mut all = listed.as_array().cloned().unwrap_or_default();
            all.sort_by_key(|it| it["id"].as_u64());
            wait::that(all.iter().map(|it| &it["status"]).eq(expected.iter()), listed.to_string())
        });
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
        gitea.await_statuses(&commit, &["pending", result]);
        assert_eq!(it.page(), "two");
    }

    gitea.call(&gitea.reader, "POST", "repos/ada/shop/forks", &json!({}));
    let greedy = it.commit(&[("page", "fork")]);
    push("eve", &gitea.reader, "idea");
    let request = json!({"base": "main", "head": "eve:idea", "title": "An idea"});
    gitea.call(&gitea.reader, "POST", "repos/ada/shop/pulls", &request);
    let preview = it.await_state(&greedy, "failed");
    assert!(
        preview["Log"]
            .as_str()
            .is_some_and(|log| log.contains("a pull request from a fork may not use the secret")),
        "{preview}"
    );
    assert_eq!(it.services(), "shop_web");
    let download = format!("{}ADD http://{}/api/healthz /got\n", super::DOCKERFILE, gitea.address);
    let curious = it.commit(&[("compose.yaml", super::COMPOSE_FILE), ("Dockerfile", &download)]);
    push("eve", &gitea.reader, "idea");
    let log = it.await_state(&curious, "failed")["Log"].to_string();
    assert!(log.contains("a pull request from a fork cannot fetch from"), "{log}");
    let with_variable =
        super::COMPOSE_FILE.replace("build: .", "build: .\n    environment: ['COLOR=${COLOR:-none}']");
    let modest = it.commit(&[("Dockerfile", super::DOCKERFILE), ("compose.yaml", &with_variable)]);
    push("eve", &gitea.reader, "idea");
    gitea.await_statuses(&modest, &["pending", "success"]);
    let name = preview["Application"].as_str().expect("a name");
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
