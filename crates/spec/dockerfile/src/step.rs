//! A step is an instruction that is ready to be carried out: variables are replaced, paths are complete, sources are known.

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

/// An instruction that is ready to be carried out.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// What is to be done.
    pub operation: Operation,
    /// Its entry in the image's history; `ONBUILD` has none.
    pub history: Option<History>,
    /// How users see it: `[stage-1 2/5] RUN make`. Empty if nothing is done.
    pub title: String,
    /// Where it stands. A trigger stands where the `FROM` is that fires it.
    pub lines: Lines,
}

/// An entry of an image's history. Its comment is [`HISTORY_COMMENT`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct History {
    /// The instruction, as BuildKit writes it.
    pub created_by: String,
    /// It gives the image no layer.
    pub empty_layer: bool,
}

/// The comment of each entry of the history, because some programs look for it.
pub const HISTORY_COMMENT: &str = "buildkit.dockerfile.v0";

/// What is to be done.
#[derive(Debug, Clone, PartialEq)]
pub enum Operation {
    /// Nothing: only the image's configuration changes.
    Configure,
    /// To make a folder with mode 755 and its parents, where there is none.
    MakeDir {
        /// Its path.
        path: String,
        /// `user[:group]` that owns what is made; none: root.
        owner: Option<String>,
    },
    /// To copy files into the image.
    Copy(Copy),
    /// To run a command in the image.
    Run(Run),
}

/// A stage of a plan, by its place in the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StageId(pub(crate) usize);

impl StageId {
    /// Its place in the file, from 0.
    pub fn index(self) -> usize {
        self.0
    }
}

/// Where files come from.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Source {
    /// The build context.
    Context,
    /// A named context, by the name that it was given with.
    Named(String),
    /// The result of an earlier stage.
    Stage(StageId),
    /// An image.
    Image(Reference, Platform),
    /// Nowhere: an empty folder.
    Scratch,
}

/// `COPY` and `ADD`.
#[derive(Debug, Clone, PartialEq)]
pub struct Copy {
    /// What is copied, in order. Later files replace earlier ones.
    pub items: Vec<Item>,
    /// The target's path. With `/` at the end it is a folder, whatever is there.
    pub target: String,
    /// `user[:group]` that owns the files; none: root, but an archive's files keep their owners.
    pub owner: Option<String>,
    /// Permissions; none: those of the source.
    pub mode: Option<Mode>,
    /// The files stand in a layer that does not depend on what is below.
    pub link: bool,
    /// What is left out. The patterns stand for paths from the folder that is copied. A source that is a file always counts.
    pub exclude: Patterns,
}

/// Something that is copied.
#[derive(Debug, Clone, PartialEq)]
pub enum Item {
    /// Files of a context, a stage or an image.
    Files {
        /// Where they are.
        from: Source,
        /// Which of them.
        selection: Selection,
        /// Local archives are unpacked.
        unpack: bool,
    },
    /// A file behind a URL. Its mode is 600, and its time is that of the header `Last-Modified`.
    Url {
        /// The URL.
        url: String,
        /// The file's name.
        name: String,
        /// What its content must be.
        checksum: Option<Digest>,
        /// An archive is unpacked.
        unpack: bool,
    },
    /// Files of a git repository.
    Git(Git),
    /// A file whose text stands in the Dockerfile. Its mode is 644.
    Text {
        /// Its name.
        name: String,
        /// Its text, variables replaced.
        content: String,
    },
}

/// Which files of a source are meant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Selection {
    /// A file, or the content of a folder. Links on the way are followed.
    Path(String),
    /// Each file and folder whose path matches. It is no error if there is none.
    Wildcard(Box<Wildcard>),
    /// `--parents`: what is beneath `root` and matches, with the folders that it is in.
    Tree {
        /// The folder whose parents do not count: what stands before `/./`. It may have wildcards.
        root: String,
        /// What matches, by paths from the root.
        include: Patterns,
        /// Without wildcards there must be a file.
        is_required: bool,
    },
}

impl Selection {
    /// Reads a source of `COPY` or `ADD`. What leads above the root is cut off.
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

    /// The path of all that may be selected, perhaps with wildcards.
    pub fn path(&self) -> String {
        match self {
            Selection::Path(path) => path.clone(),
            Selection::Wildcard(wildcard) => wildcard.path.clone(),
            Selection::Tree { root, include, .. } => {
                let path = format!("{root}/{}", include.patterns().next().unwrap_or_default());
                // What stands behind `**` can be anywhere.
                let known =
                    path.split_once("**").map(|(front, _)| front.rsplit_once('/').map_or("", |(up, _)| up));
                path::rooted(known.unwrap_or(&path))
            }
        }
    }
}

/// `RUN`.
#[derive(Debug, Clone, PartialEq)]
pub struct Run {
    /// The command.
    pub arguments: Vec<String>,
    /// `KEY=value`. `HOME` is missing unless the image sets it: it follows the user.
    pub env: Arc<Vec<String>>,
    /// Proxies, which go into the environment too, but belong neither to the image nor to the cache key.
    pub proxies: Arc<Vec<String>>,
    /// `user[:group]`; empty: root.
    pub user: String,
    /// Working directory.
    pub working_dir: String,
    /// What it sees beside the image.
    pub mounts: Vec<Mount>,
    /// A script that the command names: its path and its text. It has mode 755 and does not stay in the image.
    pub script: Option<(String, String)>,
    /// Network.
    pub network: Network,
    /// Confinement.
    pub security: Security,
    /// Devices.
    pub devices: Vec<Device>,
}

/// What a `RUN` sees beside the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mount {
    /// Its kind.
    pub kind: MountKind,
    /// Where it is seen; empty for a secret that is only a variable, and for an agent at its usual place.
    pub target: String,
    /// Nothing can be written. What is written to a bind mount is thrown away afterwards.
    pub read_only: bool,
    /// Owner and permissions of what is made for it.
    pub access: Access,
}

/// Owner and permissions of a cache, a secret or a socket. What is none has a default: owner 0:0, and mode 755 for a cache,
/// 400 for a secret, 600 for a socket.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Access {
    /// User.
    pub uid: Option<u32>,
    /// Group.
    pub gid: Option<u32>,
    /// Permissions.
    pub mode: Option<u32>,
}

/// What is mounted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MountKind {
    /// Files of a source.
    Bind {
        /// The source.
        from: Source,
        /// The path in it.
        path: String,
    },
    /// A folder that later builds find again.
    Cache {
        /// Its identity.
        id: String,
        /// What is in it at first.
        from: Source,
        /// The path in that source.
        path: String,
        /// What happens if several steps want it.
        sharing: Sharing,
    },
    /// An empty folder in memory.
    Tmpfs {
        /// Its size in bytes; none: no limit of its own.
        size: Option<u64>,
    },
    /// A secret of the client.
    Secret {
        /// Its name.
        id: String,
        /// The variable that holds it.
        variable: Option<String>,
        /// The build fails without it.
        required: bool,
    },
    /// The client's SSH agent.
    Ssh {
        /// Its name.
        id: String,
        /// The build fails without it.
        required: bool,
    },
}

/// How steps share a cache.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub enum Sharing {
    /// All use it at once.
    #[default]
    Shared,
    /// A second user gets a cache of its own.
    Private,
    /// A second user waits.
    Locked,
}
