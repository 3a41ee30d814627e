//! Multi-platform images.
//!
//! A name resolves to one default image, preferably the image for the host's platform. The catalog also
//! records the other platform variants from the same index. The same image can appear in several indexes,
//! each with different variants. The catalog therefore stores the list of variants per name rather than per
//! image.

use std::sync::Arc;

use gantry_model::digest::ImageId;
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;

use crate::catalog::{FLUSH_IMMEDIATELY, ImageRecord, lead};
use crate::error::{Error, Result};
use crate::images::{InUse, Removed, conflict, tag_changes};
use crate::oci::{Descriptor, Index, IndexPlatform, OCI_INDEX};
use crate::store::Store;

impl Store {
    /// Returns the variant of `name` that best matches the platform `wanted`.
    ///
    /// # Errors
    ///
    /// Returns [`Error::OtherPlatform`] if no variant matches. Also fails if `name` is unknown or ambiguous,
    /// or a config is unreadable.
    pub fn for_platform(&self, name: &str, wanted: &Platform) -> Result<ImageId> {
        let main = self.resolve(name)?;
        let images = {
            let state = self.catalog.read();
            state.name(name).map_or_else(|| vec![main], |name| state.images_of(&name))
        };
        let (mut best, mut found) = (None, Vec::new());
        for image in images {
            let platform = self.config_of(&image)?.0.platform();
            let rank = wanted.rank(&platform);
            if let Some(rank) = rank.filter(|rank| best.is_none_or(|(least, _)| *rank < least)) {
                best = Some((rank, image));
            }
            found.push(platform.to_string());
        }
        let other = || Error::OtherPlatform {
            reference: name.to_owned(),
            found: found.join(", "),
            wanted: wanted.to_string(),
        };
        best.map(|(_, image)| image).ok_or_else(other)
    }

    /// Returns `image` followed by the platform variants that share a name with it.
    pub fn family(&self, image: &ImageId) -> Vec<ImageId> {
        let family = self.catalog.read().family(image);
        [*image].into_iter().chain(family.into_iter().filter(|other| other != image)).collect()
    }

    /// Combines existing images into a multi-platform image tagged with `names`, and returns the default
    /// image.
    ///
    /// # Errors
    ///
    /// Fails if `images` is empty, an image does not exist, or the catalog cannot be written.
    pub fn unite(&self, images: &[ImageId], names: &[Reference]) -> Result<ImageId> {
        let mut ordered = images.to_vec();
        ordered.sort_by_key(|image| !self.runs_on_host(image));
        ordered.dedup();
        let main = *ordered.first().ok_or_else(|| Error::NoSuchImage(String::new()))?;
        self.catalog.change_unsynced(FLUSH_IMMEDIATELY, |state| {
            if let Some(gone) = ordered.iter().find(|image| !state.images.contains_key(&image.digest())) {
                return Err(Error::NoSuchImage(gone.to_string()));
            }
            let mut changes = Vec::new();
            for name in names {
                let name = name.clone().with_default_tag();
                changes.extend(tag_changes(state, name.clone(), main));
                changes.extend(lead(state, &name, &ordered));
            }
            Ok((changes, main))
        })
    }

    /// Removes one platform variant (`docker rmi --platform`), keeping the others. Performs blocking I/O.
    ///
    /// # Errors
    ///
    /// Returns [`Error::OtherPlatform`] if no variant matches, and otherwise fails like [`Store::remove`].
    pub fn remove_platform(
        self: &Arc<Self>,
        name: &str,
        platform: &Platform,
        force: bool,
        in_use: InUse<'_>,
    ) -> Result<Vec<Removed>> {
        let image = self.for_platform(name, platform)?;
        let users = in_use(&image);
        let is_split = self.catalog.change(|state| {
            let images = state.name(name).map(|name| state.images_of(&name)).unwrap_or_default();
            if images.len() < 2 {
                return Ok((Vec::new(), false));
            }
            if let Some(error) = conflict(image, false, force, &users) {
                return Err(error);
            }
            // Update the tag and its digest reference together.
            let names = state.tags.keys().chain(state.pins.keys());
            let names = names.filter(|name| state.images_of(name) == images);
            let rest: Vec<ImageId> = images.iter().filter(|other| **other != image).copied().collect();
            Ok((names.flat_map(|name| lead(state, name, &rest)).collect(), true))
        })?;
        match is_split {
            false => self.remove(name, force, in_use),
            // Keep the image if other names still reference it.
            true if self.is_named(&image) => Ok(Vec::new()),
            true => self.remove(&image.to_string(), force, in_use),
        }
    }

    pub(crate) fn runs_on_host(&self, image: &ImageId) -> bool {
        self.config_of(image).is_ok_and(|(config, _)| Platform::host().rank(&config.platform()).is_some())
    }

    fn is_named(&self, image: &ImageId) -> bool {
        let state = self.catalog.read();
        state.tags.values().any(|tagged| tagged == image)
            || state.pins.values().any(|pin| pin.image == *image)
            || state.names_beside(image).next().is_some()
    }

    /// Serializes an index of `images`, followed by the non-image entries in `beside`.
    pub(crate) fn index_of<'a>(
        &self,
        images: impl Iterator<Item = (&'a ImageId, &'a ImageRecord)>,
        beside: Vec<Descriptor>,
    ) -> Result<Vec<u8>> {
        let describe = |(id, record): (&ImageId, &ImageRecord)| {
            let platform = IndexPlatform::from(&self.config_of(id)?.0.platform());
            Ok(Descriptor { platform: Some(platform), ..record.manifest.clone() })
        };
        let index = Index {
            schema_version: 2,
            media_type: Some(OCI_INDEX.to_owned()),
            artifact_type: None,
            manifests: images.map(describe).chain(beside.into_iter().map(Ok)).collect::<Result<_>>()?,
            subject: None,
            annotations: None,
        };
        let invalid = |error| Error::archive_because("write an index", "JSON serialization failed", error);
        serde_json::to_vec(&index).map_err(invalid)
    }
}
