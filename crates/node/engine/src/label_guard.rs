//! Node-side ownership checks for the images, volumes and containers that a task references.
//!
//! Names are resolved on the node, by which time they may refer to another owner's objects. If a user is
//! restricted to objects with certain labels, the request carries those label keys and the node rejects any
//! mismatch.

use crate::error::{Conflict, Error, Result};
use std::collections::BTreeMap;

/// Label that holds a comma-separated list of label keys. Referenced volumes and containers must have the
/// same values for these keys as the request.
pub const LABEL_SAME: &str = "gantry.same";
/// Like [`LABEL_SAME`], but for a container's images. Images without the listed labels are also accepted.
pub const LABEL_SAME_IMAGE: &str = "gantry.same.image";

type Labels = BTreeMap<String, String>;

fn keys<'l>(own: &'l Labels, label: &str) -> impl Iterator<Item = &'l str> {
    own.get(label).into_iter().flat_map(|keys| keys.split(',')).filter(|key| !key.is_empty())
}

fn mismatch_error(kind: &'static str, name: &str, key: &str, own: &Labels) -> Error {
    let value = own.get(key).map_or("", String::as_str);
    Conflict::SomebodyElses { kind, name: name.to_owned(), label: format!("{key}={value}") }.into()
}

/// Rejects an object whose ownership labels differ from the request's.
pub(crate) fn check(kind: &'static str, name: &str, other: &Labels, own: &Labels) -> Result<()> {
    keys(own, LABEL_SAME)
        .find(|key| other.get(*key) != own.get(*key))
        .map_or(Ok(()), |key| Err(mismatch_error(kind, name, key, own)))
}

/// Rejects an image labeled with a different owner.
pub(crate) fn check_image(name: &str, other: &Labels, own: &Labels) -> Result<()> {
    let differs = |key: &&str| other.get(*key).is_some_and(|value| own.get(*key) != Some(value));
    keys(own, LABEL_SAME_IMAGE)
        .find(differs)
        .map_or(Ok(()), |key| Err(mismatch_error("image", name, key, own)))
}
