//! Sockets that forward the client's SSH agents to build steps.

use gantry_builder::{Relay, Result};
use gantry_buildkit::session::Session;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use tokio::sync::Mutex;

/// The forwarded SSH agents of one build. Dropping this value removes the sockets.
#[derive(Default)]
pub(super) struct Agents(Mutex<BTreeMap<String, Relay>>);

impl Agents {
    /// Returns the socket for agent `id`, or `None` if the client does not forward it.
    pub async fn socket(&self, id: &str, session: &Session, dir: &Path) -> Result<Option<PathBuf>> {
        let mut relays = self.0.lock().await;
        if let Some(relay) = relays.get(id) {
            return Ok(Some(relay.path().to_owned()));
        }
        if session.check_agent(id).await.is_err() {
            return Ok(None);
        }
        let agent = (session.clone(), id.to_owned());
        let relay = Relay::open(dir, move |program| {
            let (session, id) = agent.clone();
            async move { session.forward_agent(&id, program).await.map_err(io::Error::other) }
        })?;
        let path = relay.path().to_owned();
        relays.insert(id.to_owned(), relay);
        Ok(Some(path))
    }
}
