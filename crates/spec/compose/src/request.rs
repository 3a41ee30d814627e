//! Loader inputs: options and access to the host.

use crate::dotenv::Variables;
use crate::error::ReadError;

/// Provides the loader with files and environment variables.
pub trait Host {
    /// Reads a whole file. `path` is absolute, or `-` for stdin.
    ///
    /// # Errors
    ///
    /// Implementations must return [`ReadError::Missing`] for a nonexistent path and [`ReadError::Dir`] for a
    /// directory, because the loader relies on these to probe for optional files.
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError>;

    /// Returns the path of a local copy of a Git or OCI resource, or `None` if it is unavailable.
    fn copy(&self, _address: &str) -> Option<String> {
        None
    }

    /// Returns the process environment.
    fn variables(&self) -> Variables;
}

/// Options for loading a project, corresponding to the flags of `docker compose config`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Request {
    /// Absolute working directory.
    pub dir: String,
    /// Compose files in merge order (`--file`). If empty, they are discovered automatically.
    pub files: Vec<String>,
    /// Base directory for relative paths (`--project-directory`). Defaults to the first file's directory.
    pub project_dir: Option<String>,
    /// The project's name (`--project-name`).
    pub name: Option<String>,
    /// Environment files (`--env-file`). Defaults to `.env`.
    pub env_files: Vec<String>,
    /// Active profiles (`--profile`).
    pub profiles: Vec<String>,
    /// Services to select, along with their dependencies. Empty selects all.
    pub services: Vec<String>,
    /// Handling of resources that no service uses.
    pub unused: UnusedResources,
    /// Loading steps to skip.
    pub skip: Skip,
}

/// Handling of networks, volumes, secrets and configs that no active service uses.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum UnusedResources {
    /// Drop unused resources from the project.
    #[default]
    Remove,
    /// Keep unused resources (`--all-resources`).
    Keep,
}

/// Loading steps to skip.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Skip {
    /// Do not add implicit settings (`--no-normalize`).
    pub normalization: bool,
    /// Do not resolve relative paths (`--no-path-resolution`).
    pub paths: bool,
    /// Do not check references between services and resources (`--no-consistency`).
    pub consistency: bool,
    /// Do not merge `env_file` into `environment`. Set this when computing
    /// [`Project::hash`](crate::Project::hash).
    pub environment: bool,
}
