//! An instruction is one statement of a Dockerfile, read but not yet evaluated: its variables are still in it.

use crate::source::Lines;
use gantry_model::container::HealthCheck;

/// A Dockerfile that was read.
#[derive(Debug, Clone, PartialEq)]
pub struct Dockerfile {
    /// `# escape=`: what continues lines and protects characters.
    pub escape: char,
    /// `# check=`, as written.
    pub check: Option<String>,
    /// `ARG` before the first `FROM`.
    pub globals: Vec<Instruction>,
    /// The stages, at least one.
    pub stages: Vec<Stage>,
    /// Ends of instructions that have a blank line within them.
    pub blank_continuations: Vec<Lines>,
}

/// A stage: what stands from one `FROM` to the next.
#[derive(Debug, Clone, PartialEq)]
pub struct Stage {
    /// `FROM` itself.
    pub from: From,
    /// Where it stands, and how it is written.
    pub written: SourceText,
    /// What follows.
    pub instructions: Vec<Instruction>,
}

/// `FROM [--platform=P] BASE [AS NAME]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct From {
    /// Image, earlier stage or `scratch`, with variables.
    pub base: String,
    /// The platform, with variables.
    pub platform: Option<String>,
    /// The keyword `AS` as written, and the name as written.
    pub name: Option<(String, String)>,
}

impl Stage {
    /// The stage's name, in small letters.
    pub fn name(&self) -> Option<String> {
        self.from.name.as_ref().map(|(_, name)| name.to_lowercase())
    }

    /// What a comment above says about it: `# NAME description`.
    pub fn description(&self) -> Option<&str> {
        self.written.description_of(&self.name()?)
    }
}

/// How an instruction stands in the file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceText {
    /// Where.
    pub lines: Lines,
    /// Its first word, in the letters of the user.
    pub keyword: String,
    /// All of it on one line, without its heredocs.
    pub text: String,
    /// Comments right above, without `#`.
    pub comments: Vec<String>,
}

impl SourceText {
    /// What a comment above says about a name: `# NAME description`.
    pub fn description_of(&self, name: &str) -> Option<&str> {
        self.comments.iter().find_map(|comment| comment.strip_prefix(name)?.strip_prefix(' '))
    }
}

/// One statement within a stage.
#[derive(Debug, Clone, PartialEq)]
pub struct Instruction {
    /// Where it stands, and how it is written.
    pub written: SourceText,
    /// What it says.
    pub command: Command,
}

/// What an instruction says.
#[derive(Debug, Clone, PartialEq)]
pub enum Command {
    /// `ADD`.
    Add(Add),
    /// `ARG NAME[=DEFAULT] …`.
    Arg(Vec<(String, Option<String>)>),
    /// `CMD`.
    Cmd(CommandLine),
    /// `COPY`.
    Copy(Copy),
    /// `ENTRYPOINT`.
    Entrypoint(CommandLine),
    /// `ENV`.
    Env(Pairs),
    /// `EXPOSE`: the ports, sorted as texts.
    Expose(Vec<String>),
    /// `HEALTHCHECK`.
    HealthCheck(HealthCheck),
    /// `LABEL`.
    Label(Pairs),
    /// `MAINTAINER`.
    Maintainer(String),
    /// `ONBUILD`: the instruction for later, with its heredocs.
    OnBuild(String),
    /// `RUN`.
    Run(Run),
    /// `SHELL`.
    Shell(Vec<String>),
    /// `STOPSIGNAL`.
    StopSignal(String),
    /// `USER`.
    User(String),
    /// `VOLUME`.
    Volume(Vec<String>),
    /// `WORKDIR`.
    WorkDir(String),
}

/// What runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandLine {
    /// A line for the shell.
    Shell(String),
    /// An executable and its arguments, written as JSON.
    Exec(Vec<String>),
}

/// Names with values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pairs {
    /// In the order of the file.
    pub list: Vec<(String, String)>,
    /// Written `NAME VALUE`, without an equals sign: the old form, for one pair only.
    pub is_legacy: bool,
}

/// A heredoc: a text that stands below its instruction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Heredoc {
    /// The word that ends it. In `COPY` and `ADD` it is also the file's name.
    pub name: String,
    /// The text as written.
    pub content: String,
    /// Variables in it are replaced: the word stands without quotes.
    pub has_variables: bool,
    /// `<<-`: tabs at the beginnings of lines do not count.
    pub strips_tabs: bool,
}

impl Heredoc {
    /// The text without the tabs that do not count.
    pub fn stripped(&self) -> String {
        if !self.strips_tabs {
            return self.content.clone();
        }
        self.content.split_inclusive('\n').map(|line| line.trim_start_matches('\t')).collect()
    }
}

/// What `COPY` and `ADD` have in common.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    /// Paths, patterns and URLs.
    pub sources: Vec<String>,
    /// Files whose text stands in the Dockerfile.
    pub heredocs: Vec<Heredoc>,
    /// Where they go.
    pub target: String,
    /// `--chown`.
    pub owner: String,
    /// `--chmod`.
    pub mode: String,
    /// `--link`.
    pub link: bool,
    /// `--exclude`.
    pub exclude: Vec<String>,
}

/// `COPY`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copy {
    /// What goes where.
    pub files: Files,
    /// `--from`: a stage, an image or a named context; none: the build context.
    pub from: Option<String>,
    /// `--parents`.
    pub parents: bool,
}

/// `ADD`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Add {
    /// What goes where.
    pub files: Files,
    /// `--checksum`.
    pub checksum: String,
    /// `--keep-git-dir`.
    pub keep_git_dir: Option<bool>,
    /// `--unpack`.
    pub unpack: Option<bool>,
}

/// `RUN`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// What runs.
    pub command: CommandLine,
    /// Texts below it.
    pub heredocs: Vec<Heredoc>,
    /// `--mount`, each split into its fields.
    pub mounts: Vec<Vec<String>>,
    /// `--network`.
    pub network: Network,
    /// `--security`.
    pub security: Security,
    /// `--device`.
    pub devices: Vec<Device>,
}

/// The network of a `RUN`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Network {
    /// That of the build.
    #[default]
    Default,
    /// None but the loopback link.
    None,
    /// The host's own.
    Host,
}

/// How a `RUN` is confined.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Security {
    /// As every container.
    #[default]
    Sandbox,
    /// Not at all.
    Insecure,
}

/// A device that a `RUN` asks for, by its CDI name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Device {
    /// Its name: `vendor.com/class=name`.
    pub name: String,
    /// The build fails without it.
    pub required: bool,
}
