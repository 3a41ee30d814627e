//! Format of the recorded test cases. Each holds a small project, command-line arguments and the output of
//! Docker Compose.
//!
//! ```text
//! === title of the case
//! $ --profile dev config --format json
//! --- compose.yaml
//! services: …
//! --- environment
//! NAME=value
//! --- differs
//! reason why Gantry's output differs intentionally
//! --- docker
//! recorded output, or `refused: ` and the error message
//! --- gantry
//! Gantry's output, if it is an error or differs
//! ```

use gantry_compose::{
    Error, Host, LoadedProject, Project, ReadError, Request, UnusedResources, Variables, load, raw,
};
use std::collections::BTreeMap;

/// Simulated home directory. The files of a case are in its `project` subdirectory.
pub const HOME: &str = "/home/me";

/// A test project with its expected outputs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Case {
    pub title: String,
    pub arguments: Vec<String>,
    /// Project files by relative path, plus the special sections.
    pub sections: Vec<(String, String)>,
}

const ANSWERS: [&str; 4] = ["environment", "differs", "docker", "gantry"];

impl Case {
    pub fn section(&self, name: &str) -> Option<&str> {
        self.sections.iter().find(|(section, _)| section == name).map(|(_, text)| text.as_str())
    }

    pub fn files(&self) -> impl Iterator<Item = &(String, String)> {
        self.sections.iter().filter(|(name, _)| !ANSWERS.contains(&name.as_str()))
    }

    pub fn environment(&self) -> impl Iterator<Item = (&str, &str)> {
        self.section("environment").unwrap_or_default().lines().filter_map(|line| line.split_once('='))
    }
}

/// Reads the cases of a text file.
pub fn parse(text: &str) -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    for line in text.split_inclusive('\n') {
        let bare = line.trim_end_matches('\n');
        if let Some(title) = bare.strip_prefix("=== ") {
            cases.push(Case { title: title.to_owned(), ..Case::default() });
            continue;
        }
        let Some(case) = cases.last_mut() else { continue };
        if let Some(arguments) = bare.strip_prefix("$ ").filter(|_| case.sections.is_empty()) {
            case.arguments = arguments.split(' ').map(str::to_owned).collect();
        } else if let Some(name) = bare.strip_prefix("--- ") {
            case.sections.push((name.to_owned(), String::new()));
        } else if let Some((_, section)) = case.sections.last_mut() {
            section.push_str(line);
        }
    }
    cases
}

/// Serves the case's files and environment to the loader.
impl Host for Case {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        let Some(name) = path.strip_prefix(&format!("{HOME}/project/")) else {
            return Err(ReadError::Missing);
        };
        let dir = format!("{name}/");
        match self.files().find(|(file, _)| file == name) {
            Some((_, text)) => Ok(text.clone().into_bytes()),
            None if self.files().any(|(file, _)| file.starts_with(&dir)) => Err(ReadError::Dir),
            None => Err(ReadError::Missing),
        }
    }

    fn variables(&self) -> Variables {
        let own = self.environment().map(|(name, value)| (name.to_owned(), value.to_owned()));
        [("HOME".to_owned(), HOME.to_owned())].into_iter().chain(own).collect()
    }
}

/// Parsed command-line arguments of a case.
#[derive(Default)]
struct Question {
    request: Request,
    json: bool,
    raw: bool,
    list: Option<String>,
    hash: String,
}

fn question(case: &Case) -> Question {
    let mut question = Question::default();
    let request = &mut question.request;
    request.dir = format!("{HOME}/project");
    let mut arguments = case.arguments.iter().cloned();
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().unwrap_or_default();
        match argument.as_str() {
            "config" => {}
            "-f" => request.files.push(value()),
            "-p" => request.name = Some(value()),
            "--profile" => request.profiles.push(value()),
            "--env-file" => request.env_files.push(value()),
            "--project-directory" => request.project_dir = Some(value()),
            "--all-resources" => request.unused = UnusedResources::Keep,
            "--format" => question.json = value() == "json",
            "--no-interpolate" => question.raw = true,
            "--no-normalize" => request.skip.normalization = true,
            "--no-path-resolution" => request.skip.paths = true,
            "--no-consistency" => request.skip.consistency = true,
            "--hash" => {
                question.hash = value();
                request.skip.environment = true;
            }
            list if list.starts_with("--") => question.list = Some(list[2..].to_owned()),
            service => request.services.push(service.to_owned()),
        }
    }
    question
}

/// Produces the output that the CLI would print for a case.
pub fn answer(case: &Case) -> Result<String, Error> {
    let question = question(case);
    if question.raw || question.list.as_deref() == Some("variables") {
        let raw = raw(&question.request, case)?;
        if question.list.is_some() {
            let lines = raw.variables().into_iter().map(|(name, variable)| {
                format!("{name} {} {} {}", variable.required, variable.default, variable.alternate)
            });
            let head = "NAME REQUIRED DEFAULT VALUE ALTERNATE VALUE".to_owned();
            return Ok(std::iter::once(head).chain(lines).collect::<Vec<_>>().join("\n"));
        }
        return Ok(if question.json { raw.to_json() } else { raw.to_yaml() });
    }
    let LoadedProject { project, .. } = load(&question.request, case)?;
    Ok(match question.list.as_deref() {
        Some(list) => lines(&project, list),
        None if question.hash.is_empty() => {
            if question.json {
                project.to_json()
            } else {
                project.to_yaml()
            }
        }
        None => {
            let hash = |name: &String| format!("{name} {}", project.hash(name).unwrap_or_default());
            project.services.keys().map(hash).collect::<Vec<_>>().join("\n")
        }
    })
}

fn lines(project: &Project, list: &str) -> String {
    let keys = |keys: Vec<String>| keys.join("\n");
    match list {
        "services" => keys(project.services.keys().cloned().collect()),
        "networks" => keys(project.networks.keys().cloned().collect()),
        "volumes" => keys(project.volumes.keys().cloned().collect()),
        "profiles" => keys(project.profiles().into_iter().map(str::to_owned).collect()),
        "images" => keys(project.images().collect()),
        "models" => keys(project.models.values().map(|model| model.model.clone()).collect()),
        "environment" => {
            let variables: &BTreeMap<String, String> = &project.variables;
            keys(variables.iter().map(|(name, value)| format!("{name}={value}")).collect())
        }
        other => format!("no such list: {other}"),
    }
}

/// Returns whether the output is an unordered list of lines rather than a document.
pub fn is_list(case: &Case) -> bool {
    let lists = [
        "services",
        "networks",
        "volumes",
        "profiles",
        "images",
        "models",
        "environment",
        "variables",
        "hash",
    ];
    case.arguments.iter().any(|argument| lists.iter().any(|list| argument.strip_prefix("--") == Some(list)))
}
