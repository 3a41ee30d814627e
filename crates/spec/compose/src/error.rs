//! Errors with a source location, key path and cause.

mod detail;

pub use detail::{Contradiction, InvalidEnvLine, InvalidMount, InvalidPort, TemplateError};

use crate::position::{Mark, Step};
use gantry_model::suggest::Hint;
use std::fmt;

/// Error returned when a project cannot be loaded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// Source location, or `None` for errors in the command line or environment.
    pub location: Option<Location>,
    /// Key path, such as `services.web.ports[1]`. Empty if the error concerns the whole file.
    pub path: String,
    /// The specific problem.
    pub cause: Cause,
    /// Variables that were referenced but not set, which may explain the error.
    pub unset: Vec<String>,
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(place) = &self.location {
            write!(f, "{place}: ")?;
        }
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        write!(f, "{}", self.cause)
    }
}

/// A position in a source file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The file's path.
    pub file: String,
    /// 1-based line number.
    pub line: u32,
    /// 1-based column, in characters.
    pub column: u32,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// The kinds of error that can occur while loading Compose files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The file is not valid YAML.
    #[error("invalid YAML: {0}")]
    Syntax(String),
    /// The file is not valid UTF-8.
    #[error("the file is not UTF-8 text")]
    Encoding,
    /// A map contains a duplicate key.
    #[error("key {key:?} is already defined on line {line}")]
    Duplicate {
        /// The duplicated key.
        key: String,
        /// Line of the first occurrence.
        line: u32,
    },
    /// A map key is not a string.
    #[error("key {0} must be a string; enclose it in quotes")]
    Key(String),
    /// An anchored node contains an alias to itself.
    #[error("recursive alias: the anchor contains itself")]
    Circle,
    /// The value of a `<<` merge key is not a map or a list of maps.
    #[error("the merge key << takes a map or a list of maps")]
    Merge,
    /// The files exceed a resource limit.
    #[error("{0}")]
    Limit(Limit),
    /// A file cannot be read.
    #[error("failed to read {file}: {reason}")]
    Read {
        /// The file's path.
        file: String,
        /// The error that the host reported.
        reason: ReadError,
    },
    /// A Git or OCI resource has no local copy.
    #[error("{0} is a remote resource; only local files can be read")]
    Remote(String),
    /// The project cannot be made portable because it depends on local resources.
    #[error("{0}")]
    Stays(&'static str),
    /// No Compose file was specified or discovered.
    #[error("no compose.yaml found in {0} or its parent directories; specify a file with --file")]
    NoFile(String),
    /// The Compose files are empty.
    #[error("the file is empty")]
    Empty,
    /// A key is not in the Compose schema.
    #[error("unknown key {key:?}{hint}")]
    Unknown {
        /// The unknown key.
        key: String,
        /// Suggested correction.
        hint: Hint,
    },
    /// A service is defined at the top level of the file instead of under `services`.
    #[error("service {0} must be defined under `services:`")]
    Outside(String),
    /// A value has the wrong type or format.
    #[error("expected {expected}, found {found}")]
    Type {
        /// The types that are allowed.
        expected: String,
        /// The type of the value.
        found: String,
    },
    /// A string is not one of the allowed values.
    #[error("{found:?} is not one of {}{hint}", words.join(", "))]
    Word {
        /// The rejected value.
        found: String,
        /// The allowed values.
        words: Vec<String>,
        /// Suggested correction.
        hint: Hint,
    },
    /// A required key is missing.
    #[error("{0} is required")]
    Missing(String),
    /// A list of unique items contains a duplicate.
    #[error("duplicate list item")]
    Repeated,
    /// A number is out of range.
    #[error("{value} is too {}", outside(*value, *least, *most))]
    Range {
        /// The rejected number.
        value: i64,
        /// Inclusive minimum.
        least: i64,
        /// Inclusive maximum.
        most: i64,
    },
    /// A port in short syntax is invalid.
    #[error("the port {port:?} {reason}")]
    Port {
        /// The port as it is written.
        port: String,
        /// The parse error.
        reason: InvalidPort,
    },
    /// A mount in short syntax is invalid.
    #[error("the volume {mount:?} {reason}")]
    Mount {
        /// The mount as it is written.
        mount: String,
        /// The parse error.
        reason: InvalidMount,
    },
    /// Two settings conflict.
    #[error("{0}")]
    Contradiction(Contradiction),
    /// Variable interpolation failed.
    #[error("{0}")]
    Variable(TemplateError),
    /// Values from two files have incompatible types and cannot be merged.
    #[error("{found} cannot override {base}")]
    Override {
        /// Type of the base value.
        base: String,
        /// Type of the overriding value.
        found: String,
    },
    /// Two mutually exclusive keys are both set.
    #[error("{0} and {1} are mutually exclusive")]
    Exclusive(String, String),
    /// A referenced service or resource is not defined.
    #[error("undefined {kind} {name:?}{hint}")]
    Undefined {
        /// Kind of object, such as `service`, `network` or `volume`.
        kind: &'static str,
        /// The undefined name.
        name: String,
        /// Suggested correction.
        hint: Hint,
    },
    /// A required service is disabled because none of its profiles is active.
    #[error("the service {name:?} is disabled; enable one of its profiles: {}", profiles.join(", "))]
    Disabled {
        /// Name of the disabled service.
        name: String,
        /// The profiles that would enable the service.
        profiles: Vec<String>,
    },
    /// `depends_on`, `extends` or `include` references form a cycle.
    #[error("cycle detected: {}", .0.join(" → "))]
    Loop(Vec<String>),
    /// An included file redefines a resource with different settings.
    #[error("conflicts with a different definition in an included file")]
    Conflict,
    /// An environment file is invalid.
    #[error("{file}:{line}: {reason}")]
    EnvironmentFile {
        /// The file's path.
        file: String,
        /// 1-based line number.
        line: u32,
        /// The parse error.
        reason: InvalidEnvLine,
    },
    /// The project name contains invalid characters.
    #[error(
        "invalid project name {0:?}: must start with a lowercase letter or digit and contain only \
         lowercase letters, digits, '-' and '_'"
    )]
    Name(String),
    /// No project name is set, and none can be derived from the directory.
    #[error("the project has no name; set one with `name:` or --project-name")]
    Nameless,
}

fn outside(value: i64, least: i64, most: i64) -> String {
    if value < least {
        format!("small: the minimum is {least}")
    } else {
        format!("large: the maximum is {most}")
    }
}

impl Cause {
    /// Creates an error for a string that does not have the expected format.
    pub(crate) fn form(expected: &str, found: &str) -> Cause {
        Cause::Type { expected: expected.to_owned(), found: format!("{found:?}") }
    }
}

/// A resource limit that protects against malicious files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    /// Maximum nesting depth.
    #[error("lists and maps are nested too deeply")]
    Depth,
    /// Maximum size after expanding aliases, `extends`, `include` and variables.
    #[error("the project is too large after expansion")]
    Size,
}

/// Error that a host returns when it cannot read a file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The file does not exist.
    #[error("no such file")]
    Missing,
    /// The path is a directory.
    #[error("is a directory")]
    Dir,
    /// Any other error, with the operating system's message.
    #[error("{0}")]
    Other(String),
}

impl From<TemplateError> for Cause {
    fn from(invalid: TemplateError) -> Cause {
        Cause::Variable(invalid)
    }
}

impl From<Limit> for Cause {
    fn from(limit: Limit) -> Cause {
        Cause::Limit(limit)
    }
}

/// An internal error about a YAML value. As the error propagates toward the root of the document, each level
/// adds its own key to the error's path.
#[derive(Debug, Clone, PartialEq)]
pub struct Fault {
    pub at: Option<Mark>,
    /// Key path, innermost segment first.
    pub path: Vec<Step>,
    pub cause: Box<Cause>,
}

impl Fault {
    pub fn new(at: Mark, cause: impl Into<Cause>) -> Fault {
        Fault { at: (at != Mark::default()).then_some(at), path: Vec::new(), cause: Box::new(cause.into()) }
    }

    /// Creates an error without a source location.
    pub fn nowhere(cause: impl Into<Cause>) -> Fault {
        Fault::new(Mark::default(), cause)
    }

    pub fn under(mut self, step: impl Into<Step>) -> Fault {
        self.path.push(step.into());
        self
    }

    /// Formats the key path, for example as `services.web.ports[1]`.
    pub fn path(&self) -> String {
        let mut text = String::new();
        for step in self.path.iter().rev() {
            match step {
                Step::Key(key) if text.is_empty() => text.push_str(key),
                Step::Key(key) => text.extend([".", key]),
                Step::Item(index) => text.push_str(&format!("[{index}]")),
            }
        }
        text
    }
}

/// Extension trait that prepends a segment to an error's key path.
pub trait Within<T> {
    fn within(self, step: impl Into<Step>) -> Result<T, Fault>;
}

impl<T> Within<T> for Result<T, Fault> {
    fn within(self, step: impl Into<Step>) -> Result<T, Fault> {
        self.map_err(|fault| fault.under(step))
    }
}
