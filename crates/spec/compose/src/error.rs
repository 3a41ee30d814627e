//! An error says where it is, which key it is about, and what is wrong.

mod detail;

pub use detail::{Contradiction, InvalidEnvLine, InvalidMount, InvalidPort, TemplateError};

use crate::position::{Mark, Step};
use crate::suggest::Hint;
use std::fmt;

/// Why files do not make a project.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    /// Where the cause stands. An error about the command line or the environment has no place.
    pub location: Option<Location>,
    /// The key, such as `services.web.ports[1]`; empty for the whole file.
    pub path: String,
    /// What is wrong.
    pub cause: Cause,
    /// Variables that are used, but have no value. One of them may be the reason.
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

/// A place in a file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Location {
    /// The file's path.
    pub file: String,
    /// The line, from 1.
    pub line: u32,
    /// The column in characters, from 1.
    pub column: u32,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.file, self.line, self.column)
    }
}

/// What can be wrong with Compose files.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Cause {
    /// The text is not YAML.
    #[error("invalid YAML: {0}")]
    Syntax(String),
    /// The file holds bytes that are not UTF-8.
    #[error("the file is not UTF-8 text")]
    Encoding,
    /// The same key stands twice in a map.
    #[error("the key {key:?} is already set in line {line}")]
    Duplicate {
        /// The key.
        key: String,
        /// Where it stands first.
        line: u32,
    },
    /// A key that is a number, a boolean, a list…
    #[error("the key {0} must be text: put it into quotes")]
    Key(String),
    /// An alias whose anchor contains it.
    #[error("the alias stands in its own anchor")]
    Circle,
    /// `<<` with something other than maps.
    #[error("<< takes a map or a list of maps")]
    Merge,
    /// The work or the memory that the files need has no measure.
    #[error("{0}")]
    Limit(Limit),
    /// A file that cannot be read.
    #[error("read {file}: {reason}")]
    Read {
        /// The file's path.
        file: String,
        /// The reason.
        reason: ReadError,
    },
    /// A file in a repository or a registry, of which there is no copy here.
    #[error("{0} is not on this machine; only local files can be read")]
    Remote(String),
    /// A project that is to go elsewhere needs something that stays on this machine.
    #[error("{0}")]
    Stays(&'static str),
    /// No file was named, and none was found.
    #[error("no compose.yaml in {0} or above it; name a file with --file")]
    NoFile(String),
    /// The files hold nothing.
    #[error("the file is empty")]
    Empty,
    /// A key that Compose does not know.
    #[error("unknown key {key:?}{hint}")]
    Unknown {
        /// The key.
        key: String,
        /// What may have been meant.
        hint: Hint,
    },
    /// A service that stands at the top of the file.
    #[error("services stand below `services:`, so {0} must move there")]
    Outside(String),
    /// A value of the wrong type.
    #[error("expected {expected}, found {found}")]
    Type {
        /// The types that are allowed.
        expected: String,
        /// The type of the value.
        found: String,
    },
    /// A text that is none of the words for its key.
    #[error("{found:?} is not one of {}{hint}", words.join(", "))]
    Word {
        /// The value.
        found: String,
        /// The words that are allowed.
        words: Vec<String>,
        /// What may have been meant.
        hint: Hint,
    },
    /// A key that must be there.
    #[error("the key {0} is missing")]
    Missing(String),
    /// An item that stands twice in a list of distinct ones.
    #[error("the item stands twice in the list")]
    Repeated,
    /// A number that is too small or too large.
    #[error("{value} is too {}", outside(*value, *least, *most))]
    Range {
        /// The number.
        value: i64,
        /// The smallest that is allowed.
        least: i64,
        /// The largest that is allowed.
        most: i64,
    },
    /// The short form of a port that cannot be read.
    #[error("the port {port:?} {reason}")]
    Port {
        /// The port as it is written.
        port: String,
        /// What is wrong with it.
        reason: InvalidPort,
    },
    /// The short form of a mount that cannot be read.
    #[error("the volume {mount:?} {reason}")]
    Mount {
        /// The mount as it is written.
        mount: String,
        /// What is wrong with it.
        reason: InvalidMount,
    },
    /// Keys whose values do not fit each other.
    #[error("{0}")]
    Contradiction(Contradiction),
    /// A variable in the value cannot be replaced.
    #[error("{0}")]
    Variable(TemplateError),
    /// Two files give values that cannot be merged.
    #[error("{found} cannot override {base}")]
    Override {
        /// The type of the value so far.
        base: String,
        /// The type of the value that should replace it.
        found: String,
    },
    /// Keys that exclude each other.
    #[error("{0} and {1} exclude each other")]
    Exclusive(String, String),
    /// A reference to something that does not exist.
    #[error("there is no {kind} {name:?}{hint}")]
    Undefined {
        /// `service`, `network`, `volume`…
        kind: &'static str,
        /// The name.
        name: String,
        /// What may have been meant.
        hint: Hint,
    },
    /// A service that others need, but whose profiles are not active.
    #[error("the service {name:?} is disabled; its profiles are {}", profiles.join(", "))]
    Disabled {
        /// The service.
        name: String,
        /// The profiles that would enable it.
        profiles: Vec<String>,
    },
    /// Services that wait for each other, or files that include each other.
    #[error("a circle: {}", .0.join(" → "))]
    Loop(Vec<String>),
    /// An included resource that exists with other values.
    #[error("an included file defines the same name with other values")]
    Conflict,
    /// An environment file is wrong.
    #[error("{file}:{line}: {reason}")]
    EnvironmentFile {
        /// The file's path.
        file: String,
        /// The line, from 1.
        line: u32,
        /// What is wrong.
        reason: InvalidEnvLine,
    },
    /// The project's name has other characters than it may have.
    #[error(
        "the project name {0:?} needs a lower-case letter or a digit first, and then only these, '-' and '_'"
    )]
    Name(String),
    /// Neither the files nor the folder give the project a name.
    #[error("the project has no name; set one with `name:` or --project-name")]
    Nameless,
}

fn outside(value: i64, least: i64, most: i64) -> String {
    if value < least { format!("small: the least is {least}") } else { format!("large: the most is {most}") }
}

impl Cause {
    /// An error about a text that does not have the form it needs.
    pub(crate) fn form(expected: &str, found: &str) -> Cause {
        Cause::Type { expected: expected.to_owned(), found: format!("{found:?}") }
    }
}

/// A limit that keeps hostile files from using all time or memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Limit {
    /// Lists and maps in each other.
    #[error("lists and maps are nested too deeply")]
    Depth,
    /// Aliases, `extends`, `include` and variables make a huge model of small files.
    #[error("the files would grow into too large a model")]
    Size,
}

/// Why a file cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// There is none.
    #[error("no such file")]
    Missing,
    /// It is a folder.
    #[error("it is a folder")]
    Dir,
    /// Anything else, in the system's words.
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

/// An error on its way up. Each map and list that it leaves adds its step to the path.
#[derive(Debug, Clone, PartialEq)]
pub struct Fault {
    pub at: Option<Mark>,
    /// The last step comes first.
    pub path: Vec<Step>,
    pub cause: Box<Cause>,
}

impl Fault {
    pub fn new(at: Mark, cause: impl Into<Cause>) -> Fault {
        Fault { at: (at != Mark::default()).then_some(at), path: Vec::new(), cause: Box::new(cause.into()) }
    }

    /// An error that is about no place in a Compose file.
    pub fn nowhere(cause: impl Into<Cause>) -> Fault {
        Fault::new(Mark::default(), cause)
    }

    pub fn under(mut self, step: impl Into<Step>) -> Fault {
        self.path.push(step.into());
        self
    }

    /// The path as users write it: `services.web.ports[1]`.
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

/// Adds a step to the path of an error.
pub trait Within<T> {
    fn within(self, step: impl Into<Step>) -> Result<T, Fault>;
}

impl<T> Within<T> for Result<T, Fault> {
    fn within(self, step: impl Into<Step>) -> Result<T, Fault> {
        self.map_err(|fault| fault.under(step))
    }
}
