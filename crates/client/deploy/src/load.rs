//! Loads a project from Compose files.

use crate::context::Context;
use crate::error::{Error, Result};
use crate::remote;
use gantry_compose::{Project, Request};
use std::path::Path;

/// Returns the request that loads the Compose files in `dir` as the application `name`.
pub fn request(dir: &Path, name: Option<String>) -> Result<Request> {
    let invalid = || Error::invalid(format!("the directory path is not valid UTF-8: {}", dir.display()));
    Ok(Request { dir: dir.to_str().ok_or_else(invalid)?.to_owned(), name, ..Request::default() })
}

/// Loads a project from local files and the environment, and warns about unset variables.
pub async fn read(request: &Request, context: &Context) -> Result<Project> {
    let loaded = remote::with_copies(|here| gantry_compose::load(request, here), context).await?;
    remote::warn_unset(&loaded.unset, context);
    Ok(loaded.project)
}
