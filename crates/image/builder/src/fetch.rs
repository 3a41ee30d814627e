//! Fetches URLs and Git repositories for `ADD` and for remote build contexts.
//!
//! Fetched content is stored as a build context, so the content is cached and pruned in the same way as any
//! other build context.

mod git;
mod remote;
mod web;

use crate::Builder;
use crate::error::{Cause, Result};
use crate::files::contexts::Context;
use crate::material::{Material, bare};
use crate::progress::StepProgress;
use crate::sources::{Images, OnceMap};
use gantry_dockerfile::{Item, Operation};
use gantry_linux::root::FileTime;
use gantry_model::digest::Digest;
use std::sync::Arc;

/// The remote content of one `ADD` source.
#[derive(Clone)]
pub(crate) enum Fetched {
    /// The source is local, so there is nothing to fetch.
    Nothing,
    /// A downloaded file.
    File(web::File),
    /// A resolved Git commit that has not been checked out yet.
    Commit(git::Commit),
    /// A Git checkout.
    Files(Arc<Context>),
}

impl Fetched {
    /// Returns a string that identifies the content in cache keys.
    pub fn identity(&self) -> String {
        match self {
            Fetched::Nothing | Fetched::Files(_) => String::new(),
            Fetched::File(file) => {
                let time = file.modified.map(|it| format!("{}.{:09}", it.seconds, it.nanoseconds));
                format!("{} {}", file.digest, time.unwrap_or_default())
            }
            Fetched::Commit(commit) => commit.id.clone(),
        }
    }

    /// If `self` is a `Commit`, checks out the commit's files and returns them. Any other variant is returned
    /// unchanged.
    pub async fn whole(self, builder: &Builder) -> Result<Fetched> {
        match self {
            Fetched::Commit(commit) => Ok(Fetched::Files(commit.files(builder).await?)),
            other => Ok(other),
        }
    }
}

/// Downloads the URLs and resolves the Git references in an `ADD` operation. Returns one result per source.
pub(crate) async fn find(
    images: &Images,
    known: &OnceMap<String, Fetched>,
    operation: &Operation,
    entry: &StepProgress,
) -> Result<Vec<Fetched>> {
    let Operation::Copy(copy) = operation else { return Ok(Vec::new()) };
    let (builder, inputs) = (&images.builder, &*images.inputs);
    let mut found = Vec::with_capacity(copy.items.len());
    for item in &copy.items {
        found.push(match item {
            Item::Files { .. } | Item::Text { .. } => Fetched::Nothing,
            Item::Url { url, checksum, .. } => {
                let ask = async {
                    let file = web::get(builder, url, checksum.as_ref(), inputs, &entry.reporter()).await?;
                    let (uri, digest) = (bare(url), file.digest.hex());
                    images.record_material(Material { uri, algorithm: "sha256", digest });
                    Ok(Fetched::File(file))
                };
                once(known, item, ask).await?
            }
            Item::Git(git) => {
                let ask = async {
                    let commit = git::find(builder, git, inputs).await?;
                    let (uri, digest) = (bare(&git.remote), commit.id.clone());
                    images.record_material(Material { uri, algorithm: "sha1", digest });
                    Ok(Fetched::Commit(commit))
                };
                once(known, item, ask).await?
            }
        });
    }
    Ok(found)
}

/// Fetches an item at most once per build, because a URL may be single-use or return different content each
/// time.
async fn once(
    known: &OnceMap<String, Fetched>,
    item: &Item,
    ask: impl Future<Output = Result<Fetched>>,
) -> Result<Fetched> {
    let fetched = known.get_or_init(format!("{item:?}"), async { ask.await.map(Arc::new) }).await?;
    Ok(Fetched::clone(&fetched))
}

/// Verifies `found` against the expected checksum, if any.
fn check(found: &Digest, expected: Option<&Digest>) -> Result<()> {
    match expected {
        Some(expected) if expected != found => {
            Err(Cause::Digest { found: *found, expected: *expected }.into())
        }
        _ => Ok(()),
    }
}

/// Parses an HTTP date such as the value of `Last-Modified`.
fn http_time(text: &str) -> Option<FileTime> {
    let time = jiff::fmt::rfc2822::parse(text).ok()?.timestamp();
    Some(FileTime { seconds: time.as_second(), nanoseconds: 0 })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_tell_times_in_their_own_form() {
        let time = http_time("Sun, 13 Sep 2020 12:26:40 GMT").map(|time| time.seconds);
        assert_eq!((time, http_time("yesterday")), (Some(1_600_000_000), None));
    }
}
