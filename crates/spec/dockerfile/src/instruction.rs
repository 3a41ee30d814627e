//! Syntax tree of a Dockerfile. Variables are not yet expanded.

use crate::source::Lines;
use gantry_model::container::HealthCheck;

/// A parsed Dockerfile.
#[derive(Debug, Clone, PartialEq)]
pub struct Dockerfile {
    /// Escape and line continuation character (`# escape=`).
    pub escape: char,
    /// Unparsed value of the `# check=` directive.
    pub check: Option<String>,
    /// `ARG` instructions before the first `FROM`.
    pub globals: Vec<Instruction>,
    /// Build stages in file order. Never empty.
    pub stages: Vec<Stage>,
    /// For each instruction that contains an empty continuation line, the line where that instruction ends.
    pub blank_continuations: Vec<Lines>,
}

/// A build stage: a `FROM` instruction and the instructions that follow it.
#[derive(Debug, Clone, PartialEq)]
pub struct Stage {
    /// Arguments of the `FROM` instruction.
    pub from: From,
    /// Source text and location of the `FROM` instruction.
    pub written: SourceText,
    /// Instructions after `FROM`.
    pub instructions: Vec<Instruction>,
}

/// `FROM [--platform=P] BASE [AS NAME]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct From {
    /// Image, earlier stage or `scratch`, before variable expansion.
    pub base: String,
    /// Value of `--platform`, before variable expansion.
    pub platform: Option<String>,
    /// The `AS` keyword and the stage name, in their original case.
    pub name: Option<(String, String)>,
}

impl Stage {
    /// Returns the stage name in lowercase.
    pub fn name(&self) -> Option<String> {
        self.from.name.as_ref().map(|(_, name)| name.to_lowercase())
    }

    /// Returns the description from a preceding `# NAME description` comment.
    pub fn description(&self) -> Option<&str> {
        self.written.description_of(&self.name()?)
    }
}

/// Source text and location of an instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceText {
    /// Lines that the instruction spans.
    pub lines: Lines,
    /// Instruction keyword in its original case.
    pub keyword: String,
    /// Full text with continuation lines joined, excluding heredoc bodies.
    pub text: String,
    /// Comments directly above the instruction, without `#`.
    pub comments: Vec<String>,
}

impl SourceText {
    /// Returns the description of `name` from a preceding `# NAME description` comment.
    pub fn description_of(&self, name: &str) -> Option<&str> {
        self.comments.iter().find_map(|comment| comment.strip_prefix(name)?.strip_prefix(' '))
    }
}

/// An instruction other than `FROM`.
#[derive(Debug, Clone, PartialEq)]
pub struct Instruction {
    /// Source text and location.
    pub written: SourceText,
    /// Parsed keyword and arguments.
    pub command: Command,
}

/// Instruction type and arguments.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// `ADD`: copies local files, URLs or Git repositories.
    Add(Add),
    /// `ARG NAME[=DEFAULT] …`.
    Arg(Vec<(String, Option<String>)>),
    /// `CMD`: the default command.
    Cmd(CommandLine),
    /// `COPY`: copies files from a context, stage or image.
    Copy(Copy),
    /// `ENTRYPOINT`: the default executable.
    Entrypoint(CommandLine),
    /// `ENV`: environment variables.
    Env(Pairs),
    /// `EXPOSE`: ports, sorted lexicographically.
    Expose(Vec<String>),
    /// `HEALTHCHECK`: the container health check.
    HealthCheck(HealthCheck),
    /// `LABEL`: image labels.
    Label(Pairs),
    /// `MAINTAINER`: the image author (deprecated).
    Maintainer(String),
    /// `ONBUILD`: the trigger's source text, including heredocs.
    OnBuild(String),
    /// `RUN`: executes a build command.
    Run(Run),
    /// `SHELL`: the shell for shell-form commands.
    Shell(Vec<String>),
    /// `STOPSIGNAL`: the signal that stops the container.
    StopSignal(String),
    /// `USER`: the user and optional group.
    User(String),
    /// `VOLUME`: volume mount points.
    Volume(Vec<String>),
    /// `WORKDIR`: the working directory.
    WorkDir(String),
}

/// A command in shell or exec form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandLine {
    /// Shell form: a string that is passed to the shell.
    Shell(String),
    /// Exec form: a JSON array of the executable and its arguments.
    Exec(Vec<String>),
}

/// Key-value arguments of `ENV` or `LABEL`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pairs {
    /// Pairs in source order.
    pub list: Vec<(String, String)>,
    /// Whether the legacy single-pair `NAME VALUE` syntax was used.
    pub is_legacy: bool,
}

/// A heredoc attached to an instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heredoc {
    /// Delimiter, which `COPY` and `ADD` also use as the file name.
    pub name: String,
    /// Unprocessed body.
    pub content: String,
    /// Whether variables are expanded, which is the case if the delimiter is unquoted.
    pub has_variables: bool,
    /// Whether leading tabs are stripped (`<<-`).
    pub strips_tabs: bool,
}

impl Heredoc {
    /// Returns the body, without leading tabs if `<<-` was used.
    pub fn stripped(&self) -> String {
        if !self.strips_tabs {
            return self.content.clone();
        }
        self.content.split_inclusive('\n').map(|line| line.trim_start_matches('\t')).collect()
    }
}

/// Arguments common to `COPY` and `ADD`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// Source paths, patterns and URLs.
    pub sources: Vec<String>,
    /// Inline source files.
    pub heredocs: Vec<Heredoc>,
    /// Destination path.
    pub target: String,
    /// Value of `--chown`, or empty if unset.
    pub owner: String,
    /// Value of `--chmod`, or empty if unset.
    pub mode: String,
    /// Whether `--link` is set.
    pub link: bool,
    /// Patterns from `--exclude`.
    pub exclude: Vec<String>,
}

/// Arguments of a `COPY` instruction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copy {
    /// Sources, destination and common flags.
    pub files: Files,
    /// Stage, image or named context from `--from`, or `None` for the build context.
    pub from: Option<String>,
    /// Whether to preserve parent directories (`--parents`).
    pub parents: bool,
}

/// Arguments of an `ADD` instruction.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Add {
    /// Sources, destination and common flags.
    pub files: Files,
    /// Value of `--checksum`, or empty if unset.
    pub checksum: String,
    /// Value of `--keep-git-dir`, if specified.
    pub keep_git_dir: Option<bool>,
    /// Value of `--unpack`, if specified.
    pub unpack: Option<bool>,
}

/// Arguments of a `RUN` instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// Command to run.
    pub command: CommandLine,
    /// Heredocs that the command uses.
    pub heredocs: Vec<Heredoc>,
    /// Values of `--mount`, each split into its CSV fields.
    pub mounts: Vec<Vec<String>>,
    /// Network mode (`--network`).
    pub network: Network,
    /// Security mode (`--security`).
    pub security: Security,
    /// Requested devices (`--device`).
    pub devices: Vec<Device>,
}

/// Network mode of a `RUN` instruction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Network {
    /// The build's default network.
    #[default]
    Default,
    /// Loopback only.
    None,
    /// The host's network namespace.
    Host,
}

/// Security mode of a `RUN` instruction.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Security {
    /// Standard container isolation.
    #[default]
    Sandbox,
    /// Privileged execution without a sandbox.
    Insecure,
}

/// A CDI device requested with `RUN --device`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Device {
    /// CDI name, such as `vendor.com/class=name`.
    pub name: String,
    /// Whether the build fails if the device is unavailable.
    pub required: bool,
}
