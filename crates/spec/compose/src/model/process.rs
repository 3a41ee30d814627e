//! Commands, health checks and lifecycle hooks.

use crate::error::{Cause, Fault};
use crate::model::field::{Field, record};
use crate::output::{Format, Output};
use crate::shell;
use crate::tree::{Node, Value};
use std::collections::BTreeMap;
use std::time::Duration;

/// An override for the image's command or entrypoint. `None` keeps the image's value. An empty list clears
/// the image's value.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Command(pub Option<Vec<String>>);

impl Field for Command {
    fn read(node: &Node) -> Result<Self, Fault> {
        let arguments = match &node.value {
            Value::Text(text) => {
                let unclosed =
                    || node.fault(Cause::form("a command with balanced quotes and brackets", text));
                shell::split(text).ok_or_else(unclosed)?
            }
            _ => Vec::read(node)?,
        };
        Ok(Command(Some(arguments)))
    }

    fn show(&self, format: Format) -> Output {
        self.0.show(format)
    }

    /// Keeps the key in JSON output even if it is unset, as Docker Compose does.
    fn omits(&self, format: Format) -> bool {
        format == Format::Yaml && self.0.is_none()
    }
}

/// Health check command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Test {
    /// Use the image's health check.
    #[default]
    Inherit,
    /// Disable the health check (`NONE`).
    None,
    /// Execute the arguments directly (`CMD`).
    Run(Vec<String>),
    /// Run a command in the container's shell (`CMD-SHELL`). Only the first item is run.
    Shell(Vec<String>),
}

impl Field for Test {
    fn read(node: &Node) -> Result<Self, Fault> {
        if let Value::Text(line) = &node.value {
            return Ok(Test::Shell(vec![line.to_string()]));
        }
        let mut words = Vec::<String>::read(node)?;
        if words.is_empty() {
            return Ok(Test::Inherit);
        }
        match words.remove(0).as_str() {
            "NONE" => Ok(Test::None),
            "CMD" => Ok(Test::Run(words)),
            "CMD-SHELL" => Ok(Test::Shell(words)),
            other => Err(node.fault(Cause::form("a test that begins with CMD, CMD-SHELL or NONE", other))),
        }
    }

    fn show(&self, format: Format) -> Output {
        let words = match self {
            Test::Inherit => Vec::new(),
            Test::None => vec!["NONE".to_owned()],
            Test::Run(words) => [&["CMD".to_owned()], words.as_slice()].concat(),
            Test::Shell(words) => [&["CMD-SHELL".to_owned()], words.as_slice()].concat(),
        };
        words.show(format)
    }

    fn omits(&self, _: Format) -> bool {
        *self == Test::Inherit
    }
}

record! {
    /// Health check settings.
    Healthcheck {
        /// Command to run.
        test: Test = "test",
        /// Maximum duration of one check.
        timeout: Option<Duration> = "timeout",
        /// The time between two checks.
        interval: Option<Duration> = "interval",
        /// Number of consecutive failures after which the container is unhealthy.
        retries: Option<u64> = "retries",
        /// Startup grace period during which failures are not counted.
        start_period: Option<Duration> = "start_period",
        /// The time between two checks in the start period.
        start_interval: Option<Duration> = "start_interval",
        /// Whether to disable the image's health check.
        disable: bool = "disable",
    }
}

record! {
    /// A lifecycle hook that runs a command in the container.
    Hook {
        /// Command and arguments.
        command: Command = "command",
        /// User to run the command as.
        user: String = "user",
        /// Whether to run the command with extended privileges.
        privileged: bool = "privileged",
        /// Working directory of the command.
        working_dir: String = "working_dir",
        /// Environment variables. Those without a value are omitted.
        environment: BTreeMap<String, Option<String>> = "environment",
    }
}

record! {
    /// A container that runs to completion before the service's container starts.
    InitContainer {
        /// Command and arguments.
        command: Command = "command",
        /// Image to run; empty means the service's image.
        image: String = "image",
        /// User to run the command as.
        user: String = "user",
        /// Whether to run the container in privileged mode.
        privileged: bool = "privileged",
        /// Working directory of the command.
        working_dir: String = "working_dir",
        /// Additional environment variables. Those without a value are omitted.
        environment: BTreeMap<String, Option<String>> = "environment",
        /// Whether the container runs for every replica instead of once for the service.
        per_replica: bool = "per_replica",
    }
}
