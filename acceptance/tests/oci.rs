//! Conformance tests for the OCI runtime specification. Each test runs a container with a specific
//! configuration and checks the probe's report.
//!
//! The full tier also runs them with runc and crun, to confirm that they test the specification rather than
//! Gantry's behavior. Known deviations are listed in [`exceptions`], and a stale entry is a failure.
//! `GANTRY_OCI_DOCUMENT=write` updates the tables in docs/internals/oci-conformance.md.

mod bundle;
mod command_line;
mod config;
mod config_linux;
mod document;
mod exceptions;
mod features;
mod fixture;
mod lifecycle;
mod property;
mod receiver;

use acceptance::suite::{Suite, Tags};
use fixture::Runtime;
use property::Property;

/// The chapters in the order of the specification.
pub const CHAPTERS: &[(&str, &[&[Property]])] = &[
    ("Configuration (config.md)", config::PROPERTIES),
    ("Configuration for Linux (config-linux.md)", config_linux::PROPERTIES),
    ("Life cycle and operations (runtime.md, runtime-linux.md)", lifecycle::PROPERTIES),
    ("Features (features.md)", features::PROPERTIES),
    ("Command line (runc's)", command_line::PROPERTIES),
];

/// Registers the tests of this area.
pub fn register(suite: &mut Suite) {
    suite.push("oci::the document lists the properties and exceptions".to_owned(), Tags::default(), || {
        document::check(CHAPTERS, exceptions::EXCEPTIONS)
            .unwrap_or_else(|e| panic!("docs/internals/oci-conformance.md: {e}"));
    });
    for runtime in Runtime::ALL {
        for property in CHAPTERS.iter().flat_map(|(_, parts)| parts.concat()) {
            property::register(suite, runtime, property);
        }
    }
}
