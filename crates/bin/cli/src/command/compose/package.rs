//! `gantry compose export` and `install`: package an application's Compose files, referenced files and images
//! for offline installation.
//!
//! A package is a `docker save` archive with extra entries under `application/` at the start, so
//! `docker load` can also read it. Secrets and `.env` are excluded and must be supplied at install time.

use super::images::ImageOptions;
use super::local_host::LocalHost;
use super::{Files, images, single_container, up};
use crate::client::frames;
use crate::command::image::{load, with_tag};
use crate::context::Context;
use crate::error::{Error, Result};
use crate::output_file::write_out;
use crate::table;
use crate::terminal::interrupted;
use clap::Args;
use gantry_compose::model::MountKind;
use gantry_compose::{Host, Project, ReadError, Variables};
use gantry_deploy::up::Options;
use gantry_endpoints::docker::SaveImages;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Cursor, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};
use tempfile::TempDir;
use tokio::io::AsyncReadExt;

/// Archive directory that holds the application's files.
const DIR: &str = "application";
/// Name of the file under [`DIR`] that stores the application name.
const NAME: &str = ".gantry-name";

/// Arguments of `export`.
#[derive(Debug, Args)]
pub struct Export {
    /// Write to a file [default: NAME.tar]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Only print errors
    #[arg(short, long)]
    quiet: bool,
    /// Index of the container if the service has multiple replicas [default: the first]
    #[arg(long, requires = "service")]
    index: Option<usize>,
    /// Export the filesystem of this service's container instead of the application
    service: Option<String>,
}

/// Arguments of `install`.
#[derive(Debug, Args)]
pub struct Install {
    /// Set a Compose variable and save it in .env
    #[arg(short, long, value_name = "NAME=VALUE")]
    set: Vec<String>,
    /// Only unpack the files and load the images
    #[arg(long)]
    no_up: bool,
    /// Only print errors
    #[arg(short, long)]
    quiet: bool,
    /// Archive created by `export`
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Destination directory [default: the application name]
    #[arg(value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// A [`Host`] that records the paths read while loading a project.
#[derive(Default)]
struct Recorder(RefCell<BTreeSet<String>>);

impl Host for Recorder {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        let read = LocalHost::default().read(path)?;
        self.0.borrow_mut().insert(path.to_owned());
        Ok(read)
    }

    fn variables(&self) -> Variables {
        LocalHost::default().variables()
    }
}

/// Exports the application as a single archive.
pub async fn export(arguments: Export, files: Files, context: &Context) -> Result<()> {
    if let Some(service) = &arguments.service {
        return single_container::export(service, arguments.index, arguments.output, files, context).await;
    }
    let (context, recorder) = (&context.quiet(arguments.quiet), Recorder::default());
    let project = gantry_compose::load(&files.request(Vec::new())?, &recorder)?.project;
    let options = ImageOptions { needs_tags: true, ..ImageOptions::default() };
    images::find(&project, &options, &mut String::new(), context).await?;
    let mounted = images::find_mounted(&project, &options, context).await?.into_keys();
    let output = arguments.output.unwrap_or_else(|| PathBuf::from(format!("{}.tar", project.name)));
    let mut packed = Vec::new();
    pack(&project, &recorder.0.into_inner(), &mut packed)?;
    let names: BTreeSet<String> =
        project.services.keys().map(|key| images::name(&project, key)).chain(mounted).collect();
    // Without a tag, `save` would include every tag, even those of earlier releases.
    let request =
        SaveImages { names: names.iter().map(|name| with_tag(name)).collect(), ..Default::default() };
    let answer = context.client.send(request).await?;
    let images = frames::reader(answer);
    tokio::select! {
        written = write_out(AsyncReadExt::chain(Cursor::new(packed), images), Some(&output)) => written?,
        error = interrupted() => return Err(error),
    }
    if !arguments.quiet {
        table::line(&output.display().to_string());
    }
    Ok(())
}

/// Writes the application's files as a tar archive without the end-of-archive marker.
fn pack(project: &Project, read: &BTreeSet<String>, to: &mut Vec<u8>) -> Result<()> {
    let dir = Path::new(&project.dir);
    let mut archive = tar::Builder::new(&mut *to);
    archive.mode(tar::HeaderMode::Deterministic);
    let name = project.name.as_bytes();
    let mut header = tar::Header::new_gnu();
    header.set_size(name.len() as u64);
    header.set_mode(0o644);
    archive
        .append_data(&mut header, format!("{DIR}/{NAME}"), name)
        .map_err(Error::io("pack the application"))?;
    let configs = project.configs.values().map(|config| config.file.clone()).filter(|file| !file.is_empty());
    let mounts = project.services.values().flat_map(|service| &service.volumes);
    let mounts = mounts.filter(|mount| mount.kind == MountKind::Bind).map(|mount| mount.source.clone());
    let secrets = project.secrets.values().map(|secret| PathBuf::from(&secret.file));
    let hidden: Vec<PathBuf> = secrets.chain([dir.join(".env")]).flat_map(std::fs::canonicalize).collect();
    let all: BTreeSet<String> = read.iter().cloned().chain(configs).chain(mounts).collect();
    for path in &all {
        let Ok(inside) = Path::new(path).strip_prefix(dir) else {
            message!("WARNING: skipping {path} because the path is outside the application directory");
            continue;
        };
        let added = add(&mut archive, Path::new(path), &Path::new(DIR).join(inside), &hidden);
        added.map_err(Error::io(format!("pack {path}")))?;
    }
    archive.finish().map_err(Error::io("pack the application"))?;
    drop(archive);
    // Strip the end-of-archive marker (two empty blocks) so that the images can be appended.
    to.truncate(to.len().saturating_sub(1024));
    Ok(())
}

/// Adds a file or directory to the archive recursively. Files at or below the paths in `hidden` are skipped.
/// A symlink that leads to such a file is skipped too.
fn add(
    archive: &mut tar::Builder<impl Write>,
    source: &Path,
    place: &Path,
    hidden: &[PathBuf],
) -> io::Result<()> {
    // A missing directory is created at mount time.
    let Ok(real) = source.canonicalize() else { return Ok(()) };
    if hidden.iter().any(|hidden| real.starts_with(hidden)) || !(real.is_file() || real.is_dir()) {
        return Ok(());
    }
    archive.append_path_with_name(source, place)?;
    // Following a symlink to an ancestor would recurse forever.
    let leads_up = source
        .parent()
        .and_then(|above| above.canonicalize().ok())
        .is_some_and(|above| above.starts_with(&real));
    if real.is_dir() && !leads_up {
        let names = source.read_dir()?.map(|entry| Ok(entry?.file_name()));
        for name in names.collect::<io::Result<BTreeSet<_>>>()? {
            add(archive, &source.join(&name), &place.join(&name), hidden)?;
        }
    }
    Ok(())
}

/// Unpacks and deploys an exported application.
pub async fn install(arguments: Install, context: &Context) -> Result<()> {
    let path = &arguments.file;
    let open = || std::fs::File::open(path).map_err(Error::io(format!("open {}", path.display())));
    let unpacked = unpack(open()?, arguments.dir.as_deref(), path)?;
    let StagedPackage { name, partial, .. } = &unpacked;
    remember(partial.path(), name, &arguments.set)?;
    // Report missing variables before installing anything.
    let read = Files::of_dir(partial.path(), name.clone()).load(Vec::new(), context).await;
    let project = read.map_err(|error| match error {
        Error::Compose(_) => {
            Error::Stream(format!("{}\nSet variables with --set NAME=VALUE", error.sentence()))
        }
        error => error,
    })?;
    let missing = unpacked.missing_secrets(&project);
    let images =
        load::Arguments { input: Some(path.to_owned()), platform: Vec::new(), quiet: arguments.quiet };
    tokio::select! {
        loaded = load::run(images, context) => loaded?,
        error = interrupted() => return Err(error),
    }
    let (name, dir) = unpacked.keep()?;
    let advice = (!missing.is_empty()).then(|| {
        let (dir, missing) = (dir.display(), missing.join("\n  "));
        format!("{name} is unpacked, but its secrets are missing. Create these secret files, including their parent directories:\n  {missing}\nThen run `gantry up` in {dir}.")
    });
    if arguments.no_up {
        advice.iter().filter(|_| !arguments.quiet).for_each(|advice| message!("{advice}"));
        table::line(&dir.display().to_string());
        return Ok(());
    }
    if let Some(advice) = advice {
        return Err(Error::Stream(advice));
    }
    let images =
        ImageOptions { no_build: true, pull: images::policy(Some("missing"))?, ..ImageOptions::default() };
    let project = Files::of_dir(&dir, name).load(Vec::new(), context).await?;
    up::deploy(project, Options { images, ..Options::default() }, &context.quiet(arguments.quiet)).await
}

/// An application unpacked into a staging directory next to its destination.
struct StagedPackage {
    name: String,
    dir: PathBuf,
    partial: TempDir,
}

impl StagedPackage {
    /// Lists the missing secret files as `PATH (secret KEY)`, where `PATH` is the file's expected location
    /// after installation.
    fn missing_secrets(&self, project: &Project) -> Vec<String> {
        let secrets =
            project.secrets.iter().filter(|(_, secret)| !secret.external && !secret.file.is_empty());
        let files = secrets.map(|(key, secret)| (key, Path::new(&secret.file)));
        let shown = |(key, file): (&String, &Path)| {
            let file = self.dir.join(file.strip_prefix(self.partial.path()).unwrap_or(file));
            format!("{} (secret {key})", file.display())
        };
        files.filter(|(_, file)| !file.exists()).map(shown).collect()
    }

    /// Renames the staging directory to the destination.
    fn keep(self) -> Result<(String, PathBuf)> {
        let partial = self.partial.keep();
        std::fs::rename(&partial, &self.dir).map_err(Error::io(format!("create {}", self.dir.display())))?;
        Ok((self.name, self.dir))
    }
}

/// Unpacks the application's files into a staging directory, rejecting paths that escape it.
fn unpack(file: impl Read, dir: Option<&Path>, shown: &Path) -> Result<StagedPackage> {
    let failed = || Error::io(format!("unpack {}", shown.display()));
    let mut archive = tar::Archive::new(file);
    let (mut name, mut target) = (String::new(), None);
    for entry in archive.entries().map_err(failed())? {
        let mut entry = entry.map_err(failed())?;
        let path = entry.path().map_err(failed())?.into_owned();
        let Ok(inside) = path.strip_prefix(DIR) else { break };
        if inside == Path::new(NAME) {
            entry.read_to_string(&mut name).map_err(failed())?;
            let is_name =
                !name.is_empty() && name.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b));
            if !is_name {
                return Err(Error::Stream(format!(
                    "{} does not contain a valid application name",
                    shown.display()
                )));
            }
            let place = std::path::absolute(dir.unwrap_or(Path::new(&name))).map_err(failed())?;
            if std::fs::read_dir(&place).is_ok_and(|mut entries| entries.next().is_some()) {
                let advice = "run `gantry up` in that directory, or specify another directory";
                return Err(Error::invalid(format!("{} is not empty: {advice}", place.display())));
            }
            let parent = place.parent().unwrap_or(Path::new("/"));
            std::fs::create_dir_all(parent).map_err(Error::io(format!("create {}", parent.display())))?;
            let permissions = std::fs::Permissions::from_mode(0o755);
            let partial = tempfile::Builder::new()
                .prefix(&format!(".{name}."))
                .permissions(permissions)
                .tempdir_in(parent)
                .map_err(Error::io(format!("create a directory in {}", parent.display())))?;
            target = Some((place, partial));
            continue;
        }
        let Some((_, partial)) = &target else { break };
        let place = partial.path();
        if inside.components().any(|part| !matches!(part, Component::Normal(_) | Component::CurDir)) {
            return Err(Error::Stream(format!(
                "{}: path {} escapes the destination directory",
                shown.display(),
                path.display()
            )));
        }
        // Skip links: they could escape the directory, and Compose files do not need them.
        if entry.header().entry_type().is_dir() {
            std::fs::create_dir_all(place.join(inside)).map_err(failed())?;
        } else if entry.header().entry_type().is_file() {
            let to = place.join(inside);
            std::fs::create_dir_all(to.parent().unwrap_or(place)).map_err(failed())?;
            entry.unpack(&to).map_err(Error::io(format!("write {}", to.display())))?;
        }
    }
    let nothing = || {
        Error::Stream(format!(
            "{} is not an application archive created by `gantry compose export`",
            shown.display()
        ))
    };
    let (dir, partial) = target.ok_or_else(nothing)?;
    Ok(StagedPackage { name, dir, partial })
}

/// Writes the application name and the `--set` values to `.env` for later `gantry up` runs.
fn remember(dir: &Path, application: &str, values: &[String]) -> Result<()> {
    let mut text = String::new();
    for value in values {
        let (name, value) = value
            .split_once('=')
            .ok_or_else(|| Error::invalid(format!("--set {value:?}: expected NAME=VALUE")))?;
        if name == "COMPOSE_PROJECT_NAME" {
            return Err(Error::invalid(format!(
                "--set {name}: cannot rename application {application}. This variable holds the \
                 application's name, so you cannot override the variable"
            )));
        }
        // Use double quotes, because a single-quoted value cannot end with a backslash.
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
        text.push_str(&format!("{name}=\"{value}\"\n"));
    }
    // Pin the project name: built images are named after it, and the directory name may differ.
    text.push_str(&format!("COMPOSE_PROJECT_NAME={application}\n"));
    let path = dir.join(".env");
    let mut options = std::fs::OpenOptions::new();
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.write(true).create(true).truncate(true).open(&path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(Error::io(format!("write {}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_below_the_directory_are_written() {
        let mut archive = tar::Builder::new(Vec::new());
        let mut add = |name: &str, text: &str| {
            let mut header = tar::Header::new_gnu();
            header.set_size(text.len() as u64);
            header.set_mode(0o644);
            // Write the name directly because `append_data` rejects such paths.
            header.as_mut_bytes()[..name.len()].copy_from_slice(name.as_bytes());
            header.set_cksum();
            archive.append(&header, text.as_bytes()).unwrap();
        };
        add("application/.gantry-name", "shop");
        add("application/compose.yaml", "services: {}");
        add("application/../../evil", "x");
        let bytes = archive.into_inner().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let refused = |target: &Path| match unpack(bytes.as_slice(), Some(target), Path::new("f")) {
            Err(error) => error.sentence(),
            Ok(_) => panic!("it was unpacked"),
        };
        let reason = refused(&dir.path().join("a"));
        assert!(reason.contains("escapes the destination directory"), "{reason}");
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left");
        std::fs::write(dir.path().join("b"), "").unwrap();
        assert!(refused(dir.path()).contains("is not empty"));
    }
}
