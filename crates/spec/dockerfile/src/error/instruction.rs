//! Syntax errors in instructions, flags and mounts.

use gantry_model::suggest::Hint;

/// Syntax error in an instruction.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidInstruction {
    /// The keyword is not a known instruction.
    #[error("unknown instruction: {word}{hint}")]
    Unknown {
        /// The first word of the line.
        word: String,
        /// Suggested correction.
        hint: Hint,
    },
    /// A flag is invalid.
    #[error(transparent)]
    Flag(#[from] InvalidFlag),
    /// A `--mount` or `--device` value is invalid.
    #[error(transparent)]
    Mount(#[from] InvalidMount),
    /// An instruction other than `ARG` precedes the first `FROM`.
    #[error("no build stage in current context")]
    BeforeFrom,
    /// The instruction has no arguments.
    #[error("{0} requires at least one argument")]
    NoArgument(&'static str),
    /// The instruction does not have exactly one argument.
    #[error("{0} requires exactly one argument")]
    NotOneArgument(&'static str),
    /// `COPY` or `ADD` has no destination.
    #[error(
        "{0} requires at least two arguments, but only one was provided. Destination could not be determined"
    )]
    NoDestination(&'static str),
    /// The destination of `COPY` or `ADD` is a heredoc.
    #[error("{0} cannot accept a heredoc as a destination")]
    HeredocDestination(&'static str),
    /// `ENV` or `LABEL` has a name but no value.
    #[error("{0} must have two arguments")]
    NoValue(&'static str),
    /// A pair lacks `=`, as in `ENV A=1 B`.
    #[error("Syntax error - can't find = in {word:?}. Must be of the form: name=value")]
    NoEquals {
        /// The word without an equals sign.
        word: String,
    },
    /// A name is empty, as in `ENV =1`.
    #[error("{0} names can not be blank")]
    BlankName(&'static str),
    /// An exec-form array contains a non-string, as in `CMD [1]`.
    #[error("when using JSON array syntax, arrays must be comprised of strings only")]
    NotStrings,
    /// `SHELL` is not in JSON form.
    #[error("SHELL requires the arguments to be in JSON form: SHELL [\"/bin/sh\", \"-c\"]")]
    ShellNotJson,
    /// `FROM` does not have the form `BASE [AS NAME]`.
    #[error("FROM requires either one or three arguments")]
    FromArguments,
    /// The stage name is invalid, as in `FROM a AS 1`.
    #[error("invalid name for build stage: {0:?}, name can't start with a number or contain symbols")]
    StageName(String),
    /// An `ONBUILD` trigger is itself an `ONBUILD`.
    #[error("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed")]
    OnBuildChain,
    /// An `ONBUILD` trigger is `FROM` or `MAINTAINER`.
    #[error("{0} isn't allowed as an ONBUILD trigger")]
    OnBuildTrigger(String),
    /// An `ONBUILD` trigger in the base image does not parse as exactly one instruction.
    #[error("onbuild trigger should be a single expression")]
    OnBuildNotOne,
    /// `HEALTHCHECK NONE` has arguments.
    #[error("HEALTHCHECK NONE takes no arguments")]
    HealthNoneArguments,
    /// `HEALTHCHECK CMD` has no command.
    #[error("Missing command after HEALTHCHECK CMD")]
    HealthNoCommand,
    /// The `HEALTHCHECK` type is neither `CMD` nor `NONE`.
    #[error("Unknown type {0:?} in HEALTHCHECK (try CMD)")]
    HealthType(String),
    /// A `VOLUME` path is empty.
    #[error("VOLUME specified can not be an empty string")]
    EmptyVolume,
}

/// Error in an instruction flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFlag {
    /// The instruction has no such flag.
    #[error("unknown flag: --{name}{hint}")]
    Unknown {
        /// Flag name, without dashes.
        name: String,
        /// Suggested correction.
        hint: Hint,
    },
    /// A non-repeatable flag appears more than once.
    #[error("duplicate flag specified: --{0}")]
    Repeated(String),
    /// A flag that requires a value has none.
    #[error("missing a value on flag: --{0}")]
    NoValue(String),
    /// A boolean flag has a non-boolean value, as in `--link=2`.
    #[error("expecting boolean value for flag --{name}, not: {value}")]
    NotBoolean {
        /// Flag name, without dashes.
        name: String,
        /// The rejected value.
        value: String,
    },
    /// A flag value has the wrong format, as in `--retries=x`.
    #[error("invalid value for --{name}: {value:?}: expected {expected}")]
    Value {
        /// Flag name, without dashes.
        name: &'static str,
        /// The rejected value.
        value: String,
        /// Description of the expected format.
        expected: &'static str,
    },
    /// `--network` has an unsupported mode.
    #[error("invalid network mode {0:?}")]
    Network(String),
    /// `--security` has an unsupported mode.
    #[error("security {0:?} is not valid")]
    Security(String),
}

/// Error in `RUN --mount` or `RUN --device`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMount {
    /// The comma-separated option list has malformed quotes.
    #[error("failed to parse csv mounts: bare or open quote in {0:?}")]
    Quotes(String),
    /// A key that requires a value has none.
    #[error("invalid field '{0}' must be a key=value pair")]
    NotPair(String),
    /// A key is unknown.
    #[error("unexpected key '{key}' in '{field}'{hint}")]
    Key {
        /// The unknown key.
        key: String,
        /// The complete `key=value` field.
        field: String,
        /// Suggested correction.
        hint: Hint,
    },
    /// A key does not apply to this mount type.
    #[error("unexpected key '{key}' for mount type '{kind}'")]
    KeyOfOther {
        /// The inapplicable key.
        key: &'static str,
        /// The mount's type.
        kind: &'static str,
    },
    /// A key has an invalid value.
    #[error("invalid value for {key}: {value}")]
    Value {
        /// Name of the key.
        key: String,
        /// The rejected value.
        value: String,
    },
    /// The mount type is unknown.
    #[error("unsupported mount type {value:?}{hint}")]
    Type {
        /// The rejected type.
        value: String,
        /// Suggested correction.
        hint: Hint,
    },
    /// The cache sharing mode is unknown.
    #[error("unsupported sharing value {value:?}{hint}")]
    Sharing {
        /// The rejected mode.
        value: String,
        /// Suggested correction.
        hint: Hint,
    },
    /// `from` contains a variable.
    #[error("'from' doesn't support variable expansion, define alias stage instead")]
    FromVariable,
    /// A secret mount has no `id`, `source` or `target`.
    #[error("invalid secret mount. one of source, target required")]
    NamelessSecret,
    /// A secret mount has both `source` and `id`.
    #[error("both source and id can't be set")]
    SourceAndId,
    /// An SSH mount has a `source`.
    #[error("ssh does not support source")]
    SshSource,
    /// The mount target resolves to `/`.
    #[error("invalid mount target {0:?}")]
    Target(String),
    /// The device name is specified twice, as in `--device=a,name=b`.
    #[error("device name already set to {0}")]
    DeviceName(String),
}
