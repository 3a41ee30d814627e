//! An offer is the head of a session: who the client is and which calls it answers.

use http::{HeaderMap, HeaderName};
use std::collections::BTreeSet;

/// Stock clients offer some 20 methods.
const MAX_METHODS: usize = 256;

/// What a client says when it opens a session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionHandshake {
    pub(super) id: String,
    pub(super) shared_key: String,
    /// `/package.Service/Method`, in small letters: clients write them in different ways.
    pub(super) methods: BTreeSet<String>,
}

impl SessionHandshake {
    /// Reads the headers of the request to `/session`, or the metadata of `Control/Session`, which are the same.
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
