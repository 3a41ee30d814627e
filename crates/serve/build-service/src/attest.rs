//! Parses `--provenance` and `--sbom`.

use gantry_builder::error::Cause;
use gantry_builder::{Attestations, ProvenanceMode, Result};
use gantry_buildkit::Options;

/// Returns the default attestation settings. Used for `POST /build`, which has no attestation parameters.
pub(crate) fn defaults() -> Attestations {
    Attestations { is_default: true, ..Attestations::default() }
}

/// Parses the attestations requested in `options`.
pub(crate) fn wanted(options: &Options) -> Result<Attestations> {
    if let Some(kind) =
        options.attestations.keys().find(|kind| !["provenance", "sbom"].contains(&kind.as_str()))
    {
        return Err(
            Cause::Client(format!("unknown attestation type {kind:?}: expected provenance or sbom")).into()
        );
    }
    let asked = |kind: &str| {
        let text = options.attestations.get(kind)?;
        let value =
            |name: &str| text.split(',').find_map(|part| part.trim().strip_prefix(name)?.strip_prefix('='));
        (value("disabled") != Some("true")).then_some((value("mode"), value("builder-id")))
    };
    let provenance = asked("provenance");
    if let Some((Some(mode), _)) = provenance.filter(|(mode, _)| !matches!(mode, None | Some("min" | "max")))
    {
        return Err(Cause::Client(format!("unknown provenance mode {mode:?}: expected min or max")).into());
    }
    Ok(Attestations {
        provenance: provenance
            .map(|(mode, _)| if mode == Some("max") { ProvenanceMode::Max } else { ProvenanceMode::Min }),
        builder: provenance.and_then(|(_, builder)| builder).unwrap_or_default().to_owned(),
        packages: asked("sbom").is_some(),
        // Clients mark their implicit default request with `inline-only=true`.
        is_default: options
            .attestations
            .get("provenance")
            .is_some_and(|text| text.contains("inline-only=true"))
            && asked("sbom").is_none(),
    })
}
