//! Image lookup, tagging and removal with Docker's semantics.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;

use gantry_model::digest::{Digest, ImageId};
use gantry_model::id::ContainerId;
use gantry_model::reference::Reference;
use jiff::Timestamp;

use crate::catalog::{Change, FLUSH_IMMEDIATELY, ImageRecord, State, lead};
use crate::error::{Error, Result};
use crate::oci::{ImageConfig, MAX_CONFIG};
use crate::store::{Store, forget_image};

/// An image with everything that `docker inspect` shows.
#[derive(Clone, Debug)]
pub struct Image {
    /// The image ID, which is the digest of its config.
    pub id: ImageId,
    /// `name:tag` references in Docker's short form, such as `alpine:latest`.
    pub repo_tags: Vec<String>,
    /// `name@digest` references in Docker's short form (without `docker.io/library/`).
    pub repo_digests: Vec<String>,
    /// The parsed image config.
    pub config: ImageConfig,
    /// The configuration as it was pulled, byte for byte.
    pub config_raw: Vec<u8>,
    /// The catalog's record: manifest, layers, times.
    pub record: ImageRecord,
    /// Total size of the files in all layers, in bytes.
    pub size: u64,
    /// Directories of the unpacked layers, topmost first.
    pub layer_dirs: Vec<PathBuf>,
}

impl Image {
    /// Returns the creation time from the image config, if valid.
    pub fn created(&self) -> Option<Timestamp> {
        self.config.created.as_deref()?.parse().ok()
    }

    /// Iterates over every name by which a service can reference the image: tags, digest references and ID.
    pub fn names(&self) -> impl Iterator<Item = String> {
        names(&self.id, &self.repo_tags, &self.repo_digests)
    }

    /// Returns whether the image has no tags.
    pub fn is_dangling(&self) -> bool {
        self.repo_tags.is_empty()
    }
}

/// One line of `docker images`.
#[derive(Clone, Debug, PartialEq)]
pub struct Summary {
    /// The image ID.
    pub id: ImageId,
    /// The parent of a committed image, if it still exists.
    pub parent: Option<ImageId>,
    /// `name:tag` references in Docker's short form, such as `alpine:latest`.
    pub repo_tags: Vec<String>,
    /// `name@digest` references in Docker's short form (without `docker.io/library/`).
    pub repo_digests: Vec<String>,
    /// Creation time in Unix seconds; 0 if unknown.
    pub created: i64,
    /// Total size of the files in all layers, in bytes.
    pub size: u64,
    /// Labels from the image config.
    pub labels: BTreeMap<String, String>,
    /// Whether the image is a non-default platform variant. Unless a platform is specified, each name of such
    /// an image resolves to a different image.
    pub is_other: bool,
}

impl Summary {
    /// Iterates over the image's tags, digest references and ID, like [`Image::names`].
    pub fn names(&self) -> impl Iterator<Item = String> {
        names(&self.id, &self.repo_tags, &self.repo_digests)
    }
}

fn names<'a>(
    id: &ImageId,
    tags: &'a [String],
    digests: &'a [String],
) -> impl Iterator<Item = String> + use<'a> {
    tags.iter().chain(digests).cloned().chain([id.to_string()])
}

/// One row of `docker history`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryEntry {
    /// The image ID for the newest entry, and `<missing>` for the others.
    pub id: String,
    /// Creation time in Unix seconds; 0 if unknown.
    pub created: i64,
    /// The command that created this entry.
    pub created_by: String,
    /// The image's tags; empty except for the newest entry.
    pub tags: Vec<String>,
    /// Size of the layer's files in bytes; 0 if the entry has no layer.
    pub size: u64,
    /// The entry's comment, which may be empty.
    pub comment: String,
}

/// A container that uses an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContainerUse {
    /// The container ID.
    pub id: ContainerId,
    /// Whether the container is running or paused.
    pub running: bool,
}

/// A callback that returns the containers using an image.
pub type InUse<'a> = &'a dyn Fn(&ImageId) -> Vec<ContainerUse>;

/// One effect of removing an image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removed {
    /// A reference was removed.
    Untagged(String),
    /// An image or layer was deleted.
    Deleted(String),
}

/// The result of pruning images.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pruned {
    /// The removed references, images and layers.
    pub removed: Vec<Removed>,
    /// Bytes freed by deleting unpacked layers and interrupted downloads.
    pub reclaimed: u64,
}

/// Selects the images to prune.
#[derive(Clone, Copy)]
pub struct PruneOptions<'a> {
    /// Whether to prune only untagged images rather than all unused ones.
    pub dangling_only: bool,
    /// Prune only images created before this time.
    pub until: Option<Timestamp>,
    /// Prune only images that match this predicate.
    pub filter: &'a dyn Fn(&Image) -> bool,
}

impl Store {
    /// Resolves a tag, digest reference, ID or ID prefix to an image ID.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NoSuchImage`] if nothing matches, or [`Error::Ambiguous`] if a prefix matches
    /// multiple images.
    pub fn resolve(&self, name: &str) -> Result<ImageId> {
        resolve_in(&self.catalog.read(), name)
    }

    /// Looks up an image like [`Store::resolve`] and returns its details.
    ///
    /// # Errors
    ///
    /// Fails if `name` is unknown or ambiguous, or the image config is unreadable or invalid.
    pub fn get(&self, name: &str) -> Result<Image> {
        let id = self.resolve(name)?;
        self.image(&id)
    }

    /// Returns the details of the image `id`.
    ///
    /// # Errors
    ///
    /// Fails if the image does not exist or its config is unreadable or invalid.
    pub fn image(&self, id: &ImageId) -> Result<Image> {
        let state = self.catalog.read();
        let record = state.images.get(&id.digest()).cloned();
        let record = record.ok_or_else(|| Error::NoSuchImage(id.to_string()))?;
        let (repo_tags, repo_digests) = names_of(&state, id);
        let size = size_of(&state, &record);
        drop(state);
        let (config, config_raw) = self.config_of(id)?;
        let layer_dirs = self.lowers(&record.chain());
        Ok(Image { id: *id, repo_tags, repo_digests, config, config_raw, record, size, layer_dirs })
    }

    pub(crate) fn config_of(&self, id: &ImageId) -> Result<(ImageConfig, Vec<u8>)> {
        let raw = self.content.read(&id.digest(), MAX_CONFIG)?;
        let config = crate::oci::read(&raw).map_err(|error| Error::Document {
            document: "configuration",
            image: id.to_string(),
            what: error.to_string(),
        })?;
        Ok((config, raw))
    }

    /// Lists all images, newest first. Images with an unreadable config are logged and skipped.
    pub fn list(&self) -> Vec<Summary> {
        let ids: Vec<Digest> = self.catalog.read().images.keys().copied().collect();
        let mut list = Vec::with_capacity(ids.len());
        for id in ids {
            match self.image(&ImageId::new(id)) {
                Ok(image) => list.push(self.summary(image)),
                // The image was removed concurrently.
                Err(Error::NoSuchImage(_)) => {}
                Err(error) => {
                    tracing::error!(image = %id, error = gantry_model::error::chain(&error), "omitting an unreadable image from the list")
                }
            }
        }
        list.sort_by(|a, b| b.created.cmp(&a.created).then_with(|| a.repo_tags.cmp(&b.repo_tags)));
        list
    }

    fn summary(&self, image: Image) -> Summary {
        let state = self.catalog.read();
        let known = |parent: &ImageId| state.images.contains_key(&parent.digest());
        Summary {
            id: image.id,
            parent: image.record.parent.filter(known),
            is_other: state.names_beside(&image.id).next().is_some()
                && !state.tags.values().any(|tagged| *tagged == image.id),
            created: image.created().map_or(0, |time| time.as_second()),
            labels: image.config.config.and_then(|config| config.labels).unwrap_or_default(),
            repo_tags: image.repo_tags,
            repo_digests: image.repo_digests,
            size: image.size,
        }
    }

    /// Returns, for each image, the size in bytes of the layers that it shares with other images.
    pub fn shared_sizes(&self) -> BTreeMap<ImageId, u64> {
        let state = self.catalog.read();
        let chains: Vec<_> =
            state.images.iter().map(|(id, record)| (ImageId::new(*id), record.chain())).collect();
        let mut users: BTreeMap<&Digest, usize> = BTreeMap::new();
        chains.iter().flat_map(|(_, chain)| chain).for_each(|layer| *users.entry(layer).or_default() += 1);
        let size =
            |layer: &Digest| state.layers.get(layer).filter(|_| users[layer] > 1).map(|layer| layer.size);
        chains.iter().map(|(id, chain)| (*id, chain.iter().filter_map(size).sum())).collect()
    }

    /// Returns an image's build history, newest entry first.
    ///
    /// # Errors
    ///
    /// Fails if `name` is unknown or ambiguous, or the image config is unreadable or invalid.
    pub fn history(&self, name: &str) -> Result<Vec<HistoryEntry>> {
        let image = self.get(name)?;
        let state = self.catalog.read();
        let mut sizes =
            image.record.chain().into_iter().map(|c| state.layers.get(&c).map_or(0, |layer| layer.size));
        let mut entries = Vec::new();
        for step in image.config.history.iter().flatten() {
            let created: Option<Timestamp> = step.created.as_deref().and_then(|text| text.parse().ok());
            let size = if step.empty_layer == Some(true) { 0 } else { sizes.next().unwrap_or(0) };
            entries.push(HistoryEntry {
                id: "<missing>".to_owned(),
                created: created.map_or(0, |time| time.as_second()),
                created_by: step.created_by.clone().unwrap_or_default(),
                tags: Vec::new(),
                size,
                comment: step.comment.clone().unwrap_or_default(),
            });
        }
        entries.reverse();
        if let Some(newest) = entries.first_mut() {
            newest.id = image.id.to_string();
            newest.tags = image.repo_tags;
        }
        Ok(entries)
    }

    /// Tags an image, moving the tag if another image has it.
    ///
    /// # Errors
    ///
    /// Fails if `target` contains a digest, the image is unknown or ambiguous, or the catalog cannot be
    /// written.
    pub fn tag(&self, name_or_id: &str, target: &Reference) -> Result<ImageId> {
        if target.digest().is_some() {
            return Err(Error::TagWithDigest(target.familiar()));
        }
        let target = target.clone().with_default_tag();
        self.catalog.change_unsynced(FLUSH_IMMEDIATELY, |state| {
            let image = resolve_in(state, name_or_id)?;
            let others = state.name(name_or_id).map(|name| state.images_of(&name)).unwrap_or_default();
            let mut changes = tag_changes(state, target.clone(), image);
            changes.extend(lead(state, &target, &others));
            Ok((changes, image))
        })
    }

    /// Assigns `names` to an image and blocks until the change is on disk. `names` are the tags and digest
    /// references that the image has in another engine. Digest references are not verified, because the
    /// manifests they identify are not available locally.
    ///
    /// # Errors
    ///
    /// Fails if the image does not exist or the catalog cannot be written or flushed.
    pub fn name_as(&self, image: &ImageId, names: &[Reference]) -> Result<()> {
        for name in names.iter().filter(|name| self.resolve(&name.to_string()).ok() != Some(*image)) {
            let Some(digest) = name.digest() else {
                self.tag(&image.to_string(), name)?;
                continue;
            };
            self.catalog.change_unsynced(FLUSH_IMMEDIATELY, |state| {
                let image = resolve_in(state, &image.to_string())?;
                Ok::<_, Error>((lead(state, &name.with_digest(digest), &[image]), ()))
            })?;
        }
        self.flush()
    }

    /// Removes a reference, and deletes the image if that was its last reference (`docker rmi`). Follows
    /// Docker's rules for images that containers use. The removal is durable. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Returns [`Error::NameInUse`] or [`Error::ImageInUse`] on a conflict. Also fails if `name` is unknown
    /// or ambiguous, or the catalog or files cannot be updated.
    pub fn remove(self: &Arc<Self>, name: &str, force: bool, in_use: InUse<'_>) -> Result<Vec<Removed>> {
        let before = self.catalog.read().layers.clone();
        // Call `in_use` outside the catalog change, because the callback may read the store.
        let image = self.resolve(name)?;
        let images = {
            let state = self.catalog.read();
            state.name(name).map_or_else(|| vec![image], |name| state.images_of(&name))
        };
        let users: Vec<ContainerUse> = images.iter().flat_map(in_use).collect();
        let (mut removed, deleted) = self.catalog.change(|state| {
            if !state.images.contains_key(&image.digest()) {
                return Err(Error::NoSuchImage(name.to_owned()));
            }
            let users = with_newcomers(state, image, &users);
            let mut plan = plan_removal(state, name, image, force, &users)?;
            plan.delete_others(state);
            Ok::<_, Error>((plan.changes, (plan.removed, plan.deletes)))
        })?;
        // The removal may be queued behind a new image, and a power cut must not bring the name back.
        self.flush()?;
        if deleted {
            self.gc()?;
            let after = self.catalog.read();
            let gone = before.keys().filter(|chain| !after.layers.contains_key(chain));
            removed.extend(gone.map(|chain| Removed::Deleted(chain.to_string())));
        }
        Ok(removed)
    }

    /// Removes the unused images that match `options`. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Fails if the catalog cannot be written or files cannot be removed.
    pub fn prune(self: &Arc<Self>, options: PruneOptions<'_>, in_use: InUse<'_>) -> Result<Pruned> {
        let mut pruned = Pruned::default();
        let before = self.catalog.read().layers.clone();
        let mut ids: Vec<ImageId> = self.catalog.read().images.keys().copied().map(ImageId::new).collect();
        // Platform variants are removed only after their default image has been.
        ids.sort_by_key(|id| self.catalog.read().names_beside(id).next().is_some());
        for id in ids {
            let family = self.catalog.read().family(&id);
            let Ok(image) = self.image(&id) else { continue };
            let young =
                options.until.is_some_and(|until| image.created().is_none_or(|created| created >= until));
            let spared = options.dangling_only && !image.is_dangling();
            if young || spared || !(options.filter)(&image) || family.iter().any(|id| !in_use(id).is_empty())
            {
                continue;
            }
            self.catalog.change(|state| {
                // The image may have been tagged or used since the check above.
                let named = options.dangling_only && !names_of(state, &id).0.is_empty()
                    || state.names_beside(&id).next().is_some();
                let used = state.containers.values().any(|container| container.uses(&id));
                if named || used || !state.images.contains_key(&id.digest()) {
                    return Ok::<_, Error>((Vec::new(), ()));
                }
                let (tags, digests) = names_of(state, &id);
                pruned.removed.extend(tags.into_iter().chain(digests).map(Removed::Untagged));
                pruned.removed.push(Removed::Deleted(id.to_string()));
                Ok((forget_image(state, id), ()))
            })?;
        }
        if !pruned.removed.is_empty() {
            self.flush()?;
        }
        self.gc()?;
        pruned.reclaimed += self.discard_partials()?;
        let after = self.catalog.read();
        for (chain, layer) in before.iter().filter(|(chain, _)| !after.layers.contains_key(chain)) {
            pruned.removed.push(Removed::Deleted(chain.to_string()));
            pruned.reclaimed += layer.size;
        }
        Ok(pruned)
    }

    /// Returns the total size of all unique layers in bytes (`docker system df`).
    pub fn layers_size(&self) -> u64 {
        self.catalog.read().layers.values().map(|layer| layer.size).sum()
    }
}

/// Returns the catalog changes that tag an image.
pub(crate) fn tag_changes(state: &State, name: Reference, image: ImageId) -> Vec<Change> {
    let mut changes = lead(state, &name, &[image]);
    if let Some(record) = state.images.get(&image.digest()) {
        let record = ImageRecord { tagged: Some(Timestamp::now()), is_kubelets: false, ..record.clone() };
        changes.push(Change::PutImage(image.digest(), Box::new(record)));
    }
    changes
}

fn size_of(state: &State, record: &ImageRecord) -> u64 {
    record.chain().iter().filter_map(|chain| state.layers.get(chain)).map(|layer| layer.size).sum()
}

/// Iterates over all references to an image. A multi-platform reference is included even if the image is not
/// the reference's default variant.
fn whole_names<'a>(state: &'a State, id: &'a ImageId) -> impl Iterator<Item = &'a Reference> {
    let tags = state.tags.iter().filter(move |(_, image)| *image == id).map(|(name, _)| name);
    let pins = state.pins.iter().filter(move |(_, pin)| pin.image == *id).map(|(name, _)| name);
    tags.chain(pins).chain(state.names_beside(id))
}

/// Returns an image's tags and its digest references.
fn names_of(state: &State, id: &ImageId) -> (Vec<String>, Vec<String>) {
    let (mut tagged, mut pinned) = (Vec::new(), Vec::new());
    for name in whole_names(state, id) {
        if name.digest().is_some() { &mut pinned } else { &mut tagged }.push(name.familiar());
    }
    (tagged, pinned)
}

fn resolve_in(state: &State, name: &str) -> Result<ImageId> {
    let not_found = || Error::NoSuchImage(name.chars().take(300).collect());
    let hex = name.strip_prefix("sha256:").unwrap_or(name);
    if let Some(digest) = Digest::parse_hex(hex) {
        return state.images.contains_key(&digest).then(|| ImageId::new(digest)).ok_or_else(not_found);
    }
    if let Ok(reference) = Reference::parse(name) {
        let found = match reference.digest() {
            Some(digest) => {
                let pin = state.pins.get(&reference.with_digest(digest)).map(|pin| pin.image);
                // The digest may also be an image ID. Require the same repository so that another image
                // cannot impersonate it.
                let is_of_repository =
                    |id: &ImageId| whole_names(state, id).any(|name| name.name() == reference.name());
                pin.or_else(|| Some(ImageId::new(digest)).filter(is_of_repository))
            }
            None => state.tags.get(&reference.with_default_tag()).copied(),
        };
        if let Some(image) = found {
            return Ok(image);
        }
    }
    if hex.is_empty() || !hex.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f')) {
        return Err(not_found());
    }
    let mut matches = state.images.keys().filter(|id| id.hex().starts_with(hex));
    match (matches.next(), matches.next()) {
        (Some(id), None) => Ok(ImageId::new(*id)),
        (Some(_), Some(_)) => Err(Error::Ambiguous(name.to_owned())),
        (None, _) => Err(not_found()),
    }
}

/// The planned effects of a removal.
struct Removal {
    changes: Vec<Change>,
    removed: Vec<Removed>,
    untagged: Vec<Reference>,
    deletes: bool,
}

impl Removal {
    fn delete(&mut self, image: ImageId) {
        self.removed.push(Removed::Deleted(image.to_string()));
        self.changes.push(Change::RemoveImage(image.digest()));
        self.deletes = true;
    }

    /// Deletes the platform variants whose last name has been removed. If a container uses a variant, the
    /// variant is kept as an untagged image.
    fn delete_others(&mut self, state: &State) {
        let gone = std::mem::take(&mut self.untagged);
        let others = gone.iter().filter_map(|name| state.others.get(name)).flatten().copied();
        let others: BTreeSet<ImageId> =
            others.filter(|other| state.images.contains_key(&other.digest())).collect();
        for other in others {
            let own = state.tags.iter().filter(|(_, tagged)| **tagged == other).map(|(name, _)| name);
            let pins = state.pins.iter().filter(|(_, pin)| pin.image == other).map(|(name, _)| name);
            let mut names = own.chain(pins).chain(state.names_beside(&other));
            if names.all(|name| gone.contains(name)) && with_newcomers(state, other, &[]).is_empty() {
                self.delete(other);
            }
        }
        let forgotten = gone.into_iter().filter(|name| state.others.contains_key(name));
        self.changes.extend(forgotten.map(|name| Change::PutOthers(name, Vec::new())));
    }

    fn untag(&mut self, name: &Reference) {
        self.untagged.push(name.clone());
        self.removed.push(Removed::Untagged(name.familiar()));
        self.changes.push(match name.digest() {
            Some(_) => Change::RemovePin(name.clone()),
            None => Change::RemoveTag(name.clone()),
        });
    }
}

/// Returns the containers in `users` plus all other containers whose root file system uses `image`. `users`
/// may be incomplete, because a new container gets its root file system before the caller learns about the
/// container.
fn with_newcomers(state: &State, image: ImageId, users: &[ContainerUse]) -> Vec<ContainerUse> {
    let roots = state.containers.iter().filter(|(_, root)| root.uses(&image));
    let newcomers = roots
        .filter_map(|(id, _)| ContainerId::parse(id).ok())
        .filter(|id| users.iter().all(|user| user.id != *id))
        .map(|id| ContainerUse { id, running: false });
    users.iter().cloned().chain(newcomers).collect()
}

/// Plans a removal by Docker's rules: remove the given name, and delete the image if that was its last name
/// and the image is not in use.
fn plan_removal(
    state: &State,
    name: &str,
    image: ImageId,
    force: bool,
    users: &[ContainerUse],
) -> Result<Removal> {
    let tags = state.tags.iter().filter(|(_, id)| **id == image).map(|(name, _)| name.clone());
    let pins = state.pins.iter().filter(|(_, pin)| pin.image == image).map(|(name, _)| name.clone());
    let mut names: BTreeSet<Reference> = tags.chain(pins).collect();
    let mut plan = Removal { changes: Vec::new(), removed: Vec::new(), untagged: Vec::new(), deletes: false };
    let given = Reference::parse(name).ok().and_then(|reference| {
        let exact = match reference.digest() {
            Some(digest) => reference.with_digest(digest),
            None => reference.with_default_tag(),
        };
        names.take(&exact)
    });
    if let Some(given) = given {
        let mut all = names.clone();
        all.insert(given.clone());
        if !force
            && is_single(&all)
            && let Some(user) = users.first()
        {
            return Err(Error::NameInUse {
                reference: given.familiar(),
                container: user.id.short().to_owned(),
                image: image.short(),
            });
        }
        plan.untag(&given);
        // Digest references are removed with the last tag of their repository.
        let repository = given.repository();
        if given.digest().is_none()
            && !names.iter().any(|n| n.repository() == repository && n.digest().is_none())
        {
            let orphans: Vec<Reference> =
                names.iter().filter(|n| n.repository() == repository).cloned().collect();
            for orphan in orphans {
                names.remove(&orphan);
                plan.untag(&orphan);
            }
        }
        // Keep the image if it has other names or is in use.
        if !names.is_empty() || conflict(image, false, force, users).is_some() {
            return Ok(plan);
        }
    } else {
        // Also detach the image from names for which it is a non-default platform variant.
        let beside: BTreeSet<Reference> = state.names_beside(&image).cloned().collect();
        let all: BTreeSet<Reference> = names.union(&beside).cloned().collect();
        let several = !all.is_empty() && !is_single(&all);
        if let Some(error) = conflict(image, several, force, users) {
            return Err(error);
        }
        names.iter().for_each(|name| plan.untag(name));
        for name in beside {
            let others = state.others.get(&name).into_iter().flatten();
            let left = others.filter(|other| **other != image).copied().collect();
            plan.changes.push(Change::PutOthers(name, left));
        }
    }
    plan.delete(image);
    Ok(plan)
}

/// Returns whether all `names` belong to the same repository and include at most one tag.
fn is_single(names: &BTreeSet<Reference>) -> bool {
    let repositories: BTreeSet<String> = names.iter().map(Reference::name).collect();
    repositories.len() <= 1 && names.iter().filter(|name| name.digest().is_none()).count() <= 1
}

pub(crate) fn conflict(image: ImageId, several: bool, force: bool, users: &[ContainerUse]) -> Option<Error> {
    let refuse =
        |forcible, reason: String| Some(Error::ImageInUse { image: image.short(), forcible, reason });
    if let Some(user) = users.iter().find(|user| user.running) {
        return refuse(false, format!("image is being used by running container {}", user.id.short()));
    }
    if force {
        return None;
    }
    if several {
        return refuse(true, "image is referenced in multiple repositories".to_owned());
    }
    let user = users.first()?;
    refuse(true, format!("image is being used by stopped container {}", user.id.short()))
}
