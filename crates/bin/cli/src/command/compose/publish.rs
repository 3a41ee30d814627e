//! `gantry compose publish`: pushes a Compose file to a registry in Docker Compose's format, for use with
//! `-f oci://NAME`. Variables are not interpolated.

use super::unsupported::refuse;
use super::{Files, digests, pull, remote};
use crate::command::prompt;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use gantry_api::artifact::{Artifact, Document};
use gantry_compose::model::MountKind;
use gantry_compose::{Portable, Project, portable};
use gantry_endpoints::images::PushArtifact;
use std::collections::BTreeMap;

/// OCI artifact type of a Compose project.
const ARTIFACT_TYPE: &str = "application/vnd.docker.compose.project";
/// Config media type for OCI 1.0 registries, which do not support artifacts.
const OLD_CONFIG: &str = "application/vnd.docker.compose.config.empty.v1+json";

/// Arguments of `gantry compose publish`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Pin image tags to digests
    #[arg(long)]
    resolve_image_digests: bool,
    /// Include environment variables and env files in the published artifact
    #[arg(long)]
    with_env: bool,
    /// OCI specification version (use 1.0 for registries without artifact support)
    #[arg(long, value_name = "VERSION", value_parser = ["1.0", "1.1"], default_value = "1.1")]
    oci_version: String,
    /// Assume "yes" as answer to all prompts
    #[arg(short, long)]
    yes: bool,
    #[arg(long, hide = true)]
    app: bool,
    /// Repository and optional tag to publish to
    #[arg(value_name = "NAME[:TAG]")]
    name: String,
}

/// Pushes the built images, then publishes the Compose files.
pub async fn run(arguments: Arguments, files: Files, context: &Context) -> Result<()> {
    let export = "not supported; use `gantry compose export` to bundle an application with its images";
    refuse(&[(arguments.app, "--app", export)])?;
    let mut project = files.clone().load(Vec::new(), context).await?;
    check_variables(&project, arguments.with_env)?;
    let dirs = own_dirs(&project);
    if !dirs.is_empty() && !arguments.yes {
        message!("These bind-mounted local paths will not be published: {}", dirs.join(", "));
        if !prompt::confirmed("Publish anyway?")? {
            return Ok(());
        }
    }
    if arguments.resolve_image_digests {
        digests::pin(&mut project, context).await?;
    }
    let pinned = project.services.iter().filter(|_| arguments.resolve_image_digests);
    let images: BTreeMap<String, String> =
        pinned.map(|(key, service)| (key.clone(), service.image.clone())).collect();
    let request = files.clone().request(Vec::new())?;
    let made = remote::with_copies(|here| portable(&request, &images, here), context).await?;
    pull::push(pull::Push::default(), files, context).await?;
    let config = (arguments.oci_version == "1.0").then(|| OLD_CONFIG.to_owned());
    let artifact = Artifact {
        kind: ARTIFACT_TYPE.to_owned(),
        config,
        documents: documents(made),
        ..Artifact::default()
    };
    let auth = context.config()?.header_for(&arguments.name)?;
    let push = PushArtifact { name: arguments.name.clone(), body: artifact };
    let pushed = context.client.call_with_auth(push, auth).await?;
    table::line(&format!("{}@{}", arguments.name, pushed.digest));
    Ok(())
}

/// Fails if any service sets environment variables, because publishing the variables could leak passwords. If
/// the user passed `--with-env`, `may_have` is `true` and the check is skipped.
fn check_variables(project: &Project, may_have: bool) -> Result<()> {
    let has = |(_, service): &(&String, &gantry_compose::Service)| !service.environment.is_empty();
    let names: Vec<&str> = project.services.iter().filter(has).map(|(key, _)| key.as_str()).collect();
    if may_have || names.is_empty() {
        return Ok(());
    }
    let names = names.join(", ");
    Err(Error::invalid(format!(
        "these services have environment variables that may contain secrets: {names}. To publish the \
         variables anyway, use --with-env"
    )))
}

/// Returns the source paths of all bind mounts.
fn own_dirs(project: &Project) -> Vec<String> {
    let mounts = project.services.values().flat_map(|service| &service.volumes);
    mounts.filter(|mount| mount.kind == MountKind::Bind).map(|mount| mount.source.clone()).collect()
}

fn documents(made: Portable) -> Vec<Document> {
    let document = |media_type: &str, key: &str, name: String, text: String| {
        let version = ("com.docker.compose.version".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
        Document {
            media_type: media_type.to_owned(),
            annotations: [(key.to_owned(), name), version].into(),
            data: STANDARD.encode(text),
        }
    };
    let first = document(remote::COMPOSE_FILE, remote::FILE_NAME, "compose.yaml".to_owned(), made.text);
    let others = made.files.into_iter();
    let others = others.map(|(name, text)| document(remote::ENV_FILE, remote::ENV_NAME, name, text));
    std::iter::once(first).chain(others).collect()
}
