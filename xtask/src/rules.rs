//! `cargo xtask check`: formatting, Clippy and project-specific lints.

use crate::{Outcome, cargo, root, run, tools};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// The directories in `crates/`, lowest layer first. A crate may depend on its own layer and on lower ones.
const LAYERS: &[&str] = &["base", "spec", "client", "node", "image", "control", "serve", "bin"];

/// The workspace crates on which each crate may depend. This is stricter than [`LAYERS`]: for example,
/// `cluster` must not know about containers, and `cli` reaches the daemon only through its API.
const ALLOWED: &[(&str, &[&str])] = &[
    ("gantry-model", &[]),
    ("gantry-linux", &[]),
    ("gantry-database", &[]),
    ("gantry-helper", &[]),
    ("gantry-task", &[]),
    ("gantry-credentials", &["task"]),
    ("gantry-http-client", &["model", "task"]),
    ("gantry-resources", &["model", "rbac"]),
    ("gantry-endpoints", &["model", "api", "rbac", "resources"]),
    ("gantry-rbac", &["model"]),
    (
        "gantry-client",
        &["model", "task", "http-client", "api", "dockerfile", "compose", "resources", "endpoints"],
    ),
    ("gantry-deploy", &["model", "api", "dockerfile", "compose", "resources", "endpoints", "client"]),
    ("gantry-plugin", &["model", "http-client", "linux"]),
    ("gantry-runtime", &["model", "linux"]),
    ("gantry-injector", &["model", "linux"]),
    ("gantry-network", &["model", "linux", "helper", "plugin"]),
    ("gantry-router", &["model", "credentials", "helper", "http-client"]),
    ("gantry-images", &["model", "http-client", "linux", "database", "task"]),
    ("gantry-s3", &["model", "http-client"]),
    ("gantry-api", &["model"]),
    ("gantry-planner", &["model", "rbac", "resources"]),
    ("gantry-dockerfile", &["model"]),
    ("gantry-compose", &["model", "resources"]),
    ("gantry-buildkit", &["model", "task"]),
    ("gantry-logging", &["model", "http-client", "linux", "runtime", "plugin"]),
    (
        "gantry-engine",
        &[
            "model",
            "dockerfile",
            "linux",
            "database",
            "runtime",
            "network",
            "images",
            "plugin",
            "logging",
            "task",
        ],
    ),
    ("gantry-cri", &["model", "linux", "task", "runtime", "plugin", "images", "engine"]),
    ("gantry-builder", &["model", "http-client", "dockerfile", "linux", "images", "engine", "task"]),
    ("gantry-registry", &["model", "http-client", "credentials", "images", "s3", "task"]),
    (
        "gantry-cluster",
        &["model", "database", "linux", "http-client", "planner", "rbac", "task", "resources"],
    ),
    (
        "gantry-migration",
        &[
            "model",
            "http-client",
            "api",
            "linux",
            "images",
            "network",
            "engine",
            "planner",
            "cluster",
            "compose",
            "task",
        ],
    ),
    ("gantry-telemetry", &["model", "http-client"]),
    (
        "gantry-executor",
        &[
            "model",
            "api",
            "planner",
            "compose",
            "linux",
            "task",
            "plugin",
            "injector",
            "images",
            "network",
            "router",
            "s3",
            "engine",
            "cluster",
            "http-client",
            "telemetry",
            "resources",
        ],
    ),
    (
        "gantry-controllers",
        &["model", "planner", "task", "cluster", "http-client", "telemetry", "executor", "resources"],
    ),
    (
        "gantry-gc",
        &["model", "api", "compose", "linux", "task", "images", "engine", "builder", "cluster", "executor"],
    ),
    (
        "gantry-http-server",
        &[
            "model",
            "api",
            "rbac",
            "linux",
            "task",
            "http-client",
            "images",
            "network",
            "engine",
            "cluster",
            "telemetry",
        ],
    ),
    (
        "gantry-auth",
        &[
            "endpoints",
            "model",
            "planner",
            "rbac",
            "compose",
            "linux",
            "credentials",
            "task",
            "plugin",
            "images",
            "registry",
            "network",
            "router",
            "engine",
            "builder",
            "cluster",
            "http-client",
            "executor",
            "http-server",
            "resources",
        ],
    ),
    (
        "gantry-build-service",
        &[
            "model",
            "api",
            "rbac",
            "dockerfile",
            "linux",
            "task",
            "images",
            "buildkit",
            "network",
            "engine",
            "builder",
            "telemetry",
            "executor",
            "http-server",
            "auth",
        ],
    ),
    (
        "gantry-monitoring",
        &[
            "endpoints",
            "model",
            "api",
            "planner",
            "dockerfile",
            "compose",
            "linux",
            "task",
            "plugin",
            "images",
            "registry",
            "network",
            "router",
            "engine",
            "cluster",
            "http-client",
            "telemetry",
            "executor",
            "gc",
            "http-server",
            "resources",
        ],
    ),
    ("gantry-worker", &["endpoints", "planner", "rbac", "task", "http-server", "auth"]),
    (
        "gantry-git",
        &[
            "endpoints",
            "model",
            "linux",
            "planner",
            "rbac",
            "resources",
            "cluster",
            "http-client",
            "http-server",
            "auth",
            "worker",
        ],
    ),
    (
        "gantry-dashboard",
        &[
            "endpoints",
            "worker",
            "git",
            "linux",
            "model",
            "planner",
            "rbac",
            "resources",
            "compose",
            "task",
            "registry",
            "router",
            "cluster",
            "http-client",
            "http-server",
            "auth",
        ],
    ),
    (
        "gantry-api-server",
        &[
            "endpoints",
            "model",
            "api",
            "planner",
            "rbac",
            "dockerfile",
            "compose",
            "linux",
            "task",
            "plugin",
            "images",
            "registry",
            "buildkit",
            "network",
            "router",
            "logging",
            "engine",
            "builder",
            "cluster",
            "migration",
            "dashboard",
            "git",
            "http-client",
            "telemetry",
            "executor",
            "gc",
            "http-server",
            "auth",
            "build-service",
            "monitoring",
            "resources",
        ],
    ),
    (
        "gantry-daemon",
        &[
            "model",
            "cri",
            "plugin",
            "api",
            "linux",
            "engine",
            "images",
            "injector",
            "network",
            "router",
            "registry",
            "s3",
            "cluster",
            "compose",
            "builder",
            "migration",
            "dashboard",
            "worker",
            "git",
            "task",
            "http-client",
            "telemetry",
            "executor",
            "controllers",
            "gc",
            "http-server",
            "auth",
            "build-service",
            "monitoring",
            "api-server",
        ],
    ),
    // cli needs linux for terminals, doctor and playground, and dockerfile for .dockerignore.
    (
        "gantry-cli",
        &[
            "client",
            "deploy",
            "endpoints",
            "model",
            "http-client",
            "api",
            "linux",
            "dockerfile",
            "compose",
            "s3",
            "rbac",
            "task",
            "resources",
        ],
    ),
    ("gantry", &["cli", "deploy", "daemon", "network"]),
];

/// Crates without a clock, I/O or async code. None of [`IMPURE_WORDS`] may appear in their sources.
const PURE: &[&str] = &["model", "api", "planner", "dockerfile", "compose", "rbac", "resources", "endpoints"];
const IMPURE_WORDS: &[&str] = &[
    "std::fs",
    "std::net::Tcp",
    "std::net::Udp",
    "SystemTime::now",
    "Instant::now",
    "Timestamp::now",
    "tokio::",
    "async fn",
];

/// Crates that must use `gantry_model::container` rather than Docker API types.
const API_INDEPENDENT: &[&str] = &["engine", "network", "images", "runtime"];

/// Commands that the product must not run. It uses system calls or libraries instead.
const BANNED_COMMANDS: &[&str] =
    &["ip", "nft", "iptables", "mount", "umount", "tar", "brctl", "sysctl", "nsenter", "modprobe"];

/// Crates that spawn many task types and must use `gantry_task` to limit code size.
const ERASED_TASKS: &[&str] = &[
    "api-server",
    "auth",
    "build-service",
    "builder",
    "buildkit",
    "cli",
    "client",
    "cluster",
    "controllers",
    "daemon",
    "dashboard",
    "engine",
    "executor",
    "gc",
    "http-server",
    "images",
    "migration",
    "monitoring",
    "registry",
];

/// Runs all checks.
pub fn check_all() -> Outcome {
    run(cargo().args(["fmt", "--all", "--check"]))?;
    run(cargo().args(["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"]))?;
    run(tools::DENY.command()?.args(["check", "licenses", "bans", "sources"]))?;
    let mut broken = Vec::new();
    dependencies(&mut broken)?;
    crate::dependencies::check(&mut broken)?;
    let sources = sources()?;
    for (file, text) in &sources {
        let shown = file.strip_prefix(root()).unwrap_or(file).display().to_string();
        source(&shown, text, &mut broken);
        broken.extend(crate::names::check(text).into_iter().map(|message| format!("{shown}: {message}")));
        broken.extend(comments(text).into_iter().map(|message| format!("{shown}:{message}")));
    }
    crate::docs::check(&mut broken)?;
    crate::cycles::check(&sources, &mut broken);
    crate::string_errors::check(&sources, &mut broken);
    crate::untyped_json::check(&sources, &mut broken);
    if broken.is_empty() {
        eprintln!("check: all checks passed");
        return Ok(());
    }
    Err(format!("rule violations ({}):\n  {}", broken.len(), broken.join("\n  ")))
}

fn dependencies(broken: &mut Vec<String>) -> Outcome {
    let output = cargo()
        .args(["metadata", "--no-deps", "--format-version", "1"])
        .output()
        .map_err(|e| format!("failed to run cargo metadata: {e}"))?;
    let metadata: serde_json::Value =
        serde_json::from_slice(&output.stdout).map_err(|e| format!("failed to read cargo metadata: {e}"))?;
    check_dependencies(metadata["packages"].as_array().map_or(&[], Vec::as_slice), broken);
    Ok(())
}

/// Checks the packages of `cargo metadata` against [`LAYERS`] and [`ALLOWED`]. Tests may depend on any crate.
fn check_dependencies(packages: &[serde_json::Value], broken: &mut Vec<String>) {
    let layer = |path: &serde_json::Value| {
        let (layer, _) = locate(Path::new(path.as_str()?))?;
        Some(LAYERS.iter().position(|known| *known == layer))
    };
    for package in packages {
        let name = package["name"].as_str().unwrap_or_default();
        let Some(own_layer) = layer(&package["manifest_path"]) else { continue };
        let (Some(own_layer), Some((_, allowed))) = (own_layer, ALLOWED.iter().find(|(n, _)| *n == name))
        else {
            broken.push(format!(
                "{name} needs a directory in LAYERS and an entry in ALLOWED (xtask/src/rules.rs)"
            ));
            continue;
        };
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let target = dependency["name"].as_str().unwrap_or_default();
            let Some(short) = target.strip_prefix("gantry-").filter(|_| dependency["kind"].is_null()) else {
                continue;
            };
            if layer(&dependency["path"]).flatten() > Some(own_layer) {
                broken.push(format!("{name} may not depend on {target}, which is in a higher layer"));
            } else if !allowed.contains(&short) {
                broken.push(format!("{name} may not depend on {target} (ALLOWED in xtask/src/rules.rs)"));
            }
        }
    }
}

/// Returns the layer and the crate of a path in `crates/LAYER/CRATE`, which is absolute or relative to the
/// root.
fn locate(path: &Path) -> Option<(&str, &str)> {
    let mut names = path.strip_prefix(root()).unwrap_or(path).strip_prefix("crates").ok()?.iter();
    Some((names.next()?.to_str()?, names.next()?.to_str()?))
}

fn sources() -> Result<Vec<(PathBuf, String)>, String> {
    let files = crate::read_files(&["crates", "acceptance", "xtask"], "rs")?;
    Ok(files.into_iter().map(|(name, text)| (root().join(name), text)).collect())
}

/// Checks the terminology and the width of comments, which stable rustfmt does not wrap.
fn comments(source: &str) -> Vec<String> {
    // `max_width` in rustfmt.toml.
    const MAX_WIDTH: usize = 110;
    let mut problems = Vec::new();
    for (number, line) in (1..).zip(source.lines()).filter(|(_, line)| line.trim_start().starts_with("//")) {
        // A long URL cannot be wrapped.
        if line.chars().count() > MAX_WIDTH && line.split_whitespace().count() > 2 {
            problems.push(format!("{number}: comment is wider than {MAX_WIDTH} columns"));
        }
        let prose: String = line.split('`').step_by(2).collect();
        problems.extend(crate::names::check_prose(&prose).map(|problem| format!("{number}: {problem}")));
    }
    problems
}

/// Returns whether a line of the client code for applications creates or deletes an object other than an
/// image.
fn writes_for_application(shown: &str, code: &str) -> bool {
    let command = shown.strip_prefix("crates/bin/cli/src/command/").unwrap_or_default();
    let is_command = ["compose", "catalog", "addon", "deploy"].iter().any(|name| command.starts_with(name));
    (is_command || shown.starts_with("crates/client/deploy/src/"))
        && ["Call::delete(", "/create\"", "CreateFault", "RemoveFault"].iter().any(|call| code.contains(call))
        && !code.contains("/images/")
}

fn source(shown: &str, text: &str, broken: &mut Vec<String>) {
    if !text.trim_start().starts_with("//!") {
        broken.push(format!("{shown}: missing //! module documentation"));
    }
    let Some((_, krate)) = locate(Path::new(shown)) else { return };
    let product = shown.contains("/src/");
    let mut seen = BTreeSet::new();
    for line in text.lines().take_while(|l| !l.starts_with("#[cfg(test)]")) {
        let code = line.split("//").next().unwrap_or_default();
        let says_unsafe =
            ["unsafe {", "unsafe fn", "unsafe impl", "unsafe extern"].iter().any(|w| code.contains(w));
        if krate != "linux" && product && says_unsafe {
            seen.insert("unsafe code is only allowed in crates/base/linux".to_owned());
        }
        if PURE.contains(&krate) && product {
            for word in IMPURE_WORDS.iter().filter(|w| code.contains(**w)) {
                seen.insert(format!("{word} is not allowed in the pure crate {krate}"));
            }
        }
        if writes_for_application(shown, code) {
            seen.insert("the managers create and delete an application's objects, not the CLI".to_owned());
        }
        if shown.starts_with("crates/client/") && code.contains("println!(") {
            seen.insert("the client libraries report events, and print nothing".to_owned());
        }
        if API_INDEPENDENT.contains(&krate) && product && code.contains("gantry_api") {
            seen.insert(
                "Docker API types belong in the API layer (crates/spec/api, crates/serve/api-server)"
                    .to_owned(),
            );
        }
        let spawns = ["tokio::spawn(", "tokio::task::spawn(", "tokio::task::spawn_blocking("]
            .iter()
            .any(|call| code.contains(call));
        if product && spawns && ERASED_TASKS.contains(&krate) && !shown.contains("/tests") {
            seen.insert("spawn tasks with gantry_task, which compiles to much less code".to_owned());
        }
        if product {
            for command in BANNED_COMMANDS.iter().filter(|c| code.contains(&format!("Command::new(\"{c}\")")))
            {
                seen.insert(format!("calls the command {command}: use a system call or a library"));
            }
        }
    }
    broken.extend(seen.into_iter().map(|what| format!("{shown}: {what}")));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn violations(directory: &str, dependency: &str) -> Vec<String> {
        let name = |directory: &str| format!("gantry-{}", directory.rsplit('/').next().unwrap());
        let package = json!({
            "name": name(directory),
            "manifest_path": root().join(directory).join("Cargo.toml"),
            "dependencies": [{"name": name(dependency), "path": root().join(dependency), "kind": null}],
        });
        let mut broken = Vec::new();
        check_dependencies(&[package], &mut broken);
        broken
    }

    #[test]
    fn a_crate_depends_only_on_allowed_crates_of_its_own_or_a_lower_layer() {
        assert!(violations("crates/node/engine", "crates/base/model").is_empty());
        assert!(violations("crates/node/engine", "crates/node/images").is_empty());
        assert!(violations("acceptance", "crates/bin/cli").is_empty());
        assert!(violations("crates/node/engine", "crates/control/model")[0].contains("higher layer"));
        assert!(violations("crates/control/cluster", "crates/node/engine")[0].contains("ALLOWED"));
        assert!(violations("crates/node/unlisted", "crates/base/model")[0].contains("an entry in ALLOWED"));
        assert!(violations("crates/unlisted/engine", "crates/base/model")[0].contains("LAYERS"));
    }

    #[test]
    fn source_rules_apply_to_the_crate_inside_the_layer() {
        let count = |path: &str, code: &str| {
            let mut broken = Vec::new();
            source(path, &format!("//! A module.\n{code}"), &mut broken);
            broken.len()
        };
        assert_eq!(count("crates/control/planner/src/a.rs", "use std::fs;"), 1);
        assert_eq!(count("crates/control/cluster/src/a.rs", "use std::fs;"), 0);
        assert_eq!(count("crates/client/deploy/src/a.rs", "eprintln!(); Call::delete(network);"), 2);
        assert_eq!(count("crates/base/model/src/a.rs", "unsafe {}"), 1);
        assert_eq!(count("crates/base/linux/src/a.rs", "unsafe {}"), 0);
    }

    #[test]
    fn comments_are_wrapped_and_use_standard_terms() {
        let source = format!("// Stored as `folder`.\n/// Folders.\n// {}\n", "word ".repeat(22));
        let expected =
            ["2: \"folder\" is a retired term; use \"directory\"", "3: comment is wider than 110 columns"];
        assert_eq!(comments(&source), expected);
    }
}
