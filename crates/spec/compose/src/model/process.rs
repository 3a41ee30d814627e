//! The program of a container: its arguments, checks of its health, and hooks.

use crate::error::{Cause, Fault};
use crate::model::field::{Field, record};
use crate::output::{Format, Output};
use crate::shell;
use crate::tree::{Node, Value};
use std::collections::BTreeMap;
use std::time::Duration;

/// Arguments that replace those of the image. `None` keeps the image's; an empty list removes them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Command(pub Option<Vec<String>>);

impl Field for Command {
    fn read(node: &Node) -> Result<Self, Fault> {
        let arguments = match &node.value {
            Value::Text(text) => {
                let unclosed = || node.fault(Cause::form("a command with closed quotes and brackets", text));
                shell::split(text).ok_or_else(unclosed)?
            }
            _ => Vec::read(node)?,
        };
        Ok(Command(Some(arguments)))
    }

    fn show(&self, format: Format) -> Output {
        self.0.show(format)
    }

    /// Docker's JSON always tells whether there is a command.
    fn omits(&self, format: Format) -> bool {
        format == Format::Yaml && self.0.is_none()
    }
}

/// How the health of a container is checked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Test {
    /// As the image says.
    #[default]
    Inherit,
    /// Not at all.
    None,
    /// By a program and its arguments.
    Run(Vec<String>),
    /// By a line for the container's shell.
    Shell(String),
}

impl Field for Test {
    fn read(node: &Node) -> Result<Self, Fault> {
        if let Value::Text(line) = &node.value {
            return Ok(Test::Shell(line.to_string()));
        }
        let mut words = Vec::<String>::read(node)?;
        if words.is_empty() {
            return Ok(Test::Inherit);
        }
        match words.remove(0).as_str() {
            "NONE" => Ok(Test::None),
            "CMD" => Ok(Test::Run(words)),
            "CMD-SHELL" => Ok(Test::Shell(words.into_iter().next().unwrap_or_default())),
            other => Err(node.fault(Cause::form("a test that begins with CMD, CMD-SHELL or NONE", other))),
        }
    }

    fn show(&self, format: Format) -> Output {
        let words = match self {
            Test::Inherit => Vec::new(),
            Test::None => vec!["NONE".to_owned()],
            Test::Run(words) => [&["CMD".to_owned()], words.as_slice()].concat(),
            Test::Shell(line) => vec!["CMD-SHELL".to_owned(), line.clone()],
        };
        words.show(format)
    }

    fn omits(&self, _: Format) -> bool {
        *self == Test::Inherit
    }
}

record! {
    /// When and how the health of a container is checked.
    Healthcheck {
        /// The check itself.
        test: Test = "test",
        /// A check that takes longer has failed.
        timeout: Option<Duration> = "timeout",
        /// The time between two checks.
        interval: Option<Duration> = "interval",
        /// So many failures in a row make the container unhealthy.
        retries: Option<u64> = "retries",
        /// Failures in this time after the start do not count.
        start_period: Option<Duration> = "start_period",
        /// The time between two checks in the start period.
        start_interval: Option<Duration> = "start_interval",
        /// Whether the image's check is switched off.
        disable: bool = "disable",
    }
}

record! {
    /// A program that runs in a container at some point of its life.
    Hook {
        /// The program and its arguments.
        command: Command = "command",
        /// The user as whom it runs.
        user: String = "user",
        /// Whether it has all privileges.
        privileged: bool = "privileged",
        /// The folder in which it starts.
        working_dir: String = "working_dir",
        /// Its variables. One without a value is removed.
        environment: BTreeMap<String, Option<String>> = "environment",
    }
}
