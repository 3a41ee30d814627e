//! What builds take from elsewhere: files behind URLs and git repositories, for `ADD` and as whole contexts.
//!
//! What was fetched is a context like any other, so it is kept for later builds and removed with them.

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

/// What an item of an `ADD` brings from elsewhere.
#[derive(Clone)]
pub(crate) enum Fetched {
    /// The item has all that it needs.
    Nothing,
    /// A file behind a URL.
    File(web::File),
    /// A commit of a git repository, whose files are not here yet.
    Commit(git::Commit),
    /// The files of a repository.
    Files(Arc<Context>),
}

impl Fetched {
    /// What decides the content.
    pub fn identity(&self) -> String {
        match self {
            Fetched::Nothing | Fetched::Files(_) => String::new(),
            Fetched::File(file) => format!("{} {:?}", file.digest, file.modified),
            Fetched::Commit(commit) => commit.id.clone(),
        }
    }

    /// Gets what was not needed before.
    pub async fn whole(self, builder: &Builder) -> Result<Fetched> {
        match self {
            Fetched::Commit(commit) => Ok(Fetched::Files(commit.files(builder).await?)),
            other => Ok(other),
        }
    }
}

/// Finds out what the items of an operation bring from elsewhere. There is one result for each.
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

/// A build asks for an item once. An address may serve only once, or give something else each time.
async fn once(
    known: &OnceMap<String, Fetched>,
    item: &Item,
    ask: impl Future<Output = Result<Fetched>>,
) -> Result<Fetched> {
    let fetched = known.get_or_init(format!("{item:?}"), async { ask.await.map(Arc::new) }).await?;
    Ok(Fetched::clone(&fetched))
}

/// Compares what came with what was expected.
fn check(found: &Digest, expected: Option<&Digest>) -> Result<()> {
    match expected {
        Some(expected) if expected != found => {
            Err(Cause::Digest { found: *found, expected: *expected }.into())
        }
        _ => Ok(()),
    }
}

/// The time of a header like `Last-Modified`.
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
