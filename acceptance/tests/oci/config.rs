//! config.md: the part of the configuration that applies to every platform.

mod document;
mod hooks;
mod identity;
mod mounts;
mod overlapping_mounts;
mod process;
mod root;
mod terminal;

use crate::oci::property::Property;

/// The properties of this chapter.
pub const PROPERTIES: &[&[Property]] = &[
    document::PROPERTIES,
    root::PROPERTIES,
    mounts::PROPERTIES,
    overlapping_mounts::PROPERTIES,
    process::PROPERTIES,
    identity::PROPERTIES,
    terminal::PROPERTIES,
    hooks::PROPERTIES,
];

pub use mounts::at as mount_at;
