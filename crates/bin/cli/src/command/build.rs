//! `gantry build`: builds an image from a Dockerfile.

mod export;
mod ignored_flags;
mod output;
pub(super) mod subrequest;

use crate::console::{Console, build::Mode};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::syntax::{self, device};
use crate::table;
use crate::terminal::{interrupted, stdout_is_terminal};
use clap::Args;
use gantry_api::build::BuiltImage;
use gantry_client::build::{self, BuildOutcome, Options, Source, secret, variable};
use output::Outputs;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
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

/// Builds an image.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let outputs = arguments.outputs()?;
    let subrequest = Subrequest::parse(if arguments.check { "check" } else { &arguments.call })?;
    let frontend = Arc::new(Console::new(Mode::parse(arguments.progress.as_deref())?));
    let context = &Context { frontend, ..context.quiet(arguments.quiet) };
    arguments.ignored.warnings()?.iter().for_each(|warning| context.warn(warning));
    if let Some(path) = &arguments.iidfile {
        // Do not leave a stale image ID behind if this build fails.
        let _ = std::fs::remove_file(path);
    }
    let source = Source::find(&arguments.context, arguments.file.as_deref(), &mut std::io::stdin())?;
    let options = Options { subrequest: subrequest.as_ref().map(|it| it.id), ..arguments.options(&outputs)? };
    let known = if outputs.is_kept { Vec::new() } else { build::known(context).await? };
    let image = match (build::run(&source, &options, &mut String::new(), context).await?, subrequest) {
        (BuildOutcome::Image(image), _) => image,
        (BuildOutcome::Report(report), Some(subrequest)) => return subrequest.answer(&report),
        (BuildOutcome::Report(report), None) => {
            return Err(Error::Stream(format!(
                "expected an image, but the daemon sent a report: {}",
                report.text
            )));
        }
    };
    let exported = tokio::select! {
        exported = export::export(&image, &outputs.files, context) => exported,
        error = interrupted() => Err(error),
    };
    if !outputs.is_kept {
        tokio::select! {
            () = build::forget(&image, &known, context) => {}
            _ = interrupted() => {}
        }
    }
    exported?;
    arguments.report_image(&image, &outputs)
}

impl Arguments {
    fn outputs(&self) -> Result<Outputs> {
        let outputs = Outputs::parse(&self.output, &self.tag, self.push, self.load)?;
        if outputs.has_stdout() && stdout_is_terminal() {
            let advice = "specify a file with dest= or redirect the output";
            return Err(Error::invalid(format!("refusing to write an archive to a terminal: {advice}")));
        }
        let is_split = outputs.files.iter().any(|output| !output.form.is_image());
        if is_split && build::platforms(&self.platform, &variable)?.len() > 1 {
            return Err(Error::invalid(
                "local and tar outputs support only one platform. Build each platform separately, or use \
                 `docker buildx build`",
            ));
        }
        let is_asked = !self.attest.is_empty() || self.provenance.is_some() || self.sbom.is_some();
        let has_image = outputs.is_kept || outputs.files.iter().any(|output| output.form.is_image());
        if is_asked && !has_image {
            eprintln!("WARNING: --provenance and --sbom have no effect on a build that produces no image");
        }
        Ok(outputs)
    }

    fn options(&self, outputs: &Outputs) -> Result<Options> {
        Ok(Options {
            names: outputs.names.clone(),
            pushed: outputs.pushed.clone(),
            secrets: self.secret.iter().map(|text| secret::secret(text, &variable)).collect::<Result<_>>()?,
            subrequest: None,
            memory: None,
            rewrites_times: outputs.rewrites_times,
            add_host: self.add_host.clone(),
            allow: self.allow.clone(),
            attest: self.attest.clone(),
            build_arg: self.build_arg.clone(),
            build_context: self.build_context.clone(),
            cache_from: self.cache_from.clone(),
            cache_to: self.cache_to.clone(),
            cgroup_parent: self.cgroup_parent.clone(),
            network: self.network.clone(),
            no_cache_filter: self.no_cache_filter.clone(),
            platform: self.platform.clone(),
            provenance: self.provenance.clone(),
            sbom: self.sbom.clone(),
            ssh: self.ssh.clone(),
            target: self.target.clone(),
            labels: syntax::map(&self.label),
            no_cache: self.no_cache,
            pull: self.pull,
            shm_size: self.shm_size.as_deref().map(gantry_model::size::parse).transpose()?,
            ulimits: self.ulimit.iter().map(|text| device::ulimit(text)).collect::<Result<_>>()?,
        })
    }

    /// Reports the image ID as requested by `--iidfile`, `--metadata-file` and `--quiet`.
    fn report_image(&self, image: &BuiltImage, outputs: &Outputs) -> Result<()> {
        let id = image.id.as_str();
        if let Some(path) = &self.iidfile {
            std::fs::write(path, id)
                .map_err(Error::io(format!("write the image ID to {}", path.display())))?;
        }
        if let Some(path) = &self.metadata_file {
            let metadata = json!({
                "containerimage.config.digest": id,
                "containerimage.digest": image.pushed.as_deref().unwrap_or(id),
                "image.name": outputs.all_names().join(","),
            });
            let written = std::fs::write(path, format!("{metadata:#}\n"));
            written.map_err(Error::io(format!("write metadata to {}", path.display())))?;
        }
        if self.quiet && outputs.is_kept && !outputs.has_stdout() {
            table::line(id);
        }
        Ok(())
    }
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

    fn read(words: &[&str]) -> Result<String> {
        let environment = |name: &str| match name {
            "SOURCE_DATE_EPOCH" => Some("1".to_owned()),
            "FROM_OUTSIDE" => Some("yes".to_owned()),
            _ => None,
        };
        let proxies = std::collections::BTreeMap::from([("HTTP_PROXY".to_owned(), "p".to_owned())]);
        let options =
            build::frontend(&arguments(words).options(&Outputs::default())?, &environment, proxies)?;
        Ok(options.iter().map(|(name, value)| format!("{name}={value}\n")).collect())
    }

    #[test]
    fn flags_become_options_of_buildkit() {
        let usual = "attest:provenance=mode=min,inline-only=true\nbuild-arg:HTTP_PROXY=p\n\
            build-arg:SOURCE_DATE_EPOCH=1\nimage-resolve-mode=local\n";
        assert_eq!(read(&[]).unwrap(), usual);
        let words = "--build-arg A=1=2 --build-arg FROM_OUTSIDE --build-arg NOWHERE --build-arg HTTP_PROXY= --label l --label m=1 \
            --target t --pull --platform linux/x86_64,arm64 --add-host db:10.0.0.1 --add-host v6=[::1] --network none \
            --shm-size 1m --ulimit nofile=5 --cgroup-parent /c --no-cache-filter a --no-cache-filter b \
            --provenance=false --sbom=true";
        let expected = "\
add-hosts=db=10.0.0.1,v6=::1
attest:sbom=
build-arg:A=1=2
build-arg:FROM_OUTSIDE=yes
build-arg:HTTP_PROXY=
build-arg:SOURCE_DATE_EPOCH=1
cgroup-parent=/c
force-network-mode=none
image-resolve-mode=pull
label:l=
label:m=1
no-cache=a,b
platform=linux/amd64,linux/arm64
shm-size=1048576
target=t
ulimit=nofile=5:5
";
        assert_eq!(read(&words.split_whitespace().collect::<Vec<_>>()).unwrap(), expected);
    }

    #[test]
    fn impossible_flags_are_refused_by_name() {
        for (words, told) in [
            (&["--no-cache", "--no-cache-filter", "a"][..], "cannot be used together"),
            (&["--network", "mine"], "network \"mine\""),
            (&["--add-host", "x"], "--add-host \"x\""),
            (&["--shm-size", "x"], "invalid size"),
            (&["--platform", "a/b/c/d"], "a/b/c/d"),
        ] {
            let sentence = read(words).unwrap_err().sentence();
            assert!(sentence.contains(told), "{sentence}");
        }
    }
}
