//! Cache mounts, which are the directories that `RUN --mount=type=cache` keeps across builds.
//!
//! Each directory is named after the digest of the cache ID. If `sharing=private` requires additional
//! instances of a cache, their names get a numeric suffix. As in BuildKit, mounts that differ in owner or
//! mode use different caches. A file called `name` next to the content stores the cache ID.

use crate::error::{Result, blocking, io};
use crate::files::digest::of_path;
use crate::files::{copy, tree::Tree};
use crate::usage::{CacheRecord, CacheRecordKind, last_change, record_use};
use gantry_dockerfile::{Access, Sharing};
use gantry_images::trash::Trash;
use gantry_model::digest::Digest;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::Notify;

/// Default UID, GID and mode of a cache mount.
const DEFAULT_OWNER_AND_MODE: (u32, u32, u32) = (0, 0, 0o755);

/// Returns the UID, GID and mode of a cache mount, with defaults applied.
pub(crate) fn owner_and_mode(access: &Access) -> (u32, u32, u32) {
    (
        access.uid.unwrap_or(DEFAULT_OWNER_AND_MODE.0),
        access.gid.unwrap_or(DEFAULT_OWNER_AND_MODE.1),
        access.mode.unwrap_or(DEFAULT_OWNER_AND_MODE.2),
    )
}

/// A node's cache mounts.
pub(crate) struct Caches {
    dir: PathBuf,
    trash: Trash,
    making: tokio::sync::Mutex<()>,
    users: Arc<Mutex<HashMap<PathBuf, Users>>>,
    freed: Arc<Notify>,
}

/// The steps currently using a cache.
#[derive(Debug, Default, Clone, Copy)]
struct Users {
    count: usize,
    is_exclusive: bool,
}

/// An acquired cache mount, released on drop.
pub(crate) struct Guard {
    content: PathBuf,
    dir: PathBuf,
    users: Arc<Mutex<HashMap<PathBuf, Users>>>,
    freed: Arc<Notify>,
}

impl Guard {
    /// Returns the directory to mount.
    pub fn content(&self) -> &Path {
        &self.content
    }
}

impl Drop for Guard {
    fn drop(&mut self) {
        let mut users = self.users.lock();
        if let Some(now) = users.get_mut(&self.dir) {
            now.count -= 1;
            if now.count == 0 {
                users.remove(&self.dir);
            }
        }
        drop(users);
        self.freed.notify_waiters();
    }
}

impl Caches {
    /// Opens the cache mount store at `dir`, creating it if necessary.
    pub fn open(dir: PathBuf) -> Result<Caches> {
        fs::create_dir_all(&dir).map_err(io("create directory", &dir))?;
        let trash = Trash::open(dir.join("trash")).map_err(gantry_images::Error::from)?;
        let (making, users, freed) = Default::default();
        Ok(Caches { dir, trash, making, users, freed })
    }

    /// Acquires a cache mount, waiting for other steps to release it if the `sharing` mode requires that. A
    /// new cache starts with the files in `first`, if given.
    pub async fn take(
        &self,
        id: &str,
        sharing: Sharing,
        access: &Access,
        first: Option<(Arc<Tree>, String)>,
    ) -> Result<Guard> {
        // The seed content is part of the cache's identity.
        let mut identity = match first.clone() {
            Some((tree, path)) => {
                let content =
                    blocking("hashing the source of a cache mount", move || Ok(of_path(&tree, &path)?))
                        .await?;
                format!("{id}\0{content}")
            }
            None => id.to_owned(),
        };
        if owner_and_mode(access) != DEFAULT_OWNER_AND_MODE {
            identity += &format!("\0{:?}", owner_and_mode(access));
        }
        let name = Digest::from_content(identity.as_bytes()).hex();
        let guard = loop {
            let freed = self.freed.notified();
            if let Some(guard) = self.try_take(&name, sharing) {
                break guard;
            }
            freed.await;
        };
        // Prevent concurrent steps from creating the same cache twice.
        let making = self.making.lock().await;
        if !guard.content.exists() {
            let (content, dir, id) = (guard.content.clone(), guard.dir.clone(), id.to_owned());
            let access = access.clone();
            blocking("creating a cache mount", move || make(&dir, &content, &id, &access, first)).await?;
        }
        drop(making);
        record_use(&guard.dir)?;
        Ok(guard)
    }

    fn try_take(&self, name: &str, sharing: Sharing) -> Option<Guard> {
        let mut users = self.users.lock();
        let mut number = 0;
        loop {
            let dir = self.dir.join(if number == 0 { name.to_owned() } else { format!("{name}-{number}") });
            let now = users.entry(dir.clone()).or_default();
            let is_free = match sharing {
                Sharing::Shared => !now.is_exclusive,
                Sharing::Private | Sharing::Locked => now.count == 0,
            };
            if is_free {
                *now = Users { count: now.count + 1, is_exclusive: sharing != Sharing::Shared };
                let (users, freed) = (Arc::clone(&self.users), Arc::clone(&self.freed));
                return Some(Guard { content: dir.join("content"), dir, users, freed });
            }
            if sharing != Sharing::Private {
                return None;
            }
            number += 1;
        }
    }

    /// Lists all cache mounts. Performs blocking I/O.
    pub fn list(&self) -> Result<Vec<CacheRecord>> {
        let mut found = Vec::new();
        for entry in fs::read_dir(&self.dir).map_err(io("list", &self.dir))?.flatten() {
            let Ok(name) = fs::read_to_string(entry.path().join("name")) else { continue };
            found.push(CacheRecord {
                id: entry.file_name().to_string_lossy().into_owned(),
                kind: CacheRecordKind::CacheMount,
                // IDs have the form `namespace/id`, and the namespace is usually empty.
                description: format!("cached mount {}", name.strip_prefix('/').unwrap_or(&name)),
                size: gantry_images::changes::tree_size(&entry.path().join("content"))?,
                // The `name` file is written only at creation.
                created: last_change(&entry.path().join("name")),
                used: last_change(&entry.path()),
                uses: 0,
                is_busy: self.users.lock().contains_key(&entry.path()),
                is_shared: false,
                parents: Vec::new(),
            });
        }
        Ok(found)
    }

    /// Removes all instances of the caches with these cache IDs, skipping those in use. Performs blocking
    /// I/O.
    pub fn clear(&self, ids: &[String]) -> Result<()> {
        let entries = fs::read_dir(&self.dir).map_err(io("list", &self.dir))?.flatten();
        let matching = entries
            .filter(|entry| fs::read_to_string(entry.path().join("name")).is_ok_and(|id| ids.contains(&id)));
        self.remove(
            &matching.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect::<Vec<_>>(),
        )
    }

    /// Removes the given caches, skipping those in use. Performs blocking I/O.
    pub fn remove(&self, ids: &[String]) -> Result<()> {
        for id in ids {
            let dir = self.dir.join(id);
            // Hold the lock so that no step acquires the cache during removal.
            let users = self.users.lock();
            if users.contains_key(&dir) || !dir.exists() {
                continue;
            }
            self.trash.discard(&dir).map_err(gantry_images::Error::from)?;
        }
        Ok(())
    }
}

/// Creates a cache atomically by populating a temporary directory and renaming it.
fn make(
    dir: &Path,
    content: &Path,
    id: &str,
    access: &Access,
    first: Option<(Arc<Tree>, String)>,
) -> Result<()> {
    fs::create_dir_all(dir).map_err(io("create directory", dir))?;
    fs::write(dir.join("name"), id).map_err(io("write", dir.join("name")))?;
    let half = dir.join("half");
    if half.exists() {
        fs::remove_dir_all(&half).map_err(io("remove", &half))?;
    }
    fs::create_dir(&half).map_err(io("create directory", &half))?;
    if let Some((tree, path)) = first {
        copy::fill(&tree, &path, &half)?;
    }
    let (uid, gid, mode) = owner_and_mode(access);
    chown(&half, Some(uid), Some(gid)).map_err(io("change the owner of", &half))?;
    fs::set_permissions(&half, fs::Permissions::from_mode(mode)).map_err(io("change mode of", &half))?;
    fs::rename(&half, content).map_err(io("rename to", content))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;
    use std::time::Duration;

    /// Acquires the cache `id`, owned by the current user.
    async fn take(caches: Arc<Caches>, sharing: Sharing) -> Guard {
        let own = caches.dir.metadata().unwrap();
        let access = Access { uid: Some(own.uid()), gid: Some(own.gid()), mode: None };
        let taken = tokio::time::timeout(Duration::from_secs(10), caches.take("id", sharing, &access, None));
        taken.await.expect("the cache becomes free").unwrap()
    }

    fn caches() -> (tempfile::TempDir, Arc<Caches>) {
        let dir = tempfile::tempdir().unwrap();
        let caches = Caches::open(dir.path().to_owned()).unwrap();
        (dir, Arc::new(caches))
    }

    #[tokio::test]
    async fn users_of_a_shared_cache_have_one_directory_at_once() {
        let (_dir, caches) = caches();
        let first = take(Arc::clone(&caches), Sharing::Shared).await;
        assert_eq!(take(caches, Sharing::Shared).await.content(), first.content());
    }

    #[tokio::test]
    async fn the_second_user_of_a_locked_cache_waits_for_the_first() {
        use Sharing::{Locked, Shared};
        for (one, other) in [(Locked, Locked), (Locked, Shared), (Shared, Locked)] {
            let (_dir, caches) = caches();
            let first = take(Arc::clone(&caches), one).await;
            fs::write(first.content().join("f"), "").unwrap();
            let second = tokio::spawn(take(Arc::clone(&caches), other));
            // The runtime is single-threaded, so yielding runs the second task until it blocks.
            tokio::task::yield_now().await;
            assert!(!second.is_finished(), "{other:?} beside {one:?}");
            drop(first);
            assert!(second.await.unwrap().content().join("f").exists(), "{other:?} after {one:?}");
        }
    }

    #[tokio::test]
    async fn the_second_user_of_a_private_cache_gets_another_directory() {
        let (_dir, caches) = caches();
        let first = take(Arc::clone(&caches), Sharing::Private).await;
        fs::write(first.content().join("f"), "").unwrap();
        let second = take(Arc::clone(&caches), Sharing::Private).await;
        assert_eq!(fs::read_dir(second.content()).unwrap().count(), 0);
        drop(first);
        assert!(take(caches, Sharing::Private).await.content().join("f").exists());
    }
}
