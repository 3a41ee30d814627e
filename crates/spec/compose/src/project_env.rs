//! Discovers a project's Compose files, directory and environment.

use crate::budget::Budget;
use crate::dotenv::{self, Variables};
use crate::error::{Cause, Fault, ReadError};
use crate::path;
use crate::request::{Host, Request};
use crate::template::Unset;

const COMPOSE_FILES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// Inputs that are determined before any Compose file is parsed.
pub struct ProjectEnv {
    /// Absolute Compose file paths, or `-` for stdin.
    pub files: Vec<String>,
    /// Base directory for relative paths.
    pub dir: String,
    /// Directory that provides `.env` and the default project name.
    pub home: String,
    pub variables: Variables,
    pub profiles: Vec<String>,
}

/// Locates the project's Compose files and loads its environment variables.
pub fn find(request: &Request, host: &dyn Host, budget: &Budget, unset: &Unset) -> Result<ProjectEnv, Fault> {
    let mut variables = host.variables();
    variables.entry("PWD".to_owned()).or_insert_with(|| request.dir.clone());
    let here = |path: &str| local(host, &request.dir, path).map_err(Fault::nowhere);
    let mut files: Vec<String> = request.files.iter().map(|path| here(path)).collect::<Result<_, _>>()?;
    add_env_files(&mut variables, &home(request, &files), request, host, budget, unset)?;
    if files.is_empty()
        && let Some(list) = variables.get("COMPOSE_FILE")
    {
        let separator = variables.get("COMPOSE_PATH_SEPARATOR").filter(|text| !text.is_empty());
        let separator = separator.map_or(":", String::as_str);
        files = list.split(separator).map(here).collect::<Result<_, _>>()?;
    }
    if files.is_empty() {
        files = search(&dir(request, &files), host)?;
    }
    // The discovered files may be in a different directory that has its own `.env`.
    let (directory, home) = (dir(request, &files), home(request, &files));
    add_env_files(&mut variables, &home, request, host, budget, unset)?;
    let mut profiles = request.profiles.clone();
    if profiles.is_empty() {
        let list = variables.get("COMPOSE_PROFILES").map(String::as_str).unwrap_or_default();
        profiles = list.split(',').map(|profile| profile.trim().to_owned()).collect();
    }
    Ok(ProjectEnv { files, dir: directory, home, variables, profiles })
}

fn dir(request: &Request, files: &[String]) -> String {
    let given = request.project_dir.as_ref().filter(|dir| !dir.is_empty());
    let given = given.map(|dir| path::join(&request.dir, dir));
    let first = || files.iter().find(|file| *file != "-").map(|file| path::parent(file));
    given.or_else(first).unwrap_or_else(|| path::clean(&request.dir))
}

/// Returns the project directory. If the first Compose file is remote and no project directory was specified,
/// returns the working directory.
fn home(request: &Request, files: &[String]) -> String {
    match request.files.first() {
        Some(first) if request.project_dir.is_none() && is_remote(first) => path::clean(&request.dir),
        _ => dir(request, files),
    }
}

fn exists(host: &dyn Host, path: &str) -> bool {
    !matches!(host.read(path), Err(ReadError::Missing))
}

/// Searches for a Compose file in `dir` and then in each parent directory. Returns the first file found. If
/// an override file is in the same directory, also returns the override file.
fn search(dir: &str, host: &dyn Host) -> Result<Vec<String>, Fault> {
    let mut here = dir.to_owned();
    loop {
        let first = |names: [&str; 4]| {
            names.map(|name| path::join(&here, name)).into_iter().find(|p| exists(host, p))
        };
        if let Some(file) = first(COMPOSE_FILES) {
            return Ok(std::iter::once(file).chain(first(OVERRIDE_FILES)).collect());
        }
        let above = path::parent(&here);
        if above == here {
            return Err(Fault::nowhere(Cause::NoFile(dir.to_owned())));
        }
        here = above;
    }
}

/// Loads `--env-file` or `.env` without overriding existing variables.
fn add_env_files(
    variables: &mut Variables,
    dir: &str,
    request: &Request,
    host: &dyn Host,
    budget: &Budget,
    unset: &Unset,
) -> Result<(), Fault> {
    let mut files: Vec<String> = request.env_files.clone();
    if files.is_empty() {
        // Only the process environment can set this, since it selects the environment files.
        let listed = host.variables().remove("COMPOSE_ENV_FILES").unwrap_or_default();
        files = listed.split(',').filter(|path| !path.is_empty()).map(str::to_owned).collect();
    }
    let mut files: Vec<String> = files.iter().map(|file| path::join(&request.dir, file)).collect();
    let disabled = host.variables().remove("COMPOSE_DISABLE_ENV_FILE");
    let disabled = disabled.as_deref().and_then(gantry_model::boolean::parse) == Some(true);
    if files.is_empty() && !disabled {
        let default = path::join(dir, ".env");
        files.extend(host.read(&default).is_ok().then_some(default));
    }
    let found = read_env_files(&files, variables, host, budget, unset)?;
    merge(variables, found);
    Ok(())
}

/// Adds the entries of `more` to `variables` without overwriting existing entries.
pub fn merge(variables: &mut Variables, more: Variables) {
    for (name, value) in more {
        variables.entry(name).or_insert(value);
    }
}

/// Reads environment files, whose values can refer to variables in `outer`.
pub fn read_env_files(
    files: &[String],
    outer: &Variables,
    host: &dyn Host,
    budget: &Budget,
    unset: &Unset,
) -> Result<Variables, Fault> {
    let mut found = Variables::new();
    for file in files {
        let text = read_text(file, host)?;
        dotenv::read(&text, &mut found, &|name| outer.get(name).cloned(), budget, unset).map_err(
            |fault| {
                Fault::nowhere(Cause::EnvironmentFile {
                    file: file.clone(),
                    line: fault.line,
                    reason: fault.reason,
                })
            },
        )?;
    }
    Ok(found)
}

fn is_remote(file: &str) -> bool {
    const REMOTE_PREFIXES: [&str; 7] =
        ["oci://", "https://", "http://", "git://", "ssh://", "git@", "github.com/"];
    REMOTE_PREFIXES.iter().any(|prefix| file.starts_with(prefix))
}

/// Returns the local path of a Compose file. A relative path is resolved against `dir`. If the file is
/// remote, returns the path of its local copy.
pub fn local(host: &dyn Host, dir: &str, file: &str) -> Result<String, Cause> {
    if is_remote(file) {
        return host.copy(file).ok_or_else(|| Cause::Remote(file.to_owned()));
    }
    Ok(if file == "-" { file.to_owned() } else { path::join(dir, file) })
}

/// Reads a UTF-8 file.
pub fn read_text(file: &str, host: &dyn Host) -> Result<String, Fault> {
    let bytes =
        host.read(file).map_err(|reason| Fault::nowhere(Cause::Read { file: file.to_owned(), reason }))?;
    String::from_utf8(bytes).map_err(|_| Fault::nowhere(Cause::Encoding))
}
