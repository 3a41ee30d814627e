//! Registry credentials that nodes use to pull a task's image.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The `X-Registry-Auth` header submitted with a service: Docker's `AuthConfig`, base64-encoded.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct PullAuth(String);

impl PullAuth {
    /// Wraps a header's value.
    pub fn new(header: impl Into<String>) -> Self {
        Self(header.into())
    }

    /// Returns the header value, which must be kept secret.
    pub fn header(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for PullAuth {
    // Secrets must not appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PullAuth")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::ContainerSpec;

    #[test]
    fn credentials_travel_with_the_specification_but_are_not_printed() {
        let spec = ContainerSpec { pull_auth: Some(PullAuth::new("geheim")), ..ContainerSpec::default() };
        let text = serde_json::to_string(&spec).expect("JSON");
        assert!(text.contains(r#""GantryPullAuth":"geheim""#), "{text}");
        let read: ContainerSpec = serde_json::from_str(&text).expect("JSON");
        assert_eq!(read, spec);
        assert_eq!(read.pull_auth.as_ref().map(PullAuth::header), Some("geheim"));
        assert!(!format!("{read:?}").contains("geheim"));
    }
}
