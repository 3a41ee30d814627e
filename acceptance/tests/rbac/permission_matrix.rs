//! Verifies every cell of the permission matrix in docs/reference/permissions.md by sending a real request as
//! each role, and as a user who lacks only that permission. Most authorized requests are designed to fail
//! later, so their target survives.

use crate::rbac::{Fixture, PASSWORD};
use acceptance::http::{self, Response};
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, full};
use serde_json::{Value, json};

pub const CASES: &[Case<Fixture>] = &[full("each cell of the table of verbs, kinds and roles holds", cells)];

const ROLES: [&str; 4] = ["viewer", "operator", "deployer", "administrator"];

/// Lines of verb, kind, method, path and body. `SERVICE`, `JOB` and `NODE` expand to the current specs and
/// versions.
const REQUESTS: &str = r#"
read container GET /containers/box/json
logs container GET /containers/box/logs?stdout=1
operate container POST /containers/box/start
exec container POST /containers/box/exec {"Cmd":["true"]}
create container POST /containers/create?name=box {"Image":"sample:1"}
update container POST /containers/box/update {}
delete container DELETE /containers/box
read service GET /services/web
logs service GET /services/web/logs
operate service POST /services/web/update?version=1 SERVICE
create service POST /services/create {"Name":"web"}
update service POST /services/web/update?version=1 {"Name":"web"}
delete service DELETE /services/web
read job GET /gantry/jobs/nightly
logs job GET /gantry/jobs/nightly/runs/last/logs
operate job POST /gantry/jobs/nightly/resume
create job POST /services/create JOB
update job POST /services/nightly/update?version=1 {"Name":"nightly"}
delete job DELETE /gantry/jobs/nightly
read volume GET /volumes/data
use volume POST /gantry/volumes/data/snapshots
create volume POST /volumes/create {"Name":"data"}
delete volume DELETE /volumes/data
read network GET /networks/net
use network POST /containers/create?name=box {"Image":"sample:1","HostConfig":{"NetworkMode":"net"}}
create network POST /networks/create {"Name":"net"}
delete network DELETE /networks/net
read secret GET /secrets/key
use secret POST /services/create {"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"sample:1","Secrets":[{"SecretName":"key"}]}}}
create secret POST /secrets/create {"Name":"key"}
update secret POST /secrets/key/update?version=1 {"Name":"key"}
delete secret DELETE /secrets/key
read config GET /configs/conf
use config POST /services/create {"Name":"web","TaskTemplate":{"ContainerSpec":{"Image":"sample:1","Configs":[{"ConfigName":"conf"}]}}}
create config POST /configs/create {"Name":"conf"}
update config POST /configs/conf/update?version=1 {"Name":"conf"}
delete config DELETE /configs/conf
read image GET /images/sample:1/json
use image POST /containers/create?name=box {"Image":"sample:1"}
create image POST /images/create
update image POST /images/sample:1/tag?repo=sample&tag=1
delete image DELETE /images/sample:1
read repository GET /gantry/registry
create repository GET /gantry/can-i?verb=create&kind=repository&name=shop
delete repository POST /gantry/registry/prune
read node GET /nodes
operate node POST /nodes/node3/update?version=1 NODE
update node POST /nodes/node3/update?version=1 {"Role":"manager","Labels":{"a":"b"}}
delete node DELETE /nodes/none
read setting GET /gantry/quotas
create setting POST /gantry/quotas {}
update setting PUT /gantry/quotas/none {"Settings":{}}
delete setting DELETE /gantry/quotas/none
read system GET /gantry/history
delete system POST /gantry/gc
read fault GET /gantry/faults/none
operate fault POST /gantry/faults/none/stop
create fault POST /gantry/faults {}
delete fault DELETE /gantry/faults/none
read plugin GET /plugins
use plugin POST /volumes/create {"Name":"data","Driver":"none"}
create plugin POST /plugins/create
update plugin POST /plugins/none/enable
delete plugin DELETE /plugins/none
read audit GET /gantry/audit?local=1&limit=1
read socket GET /gantry/sockets/s
use socket POST /containers/create?name=box {"Image":"sample:1","HostConfig":{"Binds":["RUN/sockets/s:/s:ro"]}}
create socket POST /gantry/sockets {"Name":"s","Only":["read"]}
update socket PUT /gantry/sockets/s {"Name":"other"}
delete socket DELETE /gantry/sockets/s
read rights GET /gantry/users
create rights POST /gantry/groups {}
update rights PUT /gantry/groups/none {}
delete rights DELETE /gantry/groups/none
read swarm GET /swarm
update swarm POST /swarm/update?version=1 {}
use privileged POST /containers/create?name=box {"Image":"sample:1","HostConfig":{"Privileged":true}}
use capability POST /containers/create?name=box {"Image":"sample:1","HostConfig":{"CapAdd":["NET_ADMIN"]}}
use device POST /containers/create?name=box {"Image":"sample:1","HostConfig":{"Devices":[{"PathOnHost":"/dev/zero"}]}}
read host-mount POST /containers/create?name=box {"Image":"sample:1","HostConfig":{"Binds":["/etc:/e:ro"]}}
use host-mount POST /containers/create?name=box {"Image":"sample:1","HostConfig":{"Binds":["/etc:/e"]}}
use host-network POST /containers/create?name=box {"Image":"sample:1","HostConfig":{"NetworkMode":"host"}}
"#;

/// Returns the non-empty cells as verb, kind and the least privileged role with that permission.
fn table() -> Vec<[&'static str; 3]> {
    let lines = include_str!("../../../docs/reference/permissions.md")
        .lines()
        .skip_while(|line| !line.starts_with("| Kind | read |"));
    let rows: Vec<Vec<&str>> = lines
        .take_while(|line| !line.is_empty())
        .map(|line| line.split('|').map(str::trim).collect())
        .collect();
    let cells = rows[2..]
        .iter()
        .flat_map(|row| rows[0].iter().zip(row).map(|(verb, role)| [*verb, row[1].trim_matches('`'), *role]));
    // A route needs the permission only if another team shares it, which `teams::sharing` tests.
    cells.filter(|[_, kind, role]| ROLES.contains(role) && *kind != "route").collect()
}

/// Creates any missing objects that the requests refer to.
fn furnish(site: &Fixture) {
    let (docker, gantry) = (site.docker(1), site.cli(1));
    let run = format!("run -d --name box -v data:/data --network net {IMAGE}");
    let service = format!(
        "service create -d --no-resolve-image --name web --replicas 0 --secret key --config conf {IMAGE}"
    );
    let job = format!("job create --name nightly --schedule @yearly {IMAGE}");
    for (path, line) in [
        ("networks/net", "network create net"),
        ("containers/box/json", &run),
        ("secrets/key", "secret create key /etc/passwd"),
        ("configs/conf", "config create conf /etc/passwd"),
        ("services/web", &service),
        ("services/nightly", &job),
        ("gantry/sockets/s", "socket create s --only read"),
    ] {
        if docker.get(path).is_err() {
            gantry.ok(line);
        }
    }
}

/// Returns grants for every cell except one, taking into account that `update` implies `operate` for some
/// kinds and `use` implies `read` for paths.
fn all_but(table: &[[&str; 3]], verb: &str, kind: &str) -> Vec<String> {
    let includes = |other: &str| {
        matches!((verb, other), ("operate", "update")) || (verb, other, kind) == ("read", "use", "host-mount")
    };
    let others = table.iter().filter(|[other, of, _]| *of != kind || *other != verb && !includes(other));
    others.map(|[verb, kind, _]| format!("{verb},kind={kind}")).collect()
}

fn cells(site: &Fixture) {
    let (table, root) = (table(), site.docker(1));
    let session = |user: &str, grants: &str| {
        site.token(user, grants);
        let login = json!({"User": user, "Password": PASSWORD}).to_string();
        http::request(root.socket(), "POST", "/gantry/login", &login).json()["Token"]
            .as_str()
            .expect("a session")
            .to_owned()
    };
    let (tokens, lacking) = (ROLES.map(|role| session(&format!("the-{role}"), role)), session("lacking", ""));
    let spec = |path: &str| root.get(path).expect(path)["Spec"].to_string();
    furnish(site);
    let [service, job, node] = ["services/web", "services/nightly", "nodes/node3"].map(spec);
    let requests: Vec<Vec<&str>> =
        REQUESTS.trim().lines().map(|line| line.splitn(5, ' ').collect()).collect();
    assert_eq!(requests.len(), table.len(), "each cell has one request");
    for [verb, kind, first] in &table {
        let request = requests
            .iter()
            .find(|words| words[..2] == [*verb, *kind])
            .unwrap_or_else(|| panic!("{verb} {kind} has no request"));
        let body = match request.get(4).copied().unwrap_or_default() {
            "SERVICE" => service.clone(),
            "JOB" => job.clone(),
            "NODE" => node.clone(),
            body => body.replace("RUN", &site.run_dir(1).to_string_lossy()),
        };
        let ask = |token: &str| {
            let reply = http::request_with(
                root.socket(),
                &format!("Authorization: Bearer {token}\r\n"),
                request[2],
                request[3],
                &body,
            );
            if request[2] == "DELETE" && reply.status < 300 {
                furnish(site);
            }
            assert!(![0, 401].contains(&reply.status), "{request:?}: {reply:?}");
            reply
        };
        let is_refused = |reply: &Response| {
            ["permission denied", r#""Allowed":false"#].iter().any(|it| reply.body.contains(it))
        };
        let allowed = tokens.each_ref().map(|token| !is_refused(&ask(token)));
        let from = ROLES.iter().position(|role| role == first).expect("a role");
        assert_eq!(allowed, [0, 1, 2, 3].map(|role| role >= from), "{verb} {kind} for {ROLES:?}");

        let user: Value = json!({"Name": "lacking", "Grants": all_but(&table, verb, kind)});
        root.call("PUT", "gantry/users/lacking", &user).expect("new grants");
        let reply = ask(&lacking);
        assert!(
            is_refused(&reply) && reply.body.contains(&format!("the permission {verb},kind={kind}")),
            "{verb} {kind}: {reply:?}"
        );
    }
}
