//! Builds that pull from and push to an authenticated registry.

use crate::builds::Fixture;
use crate::builds::project::Project;
use crate::builds::remote::archive;
use acceptance::docker::Docker;
use acceptance::http;
use acceptance::nodes::IMAGE;
use acceptance::private_registry::{PASSWORD, PrivateRegistry};
use acceptance::suite::{Case, case, full};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use serde_json::json;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    full("a_build_has_the_logins_of_its_client", a_build_has_the_logins_of_its_client),
    case("a_build_has_the_logins_of_its_request", a_build_has_the_logins_of_its_request),
];

/// The registry client's error for an unauthenticated request.
const REFUSED: &str = "no basic auth credentials";

fn log_in(docker: &Docker, registry: &PrivateRegistry) {
    let line = format!("login -u anna --password-stdin {}", registry.host);
    let answer = docker.with_input(&line, PASSWORD.as_bytes());
    assert_eq!(answer.code, 0, "{answer:?}");
}

/// Creates a project whose base image exists only in the registry. Leaves the client logged out.
fn private_project(docker: &Docker, registry: &PrivateRegistry, name: &str) -> Project {
    let base = registry.image(&format!("{name}/base:1"));
    Project::new(&format!("FROM {IMAGE}\nRUN echo {name} >/base\n")).build(docker, &format!("-t {base}"));
    log_in(docker, registry);
    docker.ok(&format!("push {base}"));
    docker.ok(&format!("logout {}", registry.host));
    docker.ok(&format!("rmi {base}"));
    docker.ok("builder prune --all --force");
    Project::new(&format!("FROM {base}\nRUN cat /base >/f\n"))
}

/// Pulls an image from the registry and returns the contents of its `/f`.
fn pushed_file(docker: &Docker, registry: &PrivateRegistry, image: &str) -> String {
    log_in(docker, registry);
    docker.ok(&format!("run --rm --pull always {image} cat /f"))
}

fn a_build_has_the_logins_of_its_client(bench: &Fixture) {
    let registry = PrivateRegistry::start(&bench.nodes, 5443);
    registry.trust();
    let public = Project::new(&format!("FROM {IMAGE}\nRUN echo public >/f\n"));
    for (name, docker) in [("stock", bench.docker()), ("own", bench.gantry())] {
        let private = private_project(&docker, &registry, name);
        let image = registry.image(&format!("{name}/shop:1"));
        let push = format!("--push -t {image}");
        for refused in [private.try_build(&docker, ""), public.try_build(&docker, &push)] {
            assert!(refused.code != 0 && refused.err.contains(REFUSED), "{name}: {refused:?}");
        }
        log_in(&docker, &registry);
        private.build(&docker, &push);
        assert_eq!(pushed_file(&docker, &registry, &image), name);
    }
    assert!(!bench.nodes.daemon_log(1).contains(PASSWORD), "the password is in the daemon's log");
}

fn a_build_has_the_logins_of_its_request(bench: &Fixture) {
    let (registry, docker) = (PrivateRegistry::start(&bench.nodes, 5443), bench.gantry());
    registry.trust();
    let logins = json!({ &registry.host: { "username": "anna", "password": PASSWORD } });
    let header = format!("X-Registry-Config: {}\r\n", URL_SAFE.encode(logins.to_string()));
    let ask = |project: &Project, headers: &str, query: &str| {
        let archive = String::from_utf8(archive(project)).expect("an archive of text");
        http::request_with(docker.socket(), headers, "POST", &format!("/v1.41/build?{query}"), &archive).body
    };
    for version in ["1", "2"] {
        let private = private_project(&docker, &registry, version);
        let query = format!("version={version}&t=shop:{version}");
        let refused = ask(&private, "", &query);
        assert!(refused.contains(REFUSED), "{version}: {refused}");
        let told = ask(&private, &header, &query);
        assert!(!told.contains("errorDetail"), "{version}: {told}");
        assert_eq!(docker.ok(&format!("run --rm shop:{version} cat /f")), version);
    }
    // Only version 2 can push.
    let (public, image) =
        (Project::new(&format!("FROM {IMAGE}\nRUN echo sent >/f\n")), registry.image("shop:1"));
    let outputs = json!([{ "Type": "image", "Attrs": { "name": image, "push": "true" } }]).to_string();
    let outputs: String = outputs.bytes().map(|byte| format!("%{byte:02X}")).collect();
    let query = format!("version=2&outputs={outputs}");
    let refused = ask(&public, "", &query);
    assert!(refused.contains(REFUSED), "{refused}");
    let told = ask(&public, &header, &query);
    assert!(!told.contains("errorDetail"), "{told}");
    assert_eq!(pushed_file(&docker, &registry, &image), "sent");
}
