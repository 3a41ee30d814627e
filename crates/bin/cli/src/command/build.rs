//! `gantry build`
//!
//! ```text
//! flags ──► options, secret, agent, output ──► BuildOrder ──► direct: POST /gantry/build ──► progress ──► deliver
//!     └───► source: folder, archive, URL ─────────┘       └─► classic, for Docker: POST /build ─┘
//! ```
//!
//! On the daemon's own machine the daemon reads the folder where it is. So the command does nothing before its request that
//! is not necessary: no look at the files, no question about versions.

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
mod unpack;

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

/// Arguments.
#[derive(Debug, Args)]
// Wrappers add defaults in front of what their user says, and the last word counts.
#[command(args_override_self = true)]
pub struct Arguments {
    /// Give a name an address in /etc/hosts of each step
    #[arg(long, value_name = "HOST:IP")]
    add_host: Vec<String>,
    /// Let steps have a privilege: network.host, security.insecure or device[=NAME]
    #[arg(long)]
    allow: Vec<String>,
    /// State something about the image: type=provenance[,mode=max] or type=sbom
    #[arg(long, value_name = "STATEMENT")]
    attest: Vec<String>,
    /// Set an ARG of the Dockerfile. Without a value it comes from the environment
    #[arg(long, value_name = "NAME[=VALUE]")]
    build_arg: Vec<String>,
    /// Another folder, docker-image://IMAGE or URL, for FROM and COPY --from
    #[arg(long, value_name = "NAME=PATH")]
    build_context: Vec<String>,
    /// Build, or ask about the Dockerfile: check, outline or targets
    #[arg(long, value_name = "METHOD", default_value = "build")]
    call: String,
    /// Take results of steps from an image or cache elsewhere: IMAGE, type=registry,ref=NAME or type=local,src=DIR
    #[arg(long, value_name = "CACHE")]
    cache_from: Vec<String>,
    /// Leave results of steps for other builds: type=registry,ref=NAME, type=local,dest=DIR or type=inline
    #[arg(long, value_name = "CACHE")]
    cache_to: Vec<String>,
    /// Control group above those of the steps
    #[arg(long, value_name = "PATH")]
    cgroup_parent: Option<String>,
    /// Look for weak points in the Dockerfile and build nothing, as --call=check
    #[arg(long)]
    check: bool,
    /// The Dockerfile, or - for STDIN [default: PATH/Dockerfile]
    #[arg(short, long)]
    file: Option<String>,
    /// Write the image's ID to a file
    #[arg(long, value_name = "FILE")]
    iidfile: Option<PathBuf>,
    /// Give the image a label
    #[arg(long, value_name = "NAME=VALUE")]
    label: Vec<String>,
    /// Keep the image at the daemon also if --output names files
    #[arg(long)]
    load: bool,
    /// Write the image's digests and names to a file, as JSON
    #[arg(long, value_name = "FILE")]
    metadata_file: Option<PathBuf>,
    /// Network of the steps: default, host or none
    #[arg(long, default_value = "default")]
    network: String,
    /// Run all steps again
    #[arg(long)]
    no_cache: bool,
    /// Run the steps of a stage again
    #[arg(long, value_name = "STAGE")]
    no_cache_filter: Vec<String>,
    /// What becomes of the image: a folder for its files, or type=image|registry|docker|oci|tar|local with dest=
    #[arg(short, long)]
    output: Vec<String>,
    /// Build for a platform such as linux/arm64
    #[arg(long)]
    platform: Vec<String>,
    /// How to show the steps: auto, plain, tty, quiet or rawjson [default: $BUILDKIT_PROGRESS, auto]
    #[arg(long, value_name = "TYPE")]
    progress: Option<String>,
    /// State how the image was made: true, false, or mode=max with the arguments and the Dockerfile
    #[arg(long, value_name = "DETAIL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    provenance: Option<String>,
    /// Ask registries for newer base images
    #[arg(long)]
    pull: bool,
    /// Push the image to the registries of its names
    #[arg(long)]
    push: bool,
    /// Show nothing but the image's ID, or why there is none
    #[arg(short, long)]
    quiet: bool,
    /// State which packages are in the image
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    sbom: Option<String>,
    /// A file or variable for RUN --mount=type=secret: id=ID[,src=FILE][,env=NAME]
    #[arg(long)]
    secret: Vec<String>,
    /// Size of /dev/shm in steps
    #[arg(long, value_name = "BYTES")]
    shm_size: Option<String>,
    /// An SSH agent or keys for RUN --mount=type=ssh: default, ID=SOCKET or ID=KEY[,KEY]
    #[arg(long)]
    ssh: Vec<String>,
    /// Name the image
    #[arg(short, long, value_name = "NAME[:TAG]")]
    tag: Vec<String>,
    /// Build this stage, not the last one
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Limit of each process in steps: name=soft[:hard]
    #[arg(long)]
    ulimit: Vec<String>,
    #[command(flatten)]
    ignored: ignored_flags::IgnoredFlags,
    /// Folder or URL with the files, or - for an archive or a Dockerfile on STDIN
    #[arg(value_name = "PATH | URL | -")]
    context: String,
}

/// The result of a build.
pub enum BuildOutcome {
    /// An image.
    Image(BuiltImage),
    /// The answer to a question.
    Report(Report),
}

/// What becomes of the result.
struct OutputOptions {
    outputs: Outputs,
    /// A question in place of a build.
    question: Option<Subrequest>,
    mode: Mode,
}

/// A variable of the environment.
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
        // The file must not name an older image if this build fails.
        let _ = std::fs::remove_file(path);
    }
    let source = Source::find(&arguments.context, arguments.file.as_deref(), &mut std::io::stdin())?;
    let agents = agent::Agents::parse(&arguments.ssh, &variable)?;
    let order = BuildBody {
        agents: agents.sockets.clone(),
        ..arguments.build_request(&source, &wanted, context).await?
    };
    let known = if wanted.outputs.is_kept { Vec::new() } else { export::known(context).await? };
    // The end of the connection stops the build.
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
        (BuildOutcome::Report(report), None) => {
            Err(Error::Stream(format!("nobody has asked for this: {}", report.text)))
        }
    }
}

/// Sends the order and waits for the result.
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
            let advice = "name a file with dest=, or redirect the output";
            return Err(Error::invalid(format!("an archive does not go to a terminal: {advice}")));
        }
        let is_split = outputs.files.iter().any(|output| !output.form.is_image());
        if is_split && options::platforms(&arguments.platform, &variable)?.len() > 1 {
            return Err(Error::invalid(
                "the outputs local and tar take one platform here: build each by itself, or use docker buildx build",
            ));
        }
        let is_asked =
            !arguments.attest.is_empty() || arguments.provenance.is_some() || arguments.sbom.is_some();
        let has_image = outputs.is_kept || outputs.files.iter().any(|output| output.form.is_image());
        if is_asked && !has_image {
            eprintln!("WARNING: --provenance and --sbom have no effect on a build that gives no image");
        }
        let question = Subrequest::parse(if arguments.check { "check" } else { &arguments.call })?;
        Ok(OutputOptions { outputs, question, mode: arguments.mode()? })
    }

    /// Writes the files that are made of the image. `known` are the images from before the build.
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

    /// What the daemon has to know beside the files.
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

    /// Tells the image's id, in all the ways that were asked for.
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

/// The host's address in the default network, which containers know as `host-gateway`.
async fn gateway(context: &Context) -> Result<String> {
    let network: Value = context.client.get("/networks/bridge").await?;
    let configured = network.list("IPAM.Config").iter().map(|config| config.text("Gateway"));
    let found = configured.map(str::to_owned).find(|gateway| !gateway.is_empty());
    found.ok_or_else(|| {
        Error::invalid("--add-host: the default network has no gateway, so host-gateway has no address")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    type Line = crate::command::Line<Arguments>;

    /// The arguments that these words give, with the context `.`.
    pub fn arguments(words: &[&str]) -> Arguments {
        let line = ["build"].iter().chain(words).chain(&["."]);
        Line::try_parse_from(line).unwrap_or_else(|error| panic!("{error}")).arguments
    }
}
