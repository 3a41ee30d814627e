//! File-level, planning and evaluation errors.

use gantry_model::suggest::Hint;

/// Error in the Dockerfile as a whole.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFile {
    /// The file is empty.
    #[error("the Dockerfile cannot be empty")]
    Empty,
    /// The file contains only comments and blank lines.
    #[error("file with no instructions")]
    NoInstructions,
    /// The file has no `FROM` instruction.
    #[error("dockerfile contains no stages to build")]
    NoStages,
    /// The file exceeds the instruction limit, which bounds memory use.
    #[error("a Dockerfile may have at most {0} instructions")]
    TooLong(usize),
    /// A heredoc has no closing delimiter.
    #[error("unterminated heredoc")]
    OpenHeredoc,
    /// A parser directive appears twice.
    #[error("only one {0} parser directive can be used")]
    RepeatedDirective(&'static str),
    /// `# escape=` specifies an unsupported character.
    #[error("invalid escape token '{0}' does not match ` or \\")]
    Escape(String),
    /// `# syntax=` specifies an external frontend.
    #[error(
        "frontend {0:?} is not supported. Gantry only supports the built-in docker/dockerfile frontend. \
         Either remove the syntax directive or use # syntax=docker/dockerfile:1"
    )]
    FrontEnd(String),
    /// `# check=` has an invalid option.
    #[error("failed to parse check options: invalid check option {0:?}")]
    Check(String),
}

/// Error in resolving the stages of a build.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPlan {
    /// The target stage does not exist.
    #[error("target stage {name:?} could not be found{hint}")]
    Target {
        /// The requested stage name.
        name: String,
        /// Suggested correction.
        hint: Hint,
    },
    /// The base name in `FROM` expands to an empty string.
    #[error("base name ({0}) should not be blank{1}")]
    BlankBase(String, Hint),
    /// The base is not a valid image reference.
    #[error("failed to parse stage name {name:?}: {cause}")]
    Base {
        /// The base name after variable expansion.
        name: String,
        /// The parse error.
        #[source]
        cause: gantry_model::reference::InvalidReference,
    },
    /// `--platform` expands to an empty string.
    #[error("empty platform value from expression {0}{1}")]
    BlankPlatform(String, Hint),
    /// `--platform` is not a valid platform.
    #[error("failed to parse platform {written}: {cause}{hint}")]
    Platform {
        /// The value as written.
        written: String,
        /// The parse error.
        #[source]
        cause: gantry_model::platform::InvalidPlatform,
        /// Suggested correction for an undefined variable.
        hint: Hint,
    },
    /// `--from` contains a variable.
    #[error(
        "variable expansion is not supported for --from, define a new stage with FROM using ARG from global scope as a \
         workaround"
    )]
    FromVariable,
    /// `--from` specifies a stage index that is out of range.
    #[error("invalid stage index {0}")]
    StageIndex(usize),
    /// A stage copies from itself or from a later stage.
    #[error("cannot copy from stage {from:?}, it needs to be defined before current stage {stage:?}")]
    LaterStage {
        /// Name of the source stage.
        from: String,
        /// Name of the current stage.
        stage: String,
    },
    /// `SOURCE_DATE_EPOCH` is not a valid Unix timestamp.
    #[error("invalid SOURCE_DATE_EPOCH: {0}")]
    Epoch(String),
    /// There are lint warnings and `# check=error=true` is set.
    #[error("lint violation found for rules: {0}")]
    Warnings(String),
    /// Evaluating the Dockerfile exceeded the work limit that bounds time and memory use.
    #[error("the Dockerfile is too large after variable expansion")]
    TooLarge,
    /// A stage is evaluated before its base image is known.
    #[error("the base image of stage {0:?} has not been resolved yet")]
    UnknownBase(String),
}

/// Error in evaluating an instruction.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidStep {
    /// `RUN` has an empty argument list.
    #[error("RUN requires at least one argument")]
    NoCommand,
    /// `--chmod` is not a valid mode.
    #[error("invalid chmod parameter: '{0}'. it should be octal string and between 0 and 07777")]
    Mode(String),
    /// A `COPY` source is an HTTP(S) URL.
    #[error("source can't be a URL for COPY")]
    CopyUrl,
    /// A `COPY` source is a Git URL.
    #[error("source can't be a git ref for COPY")]
    CopyGit,
    /// `--checksum` is used with multiple sources.
    #[error("checksum can't be specified for multiple sources")]
    ChecksumSeveral,
    /// `--checksum` is used with a local source.
    #[error("checksum requires HTTP(S) or Git sources")]
    ChecksumLocal,
    /// `--checksum` is not a valid digest.
    #[error("invalid checksum {0:?}: expected sha256: followed by 64 hexadecimal digits")]
    Checksum(String),
    /// `--checksum` and the Git URL specify different commits.
    #[error("checksum mismatch {0:?} != {1:?}")]
    ChecksumMismatch(String, String),
    /// `--keep-git-dir` conflicts with the Git URL.
    #[error("inconsistent keep-git-dir configuration")]
    KeepGitDir,
    /// A Git URL has an invalid query or fragment.
    #[error("invalid git source {url:?}: {reason}")]
    Git {
        /// The URL, with credentials redacted.
        url: String,
        /// The parse error.
        reason: InvalidGitQuery,
    },
    /// `EXPOSE` has an invalid port.
    #[error("invalid port: {0:?}")]
    Port(String),
    /// `STOPSIGNAL` has an unknown signal.
    #[error("invalid signal: {0}")]
    Signal(String),
    /// A `VOLUME` path expands to an empty string.
    #[error("VOLUME specified can not be an empty string")]
    EmptyVolume,
    /// A source or `--exclude` pattern is malformed.
    #[error("syntax error in pattern {0:?}")]
    Pattern(String),
}

/// Error in the query of a Git URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGitQuery {
    /// The parameter is unknown.
    #[error("unexpected query {0:?}")]
    UnknownKey(String),
    /// The named query parameter has no value.
    #[error("query {0:?} has no value")]
    MissingValue(String),
    /// A parameter has an invalid value.
    #[error("invalid {key} value: {value:?}")]
    Value {
        /// Parameter name.
        key: String,
        /// The rejected value.
        value: String,
    },
    /// The URL names two different refs or subdirectories.
    #[error("{key} conflicts: {old:?} vs {new:?}")]
    Conflict {
        /// `ref` or `subdir`.
        key: &'static str,
        /// The first value.
        old: String,
        /// The second value.
        new: String,
    },
}
