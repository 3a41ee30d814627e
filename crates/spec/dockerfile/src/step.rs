//! Build steps: instructions with variables expanded and with paths and sources resolved.

use crate::git::Git;
use crate::glob::{self, InvalidPattern, Wildcard};
use crate::ignore::Patterns;
use crate::instruction::{Device, Network, Security};
use crate::mode::Mode;
use crate::path;
use crate::source::Lines;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::sync::Arc;

/// An evaluated instruction that is ready to execute.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// Operation to perform.
    pub operation: Operation,
    /// Image history entry, or `None` for `ONBUILD`.
    pub history: Option<History>,
    /// Progress title, such as `[stage-1 2/5] RUN make`. Empty for config-only steps.
    pub title: String,
    /// The Dockerfile lines that produced this step. For an `ONBUILD` trigger, these are the lines of the
    /// stage's `FROM` instruction.
    pub lines: Lines,
}

/// An entry of an image's history. Its comment is [`HISTORY_COMMENT`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// The instruction, as BuildKit writes it.
    pub created_by: String,
    /// Whether the step produces no layer.
    pub empty_layer: bool,
}

/// The comment stored in every image history entry. Gantry uses the same text as BuildKit, because some tools
/// look for that text.
pub const HISTORY_COMMENT: &str = "buildkit.dockerfile.v0";

/// The action that a step performs.
#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// Changes only the image config.
    Configure,
    /// Creates a directory and its missing parents with mode 755.
    MakeDir {
        /// Absolute path of the directory.
        path: String,
        /// Owner of the new directories as `user[:group]`, or `None` for root.
        owner: Option<String>,
    },
    /// Copies files into the image.
    Copy(Copy),
    /// Runs a command in a build container.
    Run(Run),
}

/// Identifies a stage by its position in the Dockerfile.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StageId(pub(crate) usize);

impl StageId {
    /// Returns the zero-based stage index.
    pub fn index(self) -> usize {
        self.0
    }
}

/// A source of files for `FROM`, `COPY`, `ADD` or `RUN --mount`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Source {
    /// The build context.
    Context,
    /// A named context (`--build-context`).
    Named(String),
    /// The result of an earlier stage.
    Stage(StageId),
    /// An image for a specific platform.
    Image(Reference, Platform),
    /// An empty file system.
    Scratch,
}

/// An evaluated `COPY` or `ADD` instruction.
#[derive(Debug, Clone, PartialEq)]
pub struct Copy {
    /// Sources in copy order. Later files overwrite earlier ones.
    pub items: Vec<Item>,
    /// Destination path. A trailing `/` forces it to be treated as a directory.
    pub target: String,
    /// The owner of the copied files, as `user[:group]`. If `None`, copied files are owned by root, and files
    /// extracted from an archive keep the owners recorded in the archive.
    pub owner: Option<String>,
    /// Mode to apply, or `None` to keep the source permissions.
    pub mode: Option<Mode>,
    /// Whether to copy into a layer that is independent of previous layers (`--link`).
    pub link: bool,
    /// Exclusion patterns, relative to the source directory. They do not apply to a source that is a single
    /// file.
    pub exclude: Patterns,
}

/// One source of a copy operation.
#[derive(Debug, Clone, PartialEq)]
pub enum Item {
    /// Files of a context, a stage or an image.
    Files {
        /// Source to copy from.
        from: Source,
        /// Files to copy.
        selection: Selection,
        /// Whether to extract local archives.
        unpack: bool,
    },
    /// A file downloaded from a URL. The file gets mode 600. Its modification time comes from the response's
    /// `Last-Modified` header.
    Url {
        /// HTTP(S) URL to download.
        url: String,
        /// The file's name.
        name: String,
        /// Expected content digest.
        checksum: Option<Digest>,
        /// Whether to extract the file if it is an archive.
        unpack: bool,
    },
    /// A Git checkout.
    Git(Git),
    /// An inline heredoc file, created with mode 644.
    Text {
        /// File name, taken from the heredoc delimiter.
        name: String,
        /// Contents after variable expansion.
        content: String,
    },
}

/// A selection of files within a source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// A file or the contents of a directory. Symlinks in the path are followed.
    Path(String),
    /// All files and directories that match a wildcard pattern. It is not an error if nothing matches.
    Wildcard(Box<Wildcard>),
    /// Matching paths under `root`, copied with their parent directories (`--parents`).
    Tree {
        /// The part of the source path before the `/./` marker. This prefix is removed from the path of each
        /// copied file. The prefix can contain wildcards.
        root: String,
        /// Patterns to include, relative to `root`.
        include: Patterns,
        /// Whether at least one file must match. A match is required if the source path has no wildcards.
        is_required: bool,
    },
}

impl Selection {
    /// Parses a `COPY` or `ADD` source, dropping `..` components that would escape the root.
    pub(crate) fn parse(source: &str, keeps_parents: bool) -> Result<Selection, InvalidPattern> {
        if !keeps_parents {
            let source = path::rooted(source);
            let wildcard = Wildcard::parse(&source)?;
            return Ok(wildcard.map_or_else(
                || Selection::Path(glob::unescaped(&source)),
                |wildcard| Selection::Wildcard(Box::new(wildcard)),
            ));
        }
        let (root, pattern) = source.split_once("/./").unwrap_or(("/", source));
        let include = path::rooted(pattern).split_off(1);
        Ok(Selection::Tree {
            root: path::rooted(root),
            is_required: !glob::has_wildcards(root) && !glob::has_wildcards(&include),
            include: Patterns::new([if include.is_empty() { "**" } else { &include }])?,
        })
    }

    /// Returns a path, possibly with wildcards, that covers the whole selection.
    pub fn path(&self) -> String {
        match self {
            Selection::Path(path) => path.clone(),
            Selection::Wildcard(wildcard) => wildcard.path.clone(),
            Selection::Tree { root, include, .. } => {
                let path = format!("{root}/{}", include.patterns().next().unwrap_or_default());
                // `**` matches at any depth, so its whole parent directory is needed.
                let known =
                    path.split_once("**").map(|(front, _)| front.rsplit_once('/').map_or("", |(up, _)| up));
                path::rooted(known.unwrap_or(&path))
            }
        }
    }
}

/// An evaluated `RUN` instruction.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    /// Executable and arguments.
    pub arguments: Vec<String>,
    /// The command's environment variables, as `KEY=value`. The list includes `HOME` only if the image sets
    /// it, because the default value of `HOME` depends on the user who runs the command.
    pub env: Arc<Vec<String>>,
    /// Proxy variables to add to the command's environment. They are not stored in the image and do not
    /// affect the cache key.
    pub proxies: Arc<Vec<String>>,
    /// User as `user[:group]`. Empty means root.
    pub user: String,
    /// Working directory.
    pub working_dir: String,
    /// Mounts requested with `--mount`.
    pub mounts: Vec<Mount>,
    /// If the command is a heredoc script, the script's path and contents. The script file has mode 755 and
    /// is not included in the image.
    pub script: Option<(String, String)>,
    /// Network mode.
    pub network: Network,
    /// Security mode.
    pub security: Security,
    /// Requested CDI devices.
    pub devices: Vec<Device>,
}

/// An evaluated `RUN --mount` option.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// Mount type and type-specific options.
    pub kind: MountKind,
    /// Mount point. Empty if a secret is exposed only as an environment variable, or if an SSH socket uses
    /// its default path.
    pub target: String,
    /// Whether the mount is read-only. Writes to a writable bind mount are discarded after the step.
    pub read_only: bool,
    /// Owner and mode of the created directory, file or socket.
    pub access: Access,
}

/// Owner and mode of a cache, secret or SSH mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Access {
    /// User ID. Defaults to 0.
    pub uid: Option<u32>,
    /// Group ID. Defaults to 0.
    pub gid: Option<u32>,
    /// Permission bits. Defaults to 755 for a cache, 400 for a secret and 600 for a socket.
    pub mode: Option<u32>,
}

/// Type of a `RUN` mount.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountKind {
    /// A bind mount from a context, stage or image.
    Bind {
        /// Source to mount from.
        from: Source,
        /// Path within the source.
        path: String,
    },
    /// A cache directory that persists across builds.
    Cache {
        /// Cache ID, prefixed with its namespace.
        id: String,
        /// Source of the initial contents.
        from: Source,
        /// Path within `from`.
        path: String,
        /// Behavior under concurrent use.
        sharing: Sharing,
    },
    /// An empty in-memory file system.
    Tmpfs {
        /// Size limit in bytes, or `None` for no explicit limit.
        size: Option<u64>,
    },
    /// A secret that the client provides.
    Secret {
        /// Secret ID.
        id: String,
        /// Environment variable that receives the secret, if any.
        variable: Option<String>,
        /// Whether the build fails if the secret is unavailable.
        required: bool,
    },
    /// The client's SSH agent.
    Ssh {
        /// SSH agent ID.
        id: String,
        /// Whether the build fails if the agent is unavailable.
        required: bool,
    },
}

/// Concurrency mode of a cache mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Sharing {
    /// Concurrent steps use the same cache.
    #[default]
    Shared,
    /// Each concurrent step gets a separate cache.
    Private,
    /// Steps wait for exclusive access.
    Locked,
}
