//! `GET /gantry/signatures?name=NAME`: the signatures by which an image meets the node's rule for its name. An image that does
//! not meet it is an error.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An image that may be pulled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct VerifiedImage {
    /// The digest that its name leads to.
    pub digest: String,
    /// The pattern of its rule.
    pub rule: String,
    /// One for each of the rule's signers that has signed.
    pub signatures: Vec<Signature>,
}

/// A signature that counts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "PascalCase")]
pub struct Signature {
    /// The rule's name for who has made it.
    pub signer: String,
    /// `cosign`, `cosign bundle`, `notation JWS` or `notation COSE`.
    pub format: String,
    /// The digest of the index, or of the manifest for the platform.
    pub signs: String,
}
