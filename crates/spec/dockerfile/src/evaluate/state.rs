//! The state of a stage is what one instruction leaves for the next: variables and the image's configuration.

use crate::options::Base;
use crate::path;
use crate::variables::Variables;
use gantry_model::container::ProcessConfig;
use std::sync::Arc;

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// What one instruction leaves for the next.
#[derive(Debug, Clone)]
pub(super) struct State {
    /// What words can use and `RUN` sees: `ENV` and `ARG`, the later one wins.
    pub variables: Variables,
    /// Names of `ARG`, with the values that they were given.
    pub arguments: Variables,
    /// `ENV`, which stays in the image.
    pub env: Variables,
    /// The rest of the image's configuration.
    pub program: ProcessConfig,
    pub author: Option<String>,
    /// `WORKDIR` was there.
    pub has_work_dir: bool,
    /// The `CMD` in force is one of this file.
    pub has_cmd: bool,
    lines: Option<Arc<Vec<String>>>,
}

impl State {
    /// Begins with an image.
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

    /// Begins where another stage ended. Its triggers do not pass on.
    pub fn next(&self) -> State {
        let mut next = self.clone();
        next.program.on_build = None;
        next
    }

    /// How much a copy takes.
    pub fn bytes(&self) -> usize {
        let program = &self.program;
        let lists = [&program.entrypoint, &program.cmd, &program.on_build].into_iter().flatten().flatten();
        let labels = program.labels.iter().map(|(name, value)| name.len() + value.len());
        2 * (self.variables.bytes() + self.env.bytes() + self.arguments.bytes())
            + lists.chain(&program.volumes).map(String::len).chain(labels).sum::<usize>()
            + program.exposed_ports.len()
    }

    /// Sets a variable for this file alone.
    pub fn set(&mut self, name: &str, value: &str) {
        self.lines = None;
        self.variables.set(name, value);
    }

    /// The variables as a process sees them; and whether they had to be written anew.
    pub fn lines(&mut self) -> (Arc<Vec<String>>, bool) {
        let is_new = self.lines.is_none();
        let lines = self.lines.get_or_insert_with(|| Arc::new(self.variables.to_lines()));
        (Arc::clone(lines), is_new)
    }

    /// The image's whole configuration.
    pub fn program(&self) -> ProcessConfig {
        ProcessConfig { env: self.env.to_lines(), ..self.program.clone() }
    }

    /// A command line behind the shell.
    pub fn in_shell(&self, line: &str) -> Vec<String> {
        let usual = || vec!["/bin/sh".to_owned(), "-c".to_owned()];
        let shell = self.program.shell.clone().filter(|shell| !shell.is_empty());
        let mut arguments = shell.unwrap_or_else(usual);
        arguments.push(line.to_owned());
        arguments
    }

    /// The working directory; `/` if there is none.
    pub fn dir(&self) -> &str {
        if self.program.working_dir.is_empty() { "/" } else { &self.program.working_dir }
    }
}
