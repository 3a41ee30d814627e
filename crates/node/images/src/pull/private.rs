//! Keeps one tenant's private images from the others.
//!
//! Digests and IDs are not secret, so knowing one must not give access to an image that is already on a node.
//! As in Kubernetes' KEP-2535, the store remembers which credentials a registry has accepted for an image.
//! Anyone else must pull the image again, which transfers only its manifest.

use std::path::PathBuf;
use std::sync::atomic::Ordering;

use gantry_model::digest::{Digest, ImageId};
use gantry_model::image_transfer::is_id;
use gantry_model::reference::Reference;

use super::{Pull, PullOptions};
use crate::catalog::{Change, FLUSH_IMMEDIATELY, ImageRecord, Origin};
use crate::client::Credentials;
use crate::error::{Error, Result};
use crate::store::Store;

impl PullOptions {
    pub(super) fn has_tenants(&self) -> bool {
        self.registries.has_tenants.load(Ordering::Relaxed)
    }

    /// Returns the node's credential helper for an image's registry. Only tasks may use it.
    pub(super) fn credential_helper(&self, image: &Reference) -> Option<&PathBuf> {
        self.peers.as_ref().and(self.registries.credential_helpers.get(image.domain()))
    }

    /// Returns the fingerprints of the credentials that a pull of `key` (`NAME@DIGEST`) could present.
    pub(super) fn fingerprints(&self, key: &str) -> Vec<Digest> {
        let helper = Reference::parse(key).ok().and_then(|image| self.credential_helper(&image));
        let own = [None, self.auth.as_ref()].map(Credentials::new);
        own.into_iter()
            .chain(helper.map(|_| Credentials::from_helper()))
            .map(|it| it.for_image(key))
            .collect()
    }

    fn has_access(&self, (key, origin): (&String, &Origin)) -> bool {
        self.fingerprints(key).iter().any(|it| origin.credentials.contains(it))
    }
}

impl Store {
    /// Returns whether a task or user with these options must not use an image. With tenants, that is so if
    /// the image is here only because others have pulled it privately, with other credentials.
    pub fn is_private(&self, id: &ImageId, options: &PullOptions) -> bool {
        if !options.has_tenants() {
            return false;
        }
        let state = self.catalog.read();
        let Some(record) = state.images.get(&id.digest()) else { return false };
        let Some(users) = &record.private_to else { return false };
        // A user who tags the image has chosen to share it.
        let mut tags = state.tags.iter().filter(|(_, image)| *image == id).map(|(name, _)| name.familiar());
        !options.user.as_ref().is_some_and(|user| users.contains(user))
            && !record.origins.iter().any(|origin| options.has_access(origin))
            && tags.all(|name| record.remote.contains(&name))
    }

    /// Lets `user` use a private image. Does nothing if the image is shared or missing.
    ///
    /// # Errors
    ///
    /// Fails if the catalog cannot be written.
    pub fn share_with(&self, id: &ImageId, user: &str) -> Result<()> {
        self.catalog.change_unsynced(FLUSH_IMMEDIATELY, |state| {
            let changed = state.images.get(&id.digest()).cloned().and_then(|mut record| {
                let is_new = record.private_to.as_mut()?.insert(user.to_owned());
                is_new.then(|| Change::PutImage(id.digest(), Box::new(record)))
            });
            Ok::<_, Error>((Vec::from_iter(changed), ()))
        })
    }
}

impl Pull<'_> {
    /// Returns whether a local copy of a layer can replace its download.
    ///
    /// A tenant's own registry can name any layer. With tenants, the layer must therefore belong to an image
    /// that this pull has access to anyway.
    pub(super) fn may_reuse(&self, diff_id: &Digest) -> bool {
        if !self.options.has_tenants() || self.session.as_ref().is_some_and(|session| is_id(&session.key)) {
            return true;
        }
        let state = self.store.catalog.read();
        let has_layer = |record: &&ImageRecord| record.layers.iter().any(|layer| layer.diff_id == *diff_id);
        let mut origins = state.images.values().filter(has_layer).flat_map(|record| &record.origins);
        let repository = format!("{}@", self.reference.familiar_name());
        origins.any(|origin| origin.0.starts_with(&repository) || self.options.has_access(origin))
    }
}
