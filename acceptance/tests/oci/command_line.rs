//! Compatibility with runc's command-line interface.

mod control;
mod exec;
mod general;
mod run;
mod show;

use crate::oci::property::Property;

/// The properties of this chapter.
pub const PROPERTIES: &[&[Property]] =
    &[general::PROPERTIES, run::PROPERTIES, exec::PROPERTIES, control::PROPERTIES, show::PROPERTIES];
