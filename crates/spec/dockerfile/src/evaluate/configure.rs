//! Evaluates the instructions that change only the image config.

use super::{Evaluator, fail, signal::is_signal};
use crate::error::{Error, InvalidStep, shown};
use crate::instruction::{Command, CommandLine, Pairs, SourceText};
use crate::lint::Rule;
use crate::quote;
use gantry_model::container::{HealthCheck, HealthTest};
use gantry_model::duration;
use std::time::Duration;

/// Returns whether an `ARG` configures the builder and is hidden from `RUN`.
pub(super) fn is_for_builder(name: &str) -> bool {
    matches!(name, "BUILDKIT_SBOM_SCAN_CONTEXT" | "BUILDKIT_SBOM_SCAN_STAGE")
}

impl Evaluator<'_> {
    /// Applies an instruction to the config and returns its history entry, if any.
    pub(super) fn configure(
        &mut self,
        command: &Command,
        written: &SourceText,
    ) -> Result<Option<String>, Error> {
        Ok(Some(match command {
            Command::OnBuild(trigger) => {
                self.state.program.on_build.get_or_insert_default().push(trigger.clone());
                return Ok(None);
            }
            Command::Arg(arguments) => self.arg(arguments, written)?,
            Command::Env(pairs) => self.env(pairs, written)?,
            Command::Label(pairs) => {
                let pairs = self.pairs(pairs, written)?;
                let text = joined("LABEL", &pairs);
                self.state.program.labels.extend(pairs);
                text
            }
            Command::Cmd(line) => {
                let arguments = self.command_line("CMD", line, written);
                self.state.has_cmd = true;
                let text = format!("CMD {}", quote::list(&arguments));
                self.state.program.cmd = Some(arguments).filter(|arguments| !arguments.is_empty());
                text
            }
            Command::Entrypoint(line) => {
                let arguments = self.command_line("ENTRYPOINT", line, written);
                // Setting `ENTRYPOINT` resets an inherited `CMD`.
                if !self.last.contains_key("CMD") {
                    self.state.program.cmd = None;
                }
                let text = format!("ENTRYPOINT {}", quote::list(&arguments));
                self.state.program.entrypoint = Some(arguments).filter(|arguments| !arguments.is_empty());
                text
            }
            Command::Expose(ports) => format!("EXPOSE {}", quote::bare_list(&self.expose(ports, written)?)),
            _ => return self.configure_one(command, written).map(Some),
        }))
    }

    /// Applies an instruction that sets a single config field.
    fn configure_one(&mut self, command: &Command, written: &SourceText) -> Result<String, Error> {
        let program = &mut self.state.program;
        Ok(match command {
            Command::HealthCheck(health) => {
                program.health = Some(health.clone());
                self.once("HEALTHCHECK", written);
                format!("HEALTHCHECK {}", health_text(health))
            }
            Command::Shell(shell) => {
                program.shell = Some(shell.clone());
                format!("SHELL {}", quote::bare_list(shell))
            }
            Command::Maintainer(author) => {
                self.state.author = Some(author.clone());
                format!("MAINTAINER {author}")
            }
            Command::User(user) => {
                let user = self.word(user, written)?;
                self.state.program.user.clone_from(&user);
                format!("USER {user}")
            }
            Command::StopSignal(signal) => {
                let signal = self.word(signal, written)?;
                if !is_signal(&signal) {
                    return Err(fail(written, InvalidStep::Signal(shown(&signal))));
                }
                self.state.program.stop_signal = Some(signal.clone());
                format!("STOPSIGNAL {signal}")
            }
            Command::Volume(paths) => {
                let paths = self.words(paths, written)?;
                if paths.iter().any(String::is_empty) {
                    return Err(fail(written, InvalidStep::EmptyVolume));
                }
                self.state.program.volumes.extend(paths.iter().cloned());
                format!("VOLUME {}", quote::bare_list(&paths))
            }
            _ => written.text.clone(),
        })
    }

    fn arg(&mut self, arguments: &[(String, Option<String>)], written: &SourceText) -> Result<String, Error> {
        let mut text = "ARG".to_owned();
        for (name, default) in arguments {
            self.secret("ARG", name, written);
            let global_scope = self.global_scope;
            let value = match (global_scope.options.build_args.get(name), default) {
                (Some(given), _) => Some(given.clone()),
                (None, Some(default)) => Some(self.word(default, written)?),
                (None, None) => global_scope.globals.get(name).map(str::to_owned),
            };
            self.state.arguments.set(name, value.as_deref().unwrap_or_default());
            text.extend([" ", name]);
            if let Some(value) = value {
                text.extend(["=", &value]);
                if !is_for_builder(name) {
                    self.state.set(name, &value);
                }
            }
        }
        Ok(text)
    }

    fn env(&mut self, pairs: &Pairs, written: &SourceText) -> Result<String, Error> {
        let pairs = self.pairs(pairs, written)?;
        for (name, value) in &pairs {
            self.secret("ENV", name, written);
            self.state.set(name, value);
            self.state.env.set(name, value);
        }
        Ok(joined("ENV", &pairs))
    }

    /// Expands the variables in an instruction's key-value pairs. Every pair is expanded with the variable
    /// values from before the instruction, so a pair cannot use a value that an earlier pair sets.
    fn pairs(&mut self, pairs: &Pairs, written: &SourceText) -> Result<Vec<(String, String)>, Error> {
        if pairs.is_legacy {
            let keyword = &written.keyword;
            self.linter.warn(Rule::LegacyKeyValueFormat, written, || {
                format!(
                    "\"{keyword} key=value\" should be used instead of legacy \"{keyword} key value\" format"
                )
            });
        }
        pairs
            .list
            .iter()
            .map(|(name, value)| Ok((self.word(name, written)?, self.word(value, written)?)))
            .collect()
    }

    /// Returns the arguments of `CMD` or `ENTRYPOINT`. Variables are left for the shell to expand.
    fn command_line(&mut self, name: &'static str, line: &CommandLine, written: &SourceText) -> Vec<String> {
        self.once(name, written);
        match line {
            CommandLine::Exec(arguments) => arguments.clone(),
            CommandLine::Shell(line) => {
                if self.state.program.shell.as_ref().is_none_or(Vec::is_empty) {
                    self.linter.warn(Rule::JsonArgsRecommended, written, || {
                        format!(
                            "JSON arguments recommended for {} to prevent unintended behavior related to \
                             OS signals",
                            written.keyword
                        )
                    });
                }
                self.state.in_shell(line)
            }
        }
    }

    /// Warns if the instruction `name` is repeated in this stage, because only its last occurrence takes
    /// effect.
    fn once(&mut self, name: &'static str, written: &SourceText) {
        if let Some(before) = self.last.insert(name, written.lines) {
            self.linter.warn_at(Rule::MultipleInstructionsDisallowed, before, &written.comments, || {
                format!(
                    "Multiple {} instructions should not be used in the same stage because only the last \
                     one will be used",
                    written.keyword
                )
            });
        }
    }

    fn secret(&mut self, keyword: &str, name: &str, written: &SourceText) {
        const SECRET_WORDS: &[&str] = &[
            "apikey",
            "auth",
            "credential",
            "credentials",
            "key",
            "password",
            "pword",
            "passwd",
            "secret",
            "token",
        ];
        const NON_SECRET_WORDS: &[&str] = &["public", "file", "version"];
        let has = |words: &[&str]| {
            name.split('_').any(|part| words.iter().any(|word| part.eq_ignore_ascii_case(word)))
        };
        if has(SECRET_WORDS) && !has(NON_SECRET_WORDS) {
            self.linter.warn(Rule::SecretsUsedInArgOrEnv, written, || {
                format!("Do not use ARG or ENV instructions for sensitive data ({keyword} {name:?})")
            });
        }
    }
}

fn joined(keyword: &str, pairs: &[(String, String)]) -> String {
    pairs.iter().fold(keyword.to_owned(), |mut text, (name, value)| {
        text.extend([" ", name, "=", value]);
        text
    })
}

/// Formats a health check for the image history, matching Go's formatting of BuildKit's struct.
fn health_text(health: &HealthCheck) -> String {
    let test = match health.test.clone() {
        None => Vec::new(),
        Some(HealthTest::Off) => vec!["NONE".to_owned()],
        Some(HealthTest::Shell(line)) => vec!["CMD-SHELL".to_owned(), line],
        Some(HealthTest::Exec(arguments)) => [vec!["CMD".to_owned()], arguments].concat(),
    };
    let time = |time: Option<Duration>| quote::text(&duration::format(time.unwrap_or_default()));
    format!(
        "&{{{} {} {} {} {} {}}}",
        quote::list(&test),
        time(health.interval),
        time(health.timeout),
        time(health.start_period),
        time(health.start_interval),
        quote::character(health.retries.unwrap_or_default())
    )
}
