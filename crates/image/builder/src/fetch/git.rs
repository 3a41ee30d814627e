//! Fetches Git repositories with the host's `git` executable.
//!
//! Repositories and their submodules are untrusted, so `git` runs without system or user configuration,
//! prompts or hooks, and is restricted to network protocols. Tokens are passed in the environment, never on
//! the command line.

mod command;

use crate::Builder;
use crate::error::{Result, blocking, io};
use crate::files::contexts::Context;
use crate::inputs::Inputs;
use crate::material::bare;
use crate::policy::Tenant;
use command::GitRunner;
use gantry_dockerfile::Git;
use gantry_linux::root::{Root, remove_tree_at};
use rustix::fs::FileType;
use std::ffi::OsStr;
use std::fs::File;
use std::os::fd::AsFd;
use std::path::Path;
use std::sync::Arc;

/// A resolved commit in a remote repository.
#[derive(Clone)]
pub(crate) struct Commit {
    git: Git,
    caller: GitRunner,
    tenant: Tenant,
    /// Full commit hash.
    pub id: String,
}

/// Resolves a Git reference to a commit. If the Git source specifies a checksum, verifies that the commit
/// matches the checksum.
pub(crate) async fn find(builder: &Builder, git: &Git, inputs: &dyn Inputs) -> Result<Commit> {
    // Submodules and redirects can make `git` connect to any address.
    inputs.policy().reach(&format!("the git repository {}", bare(&git.remote)))?;
    let caller = GitRunner::for_remote(&git.remote, builder, inputs).await?;
    let id = match &git.reference {
        Some(reference) if is_commit(reference) => reference.clone(),
        reference => {
            let wanted = reference.as_deref().unwrap_or("HEAD");
            let told = caller
                .run(None, &["ls-remote", "--", caller.remote(), wanted, &format!("{wanted}^{{}}")])
                .await?;
            let missing = || caller.failed(&format!("repository does not contain ref {wanted}"));
            choose(&told, wanted).ok_or_else(missing)?
        }
    };
    match &git.checksum {
        Some(checksum) if !id.starts_with(checksum) => {
            Err(caller.failed(&format!("expected checksum to match {checksum}, got {id}")))
        }
        _ => Ok(Commit { git: git.clone(), caller, tenant: inputs.policy().tenant().clone(), id }),
    }
}

fn is_commit(text: &str) -> bool {
    matches!(text.len(), 40 | 64) && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// Finds the commit for `wanted` in `git ls-remote` output. As with `git checkout`, branches take precedence
/// over tags.
fn choose(told: &str, wanted: &str) -> Option<String> {
    let names = [
        wanted.to_owned(),
        format!("refs/{wanted}"),
        format!("refs/heads/{wanted}"),
        // Peel annotated tags to their commit.
        format!("{wanted}^{{}}"),
        format!("refs/tags/{wanted}^{{}}"),
        format!("refs/tags/{wanted}"),
    ];
    let lines: Vec<(&str, &str)> = told.lines().filter_map(|line| line.split_once('\t')).collect();
    let find = |name: &String| lines.iter().find(|(_, found)| found == name);
    let peeled = |name: &String| find(&format!("{name}^{{}}")).or_else(|| find(name));
    names.iter().find_map(peeled).map(|(id, _)| (*id).to_owned()).filter(|id| is_commit(id))
}

impl Commit {
    /// Checks out the commit, reusing a checkout from an earlier build if possible.
    pub async fn files(&self, builder: &Builder) -> Result<Arc<Context>> {
        let Git { dir, keeps_git_dir, skips_submodules, has_commit_time, .. } = &self.git;
        let remote = self.caller.remote();
        let keeps_git_dir = keeps_git_dir.unwrap_or_default();
        let key =
            format!("{remote}#{} {dir:?} {keeps_git_dir} {skips_submodules} {has_commit_time}", self.id);
        let key = self.tenant.key(&key);
        if let Some(known) = builder.contexts().find(&key) {
            return Ok(known);
        }
        let place = builder.contexts().begin(&key)?;
        let files = place.files();
        self.fetch(&files).await?;
        if !skips_submodules {
            let update = ["submodule", "--quiet", "update", "--init", "--recursive", "--depth=1"];
            self.caller.run(Some(&files), &update).await?;
        }
        let time = match has_commit_time {
            true => Some(self.caller.run(Some(&files), &["log", "-1", "--format=%ct"]).await?),
            false => None,
        };
        let (dir, caller) = (dir.clone(), self.caller.clone());
        blocking("checking out a repository", move || {
            if !keeps_git_dir {
                forget_git(&files)?;
            }
            if let Some(dir) = dir {
                enter(&files, &dir).map_err(|error| caller.failed(&format!("{dir}: {error}")))?;
            }
            if let Some(time) = time.and_then(|time| time.trim().parse().ok()) {
                set_times(&files, std::time::UNIX_EPOCH + std::time::Duration::from_secs(time))?;
            }
            place.done()
        })
        .await
    }

    async fn fetch(&self, files: &Path) -> Result<()> {
        let (remote, id) = (self.caller.remote(), self.id.as_str());
        let run = async |arguments: &[&str]| self.caller.run(Some(files), arguments).await;
        run(&["init", "--quiet"]).await?;
        run(&["remote", "add", "--", "origin", remote]).await?;
        if run(&["fetch", "--quiet", "--depth=1", "--no-tags", "origin", id]).await.is_err() {
            // Some servers do not allow fetching by commit hash.
            run(&["fetch", "--quiet", "--tags", "origin", "+refs/heads/*:refs/remotes/origin/*"]).await?;
        }
        run(&["checkout", "--quiet", "--detach", id]).await.map(drop)
    }
}

/// Removes `.git` from a checkout and its submodules. No repository content is lost, because Git does not
/// allow a tracked file to be named `.git`.
fn forget_git(dir: &Path) -> Result<()> {
    let parent = File::open(dir).map_err(io("open", dir))?;
    remove_tree_at(parent.as_fd(), OsStr::new(".git")).map_err(io("remove .git in", dir))?;
    for entry in std::fs::read_dir(dir).map_err(io("list", dir))?.flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            forget_git(&entry.path())?;
        }
    }
    Ok(())
}

/// Replaces a checkout with its subdirectory `dir`.
fn enter(files: &Path, dir: &str) -> std::io::Result<()> {
    let all = files.with_file_name("all");
    std::fs::rename(files, &all)?;
    let (parent, name) = Root::open(&all)?.parent_of(dir)?;
    let stat = rustix::fs::statat(&parent, &name, rustix::fs::AtFlags::SYMLINK_NOFOLLOW)?;
    if FileType::from_raw_mode(stat.st_mode) != FileType::Directory {
        return Err(std::io::ErrorKind::NotADirectory.into());
    }
    rustix::fs::renameat(&parent, &name, rustix::fs::CWD, files)?;
    let place = File::open(files.parent().unwrap_or(files))?;
    remove_tree_at(place.as_fd(), OsStr::new("all"))
}

fn set_times(dir: &Path, time: std::time::SystemTime) -> Result<()> {
    for entry in std::fs::read_dir(dir).map_err(io("list", dir))?.flatten() {
        let (path, kind) = (entry.path(), entry.file_type().map_err(io("stat", entry.path()))?);
        if kind.is_dir() {
            set_times(&path, time)?;
        } else if kind.is_file() {
            File::open(&path)
                .and_then(|file| file.set_modified(time))
                .map_err(io("set the modification time of", &path))?;
        }
    }
    File::open(dir).and_then(|file| file.set_modified(time)).map_err(io("set the modification time of", dir))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_branch_comes_before_a_tag_and_a_tag_means_its_commit() {
        let id = |digit: &str| digit.repeat(40);
        let told = format!(
            "{}\trefs/heads/v1\n{}\trefs/tags/v1\n{}\trefs/tags/v2\n{}\trefs/tags/v2^{{}}\n{}\tHEAD\n",
            id("1"),
            id("2"),
            id("3"),
            id("4"),
            id("5")
        );
        let chosen = |wanted: &str| choose(&told, wanted);
        assert_eq!(chosen("v1"), Some(id("1")));
        assert_eq!(chosen("refs/tags/v1"), Some(id("2")));
        assert_eq!((chosen("v2"), chosen("refs/tags/v2")), (Some(id("4")), Some(id("4"))));
        assert_eq!((chosen("HEAD"), chosen("v3")), (Some(id("5")), None));
    }
}
