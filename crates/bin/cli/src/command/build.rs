//! `gantry build`: builds an image from a Dockerfile.
//!
//! ```text
//! flags ──► options, secret, agent, output ──► BuildBody ──► direct: POST /gantry/build ──► progress
//!     └───► source: directory, archive, URL ──────┘      └─► classic (Docker): POST /build
//! ```
//!
//! A local daemon reads the context directory in place. To keep startup fast, the command neither scans the
//! context nor negotiates an API version before sending the request.

mod agent;
mod cache;
mod classic;
mod direct;
mod export;
mod ignored_flags;
mod layers;
mod layout;
mod login;
mod options;
mod output;
mod pack;
mod progress;
mod secret;
mod source;
mod subrequest;
pub(super) mod unpack;

pub use progress::take_log;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::json::JsonPath;
use crate::table;
use crate::terminal::{interrupted, stdout_is_terminal};
use clap::Args;
use gantry_api::build::{BuildBody, BuiltImage};
use gantry_model::build::Report;
use output::Outputs;
use progress::{Mode, Progress};
use serde_json::{Value, json};
use source::Source;
use std::path::PathBuf;
use subrequest::Subrequest;

/// Arguments of `gantry build`.
#[derive(Debug, Args)]
// Wrapper scripts prepend defaults to the user's flags, so the last occurrence wins.
#[command(args_override_self = true)]
pub struct Arguments {
    /// Add a custom host-to-IP mapping
    #[arg(long, value_name = "HOST:IP")]
    add_host: Vec<String>,
    /// Allow extra privileged entitlement: network.host, security.insecure or device[=NAME]
    #[arg(long)]
    allow: Vec<String>,
    /// Attestation parameters: type=provenance[,mode=max] or type=sbom
    #[arg(long, value_name = "STATEMENT")]
    attest: Vec<String>,
    /// Set build-time variables (read from the environment if VALUE is omitted)
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// Additional build contexts for FROM and COPY --from: a directory, docker-image://IMAGE or URL
    #[arg(long, value_name = "NAME=PATH")]
    build_context: Vec<String>,
    /// Set method for evaluating build: build, check, outline or targets
    #[arg(long, value_name = "METHOD", default_value = "build")]
    call: String,
    /// External cache sources: IMAGE, type=registry,ref=NAME or type=local,src=DIR
    #[arg(long, value_name = "CACHE")]
    cache_from: Vec<String>,
    /// Cache export destinations: type=registry,ref=NAME, type=local,dest=DIR or type=inline
    #[arg(long, value_name = "CACHE")]
    cache_to: Vec<String>,
    /// Set the parent cgroup for the RUN instructions during build
    #[arg(long, value_name = "PATH")]
    cgroup_parent: Option<String>,
    /// Check the Dockerfile without building (shorthand for --call=check)
    #[arg(long)]
    check: bool,
    /// Name of the Dockerfile, or - for STDIN [default: PATH/Dockerfile]
    #[arg(short, long)]
    file: Option<String>,
    /// Write the image ID to a file
    #[arg(long, value_name = "FILE")]
    iidfile: Option<PathBuf>,
    /// Set metadata for an image
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Load the image into the daemon even if --output exports to files
    #[arg(long)]
    load: bool,
    /// Write build result metadata (digests and names) to a JSON file
    #[arg(long, value_name = "FILE")]
    metadata_file: Option<PathBuf>,
    /// Set the networking mode for the RUN instructions during build: default, host or none
    #[arg(long, default_value = "default")]
    network: String,
    /// Do not use cache when building the image
    #[arg(long)]
    no_cache: bool,
    /// Do not cache specified stages
    #[arg(long, value_name = "STAGE")]
    no_cache_filter: Vec<String>,
    /// Output destination: a directory, or type=image|registry|docker|oci|tar|local with dest=
    #[arg(short, long)]
    output: Vec<String>,
    /// Set target platform for build (e.g., linux/arm64)
    #[arg(long)]
    platform: Vec<String>,
    /// Set type of progress output: auto, plain, tty, quiet or rawjson [default: $BUILDKIT_PROGRESS, auto]
    #[arg(long, value_name = "TYPE")]
    progress: Option<String>,
    /// Add a provenance attestation: true, false, or mode=max to include build arguments and the Dockerfile
    #[arg(long, value_name = "DETAIL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    provenance: Option<String>,
    /// Always attempt to pull all referenced images
    #[arg(long)]
    pull: bool,
    /// Push the image after building
    #[arg(long)]
    push: bool,
    /// Suppress the build output and print image ID on success
    #[arg(short, long)]
    quiet: bool,
    /// Add a software bill of materials (SBOM) attestation
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    sbom: Option<String>,
    /// Secret to expose to RUN --mount=type=secret: id=ID[,src=FILE][,env=NAME]
    #[arg(long)]
    secret: Vec<String>,
    /// Shared memory size for build containers
    #[arg(long, value_name = "BYTES")]
    shm_size: Option<String>,
    /// SSH agent socket or keys to expose to RUN --mount=type=ssh: default, ID=SOCKET or ID=KEY[,KEY]
    #[arg(long)]
    ssh: Vec<String>,
    /// Image name and optionally a tag
    #[arg(short, long, value_name = "NAME[:TAG]")]
    tag: Vec<String>,
    /// Set the target build stage to build
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Ulimit options: name=soft[:hard]
    #[arg(long)]
    ulimit: Vec<String>,
    #[command(flatten)]
    ignored: ignored_flags::IgnoredFlags,
    /// Build context: a directory, a URL, or - to read an archive or Dockerfile from STDIN
    #[arg(value_name = "PATH | URL | -")]
    context: String,
}

/// The result of a build.
pub enum BuildOutcome {
    /// The image that was built.
    Image(BuiltImage),
    /// The result of analyzing the Dockerfile without building, as with `--call=check`.
    Report(Report),
}

/// Output destinations and progress mode of a build.
struct OutputOptions {
    outputs: Outputs,
    /// If the user passed `--call` or `--check`, the Dockerfile analysis to run instead of a build.
    question: Option<Subrequest>,
    mode: Mode,
}

/// Returns the value of an environment variable.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

/// Builds an image.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let wanted = OutputOptions::from_arguments(&arguments)?;
    for warning in arguments.ignored.warnings()? {
        eprintln!("WARNING: {warning}");
    }
    if let Some(path) = &arguments.iidfile {
        // Do not leave a stale image ID behind if this build fails.
        let _ = std::fs::remove_file(path);
    }
    let source = Source::find(&arguments.context, arguments.file.as_deref(), &mut std::io::stdin())?;
    let agents = agent::Agents::parse(&arguments.ssh, &variable)?;
    let order = BuildBody {
        agents: agents.sockets.clone(),
        ..arguments.build_request(&source, &wanted, context).await?
    };
    let known = if wanted.outputs.is_kept { Vec::new() } else { export::known(context).await? };
    // Closing the connection cancels the build.
    let built = tokio::select! {
        built = build(order, source, &arguments, wanted.mode, context) => built?,
        error = interrupted() => return Err(error),
    };
    match (built, &wanted.question) {
        (BuildOutcome::Image(image), _) => {
            wanted.deliver(&image, &known, context).await?;
            arguments.report_image(&image, &wanted)
        }
        (BuildOutcome::Report(report), Some(question)) => question.answer(&report),
        (BuildOutcome::Report(report), None) => Err(Error::Stream(format!(
            "expected the build to produce an image, but the daemon returned this report instead: {}",
            report.text
        ))),
    }
}

/// Sends the build request and waits for the result.
async fn build(
    mut order: BuildBody,
    source: Source,
    arguments: &Arguments,
    mode: Mode,
    context: &Context,
) -> Result<BuildOutcome> {
    let mut dirs = direct::Dirs::default();
    dirs.add_named(&arguments.build_context, &mut order)?;
    cache::add(&arguments.cache_from, &arguments.cache_to, &mut dirs, &mut order)?;
    dirs.add_source(&source, context.client.is_local(), &mut order)?;
    let Some(built) = direct::build(&order, (&source, &dirs), &mut Progress::new(mode)?, context).await?
    else {
        return classic::build(&order, source, mode, context).await;
    };
    if let BuildOutcome::Image(image) = &built {
        cache::finish(&order.cache_to, &image.caches)?;
    }
    Ok(built)
}

impl OutputOptions {
    fn from_arguments(arguments: &Arguments) -> Result<OutputOptions> {
        let outputs = Outputs::parse(&arguments.output, &arguments.tag, arguments.push, arguments.load)?;
        if outputs.has_stdout() && stdout_is_terminal() {
            let advice = "specify a file with dest= or redirect the output";
            return Err(Error::invalid(format!("refusing to write an archive to a terminal: {advice}")));
        }
        let is_split = outputs.files.iter().any(|output| !output.form.is_image());
        if is_split && options::platforms(&arguments.platform, &variable)?.len() > 1 {
            return Err(Error::invalid(
                "local and tar outputs support only one platform. Build each platform separately, or use \
                 `docker buildx build`",
            ));
        }
        let is_asked =
            !arguments.attest.is_empty() || arguments.provenance.is_some() || arguments.sbom.is_some();
        let has_image = outputs.is_kept || outputs.files.iter().any(|output| output.form.is_image());
        if is_asked && !has_image {
            eprintln!("WARNING: --provenance and --sbom have no effect on a build that produces no image");
        }
        let question = Subrequest::parse(if arguments.check { "check" } else { &arguments.call })?;
        Ok(OutputOptions { outputs, question, mode: arguments.mode()? })
    }

    /// Exports the image to each `--output` destination that is a file or directory.
    ///
    /// `known` lists the IDs of the images that existed before the build. Cleanup after the export does not
    /// remove these images.
    async fn deliver(&self, image: &BuiltImage, known: &[String], context: &Context) -> Result<()> {
        let all = async {
            for output in &self.outputs.files {
                export::export(image, output, context).await?;
            }
            Ok(())
        };
        let delivered = tokio::select! {
            delivered = all => delivered,
            error = interrupted() => Err(error),
        };
        if !self.outputs.is_kept {
            let all = async {
                for id in image.others.iter().chain([&image.id]) {
                    export::forget(id, known, context).await;
                }
            };
            tokio::select! {
                () = all => {}
                _ = interrupted() => {}
            }
        }
        delivered
    }
}

impl Arguments {
    fn mode(&self) -> Result<Mode> {
        let usual = || std::env::var("BUILDKIT_PROGRESS").unwrap_or_default();
        let mode = Mode::parse(&self.progress.clone().unwrap_or_else(usual))?;
        Ok(if self.quiet { Mode::Quiet } else { mode })
    }

    /// Assembles the build request, except for the context and the Dockerfile.
    async fn build_request(
        &self,
        source: &Source,
        wanted: &OutputOptions,
        context: &Context,
    ) -> Result<BuildBody> {
        let config = context.config()?;
        let proxies = config.proxies(&context.client.host().to_string());
        let mut options = options::options(self, &variable, proxies)?;
        if let Some(hosts) = options.get_mut("add-hosts").filter(|hosts| hosts.contains(options::GATEWAY)) {
            *hosts = hosts.replace(options::GATEWAY, &gateway(context).await?);
        }
        if let Some(question) = &wanted.question {
            options.insert("requestid".to_owned(), question.id.to_owned());
        }
        if wanted.outputs.rewrites_times {
            options.insert("rewrite-timestamp".to_owned(), "true".to_owned());
        }
        let mut entitlements = self.allow.clone();
        if self.network == "host" {
            entitlements.push("network.host".to_owned());
        }
        let text = if let Source::Dir { recipe, .. } | Source::RemoteFiles { recipe, .. } = source {
            recipe.text.as_str()
        } else {
            ""
        };
        let texts = self.build_arg.iter().chain(&self.build_context).chain(&self.tag).chain(&self.output);
        let texts = texts.chain(&self.cache_from).chain(&self.cache_to);
        let mentioned: Vec<&str> = texts.map(String::as_str).chain([text]).collect();
        Ok(BuildBody {
            options,
            secrets: self.secret.iter().map(|text| secret::secret(text, &variable)).collect::<Result<_>>()?,
            logins: login::logins(&config, &mentioned),
            entitlements,
            names: wanted.outputs.names.clone(),
            push: wanted.outputs.pushed == wanted.outputs.names,
            push_only: wanted.outputs.pushed.clone(),
            ..BuildBody::default()
        })
    }

    /// Reports the image ID as requested by `--iidfile`, `--metadata-file` and `--quiet`.
    fn report_image(&self, image: &BuiltImage, wanted: &OutputOptions) -> Result<()> {
        let id = image.id.as_str();
        if let Some(path) = &self.iidfile {
            std::fs::write(path, id)
                .map_err(Error::io(format!("write the image ID to {}", path.display())))?;
        }
        if let Some(path) = &self.metadata_file {
            let metadata = json!({
                "containerimage.config.digest": id,
                "containerimage.digest": image.pushed.as_deref().unwrap_or(id),
                "image.name": wanted.outputs.all_names().join(","),
            });
            let written = std::fs::write(path, format!("{metadata:#}\n"));
            written.map_err(Error::io(format!("write metadata to {}", path.display())))?;
        }
        if self.quiet && wanted.outputs.is_kept && !wanted.outputs.has_stdout() {
            table::line(id);
        }
        Ok(())
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    type Line = crate::command::Line<Arguments>;

    /// Parses `words` as build flags, with `.` as the context.
    pub fn arguments(words: &[&str]) -> Arguments {
        let line = ["build"].iter().chain(words).chain(&["."]);
        Line::try_parse_from(line).unwrap_or_else(|error| panic!("{error}")).arguments
    }
}
