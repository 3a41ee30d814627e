//! Types for `GET /gantry/signatures?name=NAME`, which verifies an image against the node's signature policy
//! and lists the accepted signatures. The request fails if verification fails.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An image that satisfies the signature policy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VerifiedImage {
    /// Digest that the image name resolves to.
    pub digest: String,
    /// Pattern of the matching policy rule.
    pub rule: String,
    /// The image's signatures, one per signer. Only signers listed in the policy rule are included.
    pub signatures: Vec<Signature>,
}

/// A verified signature.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Signature {
    /// Signer name, as given in the policy rule.
    pub signer: String,
    /// Signature format: `cosign`, `cosign bundle`, `notation JWS` or `notation COSE`.
    pub format: String,
    /// Digest that was signed. It identifies either the image index or the platform-specific manifest.
    pub signs: String,
}
