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

use crate::context::Context;
use crate::error::{Error, Result};
use gantry_api::build::{BuildBody, BuiltImage};
use gantry_endpoints::docker::{InspectImage, InspectNetwork, ListImages, RemoveImage};
use gantry_model::build::Report;
use progress::Progress;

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
    let network = context.client.call(InspectNetwork { id: "bridge".into(), verbose: false }).await?;
    let found = network.ipam.config.into_iter().map(|it| it.gateway).find(|gateway| !gateway.is_empty());
    found.ok_or_else(|| {
        Error::invalid("--add-host: cannot resolve host-gateway because the default network has no gateway")
    })
}

/// Returns the IDs of the images that the daemon has before the build. Pass the result to [`forget`], so that
/// those images are not removed after the export.
pub async fn known(context: &Context) -> Result<Vec<String>> {
    Ok(context.client.call(ListImages::default()).await?.into_iter().map(|image| image.id).collect())
}

/// Removes the images of a build whose result is not wanted in the image store. An image is kept if it
/// existed before the build, has a tag or is in use.
pub async fn forget(built: &BuiltImage, known: &[String], context: &Context) {
    for id in built.others.iter().chain([&built.id]).filter(|id| !known.contains(id)) {
        let removed = async {
            if context
                .client
                .call(InspectImage { name: id.clone(), indexes: false })
                .await?
                .repo_tags
                .is_empty()
            {
                context.client.call(RemoveImage { name: id.clone(), ..Default::default() }).await?;
            }
            Ok(())
        };
        match removed.await {
            Err(Error::Daemon { status: 404 | 409, .. }) | Ok(()) => {}
            Err(error) => {
                context.warn(format!("failed to remove temporary image {id}: {}", error.sentence()))
            }
        }
    }
}
