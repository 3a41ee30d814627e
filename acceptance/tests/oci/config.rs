//! config.md: the part of the configuration that applies to every platform.

mod covering;
mod document;
mod hooks;
mod identity;
mod mounts;
mod process;
mod root;
mod terminal;

use crate::oci::verdict::Property;

/// The properties of this chapter.
pub const PROPERTIES: &[&[Property]] = &[
    document::PROPERTIES,
    root::PROPERTIES,
    mounts::PROPERTIES,
    covering::PROPERTIES,
    process::PROPERTIES,
    identity::PROPERTIES,
    terminal::PROPERTIES,
    hooks::PROPERTIES,
];

pub use mounts::at as mount_at;
