//! Types for `GET /gantry/signatures?name=NAME`, which lists the signatures that satisfy the node's policy
//! for an image. The request fails if the image does not satisfy the policy.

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
    /// One signature for each signer in the rule who signed the image.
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
    /// Signed digest: that of the index or of the platform's manifest.
    pub signs: String,
}
