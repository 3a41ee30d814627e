//! Top-level loading pipeline that turns a request into a project.

use crate::dotenv::Variables;
use crate::error::{Cause, Error, Fault, Location};
use crate::load::{Group, Interpolation, Loader};
use crate::locations::Locations;
use crate::model::Project;
use crate::position::Mark;
use crate::project_env::{self, ProjectEnv};
use crate::request::{Host, Request};
use crate::resolve::{self, Base};
use crate::tree::Node;
use crate::{consistency, files, jobs, normalize, path, select};
use std::cell::RefCell;
use std::collections::BTreeSet;

/// A loaded project with its warnings.
#[derive(Debug, Clone, PartialEq)]
pub struct LoadedProject {
    /// The validated project model.
    pub project: Project,
    /// Variables that were referenced but not set, and that defaulted to an empty string.
    pub unset: Vec<String>,
}

/// Finds, merges, normalizes and validates a project's Compose files.
///
/// # Errors
///
/// Fails if a file is missing or malformed, a required variable is unset, the project is inconsistent, or a
/// size limit is exceeded. See [`Cause`] for details.
pub fn load(request: &Request, host: &dyn Host) -> Result<LoadedProject, Error> {
    let host = RecordingHost { inner: host, paths: RefCell::default() };
    let loader = loader(&host, Interpolation::Replace);
    let mut project = project(request, &loader).map_err(|fault| locate(fault, &loader))?;
    project.locations.inputs = host.paths.take().into_iter().collect();
    Ok(LoadedProject { project, unset: loader.unset.take().into_iter().collect() })
}

/// Remembers the files that were read.
struct RecordingHost<'h> {
    inner: &'h dyn Host,
    paths: RefCell<BTreeSet<String>>,
}

impl Host for RecordingHost<'_> {
    fn read(&self, path: &str) -> Result<Vec<u8>, crate::ReadError> {
        self.inner.read(path).inspect(|_| _ = self.paths.borrow_mut().insert(path.to_owned()))
    }

    fn copy(&self, address: &str) -> Option<String> {
        self.inner.copy(address)
    }

    fn variables(&self) -> crate::Variables {
        self.inner.variables()
    }
}

pub fn loader(host: &dyn Host, interpolation: Interpolation) -> Loader<'_> {
    let home = host.variables().remove("HOME").filter(|home| !home.is_empty());
    Loader {
        host,
        budget: Default::default(),
        sources: Default::default(),
        interpolation,
        unset: Default::default(),
        home,
        jobs: Default::default(),
    }
}

/// Converts an internal error to a public error. The internal error identifies its source file by number, so
/// this function looks up the file's name.
pub fn locate(fault: Fault, loader: &Loader) -> Error {
    let sources = loader.sources.borrow();
    let place = |at: Mark| {
        let file = sources.get((at.file as usize).checked_sub(1)?)?.clone();
        Some(Location { file, line: at.line, column: at.column })
    };
    let unset = loader.unset.borrow().iter().cloned().collect();
    let mut path = fault.path();
    jobs::correct_path(&mut path, loader.jobs.borrow().iter().map(AsRef::as_ref));
    Error { location: fault.at.and_then(place), path, cause: *fault.cause, unset }
}

/// The merged tree, before it becomes a typed model.
pub struct MergedTree {
    pub tree: Node,
    pub name: String,
    pub env: ProjectEnv,
}

/// Reads and merges all files.
pub fn merge(request: &Request, loader: &Loader) -> Result<MergedTree, Fault> {
    let mut env = project_env::find(request, loader.host, &loader.budget, &loader.unset)?;
    let parse = |file: &String| Ok((file.clone(), loader.parse(file)?));
    let files = env.files.iter().map(parse).collect::<Result<Vec<_>, Fault>>()?;
    let given = loader.name(&files, &env.variables)?;
    let name = name(request, given, &env)?;
    env.variables.insert("COMPOSE_PROJECT_NAME".to_owned(), name.clone());
    let group = Group { dir: &env.dir, variables: &env.variables, includers: &[] };
    let mut tree = loader.group(files, &group)?;
    if tree.map().is_none_or(|map| map.is_empty()) {
        return Err(Fault::new(Mark { file: 1, line: 1, column: 1 }, Cause::Empty));
    }
    // Keep environment values out of uninterpolated output.
    let none = Variables::new();
    let variables = if loader.interpolation == Interpolation::Keep { &none } else { &env.variables };
    if !request.skip.paths {
        let base = Base { dir: &env.dir, home: loader.home.as_deref() };
        resolve::paths(&mut tree, &base)?;
    }
    resolve::variables(&mut tree, variables, &loader.budget)?;
    if name.is_empty() {
        return Err(Fault::nowhere(Cause::Nameless));
    }
    if !request.skip.normalization {
        normalize::normalize(&mut tree, &name, variables, &loader.budget)?;
    }
    Ok(MergedTree { tree, name, env })
}

fn name(request: &Request, given: Option<String>, environment: &ProjectEnv) -> Result<String, Fault> {
    let variable = environment.variables.get("COMPOSE_PROJECT_NAME");
    let set = request.name.as_ref().or(variable).filter(|name| !name.is_empty());
    if let Some(name) = set {
        let valid = *name == normal(name);
        return valid.then(|| name.clone()).ok_or_else(|| Fault::nowhere(Cause::Name(name.clone())));
    }
    match given {
        Some(name) if request.skip.normalization => Ok(name),
        Some(name) => Ok(normal(&name)),
        None => Ok(normal(path::name(&environment.home))),
    }
}

/// Lowercases a project name and removes invalid characters.
fn normal(name: &str) -> String {
    let is_part = |c: &char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '_' | '-');
    let name: String = name.to_lowercase().chars().filter(is_part).collect();
    name.trim_start_matches(['_', '-']).to_owned()
}

fn project(request: &Request, loader: &Loader) -> Result<Project, Fault> {
    let MergedTree { tree, name, env } = merge(request, loader)?;
    let mut project = Project::read(&tree)?;
    project.name = name;
    project.files = env.files;
    project.dir = env.dir;
    project.variables = env.variables;
    select::activate(&mut project, &env.profiles);
    if !request.skip.consistency {
        consistency::check(&project, &tree)?;
    }
    select::only(&mut project, &request.services, &env.profiles)?;
    for (name, service) in &mut project.services {
        let place = |fault: Fault, key| consistency::fault(&tree, &["services", name, key], *fault.cause);
        if !request.skip.environment {
            files::environment(service, &project.variables, loader)
                .map_err(|fault| place(fault, "env_file"))?;
        }
        files::labels(service, loader).map_err(|fault| place(fault, "label_file"))?;
    }
    if request.unused == crate::request::UnusedResources::Remove {
        project.drop_unused();
    }
    project.locations = Locations::new(tree, &loader.sources.borrow());
    Ok(project)
}
