//! Reads a Traefik configuration from its files, or from the Compose service that runs Traefik.

use super::traefik::{Options, Source};
use crate::command::compose::Files;
use crate::context::Context;
use crate::error::{Error, Result};
use gantry_compose::model::MountKind;
use gantry_compose::{Project, Service};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const EXTENSIONS: [&str; 3] = ["toml", "yaml", "yml"];

/// The local files and directories that Traefik's container mounts, by their path in the container.
#[derive(Default)]
struct Mounts(BTreeMap<PathBuf, PathBuf>);

/// Reads and merges `files`. `service` names the Traefik service of a Compose file.
pub async fn read(files: &[PathBuf], service: Option<&str>, context: &Context) -> Result<Source> {
    let (mut source, mut mounts) = (Source::default(), Mounts::default());
    for file in files {
        if read_text(file)?.lines().any(|line| line.starts_with("services:")) {
            let project = Files::from_path(file).load(Vec::new(), context).await?;
            let traefik = find_service(&project, service)?;
            mounts = Mounts::new(&project, traefik);
            read_service(&project, traefik, &mounts, &mut source)?;
        } else {
            merge(&mut source.options, parse(file)?)?;
        }
    }
    if files.len() > 1 {
        source.options.0.retain(|key, _| !key.starts_with("providers.file"));
    }
    inline_files(&mut source.options, &mounts)?;
    Ok(source)
}

fn read_text(file: &Path) -> Result<String> {
    std::fs::read_to_string(file).map_err(Error::io(format!("read {}", file.display())))
}

fn parse(file: &Path) -> Result<Options> {
    let text = read_text(file)?;
    let invalid = |reason: String| {
        Error::invalid(format!("invalid Traefik configuration {}: {reason}", file.display()))
    };
    let document: Value = if file.extension().is_some_and(|extension| extension == "toml") {
        toml::from_str(&text).map_err(|error| invalid(error.to_string()))?
    } else {
        // A header value such as `off` is a string.
        let options = serde_saphyr::options! { strict_booleans: true };
        serde_saphyr::from_str_with_options(&text, options).map_err(|error| invalid(error.to_string()))?
    };
    if !document.is_object() && !document.is_null() {
        return Err(invalid("expected a mapping. The name of a TOML file must end in .toml".to_owned()));
    }
    Ok(Options::from_document(&document))
}

fn merge(options: &mut Options, new: Options) -> Result<()> {
    for name in &options.names("http.middlewares") & &new.names("http.middlewares") {
        let prefix = format!("http.middlewares.{name}");
        if options.below(&prefix) != new.below(&prefix) {
            return Err(Error::invalid(format!(
                "cannot import middleware {name}: it has two different definitions. Rename one of them"
            )));
        }
    }
    options.0.extend(new.0);
    Ok(())
}

fn find_service<'p>(project: &'p Project, name: Option<&str>) -> Result<&'p Service> {
    let mut found = project.services.iter().filter(|(key, service)| match name {
        Some(name) => key.as_str() == name,
        None => {
            service.image.rsplit('/').next().and_then(|image| image.split([':', '@']).next())
                == Some("traefik")
        }
    });
    match (found.next(), found.next()) {
        (Some((_, service)), None) => Ok(service),
        _ => Err(Error::invalid(format!(
            "cannot tell which service of {} runs Traefik. Name it with --service",
            project.name
        ))),
    }
}

fn read_service(project: &Project, traefik: &Service, mounts: &Mounts, source: &mut Source) -> Result<()> {
    let mut options = static_options(traefik, mounts)?;
    for key in ["providers.file.directory", "providers.file.filename"] {
        let path = options.0.get(key).and_then(Value::as_str);
        for file in path.map(|path| mounts.config_files(path)).transpose()?.unwrap_or_default() {
            merge(&mut source.options, parse(&file)?)?;
            options.0.retain(|key, _| !key.starts_with("providers.file"));
        }
    }
    // These labels disappear with the service, but other services may use their middlewares.
    for (key, value) in traefik.labels.iter().chain(traefik.deploy.iter().flat_map(|deploy| &deploy.labels)) {
        if let Some(key) = key.to_ascii_lowercase().strip_prefix("traefik.http.") {
            options.0.insert(format!("http.{key}"), value.as_str().into());
        }
    }
    source
        .published
        .extend(traefik.ports.iter().filter_map(|port| Some((port.target, port.published?.first))));
    for (key, service) in &project.services {
        for host in [key, &service.container_name] {
            source.services.insert(host.clone(), format!("{}_{key}", project.name));
        }
    }
    merge(&mut source.options, options)
}

/// Returns the static configuration. Traefik uses only the first of a file, flags and environment variables.
fn static_options(traefik: &Service, mounts: &Mounts) -> Result<Options> {
    let mut flags = Options::from_flags(traefik.command.0.as_deref().unwrap_or_default());
    if let Some(path) = flags.take("configfile") {
        return parse(&mounts.resolve(&path).unwrap_or_else(|| path.into()));
    }
    let usual = ["/etc/traefik", ""]
        .into_iter()
        .flat_map(|dir| EXTENSIONS.map(|extension| format!("{dir}/traefik.{extension}")));
    if let Some(file) = usual.filter_map(|path| mounts.resolve(&path)).find(|file| file.is_file()) {
        return parse(&file);
    }
    if flags.0.is_empty() {
        flags.0.extend(traefik.environment.iter().filter_map(|(name, value)| {
            Some((
                name.strip_prefix("TRAEFIK_")?.to_ascii_lowercase().replace('_', "."),
                Value::String(value.clone()?),
            ))
        }));
    }
    if flags.0.is_empty() {
        super::warn(&["the Traefik service has no flags and mounts no local configuration file. Pass its \
             static configuration as an argument"
            .to_owned()]);
    }
    Ok(flags)
}

/// Replaces the paths of htpasswd files and CA certificates with their contents, since nodes lack the files.
fn inline_files(options: &mut Options, mounts: &Mounts) -> Result<()> {
    for key in Vec::from_iter(options.0.keys().cloned()) {
        let read = |path: &str| {
            let (file, remedy) = match mounts.resolve(path) {
                Some(file) => (file, ""),
                None => (
                    path.into(),
                    ". If this is a path in Traefik's container, import the Compose file that mounts it",
                ),
            };
            read_text(&file)
                .map_err(|error| Error::invalid(format!("cannot import {key}: {}{remedy}", error.sentence())))
        };
        if let Some(middleware) = key.strip_suffix(".basicauth.usersfile") {
            let text = read(&options.take(&key).unwrap_or_default())?;
            let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
            let key = format!("{middleware}.basicauth.users");
            let users: Value = lines.map(str::to_owned).chain(options.take_list(&key)).collect();
            options.0.insert(key, users);
        } else if key.contains("serverstransport") && key.ends_with(".rootcas") {
            let pem = |entry: String| if entry.contains("-----BEGIN") { Ok(entry) } else { read(&entry) };
            let certificates = options.take_list(&key).into_iter().map(pem).collect::<Result<Value>>()?;
            options.0.insert(key, certificates);
        }
    }
    Ok(())
}

impl Mounts {
    fn new(project: &Project, service: &Service) -> Self {
        let binds = service.volumes.iter().filter(|mount| mount.kind == MountKind::Bind);
        let mut mounts: BTreeMap<PathBuf, PathBuf> =
            binds.map(|mount| (PathBuf::from(&mount.target), PathBuf::from(&mount.source))).collect();
        let configs =
            service.configs.iter().filter_map(|it| Some(("/", it, &project.configs.get(&it.source)?.file)));
        let secrets = service
            .secrets
            .iter()
            .filter_map(|it| Some(("/run/secrets", it, &project.secrets.get(&it.source)?.file)));
        for (dir, mount, file) in configs.chain(secrets).filter(|(_, _, file)| !file.is_empty()) {
            let target = if mount.target.is_empty() { &mount.source } else { &mount.target };
            mounts.insert(Path::new(dir).join(target), PathBuf::from(file));
        }
        Self(mounts)
    }

    /// Returns the local path for a path in the container.
    fn resolve(&self, path: &str) -> Option<PathBuf> {
        let path = Path::new("/").join(path);
        // In reverse order, a nested mount precedes its parent.
        self.0
            .iter()
            .rev()
            .find_map(|(target, source)| Some(source.iter().chain(path.strip_prefix(target).ok()?).collect()))
    }

    /// Returns the local configuration files at or below a path in the container.
    fn config_files(&self, path: &str) -> Result<BTreeSet<PathBuf>> {
        let nested =
            self.0.iter().filter(|(target, _)| target.starts_with(path)).map(|(_, source)| source.clone());
        let (mut pending, mut files) = (Vec::from_iter(nested.chain(self.resolve(path))), BTreeSet::new());
        while let Some(path) = pending.pop() {
            if path.is_dir() {
                let entries =
                    std::fs::read_dir(&path).map_err(Error::io(format!("list {}", path.display())))?;
                pending.extend(entries.flatten().map(|entry| entry.path()));
            } else if path.extension().is_some_and(|own| EXTENSIONS.iter().any(|known| own == *known)) {
                files.insert(path);
            }
        }
        Ok(files)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreadable_file_is_reported_with_its_middleware() {
        let key = "http.middlewares.staff.basicauth.usersfile";
        let mut options = Options([(key.to_owned(), Value::from("/nonexistent/users"))].into());
        let sentence = inline_files(&mut options, &Mounts::default()).unwrap_err().sentence();
        for part in ["middlewares.staff", "read /nonexistent/users: No such file", "import the Compose file"]
        {
            assert!(sentence.contains(part), "{sentence}");
        }
    }
}
