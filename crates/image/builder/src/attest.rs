//! Attestations: statements about a built image, which stay with it wherever it goes.
//!
//! | statement | form |
//! |---|---|
//! | how the image was made | in-toto's predicate `slsa.dev/provenance/v1` |
//! | which packages are in it | an SPDX 2.3 document |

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
/// What a build of this kind is, as `buildType`.
const BUILD_TYPE: &str = "urn:gantry:dockerfile:1";

/// Which statements a client wants.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Attestations {
    /// How the image was made.
    pub provenance: Option<ProvenanceMode>,
    /// The address by which others know who built it.
    pub builder: String,
    /// Which packages are in it.
    pub packages: bool,
    /// Whether nobody has asked for them.
    pub is_default: bool,
}

/// How much is told of a build.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProvenanceMode {
    /// Nothing that a user may have meant for the build only.
    Min,
    /// Build arguments and the Dockerfile, too.
    Max,
}

impl Builder {
    /// Makes the statements about an image. Where it will go is not known yet.
    pub async fn state(&self, built: &Arc<BuiltImage>, wanted: &Attestations) -> Result<Statements> {
        let mut all = Vec::new();
        if let Some(detail) = wanted.provenance {
            let predicate = provenance(built, detail, &wanted.builder);
            all.push(Statement { kind: PROVENANCE.to_owned(), predicate });
        }
        if wanted.packages {
            let (builder, image) = (self.clone(), Arc::clone(built));
            let found = blocking("listing the packages of the image", move || {
                let shown = builder.show(&image.layers)?;
                let failed = |error: &dyn std::error::Error| {
                    Cause::Client(format!(
                        "list the packages of the image: {}",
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
        // The way out may have a password.
        let is_proxy = |name: &str| name.to_ascii_lowercase().ends_with("_proxy");
        let arguments = request.options.build_args.iter().filter(|(name, _)| !is_proxy(name));
        parameters.insert("buildArguments".to_owned(), json!(arguments.collect::<BTreeMap<_, _>>()));
        parameters.insert("labels".to_owned(), json!(request.options.labels));
        parameters.insert("dockerfile".to_owned(), json!(request.text));
    }
    // A build with a fixed time is meant to give the same bytes each time.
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
    // The image's own digest: that of its manifest is known only when its layers are compressed.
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
