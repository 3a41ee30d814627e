//! Builds the image that a service's `build` section describes.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::event::{Operation, Status};
use gantry_api::build::SecretValue;
use gantry_client::build::{self, BuildOutcome, Options, Source, secret};
use gantry_compose::Project;
use gantry_compose::model::{Build, FileMount};
use gantry_model::container::Ulimit;
use std::path::Path;

/// Builds the image of the service `key`. `edit` can override the options from the Compose file, and `log`
/// gets the output.
pub async fn run(
    project: &Project,
    key: &str,
    edit: impl FnOnce(&mut Options),
    log: &mut String,
    context: &Context,
) -> Result<BuildOutcome> {
    let Some((service, section)) = project.services.get(key).and_then(|it| Some((it, it.build.as_ref()?)))
    else {
        return Err(Error::invalid(format!("services.{key}: no build section")));
    };
    let (name, mut options) = (super::name(project, key), options(project, section));
    options.names.insert(0, name.clone());
    options.secrets =
        section.secrets.iter().map(|mount| read_secret(project, key, mount)).collect::<Result<_>>()?;
    options.platform.extend(non_empty(&service.platform).filter(|_| section.platforms.is_empty()));
    options.memory = context.build_memory;
    edit(&mut options);
    if options.no_cache {
        options.no_cache_filter.clear();
    }
    Operation::Build.report(Status::Working, "Image", &name, context);
    let built = build::run(&source(section)?, &options, log, context).await?;
    Operation::Build.report(Status::Done, "Image", &name, context);
    Ok(built)
}

fn source(Build { context, dockerfile, dockerfile_inline, .. }: &Build) -> Result<Source> {
    let is_remote = context.contains("://") || context.starts_with("git@");
    let file = match dockerfile.as_str() {
        _ if !dockerfile_inline.is_empty() => Some("-".to_owned()),
        path if path.is_empty() || is_remote || path.starts_with('/') => non_empty(path),
        path => Some(format!("{}/{path}", context.trim_end_matches('/'))),
    };
    Source::find(context, file.as_deref(), &mut dockerfile_inline.as_bytes())
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}

fn options(project: &Project, build: &Build) -> Options {
    let pair = |name: &String, value: Option<&str>| {
        value.map_or_else(|| name.clone(), |value| format!("{name}={value}"))
    };
    let context = |(name, value): (&String, &String)| match value.strip_prefix("service:") {
        Some(other) => format!("{name}=docker-image://{}", super::name(project, other)),
        None => format!("{name}={value}"),
    };
    let team =
        gantry_compose::application::team(project).map(|it| (gantry_model::team::TEAM_LABEL.to_owned(), it));
    // Grants on an application select this label.
    let application = (gantry_model::service::LABEL_STACK.to_owned(), project.name.clone());
    let hosts =
        build.extra_hosts.0.iter().flat_map(|(name, all)| all.iter().map(move |it| format!("{name}={it}")));
    let ulimits =
        build.ulimits.iter().map(|(name, it)| Ulimit { name: name.clone(), soft: it.soft, hard: it.hard });
    Options {
        names: build.tags.clone(),
        add_host: hosts.collect(),
        allow: build
            .entitlements
            .iter()
            .cloned()
            .chain(build.privileged.then(|| "security.insecure".to_owned()))
            .collect(),
        build_arg: build.args.iter().map(|(name, value)| pair(name, value.as_deref())).collect(),
        build_context: build.additional_contexts.iter().map(context).collect(),
        cache_from: build.cache_from.clone(),
        cache_to: build.cache_to.clone(),
        labels: build.labels.clone().into_iter().chain(team).chain([application]).collect(),
        network: build.network.clone(),
        no_cache: build.no_cache,
        no_cache_filter: build.no_cache_filter.clone(),
        platform: build.platforms.clone(),
        provenance: non_empty(&build.provenance),
        pull: build.pull,
        sbom: non_empty(&build.sbom),
        shm_size: u64::try_from(build.shm_size.0).ok().filter(|size| *size > 0),
        ssh: build.ssh.0.iter().map(|(id, path)| pair(id, path.as_deref())).collect(),
        target: non_empty(&build.target),
        ulimits: ulimits.collect(),
        ..Options::default()
    }
}

fn read_secret(project: &Project, key: &str, mount: &FileMount) -> Result<(String, SecretValue)> {
    let id = if mount.target.is_empty() { &mount.source } else { &mount.target };
    let value = match project.secrets.get(&mount.source) {
        Some(it) if !it.file.is_empty() => secret::from_file(id, Path::new(&it.file))?,
        // The project's variables include those from `.env` and from a Git repository's settings.
        Some(it) if !it.environment.is_empty() => {
            secret::from_text(project.variables.get(&it.environment).map_or("", String::as_str))
        }
        _ => {
            let reason = "build secrets must come from a file or an environment variable";
            return Err(Error::invalid(format!("services.{key}.build.secrets: {}: {reason}", mount.source)));
        }
    };
    Ok((id.clone(), value))
}
