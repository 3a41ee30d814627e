//! A build is impossible if the file holds none, its stages do not fit together, or a step asks for what there cannot be.

use crate::suggest::Hint;

/// What is wrong with the file as a whole.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFile {
    /// No byte in it.
    #[error("the Dockerfile cannot be empty")]
    Empty,
    /// Only comments and blank lines.
    #[error("file with no instructions")]
    NoInstructions,
    /// No `FROM`.
    #[error("dockerfile contains no stages to build")]
    NoStages,
    /// More instructions than anybody writes. Each takes memory many times its length.
    #[error("a Dockerfile may have at most {0} instructions")]
    TooLong(usize),
    /// A heredoc's end is missing.
    #[error("unterminated heredoc")]
    OpenHeredoc,
    /// `# escape=` twice.
    #[error("only one {0} parser directive can be used")]
    RepeatedDirective(&'static str),
    /// `# escape=x`.
    #[error("invalid escape token '{0}' does not match ` or \\")]
    Escape(String),
    /// `# syntax=` names a front end that is not this one.
    #[error(
        "the front end {0:?} is not supported: only the syntax of docker/dockerfile is built in. \
         Remove the syntax line, or write # syntax=docker/dockerfile:1"
    )]
    FrontEnd(String),
    /// `# check=` cannot be understood.
    #[error("failed to parse check options: invalid check option {0:?}")]
    Check(String),
}

/// Why the stages do not fit together.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPlan {
    /// No such target.
    #[error("target stage {name:?} could not be found{hint}")]
    Target {
        /// Its name.
        name: String,
        /// What it may have been.
        hint: Hint,
    },
    /// `FROM $NOTHING`.
    #[error("base name ({0}) should not be blank{1}")]
    BlankBase(String, Hint),
    /// The base is no image name.
    #[error("failed to parse stage name {name:?}: {cause}")]
    Base {
        /// The name, variables replaced.
        name: String,
        /// Why.
        #[source]
        cause: gantry_model::reference::InvalidReference,
    },
    /// `--platform=$NOTHING`.
    #[error("empty platform value from expression {0}{1}")]
    BlankPlatform(String, Hint),
    /// `--platform=x`.
    #[error("failed to parse platform {written}: {cause}{hint}")]
    Platform {
        /// The value as written.
        written: String,
        /// Why.
        #[source]
        cause: gantry_model::platform::InvalidPlatform,
        /// What a variable may have been.
        hint: Hint,
    },
    /// `COPY --from=$X`.
    #[error(
        "variable expansion is not supported for --from, define a new stage with FROM using ARG from global scope as a \
         workaround"
    )]
    FromVariable,
    /// `COPY --from=9`.
    #[error("invalid stage index {0}")]
    StageIndex(usize),
    /// A stage copies from one that comes later, or from itself.
    #[error("cannot copy from stage {from:?}, it needs to be defined before current stage {stage:?}")]
    LaterStage {
        /// The stage that is copied from.
        from: String,
        /// The stage that copies.
        stage: String,
    },
    /// `SOURCE_DATE_EPOCH` is no time.
    #[error("invalid SOURCE_DATE_EPOCH: {0}")]
    Epoch(String),
    /// Warnings are errors in this file.
    #[error("lint violation found for rules: {0}")]
    Warnings(String),
    /// Variables that double their values, or steps without end.
    #[error("the Dockerfile grows too large when its variables are replaced")]
    TooLarge,
    /// A stage is evaluated before its base image is known.
    #[error("the base image of stage {0:?} is not known yet")]
    UnknownBase(String),
}

/// Why a step is impossible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidStep {
    /// `RUN []`.
    #[error("RUN requires at least one argument")]
    NoCommand,
    /// `--chmod=x`.
    #[error("invalid chmod parameter: '{0}'. it should be octal string and between 0 and 07777")]
    Mode(String),
    /// `COPY https://…`.
    #[error("source can't be a URL for COPY")]
    CopyUrl,
    /// `COPY git@…`.
    #[error("source can't be a git ref for COPY")]
    CopyGit,
    /// `--checksum` with several sources.
    #[error("checksum can't be specified for multiple sources")]
    ChecksumSeveral,
    /// `--checksum` with a file.
    #[error("checksum requires HTTP(S) or Git sources")]
    ChecksumLocal,
    /// `--checksum=x`.
    #[error("invalid checksum {0:?}: expected sha256 and 64 hexadecimal digits")]
    Checksum(String),
    /// The flag and the URL name two commits.
    #[error("checksum mismatch {0:?} != {1:?}")]
    ChecksumMismatch(String, String),
    /// The flag and the URL disagree.
    #[error("inconsistent keep-git-dir configuration")]
    KeepGitDir,
    /// The query or fragment of a git URL.
    #[error("invalid git source {url:?}: {reason}")]
    Git {
        /// The URL.
        url: String,
        /// What is wrong with it.
        reason: InvalidGitQuery,
    },
    /// `EXPOSE x`.
    #[error("invalid port: {0:?}")]
    Port(String),
    /// `STOPSIGNAL x`.
    #[error("invalid signal: {0}")]
    Signal(String),
    /// `VOLUME $NOTHING`.
    #[error("VOLUME specified can not be an empty string")]
    EmptyVolume,
    /// A pattern of `--exclude` or a source.
    #[error("syntax error in pattern {0:?}")]
    Pattern(String),
}

/// What is wrong with the query of a git URL.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidGitQuery {
    /// This parameter does not exist.
    #[error("unexpected query {0:?}")]
    UnknownKey(String),
    /// This parameter has no value.
    #[error("query {0:?} has no value")]
    MissingValue(String),
    /// A parameter does not accept its value.
    #[error("invalid {key} value: {value:?}")]
    Value {
        /// The parameter.
        key: String,
        /// Its value.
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
