//! Access control for the built-in registry. The `registry` crate tests how RBAC combines with the registry's
//! own settings.

use crate::rbac::web::{WebClient, answers};
use crate::rbac::{Fixture, PASSWORD, has, refused, succeeds};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use serde_json::Value;

pub const CASES: &[Case<Fixture>] = &[
    case("repositories_have_the_rights_of_the_cluster", repositories_have_the_rights_of_the_cluster),
    full(
        "the_registry_remembers_a_password_but_not_for_guessers",
        the_registry_remembers_a_password_but_not_for_guessers,
    ),
    full(
        "a_workers_registry_takes_tokens_and_is_closed_while_it_starts",
        a_workers_registry_takes_tokens_and_is_closed_while_it_starts,
    ),
];

fn ask(web: &WebClient<'_>, method: &str, path: &str) -> acceptance::http::Response {
    web.send(method, &format!("http://127.0.0.1:5000/v2/{path}"), &Value::Null)
}

fn repositories_have_the_rights_of_the_cluster(site: &Fixture) {
    let host = site.registry();
    let docker = site.docker(2).with("DOCKER_CONFIG", site.path("config-registry").to_string_lossy());
    for name in ["a/app", "b/app"] {
        docker.ok(&format!("tag {IMAGE} {host}/{name}"));
    }
    docker.ok(&format!("push {host}/b/app"));
    let token = site.token("rita", "read,create,kind=repository,name=a/*");
    docker.fails(&format!("push {host}/a/app"));
    docker.fails(&format!("pull {host}/b/app"));
    succeeds(
        &docker.with_input(&format!("login --username rita --password-stdin {host}"), PASSWORD.as_bytes()),
    );
    docker.ok(&format!("push {host}/a/app"));
    docker.ok(&format!("pull {host}/a/app"));
    refused(&docker, &format!("pull {host}/b/app"), "read,kind=repository,name=b/app");
    refused(&docker, &format!("push {host}/b/app"), "create,kind=repository,name=b/app");
    docker.ok(&format!("logout {host}"));

    let anybody = WebClient::new(site, 1, "127.0.2.1");
    let rita = anybody.with(&["--user", &format!("any:{token}")]);
    answers(&ask(&anybody, "GET", "_catalog"), 401, "docker login");
    assert_eq!(ask(&rita, "GET", "_catalog").json()["repositories"], serde_json::json!(["a/app"]));
    let blob = ask(&rita, "GET", "a/app/manifests/latest").json()["config"]["digest"]
        .as_str()
        .expect("a digest")
        .to_owned();
    answers(&ask(&rita, "POST", &format!("a/copy/blobs/uploads/?mount={blob}&from=b/app")), 202, "");
    answers(&ask(&rita, "GET", &format!("a/copy/blobs/{blob}")), 404, "");
    answers(&ask(&rita, "POST", &format!("a/copy/blobs/uploads/?mount={blob}&from=a/app")), 201, "");
    answers(&ask(&rita, "DELETE", "a/app/manifests/latest"), 403, "delete,kind=repository,name=a/app");
    site.cli(1).ok("user update rita --grant-add delete,kind=repository");
    answers(&ask(&rita, "DELETE", "a/app/manifests/latest"), 202, "");
    rita.has_left(&[
        "read repository refused",
        "rita delete repository a/app refused",
        "rita delete repository a/app done",
    ]);
    has(
        &site.cli(1).ok("audit --user rita --filter outcome=done --format {{.Verb}}:{{.Name}}"),
        &["login:", "create:a/app"],
    );
}

fn the_registry_remembers_a_password_but_not_for_guessers(site: &Fixture) {
    site.token("rudi", "viewer");
    let web = WebClient::new(site, 1, "127.0.2.2");
    let status =
        |password: &str| ask(&web.with(&["--user", &format!("rudi:{password}")]), "GET", "_catalog").status;
    let all = web.with(&["--user", &format!("rudi:{PASSWORD}"), "--parallel", "--parallel-immediate"]);
    let at_once = ask(&all.with(&["http://127.0.0.1:5000/v2/_catalog"; 11]), "GET", "_catalog").body;
    assert_eq!(at_once.matches("repositories").count(), 12, "{at_once}");
    succeeds(&site.cli(1).with_input("user passwd rudi --password-stdin", b"another password"));
    ask(&web.with(&["http://127.0.0.1:5000/v2/_catalog"; 30]), "GET", "_catalog");
    assert_eq!([status(PASSWORD), status("another password")], [401, 200]);
    let refusals = site.cli(1).ok("audit --local --user rudi");
    assert!(refusals.contains("refused"), "strangers at the same address hide no wrong password: {refusals}");
    // The lockout may expire between the two requests.
    wait::until("a guesser learns nothing from the right password", WAIT_TIMEOUT, || {
        let statuses = [status("wrong"), status("another password")];
        wait::that(statuses == [429, 429], format!("{statuses:?}"))
    });
}

fn a_workers_registry_takes_tokens_and_is_closed_while_it_starts(site: &Fixture) {
    let token = site.token("rosa", "viewer");
    site.docker(1).ok("node demote node3");
    let anybody = WebClient::new(site, 3, "127.0.2.3");
    let with_password = anybody.with(&["--user", &format!("rosa:{PASSWORD}")]);
    wait::until("the worker knows no passwords", WAIT_TIMEOUT, || {
        let reply = ask(&with_password, "GET", "");
        wait::that(reply.body.contains("use a token"), reply.body)
    });
    site.kill_daemon(3);
    let mut curl = std::process::Command::new("sh");
    let push = "curl --silent --noproxy '*' --interface 127.0.2.3 --output /dev/null --write-out '%{http_code} ' -X POST http://127.0.0.1:5000/v2/a/blobs/uploads/";
    curl.args(["-c", &format!("until {push}; do :; done")]).stdout(std::process::Stdio::piped());
    let mut first = site.spawn_on(3, curl);
    site.start_daemon(3);
    let statuses = String::from_utf8(wait::finish(&mut first).expect("wait for curl").stdout).expect("text");
    assert!(statuses.ends_with("401 ") || statuses.ends_with("503 "), "{statuses}");
    wait::until("the token is taken", WAIT_TIMEOUT, || {
        let reply = ask(&anybody.bearing(&token), "GET", "_catalog");
        wait::that(reply.status == 200, reply.body)
    });
}
