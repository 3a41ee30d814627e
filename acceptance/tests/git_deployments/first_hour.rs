//! The steps of docs/getting-started/browser.md, in Chromium, with Pebble and Gitea.

use super::gitea::Gitea;
use super::{COMPOSE_FILE, Fixture, catalog};
use crate::dashboard::browse_with_env;
use crate::http_ingress::certificates::{DNS, PEBBLE, VALIDITY_SECS, issuer, pebble};
use acceptance::fixtures;
use acceptance::nodes::Setup;
use acceptance::suite::{Case, full};
use serde_json::json;

pub const CASES: &[Case<Fixture>] =
    &[full("the first hour needs only a browser", first_hour).requires(fixtures::micromamba)];

const URL: &str = "https://gantry.shop.example";

pub fn empty_server() -> Fixture {
    fixtures::isolate_network();
    Fixture::on(Setup::new(1).up())
}

fn first_hour(it: &Fixture) {
    let (nodes, gitea) = (&it.nodes, Gitea::start(it));
    let _servers = pebble(nodes, VALIDITY_SECS);
    nodes.sh(
        1,
        &format!(r#"curl -fsS --noproxy '*' -d '{{"host": "typo.shop.example"}}' {DNS}/set-servfail"#),
    );
    catalog::prepare_etcd(it);
    std::fs::create_dir(nodes.path("backups")).expect("create a directory");
    gitea.call(&gitea.owner, "POST", "user/repos", &json!({"name": "shop", "private": true}));
    let push =
        || it.git(&format!("push --quiet http://ada:{}@{}/ada/shop.git main", gitea.owner, gitea.address));
    let file =
        COMPOSE_FILE.replace("host: shop.test", "host: www.shop.example, addons: {DATABASE_URL: etcd}");
    it.commit(&[("compose.yaml", &file)]);
    push();
    let variables = [
        ("HOST_RULES", format!("MAP *.shop.example {}", nodes.address(1))),
        ("ACME_SERVER", PEBBLE.to_owned()),
        ("DESTINATION", nodes.path("backups").display().to_string()),
        ("SERVER", nodes.address(1).to_string()),
        ("OUTSIDE", nodes.outside_address().to_string()),
        ("REPOSITORY", format!("http://{}/ada/shop.git", gitea.address)),
        ("TOKEN", gitea.owner.clone()),
    ];

    // This is the only command on the server that changes anything.
    let output = it.cli().ok("setup");
    let link = output.split_whitespace().find(|it| it.starts_with("https://")).expect("a link");
    browse_with_env("firstAdministrator", link, &variables);
    assert!(issuer(nodes, 1, "gantry.shop.example").expect("a certificate").contains("Pebble"));
    assert!(std::net::TcpStream::connect((nodes.address(1), 9320)).is_err(), "the listener is still open");

    browse_with_env("firstApplication", URL, &variables);
    assert_eq!(it.page(), "one");
    let container = nodes.container_of("shop_web").1;
    assert!(nodes.docker(1).ok(&format!("exec {container} env")).contains("DATABASE_URL=http://app:"));
    let config =
        json!({"url": format!("{URL}/webhooks/shop"), "content_type": "json", "secret": "open-sesame"});
    let hook = json!({"type": "gitea", "active": true, "events": ["push"], "config": config});
    gitea.call(&gitea.owner, "POST", "repos/ada/shop/hooks", &hook);
    let commit = it.commit(&[("page", "two")]);
    push();
    assert!(
        gitea.await_statuses(&commit, &["pending", "success"]).starts_with(&format!("{URL}/#/git/shop/"))
    );
    assert_eq!(it.page(), "two");

    browse_with_env("firstColleague", URL, &variables);
    assert_eq!(it.page(), "one");
}
