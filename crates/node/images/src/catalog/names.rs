//! Image names in the catalog: looks up the images of a name, and builds the changes that assign a name.

use std::collections::BTreeSet;

use gantry_model::digest::ImageId;
use gantry_model::reference::Reference;

use super::{Change, PinRecord, State};

impl State {
    /// The name that a text is, as the catalog has it; none if it is an id, or no name of an image.
    pub(crate) fn name(&self, text: &str) -> Option<Reference> {
        let reference = Reference::parse(text).ok()?;
        let name = match reference.digest() {
            Some(digest) => reference.with_digest(digest),
            None => reference.with_default_tag(),
        };
        self.main(&name).map(|_| name)
    }

    /// The image that a name leads to.
    pub(crate) fn main(&self, name: &Reference) -> Option<ImageId> {
        match name.digest() {
            Some(_) => self.pins.get(name).map(|pin| pin.image),
            None => self.tags.get(name).copied(),
        }
    }

    /// All images of a name, that which it leads to first.
    pub(crate) fn images_of(&self, name: &Reference) -> Vec<ImageId> {
        let others = self.others.get(name).into_iter().flatten().copied();
        let all = self.main(name).into_iter().chain(others);
        all.filter(|image| self.images.contains_key(&image.digest())).collect()
    }

    /// The names of which an image is one of the others.
    pub(crate) fn names_beside<'a>(&'a self, image: &'a ImageId) -> impl Iterator<Item = &'a Reference> {
        self.others.iter().filter(|(_, others)| others.contains(image)).map(|(name, _)| name)
    }

    /// The images that share a name with this one, and itself.
    pub(crate) fn family(&self, image: &ImageId) -> BTreeSet<ImageId> {
        let named = self.others.keys().filter(|name| self.images_of(name).contains(image));
        named.flat_map(|name| self.images_of(name)).chain([*image]).collect()
    }
}

/// The changes that make a name lead to these images, to the first one if no platform is given.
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
