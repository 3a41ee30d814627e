//! Fails the dashboard over to another manager. The candidates are managers that the user specified and
//! managers that were discovered automatically.
//!
//! After a failover, the new manager receives the user's sessions and tokens. A discovered manager must
//! therefore be authenticated first, in one of two ways:
//!
//! - Its TLS certificate passes the same verification as the primary manager's certificate.
//! - Its Unix socket has the same owner as the primary manager's socket.

use crate::client::{Client, Hijacked};
use crate::error::{Error, Result};
use crate::host::Host;
use gantry_endpoints::docker::{GetInfo, ListNodes};
use gantry_endpoints::internal::ConnectToDashboard;
use gantry_model::node::Node;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

/// Interval between refreshes of the manager list.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
/// How long to wait for a connection before trying the next manager. Without a timeout, connecting to a
/// powered-off host would hang.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The managers that can serve the dashboard.
pub struct Managers {
    own: Arc<Client>,
    fallbacks: Vec<Arc<Client>>,
    learned: watch::Sender<Vec<Arc<Client>>>,
    /// The manager that most recently accepted a connection.
    present: watch::Sender<Arc<Client>>,
}

impl Managers {
    pub fn new(own: Arc<Client>, fallbacks: Vec<Arc<Client>>) -> Self {
        Self {
            present: watch::Sender::new(Arc::clone(&own)),
            learned: watch::Sender::default(),
            own,
            fallbacks,
        }
    }

    /// Discovers the other managers, then keeps refreshing the list in the background.
    pub async fn refresh_loop(self: &Arc<Self>) {
        // Stop if the user cannot list nodes, to avoid filling the audit log with denials.
        let is_refused = |outcome| matches!(outcome, Ok(Err(Error::Daemon { status: 401 | 403, .. })));
        if is_refused(timeout(CONNECT_TIMEOUT, self.refresh()).await) {
            return;
        }
        let managers = Arc::clone(self);
        gantry_task::spawn(async move {
            tokio::time::sleep(REFRESH_INTERVAL).await;
            while !is_refused(timeout(CONNECT_TIMEOUT, managers.refresh()).await) {
                tokio::time::sleep(REFRESH_INTERVAL).await;
            }
        });
    }

    async fn refresh(&self) -> Result<()> {
        let present = Arc::clone(&self.present.borrow());
        let mut nodes = present.call(ListNodes::default()).await?;
        nodes.retain(|node| node.manager_status.is_some());
        nodes.sort_by(|a, b| a.description.hostname.cmp(&b.description.hostname));
        let mut learned = Vec::new();
        for node in &nodes {
            for address in node.addresses() {
                learned.extend(self.client(node, &address).await);
            }
        }
        self.learned.send_replace(learned);
        Ok(())
    }

    /// Returns a client for a discovered manager's `address`, or `None` if the manager cannot be
    /// authenticated by TLS certificate or by socket ownership.
    async fn client(&self, node: &Node, address: &str) -> Option<Arc<Client>> {
        let host = self.own.host().another(address).ok()?;
        let client = Client::new(host).with_token(self.own.token().map(str::to_owned));
        let is_safe = match (self.own.host(), client.host()) {
            (Host::Tcp { tls: Some(tls), .. }, Host::Tcp { .. }) => {
                tls.verify && address.starts_with("tcp://")
            }
            // Socket paths usually refer to other hosts, but playground managers share this one.
            (Host::Unix(own), Host::Unix(other)) if own != other && has_same_owner(own, other) => {
                client.call(GetInfo {}).await.ok()?.swarm.node_id == node.id.as_str()
            }
            _ => false,
        };
        is_safe.then(|| Arc::new(client))
    }

    /// Returns the distinct managers in failover order, starting with the current one.
    fn in_order(&self) -> Vec<Arc<Client>> {
        let mut all = vec![Arc::clone(&self.present.borrow())];
        for client in [&self.own].into_iter().chain(&self.fallbacks).chain(self.learned.borrow().iter()) {
            if all.iter().all(|known| known.host() != client.host()) {
                all.push(Arc::clone(client));
            }
        }
        all
    }

    /// Proxies a browser connection to the first reachable manager.
    pub async fn proxy(&self, mut browser: TcpStream) {
        let all = self.in_order();
        for manager in &all {
            // Do not time out SSH, which may be prompting for a password.
            let is_hurried = all.len() > 1 && !matches!(manager.host(), Host::Ssh(_));
            let mut dashboard =
                match connect(manager, if is_hurried { CONNECT_TIMEOUT } else { Duration::MAX }).await {
                    Ok(dashboard) => dashboard,
                    Err(error) => {
                        eprintln!("{}: {error}", manager.host());
                        continue;
                    }
                };
            self.present.send_replace(Arc::clone(manager));
            let mut present = self.present.subscribe();
            // Close the connection on failover. Connections to a dead host would hang and exhaust the
            // browser's limit of six.
            let is_replaced = async { present.wait_for(|now| now.host() != manager.host()).await.is_ok() };
            tokio::select! {
                _ = tokio::io::copy_bidirectional(&mut browser, &mut dashboard.io) => {}
                _ = is_replaced => {}
            }
            return;
        }
    }
}

async fn connect(manager: &Client, time_limit: Duration) -> Result<Hijacked> {
    let silent = |_| super::io_error("get a response from the manager", std::io::ErrorKind::TimedOut.into());
    timeout(time_limit, manager.hijack(ConnectToDashboard {})).await.map_err(silent)?
}

/// Returns whether the owner of the socket `own` also owns the socket `other` and the directory that contains
/// `other`. If any other user can write to that directory, returns `false`, because that user could replace
/// the socket.
fn has_same_owner(own: &Path, other: &Path) -> bool {
    let look = |path: &Path| std::fs::metadata(path).ok();
    let (Some(own), Some(socket), Some(dir)) = (look(own), look(other), other.parent().and_then(look)) else {
        return false;
    };
    socket.uid() == own.uid() && dir.uid() == own.uid() && dir.mode() & 0o022 == 0
}
