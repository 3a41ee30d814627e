//! Recipes for Go and Rust, whose executables run in an image without the compiler.

use super::dockerfile::{apt_install, copy_built, copy_source, start, word};
use super::tree::{Tree, capture, elements, programs, regex};
use super::{PORT, Recipe, Unsupported, node, version};
use gantry_dockerfile::glob::{Glob, has_wildcards};
use serde_json::Value;
use std::collections::BTreeMap;

/// The package of each executable, by the executable's name.
type Executables = BTreeMap<String, String>;

/// Crates that link to a shared library, with the library's Debian package.
const LIBRARIES: [(&str, &str); 3] =
    [("pq-sys", "libpq5"), ("libsqlite3-sys", "libsqlite3-0"), ("mysqlclient-sys", "libmariadb3")];

pub(super) fn go(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    let module = tree.read("go.mod");
    let pinned = version::pinned(tree, "go", &[".go-version"])?;
    let required =
        capture(r"(?m)^toolchain go(\d+\.\d+)", &module).or(capture(r"(?m)^go (\d+\.\d+)", &module));
    let version = version::select("Go", &["1"], pinned.as_deref().or(required))?;
    let (main, ignored) = (regex(r"(?m)^package main\b"), regex(r"(?m)^//go:build (ignore|tools|mage)"));
    let is_main = |dir: &str| {
        let files = tree.list(dir).into_iter().filter(|name| name.ends_with(".go"));
        files
            .map(|name| tree.read(&format!("{dir}/{name}")))
            .any(|code| main.is_match(&code) && !ignored.is_match(&code))
    };
    let name = capture(r#"(?m)^module\s+\S*?([^/\s"]+)(?:/v\d+)?"?(?:\s|$)"#, &module).unwrap_or("app");
    let commands = tree.list("cmd").into_iter().map(|name| (name.clone(), format!("./cmd/{name}")));
    let packages = commands.chain(["./cmd", "."].map(|dir| (name.to_owned(), dir.to_owned())));
    let mut executables: Executables = packages.filter(|(_, dir)| is_main(dir)).collect();
    let command = select(tree, &mut executables, Some(name), "bin")?;
    let mut text =
        format!("FROM golang:{version} AS build\nWORKDIR /app\n{}{}", copy_source(&[]), node::assets(tree)?);
    for (name, package) in &executables {
        text += &format!(
            "RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \\
    go build -o bin/{} {}\n",
            word(name)?,
            word(package)?
        );
    }
    text += &runtime_stage(&[], "bin", &executables, &command);
    Ok(Recipe::generated("Go", PORT, text))
}

pub(super) fn rust(tree: &Tree<'_>) -> Result<Recipe, Unsupported> {
    let root = tree.toml("Cargo.toml")?;
    let workspace = &root["workspace"];
    let members = |key: &str| -> Vec<String> {
        elements(&workspace[key])
            .filter_map(Value::as_str)
            .flat_map(|pattern| expand(tree, pattern))
            .collect()
    };
    let (excluded, mut default_members) = (members("exclude"), members("default-members"));
    if default_members.is_empty() {
        default_members.push(".".to_owned());
    }
    let (mut executables, mut defaults) = (Executables::new(), Vec::new());
    for dir in members("members")
        .into_iter()
        .filter(|dir| dir != "." && !excluded.contains(dir))
        .chain([".".to_owned()])
    {
        let manifest = tree.toml(&format!("{dir}/Cargo.toml"))?;
        let Some(package) = manifest["package"]["name"].as_str() else { continue };
        for name in binaries(tree, &dir, package, &manifest) {
            let default_run = manifest["package"]["default-run"].as_str();
            if default_members.contains(&dir) && default_run.is_none_or(|default| default == name) {
                defaults.push(name.clone());
            }
            executables.insert(name, package.to_owned());
        }
    }
    let default = defaults.first().filter(|_| defaults.len() == 1);
    let mut command = select(tree, &mut executables, default.map(String::as_str), "target/release")?;
    if [&root, workspace].iter().any(|table| !table["dependencies"]["rocket"].is_null()) {
        // Rocket listens on 127.0.0.1:8000 by default.
        command.insert_str(0, "export ROCKET_ADDRESS=0.0.0.0 ROCKET_PORT=$PORT; ");
    }
    // rustup installs the toolchain of a rust-toolchain file by itself.
    let version = version::select("Rust", &["1"], version::pinned(tree, "rust", &[])?.as_deref())?;
    let locked = if tree.has("Cargo.lock") { " --locked" } else { "" };
    let mut text = format!(
        "FROM rust:{version} AS build\nWORKDIR /app\n{}{}",
        copy_source(&["target"]),
        node::assets(tree)?
    );
    for (name, package) in &executables {
        let (name, package) = (word(name)?, word(package)?);
        // Cargo compares modification times, so without `touch` it could reuse another project's executable.
        text += &format!(
            "RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/target,sharing=locked \\
    find . -name '*.rs' -exec touch {{}} + \\
    && cargo build --release{locked} --target-dir /target --package {package} --bin {name} \\
    && install -D /target/release/{name} target/release/{name}\n"
        );
    }
    let lock = tree.read("Cargo.lock");
    let libraries: Vec<_> =
        LIBRARIES.into_iter().filter_map(|(name, library)| lock.contains(name).then_some(library)).collect();
    text += &runtime_stage(&libraries, "target/release", &executables, &command);
    Ok(Recipe::generated("Rust", PORT, text))
}

/// Returns the paths that match a workspace member, whose last component may have wildcards.
fn expand(tree: &Tree<'_>, pattern: &str) -> Vec<String> {
    let path = format!("./{}", pattern.trim_start_matches("./").trim_end_matches('/'));
    match path.rsplit_once('/') {
        Some((dir, last)) if has_wildcards(last) => {
            let Ok(glob) = Glob::parse(last) else { return Vec::new() };
            tree.list(dir)
                .iter()
                .filter(|name| glob.matches(name))
                .map(|name| format!("{dir}/{name}"))
                .collect()
        }
        _ => vec![path.trim_end_matches("/.").to_owned()],
    }
}

/// Returns the declared and the automatically discovered binary targets of a Cargo package.
fn binaries(tree: &Tree<'_>, dir: &str, package: &str, manifest: &Value) -> Vec<String> {
    let declared =
        |key: &'static str| elements(&manifest["bin"]).filter_map(move |target| target[key].as_str());
    let mut names: Vec<String> = declared("name").map(str::to_owned).collect();
    let files = tree.list(&format!("{dir}/src/bin"));
    let discovered = files.iter().map(|file| match file.strip_suffix(".rs") {
        Some(name) => (name, format!("src/bin/{file}")),
        None => (file.as_str(), format!("src/bin/{file}/main.rs")),
    });
    for (name, path) in discovered.chain([(package, "src/main.rs".to_owned())]) {
        let is_declared =
            declared("name").any(|it| it == name) || declared("path").any(|it| it.ends_with(&path));
        if !is_declared && manifest["package"]["autobins"] != false && tree.has(&format!("{dir}/{path}")) {
            names.push(name.to_owned());
        }
    }
    names
}

/// Returns the start command, and keeps only the executables that it runs from `dir`.
fn select(
    tree: &Tree<'_>,
    executables: &mut Executables,
    default: Option<&str>,
    dir: &str,
) -> Result<String, Unsupported> {
    let names: Vec<String> = executables.keys().cloned().collect();
    let default = match &names[..] {
        [] => {
            return Err(Unsupported::Feature(
                "a project without an executable in the usual locations".to_owned(),
            ));
        }
        [only] => only.as_str(),
        _ => default.unwrap_or_default(),
    };
    let command = tree.web_command().unwrap_or_else(|| format!("{dir}/{default}"));
    executables.retain(|name, _| {
        let paths =
            [name.clone(), format!("{dir}/{name}"), format!("./{dir}/{name}"), format!("/app/{dir}/{name}")];
        programs(&command).any(|program| paths.iter().any(|path| path == program))
    });
    if executables.is_empty() { Err(Unsupported::Executable(names)) } else { Ok(command) }
}

/// Returns the final stage for the `executables` in `dir`.
fn runtime_stage(libraries: &[&str], dir: &str, executables: &Executables, command: &str) -> String {
    let copy = copy_built(executables.keys().map(|name| format!("{dir}/{name}")), command);
    // ca-certificates also installs OpenSSL.
    let packages = apt_install(&[&["ca-certificates"][..], libraries].concat());
    format!(
        "\nFROM debian:stable-slim\n{packages}WORKDIR /app\n{copy}ENV PATH=/app/{dir}:$PATH\n{}",
        start(command)
    )
}
