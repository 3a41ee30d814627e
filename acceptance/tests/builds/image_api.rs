//! What the image endpoints report about built images.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::http;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use gantry_model::digest::Digest;
use serde_json::{Value, json};

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    case("the image list shows sizes, origins and stable IDs", manifests),
    case("save and load select several platforms", platforms),
    case("attestations are listed by platform and type", attestations),
    full("Compose keeps a container when its image is pushed", compose_push),
];

fn manifests_of(fixture: &Fixture, name: &str) -> Vec<Value> {
    let path = format!("/images/json?identity=1&filter={name}");
    let list = http::request(fixture.gantry().socket(), "GET", &path, "").json();
    list[0]["Manifests"].as_array().unwrap_or_else(|| panic!("no manifests in {list}")).clone()
}

fn manifests(fixture: &Fixture) {
    let (gantry, name) = (fixture.gantry(), format!("{}/app", fixture.nodes.registry()));
    let project = Project::new("FROM scratch\nCOPY f /\n").with("f", &"x".repeat(100_000));
    project.build(&gantry, &format!("-t {name}"));
    let built = manifests_of(fixture, &name).remove(0);
    assert!(built["Size"]["Content"].as_u64() > Some(100_000), "{built}");
    assert_eq!(built["ImageData"].get("Identity"), None);
    assert_eq!(gantry.ok(&format!("inspect -f [{{{{.Author}}}}{{{{.Config.User}}}}] {name}")), "[]");
    gantry.ok(&format!("push {name}"));
    let pushed = manifests_of(fixture, &name).remove(0);
    assert_eq!(pushed["ID"], built["ID"]);
    assert_eq!(pushed["ImageData"]["Identity"], json!({"Pull": [{"Repository": name}]}));
    for (version, has_author, has_identity) in [(51, true, false), (52, false, false), (53, false, true)] {
        let image =
            http::request(gantry.socket(), "GET", &format!("/v1.{version}/images/{name}/json"), "").json();
        assert_eq!(
            ["Author", "Identity"].map(|key| image.get(key).is_some()),
            [has_author, has_identity],
            "{image}"
        );
    }
    project.build(&gantry, &format!("-t {name}"));
    assert_eq!(manifests_of(fixture, &name), [pushed]);
}

fn platforms(fixture: &Fixture) {
    let (gantry, archive) = (fixture.gantry(), fixture.nodes.path("app.tar").display().to_string());
    Project::new("FROM scratch\nCOPY Dockerfile /\n")
        .build(&gantry, "-t app --platform linux/amd64,linux/arm64,linux/s390x,linux/riscv64");
    let error = gantry.fails(&format!("save -o {archive} --platform linux/amd64,linux/386 app")).err;
    assert!(error.contains("linux/386"), "{error}");
    gantry.ok(&format!("save -o {archive} --platform linux/s390x,linux/amd64,linux/arm64 app"));
    for (flag, expected) in [("", "amd64 arm64 s390x"), ("--platform linux/s390x,linux/arm64", "arm64 s390x")]
    {
        gantry.ok("rmi app");
        assert_eq!(gantry.ok(&format!("load -i {archive} {flag}")), "Loaded image: app:latest");
        let manifests = manifests_of(fixture, "app");
        let mut found: Vec<_> = manifests
            .iter()
            .filter_map(|one| one["ImageData"]["Platform"]["architecture"].as_str())
            .collect();
        found.sort_unstable();
        assert_eq!(found.join(" "), expected);
    }
}

fn attestations(fixture: &Fixture) {
    let gantry = fixture.gantry();
    Project::new("FROM scratch\nCOPY Dockerfile /\n")
        .build(&gantry, "-t app --platform linux/amd64,linux/s390x --sbom --provenance");
    let get = |name: &str, query: &str| {
        http::request(gantry.socket(), "GET", &format!("/images/{name}/attestations?{query}"), "")
    };
    let all = get("app", "").json();
    assert_eq!((all.as_array().map(Vec::len), all[0].get("Statement")), (Some(2), None), "{all}");
    let sbom = get("app", "type=https://spdx.dev/Document&statement=true&platform=linux/s390x").json();
    assert_eq!(sbom.as_array().map(Vec::len), Some(1), "{sbom}");
    let statement = sbom[0]["Statement"].to_string();
    assert!(statement.contains("pkg:docker/app?platform=linux%2Fs390x"), "{statement}");
    assert_eq!(sbom[0]["Descriptor"]["digest"], Digest::from_content(statement.as_bytes()).to_string());
    assert_eq!(get(IMAGE, "").json(), json!([]));
    assert_eq!(get("missing", "").status, 404);
    assert_eq!(get("app", "platform=linux/riscv64").status, 404);
    assert_eq!(get("app", "platform=linux/amd64&platform=linux/s390x").status, 400);
}

fn compose_push(fixture: &Fixture) {
    let service = json!({"build": ".", "image": format!("{}/app", fixture.nodes.registry()), "init": true});
    let project = Project::new(&format!("FROM {IMAGE}\nCOPY Dockerfile /\nCMD sleep 600\n"))
        .with("compose.yaml", &json!({"services": {"app": service}}).to_string());
    let compose = |line: &str| {
        fixture
            .docker()
            .ok(&format!("compose -p app --project-directory {} {line}", project.path().display()))
    };
    compose("up -d");
    let container = compose("ps -q");
    assert!(!container.is_empty());
    for line in ["push", "up -d", "up -d --build", "up -d --pull always"] {
        compose(line);
        assert_eq!(compose("ps -q"), container, "{line}");
    }
}
