//! Handles `docker build --check` and `--call`.
//!
//! Responses use the JSON formats of BuildKit's `frontend/subrequests`, which clients render themselves.

use crate::dockerfile::DockerfileSource;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_builder::{Analysis, Error, Result};
use gantry_buildkit::options::Subrequest;
use gantry_dockerfile::instruction::{Command, Instruction};
use gantry_dockerfile::{Lines, MountKind, Operation, Warning, excerpt};
use gantry_model::build::Report;
use serde_json::{Value, json};
use std::fmt::Write;

/// Answers a frontend subrequest (`--check` or `--call`). The `examined` future analyzes the Dockerfile,
/// which requires resolving base images. The future is therefore awaited only for the subrequests that need
/// the analysis.
pub(crate) async fn answer(
    question: Subrequest,
    recipe: &DockerfileSource,
    examined: impl Future<Output = (Result<Analysis>, Vec<Warning>)>,
) -> Result<Report> {
    let (document, text, status) = match question {
        Subrequest::Lint => match examined.await {
            (Err(error), warnings) if warnings.is_empty() => return Err(error),
            (result, warnings) => lint(recipe, &warnings, result.err()),
        },
        Subrequest::Targets => targets(recipe),
        Subrequest::Outline => outline(recipe, &examined.await.0?),
        Subrequest::Describe => questions(),
    };
    Ok(Report { json: document.to_string(), text, status })
}

fn location(lines: Lines) -> Value {
    let line = |line: u32| json!({ "line": line });
    json!({ "ranges": [{ "start": line(lines.first), "end": line(lines.last) }] })
}

fn lint(recipe: &DockerfileSource, found: &[Warning], error: Option<Error>) -> (Value, String, u8) {
    let mut text = String::new();
    let mut warnings = Vec::new();
    for warning in found {
        let _ = writeln!(text, "{}\n{}\n", warning.short(), warning.rule.url());
        text += &excerpt(&recipe.name, &recipe.text, warning.lines);
        warnings.push(json!({
            "ruleName": warning.rule.name(),
            "description": warning.rule.description(),
            "url": warning.rule.url(),
            "detail": warning.message,
            "location": location(warning.lines),
        }));
    }
    let status = u8::from(!warnings.is_empty());
    let source =
        json!({ "fileName": recipe.name, "language": "Dockerfile", "data": STANDARD.encode(&recipe.text) });
    let mut document = json!({ "warnings": warnings, "sources": [source] });
    if let Some(error) = error {
        let location = error.lines().map_or_else(|| json!({}), location);
        document["buildError"] = json!({ "message": error.whole(), "location": location });
    }
    (document, text, status)
}

fn targets(recipe: &DockerfileSource) -> (Value, String, u8) {
    let mut text = String::new();
    let mut targets = Vec::new();
    for (index, stage) in recipe.file.stages.iter().enumerate() {
        let (name, is_default) = (stage.name().unwrap_or_default(), index + 1 == recipe.file.stages.len());
        let description = stage.description().unwrap_or_default();
        let _ = writeln!(text, "{name}{}\t{description}", if is_default { " (default)" } else { "" });
        targets.push(json!({
            "name": name,
            "default": is_default,
            "description": description,
            "base": stage.from.base,
            "platform": stage.from.platform.clone().unwrap_or_default(),
            "location": location(stage.written.lines),
        }));
    }
    (json!({ "targets": targets, "sources": [STANDARD.encode(&recipe.text)] }), text, 0)
}

/// Lists the arguments, secrets, SSH agents and cache mounts of the target and its dependencies.
fn outline(recipe: &DockerfileSource, examined: &Analysis) -> (Value, String, u8) {
    let stage = &recipe.file.stages[examined.target.index()];
    let (mut arguments, mut secrets, mut agents, mut caches) =
        (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for instruction in &recipe.file.globals {
        arguments.extend(arguments_of(instruction));
    }
    for evaluated in &examined.stages {
        for instruction in &recipe.file.stages[evaluated.stage.index()].instructions {
            arguments.extend(arguments_of(instruction));
        }
        for step in &evaluated.steps {
            let Operation::Run(run) = &step.operation else { continue };
            for mount in &run.mounts {
                let location = location(step.lines);
                match &mount.kind {
                    MountKind::Secret { id, required, .. } => {
                        secrets.push(json!({ "name": id, "required": required, "location": location }));
                    }
                    MountKind::Ssh { id, required } => {
                        agents.push(json!({ "name": id, "required": required, "location": location }));
                    }
                    MountKind::Cache { id, .. } => caches.push(json!({ "ID": id, "location": location })),
                    MountKind::Bind { .. } | MountKind::Tmpfs { .. } => {}
                }
            }
        }
    }
    let document = json!({
        "name": stage.name().unwrap_or_default(),
        "description": stage.description().unwrap_or_default(),
        "args": arguments,
        "secrets": secrets,
        "ssh": agents,
        "cache": caches,
        "sources": [STANDARD.encode(&recipe.text)],
    });
    let text = format!("{document:#}\n");
    (document, text, 0)
}

fn arguments_of(instruction: &Instruction) -> Vec<Value> {
    let Command::Arg(arguments) = &instruction.command else { return Vec::new() };
    let argument = |(name, value): &(String, Option<String>)| {
        json!({
            "name": name,
            "description": instruction.written.description_of(name).unwrap_or_default(),
            "value": value.clone().unwrap_or_default(),
            "location": location(instruction.written.lines),
        })
    };
    arguments.iter().map(argument).collect()
}

fn questions() -> (Value, String, u8) {
    let known = [
        ("frontend.outline", "List all parameters current build target supports"),
        ("frontend.targets", "List all targets current build supports"),
        ("frontend.lint", "Lint a Dockerfile"),
        ("frontend.subrequests.describe", "List available subrequest types"),
    ];
    let text = known
        .iter()
        .fold(String::new(), |text, (name, description)| format!("{text}{name}\t{description}\n"));
    let one = |(name, description): &(&str, &str)| json!({ "name": name, "version": "1.0.0", "type": "rpc", "description": description });
    (known.iter().map(one).collect(), text, 0)
}
