//! Calls every path of the API with every method, as a stranger, a viewer and a member of another team. The
//! paths come from the daemon's own table, so a new endpoint is covered at once.

use crate::rbac::{Fixture, shows, succeeds};
use acceptance::docker::Docker;
use acceptance::http;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::time::Duration;

pub const CASES: &[Case<Fixture>] =
    &[case("no endpoint serves a stranger, obeys a viewer or shows another team anything", all)];

/// A text in every object of the team `victim`.
const MARKER: &str = "confidential";

/// Requests other than `GET` that change nothing of a team, so that they may succeed for anyone who has
/// logged in.
const HARMLESS: &[&str] =
    &["/auth", "/build/cancel", "/build/prune", "/gantry/dashboard/link", "/gantry/settled"];
/// Those that only read an object of the team.
const READS: &[&str] = &["/containers/{id}/attach", "/containers/{id}/wait"];

/// Creates one object of each kind, and returns the IDs of a task and an exec instance.
fn furnish(site: &Fixture, victim: &Docker) -> [String; 2] {
    let label = format!("--label note={MARKER}");
    succeeds(&victim.with_input(&format!("secret create {label} target -"), MARKER.as_bytes()));
    succeeds(&victim.with_input(&format!("config create {label} target -"), MARKER.as_bytes()));
    victim.ok(&format!("network create {label} target"));
    victim.ok(&format!("volume create {label} target"));
    let script = format!("echo {MARKER}; exec busybox sleep 600");
    victim.ok_args(&[
        "run",
        "-d",
        "--name",
        "target",
        "-e",
        MARKER,
        "--network",
        "target",
        IMAGE,
        "sh",
        "-c",
        &script,
    ]);
    victim.ok(&format!("commit --message {MARKER} target target:1"));
    victim.ok(&format!("job create --name target-job {label} --schedule @yearly {IMAGE}"));
    victim.ok("job run target-job --detach");
    let service = json!({"image": IMAGE, "command": ["sh", "-c", script], "x-gantry": {"host": format!("{MARKER}.test"), "port": 80}});
    let file = site.path("compose.yaml");
    std::fs::write(&file, json!({"name": "target", "services": {"web": service}}).to_string())
        .expect("a file");
    victim.ok(&format!("up -f {}", file.display()));
    shows(victim, "service ps target-job", "Running");
    let exec = http::request(
        victim.socket(),
        "POST",
        "/containers/target/exec",
        &json!({"Cmd": [MARKER]}).to_string(),
    );
    [victim.ok("service ps -q target_web"), exec.json()["Id"].as_str().expect("an ID").to_owned()]
}

/// Returns the paths that match a route and name an object of the team, where the route has a parameter for
/// one.
fn paths(route: &str, [task, exec]: &[String; 2]) -> Vec<String> {
    let name = match route.trim_start_matches("/gantry").split('/').nth(1).unwrap_or_default() {
        "services" => "target_web",
        "jobs" => "target-job",
        "tasks" => task,
        "exec" => exec,
        "images" | "distribution" => "target:1",
        _ => "target",
    };
    let parts = route.split('/').map(|part| match part {
        "{kind}" => "application",
        "{number}" | "{run}" | "{member}" => "1",
        _ if part.starts_with('{') => name,
        _ => part,
    });
    let path = Vec::from_iter(parts).join("/");
    let actions: &[&str] =
        if route.ends_with("{*name}") { &["", "/json", "/history", "/get", "/tag", "/push"] } else { &[""] };
    actions.iter().map(|action| format!("{path}{action}")).collect()
}

/// Returns the status and what has arrived of a response before it ended or stalled.
fn send(site: &Fixture, token: &str, method: &str, path: &str) -> (u16, String) {
    let mut stream = UnixStream::connect(site.docker(1).socket()).expect("a connection");
    let query = match path {
        "/events" => "since=1",
        "/commit" => "container=target",
        "/images/get" => "names=target:1",
        "/gantry/history" => "container=target",
        _ if path.starts_with("/gantry") => "",
        _ => "all=1&stdout=1&logs=1&stream=0&force=1&path=/&repo=copy&name=renamed",
    };
    let head = format!(
        "Host: a\r\nAuthorization: Bearer {token}\r\nConnection: close\r\nContent-Type: application/json"
    );
    write!(stream, "{method} {path}?{query} HTTP/1.1\r\n{head}\r\nContent-Length: 2\r\n\r\n")
        .and_then(|()| stream.write_all(b"{}"))
        .ok();
    let mut response = vec![0; 12];
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    stream.read_exact(&mut response).unwrap_or_else(|error| panic!("{method} {path}: {error}"));
    // Some responses never end.
    stream.set_read_timeout(Some(Duration::from_millis(300))).expect("a timeout");
    let _stalled = stream.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response).into_owned();
    (response[9..12].parse().expect("a status"), response)
}

/// Describes the team's objects.
fn inventory(victim: &Docker) -> Value {
    let list = |path: &str, fields: &[&str]| {
        let all = victim.list(path).expect(path);
        let mut all = Vec::from_iter(
            all.iter().map(|it| Vec::from_iter(fields.iter().map(|field| it[field].to_string()))),
        );
        all.sort();
        all
    };
    let objects =
        ["services", "secrets", "configs", "tasks"].map(|path| list(path, &["ID", "Spec", "DesiredState"]));
    let names = ["volume ls", "network ls", "images -q target", "job ls -q"].map(|line| victim.ok(line));
    json!([list("containers/json?all=1", &["Id", "Names", "State"]), objects, names])
}

fn all(site: &Fixture) {
    let victim = site.user("victim", "deployer,team=victim");
    let ids = furnish(site, &victim);
    let (viewer, other) =
        (site.token("viewer", "viewer,team=victim"), site.token("other", "deployer,team=other"));
    // A node would wait a second for each unknown token to arrive.
    let stranger = site.token("stranger", "administrator");
    site.cli(1).ok("user update stranger --disable");
    let (before, mut problems, mut reads) = (inventory(&victim), Vec::new(), 0);
    for route in gantry_auth::endpoints::paths() {
        for (path, method) in paths(route, &ids)
            .iter()
            .flat_map(|it| ["GET", "POST", "PUT", "DELETE"].map(|method| (it, method)))
        {
            let mut check = |who: &str, token: &str, holds: &dyn Fn(u16, &str) -> bool| {
                let (status, response) = send(site, token, method, path);
                problems.extend(
                    (!holds(status, &response)).then(|| format!("{who}: {method} {path}: {response:.600}")),
                );
                response.contains(MARKER)
            };
            let is_public = gantry_auth::endpoints::is_public(route);
            check("stranger", &stranger, &|status, text| {
                (status == 401 || is_public) && !text.contains(MARKER)
            });
            let only_reads = method == "GET" || HARMLESS.contains(&route);
            reads += usize::from(check("viewer", &viewer, &|status, _| {
                status >= 400 || only_reads || READS.contains(&route)
            }));
            let names_object = route.contains('{') && !route.ends_with("{kind}");
            check("other", &other, &|status, text| {
                (status >= 400 || !names_object) && !text.contains(MARKER)
            });
        }
    }
    assert!(problems.is_empty(), "{}", problems.join("\n\n"));
    assert!(reads >= 20, "only {reads} requests have reached the team's objects");
    assert_eq!(inventory(&victim), before);
}
