//! Builds an image from a Dockerfile, through `POST /gantry/build`.
//!
//! A local daemon reads the context directory in place. To keep startup fast, the client neither scans the
//! context nor negotiates an API version before sending the request.

mod agent;
mod cache;
mod direct;
pub mod layout;
mod login;
mod options;
mod pack;
mod progress;
pub mod secret;
mod source;

pub use options::{Options, frontend, platforms};
pub use source::{LocalDockerfile, Source};

use crate::client::{Call, image_path};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use gantry_api::build::{BuildBody, BuiltImage};
use gantry_model::build::Report;
use progress::Progress;
use serde_json::Value;

/// The result of a build.
pub enum BuildOutcome {
    /// The image that was built.
    Image(BuiltImage),
    /// The result of analyzing the Dockerfile without building, as with `--call=check`.
    Report(Report),
}

/// Returns the value of an environment variable.
pub fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Builds an image, and appends the plain output to `log`, of which only the end is kept. Fails with
/// [`Error::Build`] if the Dockerfile is invalid or a step fails.
pub async fn run(
    source: &Source,
    options: &Options,
    log: &mut String,
    context: &Context,
) -> Result<BuildOutcome> {
    let agents = agent::Agents::parse(&options.ssh, &variable)?;
    let mut body = BuildBody { agents: agents.sockets.clone(), ..request(source, options, context).await? };
    let (mut dirs, mut progress) = (direct::Dirs::default(), Progress::new(log, context));
    dirs.add_named(&options.build_context, &mut body)?;
    cache::add(&options.cache_from, &options.cache_to, &mut dirs, &mut body, context)?;
    dirs.add_source(source, context.client.is_local(), &mut body)?;
    // Closing the connection cancels the build.
    let built = tokio::select! {
        built = direct::build(&body, (source, &dirs), &mut progress, context) => built?,
        error = context.frontend.interrupted() => return Err(error),
    };
    if let BuildOutcome::Image(image) = &built {
        cache::finish(&body.cache_to, &image.caches)?;
    }
    Ok(built)
}

/// Assembles the build request, except for the context and the Dockerfile.
async fn request(source: &Source, given: &Options, context: &Context) -> Result<BuildBody> {
    let config = context.config()?;
    let mut options = frontend(given, &variable, config.proxies(&context.client.host().to_string()))?;
    if let Some(hosts) = options.get_mut("add-hosts").filter(|hosts| hosts.contains(options::GATEWAY)) {
        *hosts = hosts.replace(options::GATEWAY, &gateway(context).await?);
    }
    let text = match source {
        Source::Dir { recipe, .. } | Source::RemoteFiles { recipe, .. } => recipe.text.as_str(),
        Source::Archive { .. } | Source::Remote { .. } => "",
    };
    let texts = [&given.build_arg, &given.build_context, &given.names, &given.cache_from, &given.cache_to];
    let mentioned: Vec<&str> = texts.into_iter().flatten().map(String::as_str).chain([text]).collect();
    let host_network = (given.network == "host").then(|| "network.host".to_owned());
    Ok(BuildBody {
        options,
        secrets: given.secrets.clone(),
        logins: login::logins(&config, &mentioned, |warning| context.warn(warning)),
        entitlements: given.allow.iter().cloned().chain(host_network).collect(),
        names: given.names.clone(),
        push: given.pushed.clone(),
        ..BuildBody::default()
    })
}

/// Returns the gateway address of the default bridge network, which `host-gateway` resolves to.
async fn gateway(context: &Context) -> Result<String> {
    let network: Value = context.client.get("/networks/bridge").await?;
    let configured = network.list("IPAM.Config").iter().map(|config| config.text("Gateway"));
    let found = configured.map(str::to_owned).find(|gateway| !gateway.is_empty());
    found.ok_or_else(|| {
        Error::invalid("--add-host: cannot resolve host-gateway because the default network has no gateway")
    })
}

/// Returns the IDs of the images that the daemon has before the build. Pass the result to [`forget`], so that
/// those images are not removed after the export.
pub async fn known(context: &Context) -> Result<Vec<String>> {
    let images: Value = context.client.get("/images/json").await?;
    Ok(images.list("").iter().map(|image| image.text("Id").to_owned()).collect())
}

/// Removes the images of a build whose result is not wanted in the image store. An image is kept if it
/// existed before the build, has a tag or is in use.
pub async fn forget(built: &BuiltImage, known: &[String], context: &Context) {
    for id in built.others.iter().chain([&built.id]).filter(|id| !known.contains(id)) {
        let path = format!("/images/{}", image_path(id));
        let removed = async {
            let is_tagged =
                !context.client.get::<Value>(format!("{path}/json")).await?.list("RepoTags").is_empty();
            if is_tagged { Ok(()) } else { context.client.execute(Call::delete(&path)).await }
        };
        match removed.await {
            Err(Error::Daemon { status: 404 | 409, .. }) | Ok(()) => {}
            Err(error) => {
                context.warn(format!("failed to remove temporary image {id}: {}", error.sentence()))
            }
        }
    }
}
