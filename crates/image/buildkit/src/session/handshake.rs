//! The session handshake: the session's identity and the gRPC methods that the client serves.

use http::{HeaderMap, HeaderName};
use std::collections::BTreeSet;

/// Maximum number of advertised methods. Stock clients offer about 20.
const MAX_METHODS: usize = 256;

/// The parameters with which a client opens a session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionHandshake {
    pub(super) id: String,
    pub(super) shared_key: String,
    /// Methods as `/package.Service/Method`, lowercased because clients differ in capitalization.
    pub(super) methods: BTreeSet<String>,
}

impl SessionHandshake {
    /// Parses the headers of a `/session` request. Also accepts the gRPC metadata of a `Control/Session`
    /// call, which has the same keys.
    pub fn read(headers: &HeaderMap) -> SessionHandshake {
        let name = |end: &str| HeaderName::try_from(format!("x-docker-expose-session-{end}"));
        let all = |end: &str| {
            let values = name(end).ok().map(|name| headers.get_all(name));
            values.into_iter().flatten().filter_map(|value| value.to_str().ok())
        };
        let first = |end: &str| all(end).next().unwrap_or_default().to_owned();
        SessionHandshake {
            id: first("uuid"),
            shared_key: first("sharedkey"),
            methods: all("grpc-method").take(MAX_METHODS).map(str::to_ascii_lowercase).collect(),
        }
    }
}
