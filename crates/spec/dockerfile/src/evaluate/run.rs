//! Evaluates `RUN`.

use super::{Evaluator, fail};
use crate::error::{Error, InvalidStep};
use crate::expand::{Style, expand};
use crate::instruction::{CommandLine, Heredoc, Run, SourceText};
use crate::path;
use crate::step::{self, History, Mount, MountKind, Operation};
use std::sync::Arc;

/// Directory in which heredoc scripts are mounted.
const SCRIPTS_DIR: &str = "/dev/pipes";

/// A resolved command with its optional heredoc script.
struct Command {
    arguments: Vec<String>,
    script: Option<(String, String)>,
    /// First line of the script, for the progress title.
    summary: Option<String>,
}

impl Evaluator<'_> {
    pub(super) fn run(&mut self, run: &Run, written: &SourceText) -> Result<(), Error> {
        let mut mounts = Vec::with_capacity(run.mounts.len());
        for fields in &run.mounts {
            mounts.push(self.mount(fields, written)?);
        }
        let command = self.command(run);
        if command.arguments.is_empty() {
            return Err(fail(written, InvalidStep::NoCommand));
        }
        let (env, is_new) = self.state.lines();
        self.budget.spend(if is_new { self.state.variables.bytes() } else { 0 })?;
        let created_by = self.created_by(&command.arguments)?;
        let title = self.run_title(written, command.summary, &mounts)?;
        let operation = Operation::Run(step::Run {
            arguments: command.arguments,
            env,
            proxies: self.proxies(),
            user: self.state.program.user.clone(),
            working_dir: self.state.dir().to_owned(),
            mounts,
            script: command.script,
            network: run.network,
            security: run.security,
            devices: run.devices.clone(),
        });
        self.push(operation, Some(History { created_by, empty_layer: false }), title, written)
    }

    fn command(&self, run: &Run) -> Command {
        let line = match &run.command {
            CommandLine::Exec(arguments) => {
                return Command { arguments: arguments.clone(), script: None, summary: None };
            }
            CommandLine::Shell(line) => line,
        };
        let in_shell =
            |line: &str, script, summary| Command { arguments: self.state.in_shell(line), script, summary };
        match &run.heredocs[..] {
            [] => in_shell(line, None, None),
            // A lone heredoc is a script, run by its shebang interpreter or by the shell.
            [one] if line.starts_with("<<") && is_all(line, one) => {
                let text = one.stripped();
                let summary = Some(summary(&one.content));
                if text.starts_with("#!") {
                    let path = format!("{SCRIPTS_DIR}/{}", path::file_name(&one.name));
                    in_shell(&path.clone(), Some((path, text)), summary)
                } else {
                    in_shell(&text, None, summary)
                }
            }
            // Otherwise, pass the heredocs through for the shell to interpret.
            several => {
                let mut text = line.clone();
                for heredoc in several {
                    text.extend(["\n", &heredoc.content, &heredoc.name]);
                }
                in_shell(&text, None, None)
            }
        }
    }

    /// Builds the image history entry for a `RUN` instruction. The entry lists every build argument, because
    /// there is no way to tell which arguments the command uses.
    fn created_by(&mut self, arguments: &[String]) -> Result<String, Error> {
        let mut text = "RUN".to_owned();
        let (known, variables) = (&self.state.arguments, &self.state.variables);
        let count = known.names().count();
        if count > 0 {
            self.budget.spend(known.bytes() + variables.bytes())?;
            text.push_str(&format!(" |{count}"));
        }
        for name in known.names() {
            let value = variables.get(name).or(known.get(name)).unwrap_or_default();
            text.extend([" ", name, "=", value]);
        }
        arguments.iter().for_each(|argument| text.extend([" ", argument]));
        Ok(text + " # buildkit")
    }

    fn run_title(
        &mut self,
        written: &SourceText,
        summary: Option<String>,
        mounts: &[Mount],
    ) -> Result<String, Error> {
        let text =
            summary.map_or_else(|| written.text.clone(), |summary| format!("{} ({summary})", written.text));
        let variables = &self.state.variables;
        let is_secret = |name: &str| {
            mounts.iter().any(|mount| match &mount.kind {
                MountKind::Secret { variable: Some(variable), .. } => variable == name,
                _ => false,
            })
        };
        let value = |name: &str| if is_secret(name) { Some("****") } else { variables.get(name) };
        let text = match expand(&text, self.global_scope.file.escape, Style::Shown, &value) {
            Ok(found) => {
                self.budget.spend(found.cost)?;
                found.text
            }
            Err(_) => text,
        };
        Ok(self.titles.next(&text, variables))
    }

    /// Returns the proxy variables, except those that are overridden by `ENV` or `ARG`.
    fn proxies(&self) -> Arc<Vec<String>> {
        let all = &self.global_scope.proxies;
        let is_free = |line: &&String| {
            line.split_once('=').is_some_and(|(name, _)| self.state.variables.get(name).is_none())
        };
        match all.iter().filter(is_free).count() {
            free if free == all.len() => Arc::clone(all),
            _ => Arc::new(all.iter().filter(is_free).cloned().collect()),
        }
    }
}

fn is_all(line: &str, heredoc: &Heredoc) -> bool {
    let end = line.trim_start_matches(['<', '-']).trim_start();
    end.trim_matches(['\'', '"']) == heredoc.name
}

fn summary(text: &str) -> String {
    let text = text.trim();
    let first = text.lines().next().unwrap_or_default();
    if first.len() < text.len() { format!("{first}...") } else { first.to_owned() }
}
