//! Fallback for daemons other than Gantry: builds through the classic `POST /build` endpoint.

use super::BuildOutcome;
use super::pack::{Selection, pack};
use super::progress::Mode;
use super::source::{LocalDockerfile, Source};
use crate::client::frames::Documents;
use crate::client::{Call, Query};
use crate::command::image::push;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::pipe::pipe;
use crate::progress::{ProgressOutput, error_of, follow};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE;
use gantry_api::build::{BuildBody, BuiltImage};
use gantry_dockerfile::ignore::Patterns;
use gantry_model::reference::Reference;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, VecDeque};
use std::io::{Cursor, Write, stderr};
use std::path::Path;
use tokio::io::AsyncReadExt;

/// If the Dockerfile is outside the build context, it is added to the context archive under this file name.
const DOCKERFILE: &str = ".dockerfile.gantry";
/// Number of trailing output lines printed when a quiet build fails.
const FAILURE_TAIL_LINES: usize = 100;
const ARCHIVE: &str = "application/x-tar";

/// Uploads the build context and streams the output until the build completes.
pub async fn build(order: &BuildBody, source: Source, mode: Mode, context: &Context) -> Result<BuildOutcome> {
    refuse_what_needs_gantry(order)?;
    let asks = |name: &str| order.options.get(name).is_some_and(|value| !value.contains("inline-only=true"));
    for (is_used, flag) in [
        (asks("cache-imports") || !order.cache_to.is_empty(), "--cache-from and --cache-to have"),
        (asks("attest:provenance") || asks("attest:sbom"), "--provenance and --sbom have"),
        (asks("rewrite-timestamp"), "rewrite-timestamp has"),
    ] {
        if is_used {
            eprintln!("WARNING: {flag} no effect when building with this daemon");
        }
    }
    let logins = serde_json::to_string(&order.logins).unwrap_or_default();
    let call = Call::post("/build").header("X-Registry-Config", URL_SAFE.encode(logins));
    let query = query(order);
    let answer = match source {
        Source::Remote { address, dockerfile } => {
            let query = query.set("remote", address).option("dockerfile", dockerfile);
            context.client.send(call.query(query)).await?
        }
        Source::RemoteFiles { .. } => {
            return Err(Error::invalid(
                "this daemon cannot use a local Dockerfile with a remote context. Set -f to the path of a \
                 Dockerfile inside the context",
            ));
        }
        Source::Archive { beginning, dockerfile } => {
            let content = Cursor::new(beginning).chain(tokio::io::stdin());
            let query = query.option("dockerfile", dockerfile);
            context.client.send(call.query(query).stream(content, ARCHIVE)).await?
        }
        Source::Dir { context: dir, recipe } => {
            let (dockerfile, selection) = select(dir.as_deref(), &recipe)?;
            let (content, writer) = pipe(move |to| pack(dir.as_deref(), &selection, to));
            let query = query.set("dockerfile", dockerfile);
            let answer = context.client.send(call.query(query).stream(content, ARCHIVE)).await;
            writer.end().await?;
            answer?
        }
    };
    let id = follow_output(Documents::new(answer.into_body()), mode).await?;
    let names: Vec<String> = order.names.iter().filter(|name| order.pushes(name)).cloned().collect();
    let pushed = push_all(&names, mode, context).await?;
    Ok(BuildOutcome::Image(BuiltImage { id, others: Vec::new(), pushed, caches: BTreeMap::new() }))
}

fn refuse_what_needs_gantry(order: &BuildBody) -> Result<()> {
    let named = order.options.keys().any(|name| name.starts_with("context:"));
    let filter = order.options.get("no-cache").is_some_and(|stages| !stages.is_empty());
    for (is_used, flag) in [
        (!order.secrets.is_empty(), "--secret"),
        (!order.agents.is_empty(), "--ssh"),
        (!order.contexts.is_empty() || named, "--build-context"),
        (order.options.contains_key("requestid"), "--check"),
        (order.entitlements.iter().any(|name| name != "network.host"), "--allow"),
        (filter, "--no-cache-filter"),
    ] {
        if is_used {
            return Err(Error::invalid(format!(
                "{flag} requires a Gantry daemon. To build with the current daemon, use docker buildx build"
            )));
        }
    }
    Ok(())
}

/// Converts the build options to `POST /build` query parameters.
fn query(order: &BuildBody) -> Query {
    let option = |name: &str| order.options.get(name).filter(|value| !value.is_empty());
    let members = |family: &str| {
        let member =
            |(name, value): (&String, &String)| Some((name.strip_prefix(family)?.to_owned(), json!(value)));
        let members: Map<String, Value> = order.options.iter().filter_map(member).collect();
        (!members.is_empty()).then(|| Value::Object(members).to_string())
    };
    let mut query = Query::new()
        .set("version", 1)
        .set("rm", 1)
        .set("forcerm", 1)
        .flag("nocache", order.options.contains_key("no-cache"))
        .flag("pull", option("image-resolve-mode").is_some_and(|mode| mode == "pull"))
        .option("buildargs", members("build-arg:"))
        .option("labels", members("label:"))
        .option("target", option("target"))
        .option("platform", option("platform"))
        .option("networkmode", option("force-network-mode"))
        .option("shmsize", option("shm-size"))
        .option("cgroupparent", option("cgroup-parent"))
        .option("ulimits", option("ulimit").map(|limits| ulimits(limits)));
    for name in &order.names {
        query = query.set("t", name);
    }
    for host in option("add-hosts").into_iter().flat_map(|hosts| hosts.split(',')) {
        query = query.set("extrahosts", host.replacen('=', ":", 1));
    }
    query
}

fn ulimits(text: &str) -> String {
    let number = |text: &str| text.parse::<i64>().unwrap_or_default();
    let limit = |text: &str| {
        let (name, limits) = text.split_once('=')?;
        let (soft, hard) = limits.split_once(':')?;
        Some(json!({ "Name": name, "Soft": number(soft), "Hard": number(hard) }))
    };
    Value::Array(text.split(',').filter_map(limit).collect()).to_string()
}

/// Selects the files to send in the context archive. Returns the Dockerfile's path within the archive,
/// followed by the file selection.
fn select(dir: Option<&Path>, recipe: &LocalDockerfile) -> Result<(String, Selection)> {
    let ignored = Patterns::read(recipe.ignored.as_bytes());
    let ignored = ignored.map_err(|e| Error::invalid(format!("failed to read .dockerignore: {e}")))?;
    if let Some(name) = inside(dir, recipe.path.as_deref()) {
        let needed = vec![name.clone(), format!("{name}.dockerignore"), ".dockerignore".to_owned()];
        return Ok((name, Selection { ignored, needed, ..Selection::default() }));
    }
    // The daemon needs both files, so these patterns only exclude them from the image.
    let patterns = format!("{}\n.dockerignore\n{DOCKERFILE}\n", recipe.ignored);
    let added = [(DOCKERFILE.to_owned(), recipe.text.clone()), (".dockerignore".to_owned(), patterns)];
    Ok((DOCKERFILE.to_owned(), Selection { ignored, needed: Vec::new(), added: added.into() }))
}

/// Returns the path of `file` relative to `dir`, or `None` if it is outside `dir`.
fn inside(dir: Option<&Path>, file: Option<&Path>) -> Option<String> {
    let (dir, file) = (dir?.canonicalize().ok()?, file?.canonicalize().ok()?);
    Some(file.strip_prefix(dir).ok()?.to_str()?.to_owned())
}

/// Prints the build output and returns the image ID.
async fn follow_output(mut lines: Documents, mode: Mode) -> Result<String> {
    let (mut id, mut unseen) = (None, VecDeque::new());
    while let Some(line) = lines.next().await? {
        if let Some(error) = error_of(&line) {
            let _ = stderr().write_all(unseen.into_iter().collect::<String>().as_bytes());
            return Err(Error::Build(error));
        }
        let text = line.text("stream");
        match line.text("aux.ID") {
            "" if mode == Mode::Quiet => {
                unseen.push_back(text.to_owned());
                if unseen.len() > FAILURE_TAIL_LINES {
                    unseen.pop_front();
                }
            }
            "" => drop(stderr().write_all(text.as_bytes())),
            found => id = Some(found.to_owned()),
        }
    }
    id.ok_or_else(|| Error::Build("the daemon did not return an image ID".to_owned()))
}

async fn push_all(names: &[String], mode: Mode, context: &Context) -> Result<Option<String>> {
    let mut digest = None;
    for name in names {
        let reference = Reference::parse(name).map_err(|e| Error::invalid(e.to_string()))?;
        let call = push::call(context, &reference, Some(&reference.selector()), None)?;
        let lines = Documents::new(context.client.send(call).await?.into_body());
        let show = if mode == Mode::Quiet { ProgressOutput::Nothing } else { ProgressOutput::Stderr };
        follow(lines, show, |aux| digest = Some(aux.text("Digest").to_owned())).await?;
    }
    Ok(digest.filter(|digest| !digest.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_dockerfile_elsewhere_comes_along_and_stays_out_of_the_image() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sub.d");
        std::fs::write(&path, "FROM a").unwrap();
        let recipe = LocalDockerfile { path: Some(path), text: "FROM a".into(), ignored: "x".into() };
        let (name, selection) = select(Some(dir.path()), &recipe).unwrap();
        assert_eq!((name.as_str(), selection.needed.len()), ("sub.d", 3));
        let (name, selection) = select(Some(Path::new("/proc")), &recipe).unwrap();
        assert_eq!(selection.added[&name], "FROM a");
        assert_eq!(selection.added[".dockerignore"], "x\n.dockerignore\n.dockerfile.gantry\n");
    }

    #[test]
    fn what_only_the_own_endpoint_can_do_is_refused_by_its_flag() {
        let order = BuildBody { agents: BTreeMap::from([("a".into(), "b".into())]), ..BuildBody::default() };
        assert!(refuse_what_needs_gantry(&order).unwrap_err().sentence().starts_with("--ssh requires"));
        assert!(refuse_what_needs_gantry(&BuildBody::default()).is_ok());
    }

    #[test]
    fn limits_are_written_as_the_api_wants_them() {
        assert_eq!(
            ulimits("core=0:0,nofile=1:2"),
            r#"[{"Hard":0,"Name":"core","Soft":0},{"Hard":2,"Name":"nofile","Soft":1}]"#
        );
    }
}
