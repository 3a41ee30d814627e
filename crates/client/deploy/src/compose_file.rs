//! The Compose file that is stored with a release, so that the dashboard can edit and redeploy it.
//!
//! A file that needs no other file is stored as written, with its variables. Any other project is stored in
//! its resolved form. The values of secrets are never stored: the file names the deployed secrets instead.

use super::local_host::LocalHost;
use super::remote;
use crate::context::Context;
use crate::error::Result;
use gantry_compose::application::{HostFile, LABEL_KEY, LABEL_PATH};
use gantry_compose::model::{Build, FileMount, Mode};
use gantry_compose::{Host, Project, ReadError, Request, Variables, load, raw};
use gantry_model::secret::DataSpec;
use gantry_model::task_volume::is_below;
use gantry_resources::application::{MAX_PROJECT_FILES_SIZE, ProjectFile};
use gantry_resources::release::{ComposeFile, MAX_FILE_SIZE};
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt;

/// The path of standard input.
const STDIN: &str = "-";
/// The project directory in which a file is tested. A file that depends on its directory loads differently
/// here.
const OTHER_DIR: &str = "/nonexistent";

/// Presents a [`ComposeFile`] to the loader as standard input and environment.
struct FileHost<'a> {
    file: &'a ComposeFile,
    /// Provides all other files. Without it, they are missing.
    local: Option<&'a LocalHost>,
}

impl Host for FileHost<'_> {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        match self.local {
            _ if path == STDIN => Ok(self.file.text.clone().into_bytes()),
            Some(local) => local.read(path),
            None => Err(ReadError::Missing),
        }
    }

    fn copy(&self, address: &str) -> Option<String> {
        self.local?.copy(address)
    }

    fn variables(&self) -> Variables {
        self.file.variables.clone()
    }
}

/// Loads a project from a [`ComposeFile`].
///
/// The variables do not come from the environment, where a user could set those that control this process.
pub async fn read(request: Request, file: &ComposeFile, context: &Context) -> Result<Project> {
    let request = Request { files: vec![STDIN.to_owned()], ..request };
    let read = |local: &LocalHost| load(&request, &FileHost { file, local: Some(local) });
    let mut loaded = remote::with_copies(read, context).await?;
    remote::warn_unset(&loaded.unset, context);
    keep_secrets(&mut loaded.project, &file.secrets);
    Ok(loaded.project)
}

/// Points each secret whose variable is unset at the object that is deployed.
fn keep_secrets(project: &mut Project, deployed: &BTreeMap<String, String>) {
    for (key, secret) in &mut project.secrets {
        if let Some(name) = deployed.get(key)
            && !secret.environment.is_empty()
            && secret.value.0.is_none()
        {
            secret.external = true;
            secret.name.clone_from(name);
        }
    }
}

/// Returns the file to store for `project`, or `None` if no single file within the size limit describes it.
///
/// `given` is the file that [`read`] returned, if any. `files` has the contents of the project's secret and
/// config files, and `secrets` the objects that were made from them.
pub fn to_store(
    project: &Project,
    given: Option<&ComposeFile>,
    files: &BTreeMap<String, HostFile>,
    secrets: &[DataSpec],
) -> Option<ComposeFile> {
    let written = || {
        let [path] = project.files.as_slice() else { return None };
        as_written(project, String::from_utf8(LocalHost::default().read(path).ok()?).ok()?)
    };
    let mut file = match given {
        Some(given) => without_secrets(project, given.clone()),
        None => written().or_else(|| resolved(project, files))?,
    };
    let made = secrets.iter().filter(|secret| !secret.labels.contains_key(LABEL_PATH));
    let made = made.filter_map(|secret| Some((secret.labels.get(LABEL_KEY)?.clone(), secret.name.clone())));
    let kept = project.secrets.iter().filter(|(_, it)| it.external && !it.environment.is_empty());
    file.secrets = made.chain(kept.map(|(key, secret)| (key.clone(), secret.name.clone()))).collect();
    Some(file).filter(|file| serde_json::to_vec(file).is_ok_and(|json| json.len() <= MAX_FILE_SIZE))
}

/// Returns the files in the project directory that `project` was loaded from, for the recovery of a lost
/// server. `files` are those of its secrets and configs. Warns about the files that do not fit.
pub fn project_files(
    project: &Project,
    files: &BTreeMap<String, HostFile>,
    context: &Context,
) -> BTreeMap<String, ProjectFile> {
    let (mut kept, mut size) = (BTreeMap::new(), 0);
    for path in project.locations.inputs.iter().chain(files.keys()).filter(|it| is_below(it, &project.dir)) {
        let Some(found) = std::fs::metadata(path).ok().filter(|it| it.is_file()) else { continue };
        let needed = path.len() as u64 + found.len().div_ceil(3) * 4;
        match std::fs::read(path) {
            Ok(content) if size + needed <= MAX_PROJECT_FILES_SIZE as u64 => {
                let (uid, gid, mode) = (found.uid(), found.gid(), found.mode() & 0o777);
                kept.insert(path.clone(), ProjectFile { data: DataSpec::encoded(&content), uid, gid, mode });
                size += needed;
            }
            _ => context
                .warn(format!("{path} is too large or unreadable, so a recovery will not bring it back")),
        }
    }
    kept
}

fn request(project: &Project) -> Request {
    let (files, name) = (vec![STDIN.to_owned()], Some(project.name.clone()));
    Request { dir: OTHER_DIR.to_owned(), files, name, ..Request::default() }
}

/// Returns the variables whose values the services and configs contain.
fn public_variables(project: &Project, file: &ComposeFile) -> BTreeSet<String> {
    let interpolated = raw(&request(project), &FileHost { file, local: None });
    let interpolated = interpolated.map(|raw| raw.variables()).unwrap_or_default().into_keys();
    let environment = project.services.values().flat_map(|service| &service.environment);
    let inherited = environment.filter(|(name, value)| value.as_ref() == project.variables.get(*name));
    let configs = project.configs.values().map(|config| config.environment.clone());
    interpolated.chain(inherited.map(|(name, _)| name.clone())).chain(configs).collect()
}

/// Removes the variables that provide the values of secrets, unless the file also uses them elsewhere.
fn without_secrets(project: &Project, mut file: ComposeFile) -> ComposeFile {
    let public = public_variables(project, &file);
    // A secret that no service uses is no longer part of `project`.
    let all = Request { unused: gantry_compose::UnusedResources::Keep, ..request(project) };
    let all = load(&all, &FileHost { file: &file, local: None }).map(|loaded| loaded.project.secrets);
    for secret in all.unwrap_or_default().values().chain(project.secrets.values()) {
        if !public.contains(&secret.environment) {
            file.variables.remove(&secret.environment);
        }
    }
    file
}

/// Returns `text` with its variables, if these alone load as `project`.
fn as_written(project: &Project, text: String) -> Option<ComposeFile> {
    // The variables of builds, providers and inactive services are in no spec, and may be credentials.
    if !project.disabled.is_empty()
        || project.services.values().any(|service| service.build.is_some() || service.provider.is_some())
    {
        return None;
    }
    let mut file = ComposeFile { text, ..ComposeFile::default() };
    let value = |name: String| project.variables.get(&name).cloned().map(|value| (name, value));
    file.variables = public_variables(project, &file).into_iter().filter_map(value).collect();
    let loaded = load(&request(project), &FileHost { file: &file, local: None }).ok()?.project;
    let needs_files = project.secrets.values().any(|secret| !secret.file.is_empty())
        || project.configs.values().any(|config| !config.file.is_empty());
    (!needs_files && loaded.to_yaml() == project.to_yaml()).then_some(file)
}

/// Returns the project with its variables and files resolved. Fails for directories and binary configs.
fn resolved(project: &Project, files: &BTreeMap<String, HostFile>) -> Option<ComposeFile> {
    let mut copy = project.clone();
    for service in copy.services.values_mut() {
        service.profiles.clear();
        // The section only says that the image was built. Its arguments may be credentials.
        if let Some(build) = &mut service.build {
            *build = Build { context: ".".to_owned(), ..Build::default() };
            (service.pull_policy, service.develop) = (None, None);
        }
        for mount in &mut service.secrets {
            keep_owner(mount, project.secrets.get(&mount.source).and_then(|it| files.get(&it.file)));
        }
        for mount in &mut service.configs {
            keep_owner(mount, project.configs.get(&mount.source).and_then(|it| files.get(&it.file)));
        }
    }
    for (key, secret) in copy.secrets.iter_mut().filter(|(_, it)| !it.external && !it.file.is_empty()) {
        files.get(&std::mem::take(&mut secret.file))?;
        secret.environment = format!("SECRET_{}", key.to_ascii_uppercase().replace(['-', '.'], "_"));
    }
    for config in copy.configs.values_mut().filter(|config| !config.external) {
        config.environment.clear();
        if !config.file.is_empty() {
            let content = &files.get(&std::mem::take(&mut config.file))?.content;
            config.content = String::from_utf8(content.clone()).ok()?;
        }
    }
    Some(ComposeFile { text: copy.to_yaml(), ..ComposeFile::default() })
}

/// Makes explicit the owner and mode that a mount inherits from its source file.
fn keep_owner(mount: &mut FileMount, source: Option<&HostFile>) {
    let Some(source) = source else { return };
    for (id, inherited) in [(&mut mount.uid, source.uid), (&mut mount.gid, source.gid)] {
        if id.is_empty() {
            *id = inherited.to_string();
        }
    }
    mount.mode.get_or_insert(Mode(source.mode));
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHOP: &str = "# The shop
services:
  web: {image: 'web:${TAG}', environment: [REGION], secrets: [key]}
secrets:
  key: {environment: KEY}
  unused: {environment: OLD_KEY}
";

    fn file(text: &str) -> ComposeFile {
        let pairs = [("TAG", "2"), ("REGION", "eu"), ("KEY", "hunter2"), ("OLD_KEY", "hunter2")];
        let variables = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        ComposeFile { text: text.to_owned(), variables, ..ComposeFile::default() }
    }

    fn project(file: &ComposeFile) -> Project {
        let named = Project { name: "shop".to_owned(), ..Project::default() };
        let request = Request { dir: "/shop".to_owned(), ..request(&named) };
        load(&request, &FileHost { file, local: None }).unwrap().project
    }

    #[test]
    fn a_stored_file_has_its_variables_but_no_secret_values() {
        let (given, project) = (file(SHOP), project(&file(SHOP)));
        for stored in [as_written(&project, SHOP.to_owned()).unwrap(), without_secrets(&project, given)] {
            assert_eq!(stored.text, SHOP);
            assert_eq!(Vec::from_iter(stored.variables.keys()), ["REGION", "TAG"]);
        }
    }

    #[test]
    fn a_stored_file_is_resolved_if_it_depends_on_its_directory() {
        for service in ["image: web, volumes: ['./site:/site']", "build: {args: {TOKEN: $KEY}}"] {
            let text = format!("services: {{web: {{{service}}}}}");
            let project = project(&file(&text));
            assert_eq!(as_written(&project, text), None);
            let stored = resolved(&project, &BTreeMap::new()).unwrap();
            assert!(!stored.text.contains("./site") && !stored.text.contains("hunter2"), "{}", stored.text);
        }
    }

    #[test]
    fn a_stored_file_keeps_a_secret_until_it_gets_a_new_value() {
        let deployed = BTreeMap::from([("key".to_owned(), "shop_key-1".to_owned())]);
        let name = |file: &ComposeFile| {
            let mut project = project(file);
            keep_secrets(&mut project, &deployed);
            project.secrets["key"].name.clone()
        };
        assert_eq!(name(&file(SHOP)), "shop_key");
        assert_eq!(name(&without_secrets(&project(&file(SHOP)), file(SHOP))), "shop_key-1");
    }
}
