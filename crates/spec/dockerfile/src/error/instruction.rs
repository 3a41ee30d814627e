//! An instruction is invalid if its form is wrong, whatever the variables are.

use crate::suggest::Hint;

/// What is wrong with an instruction's form.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidInstruction {
    /// No such instruction.
    #[error("unknown instruction: {word}{hint}")]
    Unknown {
        /// The first word of the line.
        word: String,
        /// What it may have been.
        hint: Hint,
    },
    /// A flag is wrong.
    #[error(transparent)]
    Flag(#[from] InvalidFlag),
    /// `--mount` is wrong.
    #[error(transparent)]
    Mount(#[from] InvalidMount),
    /// An instruction stands before the first `FROM`.
    #[error("no build stage in current context")]
    BeforeFrom,
    /// Nothing follows the instruction.
    #[error("{0} requires at least one argument")]
    NoArgument(&'static str),
    /// Nothing follows the instruction, or it is more than one text.
    #[error("{0} requires exactly one argument")]
    NotOneArgument(&'static str),
    /// `COPY a`.
    #[error(
        "{0} requires at least two arguments, but only one was provided. Destination could not be determined"
    )]
    NoDestination(&'static str),
    /// `COPY a <<EOF`.
    #[error("{0} cannot accept a heredoc as a destination")]
    HeredocDestination(&'static str),
    /// `ENV A`.
    #[error("{0} must have two arguments")]
    NoValue(&'static str),
    /// `ENV A=1 B`.
    #[error("Syntax error - can't find = in {word:?}. Must be of the form: name=value")]
    NoEquals {
        /// The word without an equals sign.
        word: String,
    },
    /// `ENV =1`.
    #[error("{0} names can not be blank")]
    BlankName(&'static str),
    /// `CMD [1]`.
    #[error("when using JSON array syntax, arrays must be comprised of strings only")]
    NotStrings,
    /// `SHELL sh -c`.
    #[error("SHELL requires the arguments to be in JSON form: SHELL [\"/bin/sh\", \"-c\"]")]
    ShellNotJson,
    /// `FROM a b`.
    #[error("FROM requires either one or three arguments")]
    FromArguments,
    /// `FROM a AS 1`.
    #[error("invalid name for build stage: {0:?}, name can't start with a number or contain symbols")]
    StageName(String),
    /// `ONBUILD ONBUILD …`.
    #[error("Chaining ONBUILD via `ONBUILD ONBUILD` isn't allowed")]
    OnBuildChain,
    /// `ONBUILD FROM …`.
    #[error("{0} isn't allowed as an ONBUILD trigger")]
    OnBuildTrigger(String),
    /// A base image holds a trigger that is no single instruction.
    #[error("onbuild trigger should be a single expression")]
    OnBuildNotOne,
    /// `HEALTHCHECK NONE x`.
    #[error("HEALTHCHECK NONE takes no arguments")]
    HealthNoneArguments,
    /// `HEALTHCHECK CMD`.
    #[error("Missing command after HEALTHCHECK CMD")]
    HealthNoCommand,
    /// `HEALTHCHECK x`.
    #[error("Unknown type {0:?} in HEALTHCHECK (try CMD)")]
    HealthType(String),
    /// `VOLUME [""]`.
    #[error("VOLUME specified can not be an empty string")]
    EmptyVolume,
}

/// What is wrong with a flag.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidFlag {
    /// The instruction has no such flag.
    #[error("unknown flag: --{name}{hint}")]
    Unknown {
        /// Its name.
        name: String,
        /// What it may have been.
        hint: Hint,
    },
    /// It can be there once only.
    #[error("duplicate flag specified: --{0}")]
    Repeated(String),
    /// `--chown` without a value.
    #[error("missing a value on flag: --{0}")]
    NoValue(String),
    /// `--link=2`.
    #[error("expecting boolean value for flag --{name}, not: {value}")]
    NotBoolean {
        /// The flag.
        name: String,
        /// What it was given.
        value: String,
    },
    /// `--interval=1`, `--retries=x`.
    #[error("invalid value for --{name}: {value:?}: expected {expected}")]
    Value {
        /// The flag.
        name: &'static str,
        /// What it was given.
        value: String,
        /// What it takes.
        expected: &'static str,
    },
    /// `--network=bridge`.
    #[error("invalid network mode {0:?}")]
    Network(String),
    /// `--security=x`.
    #[error("security {0:?} is not valid")]
    Security(String),
}

/// What is wrong with `RUN --mount` or `RUN --device`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMount {
    /// The quotes of the value.
    #[error("failed to parse csv mounts: bare or open quote in {0:?}")]
    Quotes(String),
    /// A key that must have a value.
    #[error("invalid field '{0}' must be a key=value pair")]
    NotPair(String),
    /// No such key.
    #[error("unexpected key '{key}' in '{field}'{hint}")]
    Key {
        /// The key.
        key: String,
        /// The whole field.
        field: String,
        /// What it may have been.
        hint: Hint,
    },
    /// Another type of mount has this key.
    #[error("unexpected key '{key}' for mount type '{kind}'")]
    KeyOfOther {
        /// The key.
        key: &'static str,
        /// The mount's type.
        kind: &'static str,
    },
    /// A value that the key does not take.
    #[error("invalid value for {key}: {value}")]
    Value {
        /// The key.
        key: String,
        /// The value.
        value: String,
    },
    /// `type=x`.
    #[error("unsupported mount type {value:?}{hint}")]
    Type {
        /// The type.
        value: String,
        /// What it may have been.
        hint: Hint,
    },
    /// `sharing=x`.
    #[error("unsupported sharing value {value:?}{hint}")]
    Sharing {
        /// The value.
        value: String,
        /// What it may have been.
        hint: Hint,
    },
    /// `from=$X`.
    #[error("'from' doesn't support variable expansion, define alias stage instead")]
    FromVariable,
    /// A secret that says nothing about itself.
    #[error("invalid secret mount. one of source, target required")]
    NamelessSecret,
    /// A secret with two names.
    #[error("both source and id can't be set")]
    SourceAndId,
    /// `type=ssh,source=x`.
    #[error("ssh does not support source")]
    SshSource,
    /// A mount over the root, or nowhere.
    #[error("invalid mount target {0:?}")]
    Target(String),
    /// `--device=a,name=b`.
    #[error("device name already set to {0}")]
    DeviceName(String),
}
