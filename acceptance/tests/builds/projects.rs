//! End-to-end builds of realistic projects with dependencies from public package registries.

use crate::builds::Fixture;
use crate::builds::project::Project;
use crate::builds::proxy::Proxy;
use acceptance::suite::{Case, full};
use acceptance::{fixtures, wait};
use std::process::Command;
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    full("a_rust_service_is_compiled_with_crates", a_rust_service_is_compiled_with_crates),
    full("a_node_application_gets_packages_from_npm", a_node_application_gets_packages_from_npm),
    full("a_python_application_gets_packages_from_pypi", a_python_application_gets_packages_from_pypi),
    full("an_image_gets_debian_packages", an_image_gets_debian_packages),
];

/// The host's trusted CAs. Registries may be behind a cache that uses a private CA.
const CA_BUNDLE: &str = "/etc/ssl/certs/ca-certificates.crt";

/// Time for a service to start.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

fn a_rust_service_is_compiled_with_crates(bench: &Fixture) {
    const DOCKERFILE: &str = r#"
FROM debian:12 AS build
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev
WORKDIR /src
COPY . .
ENV PATH=$PATH:/rust/bin RUSTFLAGS="-C target-feature=+crt-static"
RUN --mount=type=bind,from=rust-bin,target=/rust/bin \
    --mount=type=bind,from=rust-lib,target=/rust/lib \
    --mount=type=secret,id=authorities,target=/etc/ssl/certs/ca-certificates.crt \
    --mount=type=cache,target=/root/.cargo/registry \
    --mount=type=cache,target=/src/target \
    cargo build --release && cp target/release/shop /shop

FROM scratch
COPY --from=build /shop /shop
CMD ["/shop"]
"#;
    const PACKAGE: &str = r#"
[package]
name = "shop"
edition = "2021"

[dependencies]
itoa = "1"
"#;
    const PROGRAM: &str = r#"
use std::io::{Read, Write};

fn main() {
    let listener = std::net::TcpListener::bind("0.0.0.0:80").unwrap();
    for mut client in listener.incoming().flatten() {
        let _request = client.read(&mut [0; 4096]);
        let _sent = write!(client, "HTTP/1.0 200 OK\r\n\r\n{} apples", itoa::Buffer::new().format(42));
    }
}
"#;
    import_debian(bench);
    let sysroot = wait::stdout(Command::new("rustc").args(["--print", "sysroot"]));
    let rust = format!("--build-context rust-bin={sysroot}/bin --build-context rust-lib={sysroot}/lib");
    let project = Project::new(DOCKERFILE).with("Cargo.toml", PACKAGE).with("src/main.rs", PROGRAM);
    let told = build(bench, &project, &rust);
    assert!(told.contains("Compiling itoa"), "{told}");
    assert_eq!(served(bench), "42 apples");
    let layers = bench.docker().inspect("shop")["RootFS"]["Layers"].clone();
    assert_eq!(layers.as_array().map(Vec::len), Some(1), "there is only the program: {layers}");

    let project = project.with("src/main.rs", &PROGRAM.replace("apples", "pears"));
    let told = build(bench, &project, &rust);
    assert!(is_cached(&told, "apt-get install"), "{told}");
    assert!(!told.contains("Downloaded") && !told.contains("Compiling itoa"), "cargo's folders: {told}");
    assert_eq!(served(bench), "42 pears");
}

fn a_node_application_gets_packages_from_npm(bench: &Fixture) {
    const DOCKERFILE: &str = r#"
FROM debian:12
COPY --from=node / /opt/node/
ENV PATH=$PATH:/opt/node/bin
WORKDIR /shop
COPY package.json .
RUN --mount=type=secret,id=authorities NODE_EXTRA_CA_CERTS=/run/secrets/authorities npm install
COPY . .
CMD ["node", "shop.js"]
"#;
    const PROGRAM: &str = r#"
const ms = require("ms");
require("http").createServer((_, answer) => answer.end(`open for ${ms("8 hours")} ms`)).listen(80);
"#;
    import_debian(bench);
    let node = format!("--build-context node={}", fixtures::conda(&["nodejs=22"]).display());
    let project = Project::new(DOCKERFILE)
        .with("package.json", r#"{"dependencies": {"ms": "2"}}"#)
        .with("shop.js", PROGRAM);
    build(bench, &project, &node);
    assert_eq!(served(bench), "open for 28800000 ms");

    let project = project.with("shop.js", &PROGRAM.replace("open", "closed"));
    let told = build(bench, &project, &node);
    assert!(is_cached(&told, "npm install"), "{told}");
    assert_eq!(served(bench), "closed for 28800000 ms");
}

fn a_python_application_gets_packages_from_pypi(bench: &Fixture) {
    const DOCKERFILE: &str = r#"
FROM debian:12
COPY --from=python / /opt/python/
ENV PATH=$PATH:/opt/python/bin
WORKDIR /shop
RUN --mount=type=bind,source=requirements.txt,target=requirements.txt \
    --mount=type=cache,target=/root/.cache/pip \
    --mount=type=secret,id=authorities \
    python3 -m pip install --cert /run/secrets/authorities -r requirements.txt
COPY . .
CMD ["python3", "shop.py"]
"#;
    const PROGRAM: &str = "import markupsafe\nprint('apples', markupsafe.escape('& pears'))\n";
    import_debian(bench);
    let python =
        format!("--build-context python={}", fixtures::conda(&["python=3.13", "pip=26.2.1"]).display());
    let project = Project::new(DOCKERFILE).with("requirements.txt", "markupsafe\n").with("shop.py", PROGRAM);
    build(bench, &project, &python);
    assert_eq!(bench.docker().ok("run --rm shop"), "apples &amp; pears");

    let project = project.with("shop.py", &PROGRAM.replace("apples", "plums"));
    let told = build(bench, &project, &python);
    assert!(is_cached(&told, "pip install"), "{told}");
    assert_eq!(bench.docker().ok("run --rm shop"), "plums &amp; pears");
}

fn an_image_gets_debian_packages(bench: &Fixture) {
    // Cache apt downloads, as Docker's documentation recommends.
    const DOCKERFILE: &str = r#"
FROM debian:12
RUN --mount=type=cache,target=/var/cache/apt,sharing=locked \
    --mount=type=cache,target=/var/lib/apt,sharing=locked \
    apt-get update && apt-get install -y --no-install-recommends jq
COPY stock.json /
CMD ["jq", ".apples", "/stock.json"]
"#;
    import_debian(bench);
    let project = Project::new(DOCKERFILE).with("stock.json", r#"{"apples": 42}"#);
    build(bench, &project, "");
    assert_eq!(bench.docker().ok("run --rm shop"), "42");

    let project = project.with("stock.json", r#"{"apples": 41}"#);
    let told = build(bench, &project, "");
    assert!(is_cached(&told, "apt-get install"), "{told}");
    assert_eq!(bench.docker().ok("run --rm shop"), "41");
}

/// Builds the `shop` image with registry access and returns the progress output.
fn build(bench: &Fixture, project: &Project, arguments: &str) -> String {
    // The proxy port changes on every build, which must not invalidate the cache.
    let proxy = Proxy::start(bench.nodes.outside_address());
    let way = format!("--build-arg HTTP_PROXY={proxy} --build-arg HTTPS_PROXY={proxy}");
    let trust = format!("--secret id=authorities,src={CA_BUNDLE}");
    project.build(&bench.docker(), &format!("-t shop {way} {trust} {arguments}"))
}

/// Returns whether the step whose title contains `step` was cached.
fn is_cached(told: &str, step: &str) -> bool {
    let title = told.lines().find(|line| line.contains("] RUN ") && line.contains(step));
    let number = title.and_then(|line| line.split(' ').next());
    number.is_some_and(|number| told.lines().any(|line| line == format!("{number} CACHED")))
}

/// Runs the `shop` image and returns its HTTP response.
fn served(bench: &Fixture) -> String {
    let docker = bench.docker();
    let id = docker.ok("run -d -p 8080:80 shop");
    let answer = wait::until("the service answers", WAIT_TIMEOUT, || {
        bench.nodes.try_from_outside("http://NODE1:8080/")
    });
    docker.ok(&format!("rm -f {id}"));
    answer
}

/// Imports the `debian:12` image.
fn import_debian(bench: &Fixture) {
    bench.docker().ok(&format!("import {} debian:12", fixtures::debian("apt").display()));
}
