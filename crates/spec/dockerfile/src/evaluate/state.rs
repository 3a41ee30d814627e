//! Variables and image config that accumulate while a stage is evaluated.

use crate::options::Base;
use crate::path;
use crate::variables::Variables;
use gantry_model::container::ProcessConfig;
use std::sync::Arc;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// State carried from one instruction to the next.
#[derive(Debug, Clone)]
pub(super) struct State {
    /// The variables set by `ENV` and `ARG`. They are used for variable expansion and as the environment of
    /// `RUN` commands. If a variable is set more than once, the last value applies.
    pub variables: Variables,
    /// Declared `ARG`s and their values.
    pub arguments: Variables,
    /// `ENV` values, which persist in the image.
    pub env: Variables,
    /// The image config, apart from the environment variables in `env`.
    pub program: ProcessConfig,
    pub author: Option<String>,
    /// Whether a `WORKDIR` instruction has been evaluated.
    pub has_work_dir: bool,
    /// Whether the current `CMD` was set by this Dockerfile rather than inherited from the base image.
    pub has_cmd: bool,
    lines: Option<Arc<Vec<String>>>,
}

impl State {
    /// Creates the initial state from a base image.
    pub fn new(base: &Base, adds_default_path: bool) -> State {
        let mut env = Variables::from_lines(&base.program.env);
        if adds_default_path && env.get("PATH").is_none() {
            env.set("PATH", PATH);
        }
        let mut program = ProcessConfig { env: Vec::new(), on_build: None, ..base.program.clone() };
        if !program.working_dir.is_empty() {
            program.working_dir = path::join("", &program.working_dir);
        }
        State {
            variables: env.clone(),
            arguments: Variables::default(),
            env,
            program,
            author: base.author.clone(),
            has_work_dir: false,
            has_cmd: false,
            lines: None,
        }
    }

    /// Returns the initial state for a stage that uses this stage as its base. The result is a copy of this
    /// state without the `ONBUILD` triggers.
    pub fn next(&self) -> State {
        let mut next = self.clone();
        next.program.on_build = None;
        next
    }

    /// Estimates the cost of cloning the state, in bytes.
    pub fn bytes(&self) -> usize {
        let program = &self.program;
        let lists = [&program.entrypoint, &program.cmd, &program.on_build].into_iter().flatten().flatten();
        let labels = program.labels.iter().map(|(name, value)| name.len() + value.len());
        2 * (self.variables.bytes() + self.env.bytes() + self.arguments.bytes())
            + lists.chain(&program.volumes).map(String::len).chain(labels).sum::<usize>()
            + program.exposed_ports.len()
    }

    /// Sets a build-time variable without adding it to the image.
    pub fn set(&mut self, name: &str, value: &str) {
        self.lines = None;
        self.variables.set(name, value);
    }

    /// Returns the environment as `KEY=value` strings, and whether the cached list had to be rebuilt.
    pub fn lines(&mut self) -> (Arc<Vec<String>>, bool) {
        let is_new = self.lines.is_none();
        let lines = self.lines.get_or_insert_with(|| Arc::new(self.variables.to_lines()));
        (Arc::clone(lines), is_new)
    }

    /// Returns the complete image config.
    pub fn program(&self) -> ProcessConfig {
        ProcessConfig { env: self.env.to_lines(), ..self.program.clone() }
    }

    /// Wraps a command line in the current `SHELL`.
    pub fn in_shell(&self, line: &str) -> Vec<String> {
        let usual = || vec!["/bin/sh".to_owned(), "-c".to_owned()];
        let shell = self.program.shell.clone().filter(|shell| !shell.is_empty());
        let mut arguments = shell.unwrap_or_else(usual);
        arguments.push(line.to_owned());
        arguments
    }

    /// Returns the working directory, defaulting to `/`.
    pub fn dir(&self) -> &str {
        if self.program.working_dir.is_empty() { "/" } else { &self.program.working_dir }
    }
}
