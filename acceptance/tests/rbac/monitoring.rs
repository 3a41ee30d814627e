//! A team's notifications, timeline and logs are its own.

use crate::rbac::teams::{SERVICE, member, up};
use crate::rbac::{Fixture, has};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::Docker;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, full};
use acceptance::wait;
use serde_json::{Value, json};

pub const CASES: &[Case<Fixture>] = &[
    full("a team's channels and timeline have only its own events, and reach no private address", channels),
    full("a team gets no logs of another team's service of the same name, until a transfer", logs),
];

fn channels(site: &Fixture) {
    let (shop, other, root) = (member(site, "shop"), member(site, "other"), site.cli(1));
    let create = "channel create --type webhook --deployments all --url http://127.0.0.1:9/hook";
    root.ok(&format!("{create} all"));
    shop.ok(&format!("{create} ours"));
    other.ok(&format!("{create} theirs"));
    assert_eq!(
        [&shop, &other, &root].map(|it| it.ok("channel ls -q")),
        ["ours", "theirs", "all\nours\ntheirs"]
    );
    has(&shop.fails("channel test ours").err, &["only public addresses are allowed"]);
    has(&root.fails("channel test ours").err, &["only public addresses are allowed"]);
    has(&root.fails("channel test all").err, &["Connection refused"]);
    for line in ["channel rm", "channel test", "channel inspect", "channel update --severity critical"] {
        for name in ["all", "theirs"] {
            has(&shop.fails(&format!("{line} {name}")).err, &["permission denied"]);
        }
    }
    has(&shop.fails("channel update --team other ours").err, &["cannot receive the events of team other"]);
    has(&shop.fails(&format!("{create} --owner other spy")).err, &["permission denied"]);
    assert_eq!(other.with_input("secret create token -", b"value").code, 0);
    has(&shop.fails("channel update --secret token ours").err, &["permission denied"]);
    let spec = json!({"Spec": {"URL": "http://127.0.0.1:9/hook"}});
    has(
        &root.call("PUT", "gantry/resources/channel/ours", &spec).expect_err("a refusal"),
        &["belongs to another team"],
    );

    shop.ok(&up(site, "{name: shop, services: {web: {image: 'IMAGE'}}}"));
    let attempts = |name: &str| root.ok(&format!("channel inspect --format {{{{.Status.Attempts}}}} {name}"));
    wait::until("the team's channel has the deployment", WAIT_TIMEOUT, || {
        wait::that(attempts("ours") != "0", "no attempt")
    });
    assert_eq!(root.get("gantry/resources/channel/theirs").expect("the channel")["Status"], Value::Null);
    let timeline = |by: &Docker| by.ok("timeline --format {{.Type}}/{{.About}}");
    assert_eq!([timeline(&shop), timeline(&other)], ["deployment/shop", ""]);
    assert_eq!(other.ok("resource ls -q history-page"), "");
}

fn logs(site: &Fixture) {
    let (old, new, root) = (member(site, "old"), member(site, "new"), site.cli(1));
    let found = |by: &Docker| by.try_run("service logs --raw --all shop_web".split(' ')).out;
    let deploy = |by: &Docker, word: &str| {
        let web =
            format!("{{image: 'IMAGE', command: [sh, -c, 'echo {word}; exec /sample-server sleep 1000']}}");
        by.ok(&up(site, &format!("{{name: shop, services: {{web: {web}}}}}")));
        wait::until("the line", WAIT_TIMEOUT, || wait::that(found(by).contains(word), found(by)));
    };
    deploy(&old, "private");
    has(&new.fails("compose -p shop logs --all").err, &["permission denied"]);
    old.ok("down --project-name shop");
    has(&new.fails("service logs shop_web").err, &["no logs of it were found"]);
    deploy(&new, "first");
    new.ok("down --project-name shop");
    deploy(&new, "second");
    assert_eq!([&old, &new, &root].map(found), ["private\n", "first\nsecond\n", "private\nfirst\nsecond\n"]);
    assert_eq!(new.ok("compose -p shop logs --grep private"), "");
    let forged = format!("{SERVICE} --name forged --container-label com.docker.stack.namespace=shop {IMAGE}");
    old.ok(&forged);
    wait::until("its line", WAIT_TIMEOUT, || wait::that(!old.ok("service logs forged").is_empty(), "none"));
    assert_eq!(root.ok("compose -p shop logs --grep listens"), "");
    old.ok("service rm forged");
    assert_eq!(root.ok("compose -p shop logs --grep listens"), "");
    has(&new.get("gantry/tasks/logs?service=shop_web").expect_err("a refusal"), &["permission denied"]);
    root.ok("team transfer shop old");
    assert_eq!([&old, &new].map(found), ["private\nfirst\nsecond\n", ""]);
}
