//! A request says which files make a project, and how far they are worked out.

use crate::dotenv::Variables;
use crate::error::ReadError;

/// What the crate cannot know by itself: files and variables of the user's machine.
pub trait Host {
    /// Reads a whole file. The path is absolute, or `-` for the standard input.
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError>;

    /// The path of a copy of a file that is in a registry or a repository. Without one, the file can't be read.
    fn copy(&self, _address: &str) -> Option<String> {
        None
    }

    /// The variables of the process.
    fn variables(&self) -> Variables;
}

/// The arguments of `docker compose config` that decide about the model.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// The folder in which the user is; absolute.
    pub dir: String,
    /// Compose files, later ones over earlier ones (`--file`). If empty, they are searched.
    pub files: Vec<String>,
    /// The folder from which paths in the files count (`--project-directory`), if not that of the first file.
    pub project_dir: Option<String>,
    /// The project's name (`--project-name`).
    pub name: Option<String>,
    /// Files with variables (`--env-file`), if not `.env`.
    pub env_files: Vec<String>,
    /// Active profiles (`--profile`).
    pub profiles: Vec<String>,
    /// The services that are wanted, with those on which they depend. All if empty.
    pub services: Vec<String>,
    /// Resources that no service uses.
    pub unused: UnusedResources,
    /// Steps that are left out.
    pub skip: Skip,
}

/// What happens to networks, volumes, secrets and configs that no active service uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UnusedResources {
    /// They are removed.
    #[default]
    Remove,
    /// They stay (`--all-resources`).
    Keep,
}

/// Steps that are left out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Skip {
    /// Defaults that follow from the whole project (`--no-normalize`).
    pub normalization: bool,
    /// Relative paths stay relative (`--no-path-resolution`).
    pub paths: bool,
    /// References between services and resources are not checked (`--no-consistency`).
    pub consistency: bool,
    /// `env_file` is not read into `environment`. [`Project::hash`](crate::Project::hash) needs a project
    /// without it.
    pub environment: bool,
}
