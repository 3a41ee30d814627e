//! Build attestations, which are distributed together with the image.
//!
//! | Attestation | Format |
//! |---|---|
//! | Provenance | in-toto predicate `slsa.dev/provenance/v1` |
//! | SBOM | SPDX 2.3 document |

mod packages;

use crate::config::BuiltImage;
use crate::error::{Cause, Result, blocking};
use crate::{Builder, Request};
use gantry_images::{Statement, Statements};
use gantry_linux::root::Root;
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use jiff::Timestamp;
use packages::Package;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const PROVENANCE: &str = "https://slsa.dev/provenance/v1";
const SPDX: &str = "https://spdx.dev/Document";
/// The SLSA `buildType` of a Dockerfile build.
const BUILD_TYPE: &str = "urn:gantry:dockerfile:1";

/// The attestations to generate for a build.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attestations {
    /// Level of detail of the provenance attestation, or `None` to omit it.
    pub provenance: Option<ProvenanceMode>,
    /// URI that identifies the builder in the provenance (`builder.id`).
    pub builder: String,
    /// Whether to generate an SBOM.
    pub packages: bool,
    /// Whether these settings are defaults that the client did not explicitly request.
    pub is_default: bool,
}

/// Level of detail of a provenance attestation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProvenanceMode {
    /// Omits potentially sensitive inputs such as build arguments.
    Min,
    /// Also includes the build arguments, the labels and the Dockerfile.
    Max,
}

impl Builder {
    /// Generates the requested attestations for an image, independently of where it will be exported.
    ///
    /// # Errors
    ///
    /// Fails if an SBOM is requested and the image cannot be mounted or scanned.
    pub async fn state(&self, built: &Arc<BuiltImage>, wanted: &Attestations) -> Result<Statements> {
        let mut all = Vec::new();
        if let Some(detail) = wanted.provenance {
            let predicate = provenance(built, detail, &wanted.builder);
            all.push(Statement { kind: PROVENANCE.to_owned(), predicate });
        }
        if wanted.packages {
            let (builder, image) = (self.clone(), Arc::clone(built));
            let found = blocking("listing the image's packages", move || {
                let shown = builder.show(&image.layers)?;
                let failed = |error: &dyn std::error::Error| {
                    Cause::Client(format!(
                        "failed to list the image's packages: {}",
                        gantry_model::error::chain(error)
                    ))
                };
                let root = Root::open(shown.path()).map_err(|error| failed(&error))?;
                Ok(packages::find(&root).map_err(|error| failed(&error))?)
            });
            all.push(Statement { kind: SPDX.to_owned(), predicate: spdx(built, &found.await?) });
        }
        Ok(Statements { all, are_asked: !wanted.is_default })
    }
}

fn provenance(built: &BuiltImage, detail: ProvenanceMode, builder: &str) -> Value {
    let request: &Request = &built.request;
    let mut parameters = Map::from_iter([
        ("configSource".to_owned(), json!({"path": request.name})),
        ("platform".to_owned(), json!(built.platform.to_string())),
    ]);
    if let Some(target) = &request.options.target {
        parameters.insert("target".to_owned(), json!(target));
    }
    if detail == ProvenanceMode::Max {
        // Proxy URLs may contain credentials.
        let is_proxy = |name: &str| name.to_ascii_lowercase().ends_with("_proxy");
        let arguments = request.options.build_args.iter().filter(|(name, _)| !is_proxy(name));
        parameters.insert("buildArguments".to_owned(), json!(arguments.collect::<BTreeMap<_, _>>()));
        parameters.insert("labels".to_owned(), json!(request.options.labels));
        parameters.insert("dockerfile".to_owned(), json!(request.text));
    }
    // Omit timestamps when `SOURCE_DATE_EPOCH` is set, to keep the build reproducible.
    let times = match built.epoch {
        Some(_) => json!({}),
        None => json!({"startedOn": built.begun.to_string(), "finishedOn": Timestamp::now().to_string()}),
    };
    let materials = built
        .materials
        .iter()
        .map(|material| json!({"uri": material.uri, "digest": {material.algorithm: material.digest}}));
    json!({
        "buildDefinition": {
            "buildType": BUILD_TYPE,
            "externalParameters": parameters,
            "internalParameters": {"builderPlatform": Platform::host().to_string()},
            "resolvedDependencies": materials.collect::<Vec<_>>(),
        },
        "runDetails": {
            "builder": {"id": builder, "version": {"gantry": env!("CARGO_PKG_VERSION")}},
            "metadata": times,
        },
    })
}

fn spdx(built: &BuiltImage, found: &[Package]) -> Value {
    // Use the config digest: the manifest digest is unknown until the layers are compressed.
    let image = Digest::from_content(&serde_json::to_vec(&built.config).unwrap_or_default());
    let created = built.config.created.clone().unwrap_or_else(|| built.begun.to_string());
    let of_package = |(number, package): (usize, &Package)| {
        json!({
            "SPDXID": format!("SPDXRef-Package-{number}"),
            "name": package.name,
            "versionInfo": package.version,
            "downloadLocation": "NOASSERTION",
            "filesAnalyzed": false,
            "externalRefs": [{
                "referenceCategory": "PACKAGE-MANAGER",
                "referenceType": "purl",
                "referenceLocator": package.url,
            }],
        })
    };
    let whole = json!({
        "SPDXID": "SPDXRef-Image",
        "name": "image",
        "versionInfo": image.to_string(),
        "downloadLocation": "NOASSERTION",
        "filesAnalyzed": false,
        "primaryPackagePurpose": "CONTAINER",
    });
    let contained = (0..found.len()).map(|number| {
        json!({
            "spdxElementId": "SPDXRef-Image",
            "relationshipType": "CONTAINS",
            "relatedSpdxElement": format!("SPDXRef-Package-{number}"),
        })
    });
    let described = json!({
        "spdxElementId": "SPDXRef-DOCUMENT",
        "relationshipType": "DESCRIBES",
        "relatedSpdxElement": "SPDXRef-Image",
    });
    json!({
        "spdxVersion": "SPDX-2.3",
        "dataLicense": "CC0-1.0",
        "SPDXID": "SPDXRef-DOCUMENT",
        "name": image.to_string(),
        "documentNamespace": format!("urn:gantry:spdx:{}", image.hex()),
        "creationInfo": {"created": created, "creators": [concat!("Tool: gantry-", env!("CARGO_PKG_VERSION"))]},
        "packages": std::iter::once(whole).chain(found.iter().enumerate().map(of_package)).collect::<Vec<_>>(),
        "relationships": std::iter::once(described).chain(contained).collect::<Vec<_>>(),
    })
}
