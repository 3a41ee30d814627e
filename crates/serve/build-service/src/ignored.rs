//! Warnings about build options that Gantry ignores.

use crate::remote_cache;
use gantry_builder::ProgressWriter;
use gantry_buildkit::{BuildRequest, Exporter, Options, Target};

/// Warns about ignored cache settings and exporter attributes.
pub(crate) fn warn(order: &BuildRequest, options: &Options, journal: &ProgressWriter) {
    for kind in remote_cache::unknown(options, &order.cache_to) {
        let short = format!("a build cache of type {kind} has no effect in Gantry");
        journal.warn(short, "Use type=registry, type=local or type=inline.");
    }
    for cache in &order.cache_to {
        match (cache.kind.as_str(), cache.attributes.get("mode").map(String::as_str)) {
            (_, None | Some("min")) => {}
            ("inline", Some(mode)) => journal.warn(
                format!("mode={mode} has no effect on an inline cache"),
                "An inline cache covers only the layers of the final image. To cache all build stages, use \
                 type=registry,mode=max.",
            ),
            (_, Some("max")) => {}
            (_, Some(mode)) => {
                journal.warn(format!("mode={mode} has no effect: unknown cache mode"), "Use min or max.")
            }
        }
    }
    for (name, value) in order.exporters.iter().flat_map(|exporter| &exporter.attributes) {
        if let Some(detail) = instead_of(name, value) {
            journal.warn(format!("the output attribute {name}={value} has no effect in Gantry"), detail);
        }
    }
}

/// Warns if attestations are requested but no exporter produces an image.
pub(crate) fn warn_about_attestations(order: &BuildRequest, options: &Options, journal: &ProgressWriter) {
    let is_image = |exporter: &Exporter| !matches!(exporter.target, Target::Directory | Target::Archive);
    let is_asked = options.attestations.values().any(|wanted| !wanted.contains("inline-only=true"));
    if is_asked && !order.exporters.iter().any(is_image) {
        let short = "--provenance and --sbom have no effect on a build that exports no image".to_owned();
        journal.warn(short, "Attestations can only be attached to an image. To export an image, use -t, --push or -o type=oci.");
    }
}

/// Explains why an exporter attribute is ignored, or returns `None` if no warning is needed.
fn instead_of(name: &str, value: &str) -> Option<&'static str> {
    match (name, value) {
        ("name" | "push" | "tar" | "dest" | "rewrite-timestamp" | "platform-split", _) => None,
        ("store" | "oci-mediatypes", "true") | ("compression", "gzip") => None,
        // Clients add these implicitly.
        ("unpack" | "prefer-image-digest" | "attestation-inline" | "buildinfo-attrs", _) => None,
        ("store", _) => Some("The image is always stored on the node."),
        _ if name.contains("compression") => Some("Layers are compressed with gzip when they are pushed."),
        _ if name.starts_with("annotation") => Some("Annotations are not supported. Use labels instead."),
        _ => {
            Some("Supported output attributes: name, push, dest, tar, rewrite-timestamp and platform-split.")
        }
    }
}
