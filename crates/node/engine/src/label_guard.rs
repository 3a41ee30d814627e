//! Checks on the node that the images, volumes and containers that a task refers to belong to the task's
//! owner.
//!
//! The node must check ownership because a name may refer to another owner's object by the time the node
//! resolves the name. If a user's access is restricted by labels, the user's request lists the label keys
//! that identify the owner. The node accepts a referenced object only if the object and the request have the
//! same value for each of those keys.

use crate::error::{Conflict, Error, Result};
pub use gantry_model::team::LABEL_SAME;
use std::collections::BTreeMap;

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
