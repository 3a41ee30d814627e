//! Resolves image names in the catalog and builds the catalog changes that assign names.

use std::collections::BTreeSet;

use gantry_model::digest::ImageId;
use gantry_model::reference::Reference;

use super::{Change, PinRecord, State};

impl State {
    /// Parses `text` as an image name and returns the normalized reference. Returns `None` if `text` is an
    /// image ID or the name is not in the catalog.
    pub(crate) fn name(&self, text: &str) -> Option<Reference> {
        let reference = Reference::parse(text).ok()?;
        let name = match reference.digest() {
            Some(digest) => reference.with_digest(digest),
            None => reference.with_default_tag(),
        };
        self.main(&name).map(|_| name)
    }

    /// Returns the image that `name` resolves to when no platform is specified.
    pub(crate) fn main(&self, name: &Reference) -> Option<ImageId> {
        match name.digest() {
            Some(_) => self.pins.get(name).map(|pin| pin.image),
            None => self.tags.get(name).copied(),
        }
    }

    /// Returns all platform variants of `name`, default image first.
    pub(crate) fn images_of(&self, name: &Reference) -> Vec<ImageId> {
        let others = self.others.get(name).into_iter().flatten().copied();
        let all = self.main(name).into_iter().chain(others);
        all.filter(|image| self.images.contains_key(&image.digest())).collect()
    }

    /// Iterates over the names that have `image` as a non-default platform variant.
    pub(crate) fn names_beside<'a>(&'a self, image: &'a ImageId) -> impl Iterator<Item = &'a Reference> {
        self.others.iter().filter(|(_, others)| others.contains(image)).map(|(name, _)| name)
    }

    /// Returns `image` and all images that share a name with it.
    pub(crate) fn family(&self, image: &ImageId) -> BTreeSet<ImageId> {
        let named = self.others.keys().filter(|name| self.images_of(name).contains(image));
        named.flat_map(|name| self.images_of(name)).chain([*image]).collect()
    }
}

/// Returns the changes that point `name` at `images`. The first image becomes the default.
pub(crate) fn lead(state: &State, name: &Reference, images: &[ImageId]) -> Vec<Change> {
    let Some((main, others)) = images.split_first() else { return Vec::new() };
    let mut changes = vec![match name.digest() {
        Some(_) => Change::PutPin(name.clone(), PinRecord { image: *main }),
        None => Change::PutTag(name.clone(), *main),
    }];
    if !others.is_empty() || state.others.contains_key(name) {
        changes.push(Change::PutOthers(name.clone(), others.to_vec()));
    }
    changes
}
