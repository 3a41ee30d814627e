//! A task names images, volumes and containers, and its node finds them later. If its maker may use only things with certain
//! labels, the request carries their keys. So the node refuses what is somebody else's, whoever has the name by then.

use crate::error::{Conflict, Error, Result};
use std::collections::BTreeMap;

/// A label of a request, with keys of its other labels between commas. The volume, or the containers that a container names,
/// must have the same values for these.
pub const LABEL_SAME: &str = "gantry.same";
/// The same for a container's images, which may also lack the labels.
pub const LABEL_SAME_IMAGE: &str = "gantry.same.image";

type Labels = BTreeMap<String, String>;

fn keys<'l>(own: &'l Labels, label: &str) -> impl Iterator<Item = &'l str> {
    own.get(label).into_iter().flat_map(|keys| keys.split(',')).filter(|key| !key.is_empty())
}

fn mismatch_error(kind: &'static str, name: &str, key: &str, own: &Labels) -> Error {
    let value = own.get(key).map_or("", String::as_str);
    Conflict::SomebodyElses { kind, name: name.to_owned(), label: format!("{key}={value}") }.into()
}

/// Refuses a thing whose labels differ from those of a request.
pub(crate) fn check(kind: &'static str, name: &str, other: &Labels, own: &Labels) -> Result<()> {
    keys(own, LABEL_SAME)
        .find(|key| other.get(*key) != own.get(*key))
        .map_or(Ok(()), |key| Err(mismatch_error(kind, name, key, own)))
}

/// Refuses an image that another owner's label is on.
pub(crate) fn check_image(name: &str, other: &Labels, own: &Labels) -> Result<()> {
    let differs = |key: &&str| other.get(*key).is_some_and(|value| own.get(*key) != Some(value));
    keys(own, LABEL_SAME_IMAGE)
        .find(differs)
        .map_or(Ok(()), |key| Err(mismatch_error("image", name, key, own)))
}
