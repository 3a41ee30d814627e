//! Reconciles the node's role, certificate and address, and persists the list of known managers.

use super::{Node, address, generation_watch, start_manager};
use crate::backend::blocking;
use crate::config::RemoteManager;
use crate::error::{Error, Result};
use crate::identity::ca;
use crate::identity::files::NodeIdentity;
use crate::identity::keystore::UnlockKey;
use crate::identity::random;
use crate::manager::Manager;
use crate::proto::RenewRequest;
use crate::proto::identity_client::IdentityClient;
use crate::store::store_dir::{self, Description};
use gantry_model::node::NodeRole;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::watch;

/// Interval between reconciliation passes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Delay after a failed pass.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Delay before restarting a manager after a fatal Raft error. If the disk is full, each restart briefly
/// appears to succeed and then fails again. The delay keeps the error visible long enough for users to see
/// it.
const MANAGER_RESTART_DELAY: Duration = Duration::from_secs(5);
/// How long the advertised address must be missing before the node chooses another. An interface may only be
/// restarting.
const ADDRESS_LOSS_DELAY: Duration = Duration::from_secs(5);

/// What the supervisor remembers between passes.
struct Timers {
    /// When to renew the certificate.
    renewal: SystemTime,
    /// When the advertised address was first found missing.
    address_lost: Option<Instant>,
}

pub async fn run(node: Node) {
    let (found, successors) = watch::channel(Description::default());
    let search = node.shared.stop.run_until_cancelled(generation_watch::search(&node, found));
    tokio::join!(search, supervise(node.clone(), successors));
}

async fn supervise(node: Node, mut successors: watch::Receiver<Description>) {
    let mut wanted = node.agent().wanted_role();
    let mut timers = Timers { renewal: next_renewal(&node), address_lost: None };
    let stop = node.shared.stop.clone();
    loop {
        let role = *wanted.borrow_and_update();
        let successor = successors.borrow_and_update().clone();
        // Not cancelable, so that the manager is never left half restarted.
        let followed = follow(&node, successor).await;
        let step = tokio::select! {
            step = step(&node, role, &mut timers) => followed.and(step),
            () = stop.cancelled() => return,
        };
        let pause = match step {
            Ok(()) => POLL_INTERVAL,
            Err(error) => {
                tracing::warn!(%error, "failed to bring this node's role and certificate up to date; retrying");
                RETRY_DELAY
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            changed = wanted.changed() => if changed.is_err() { return },
            changed = successors.changed() => if changed.is_err() { return },
            () = stop.cancelled() => return,
        }
    }
}

/// Restarts the manager with the store `successor`, if that store has a newer generation than the current
/// store.
async fn follow(node: &Node, successor: Description) -> Result<()> {
    let is_behind = |manager: &Manager| manager.store.description().generation < successor.generation;
    let Some(manager) = node.manager().filter(is_behind) else { return Ok(()) };
    let (store_dir, news) =
        (manager.store_dir.clone(), format!("this manager switched to store {}", successor.url()));
    // Save the manager list first: the new store may be empty and list no peers.
    remember(node).await?;
    blocking(move || store_dir.switch(&successor)).await?;
    manager.shutdown().await;
    begin_manager(node, &news).await
}

fn next_renewal(node: &Node) -> SystemTime {
    let jitter = random::<1>().map_or(0.5, |bytes| f64::from(bytes[0]) / 255.0);
    node.shared.credentials.current().identity.subject.renew_at(jitter)
}

async fn step(node: &Node, wanted: Option<NodeRole>, timers: &mut Timers) -> Result<()> {
    if let Some(manager) = node.manager()
        && let Some(reason) = manager.store.stopped()
    {
        return restart_manager(node, &manager, &reason).await;
    }
    // etcd is unaware that this node was removed and would keep sending it all secrets.
    if let Some(manager) = node.manager().filter(|manager| manager.is_revoked(manager.store.id())) {
        node.set_manager(None);
        manager.shutdown().await;
        return wipe_stores(node).await;
    }
    lock(node).await?;
    follow_address(node, &mut timers.address_lost).await?;
    let (tls, now) = (node.shared.credentials.current(), SystemTime::now());
    if node.agent().take_tls_request(&tls.info) {
        timers.renewal = now;
    }
    let is_role_changed = wanted.is_some_and(|wanted| wanted != tls.identity.subject.role);
    if is_role_changed || now >= timers.renewal || !tls.identity.subject.is_valid_at(now) {
        renew(node).await?;
        timers.renewal = next_renewal(node);
    }
    let role = node.shared.credentials.current().identity.subject.role;
    match (role, node.manager()) {
        (NodeRole::Manager, None) => {
            // Any existing log predates a demotion and belongs to a removed member.
            wipe_stores(node).await?;
            begin_manager(node, "this node is now a manager").await?;
        }
        (NodeRole::Worker, Some(manager)) => {
            tracing::info!(node = %manager.store.id(), "this node is no longer a manager");
            node.set_manager(None);
            manager.shutdown().await;
            wipe_stores(node).await?;
        }
        (NodeRole::Worker, None) => node.shared.stream_listener.open(node).await,
        (NodeRole::Manager, Some(_)) => {}
    }
    // The leader sends the member list with the assignment. A manager missing from the list has been admitted
    // but not yet added, and one that is listed with another address has moved.
    let settings = node.settings();
    let is_own = |it: &RemoteManager| {
        it.node_id == settings.node_id && (!settings.is_detected || it.addr == settings.advertise)
    };
    let listed = node.shared.calls.managers().iter().any(is_own);
    // The list includes learners, and a manager without a log may be listed from a previous membership.
    if let Some(manager) = node.manager()
        && (!listed || manager.store.embedded().is_some_and(|raft| raft.is_joining()))
        && wanted != Some(NodeRole::Worker)
    {
        // The first manager of a new cluster leads before the store has its node.
        let is_empty = manager.store.read().cluster().is_none();
        match node.join_raft(&manager).await {
            Err(_) if is_empty && manager.store.leads() => {}
            joined => joined?,
        }
    }
    remember(node).await
}

/// Advertises another address if the node chose its address itself and has lost it, for example to DHCP.
async fn follow_address(node: &Node, lost: &mut Option<Instant>) -> Result<()> {
    let old = node.settings();
    let others = old.managers.iter().filter(|manager| manager.node_id != old.node_id);
    let others = others.map(|manager| manager.addr.as_str());
    let Some(new) = old.is_detected.then(|| address::replacement(&old.advertise, others)).flatten() else {
        *lost = None;
        return Ok(());
    };
    if lost.get_or_insert_with(Instant::now).elapsed() < ADDRESS_LOSS_DELAY {
        return Ok(());
    }
    tracing::warn!(old = old.advertise, %new, "this node's address has changed");
    node.shared.settings.lock().move_to(new);
    node.agent().report_description(node.settings().addresses());
    node.save().await
}

/// Updates the keystore to use the cluster's current unlock key. On workers, and when autolock is off, the
/// keystore has no unlock key.
async fn lock(node: &Node) -> Result<()> {
    let manager = node.manager();
    let wanted = match &manager {
        None => None,
        // The state may contain a stale key during log replay.
        Some(manager) if !manager.store.is_settled() => return Ok(()),
        Some(manager) => match manager.store.read().cluster() {
            None => return Ok(()),
            Some(record) => UnlockKey::parse(&record.secrets.unlock_key),
        },
    };
    if node.keystore().is_locked_by(wanted.as_ref()) {
        return Ok(());
    }
    let operation = "lock the node's data key";
    let (keystore, locked) = (node.keystore().clone(), wanted.is_some());
    gantry_task::spawn_blocking(move || keystore.lock_by(wanted))
        .await
        .map_err(|e| Error::from_cause(operation, &e))?
        .map_err(|e| Error::from_cause(operation, &e))?;
    tracing::info!(locked, "the unlock key of this node has changed");
    // Rewrite these files now so that they are encrypted with the latest data key.
    save_identity(node, node.shared.credentials.current().identity.clone(), operation).await?;
    node.agent().save().await?;
    if let Some(manager) = manager {
        if let Some(raft) = manager.store.embedded() {
            raft.compact().await;
        }
        if manager.store.description().generation > 0 {
            blocking(move || manager.store_dir.switch(manager.store.description())).await?;
        }
    }
    Ok(())
}

async fn save_identity(node: &Node, identity: NodeIdentity, operation: &str) -> Result<()> {
    let (dir, keystore) = (node.shared.layout.certificates(), node.keystore().clone());
    gantry_task::spawn_blocking(move || identity.save(&dir, &keystore))
        .await
        .map_err(|e| Error::from_cause(operation, &e))?
        .map_err(|e| Error::from_cause(operation, &e))
}

/// Restarts the manager from the state on disk. Called after Raft has stopped because a log write failed.
/// Until the restart succeeds, the node keeps the stopped manager so that clients can see the error.
async fn restart_manager(node: &Node, stopped: &Manager, reason: &str) -> Result<()> {
    if !stopped.stopped().is_cancelled() {
        tracing::error!(error = %reason, "Raft stopped on this manager; restarting it");
        stopped.shutdown().await;
    }
    tokio::time::sleep(MANAGER_RESTART_DELAY).await;
    begin_manager(node, "Raft restarted on this manager").await
}

/// Starts the manager from the node's state directory and logs `news`.
async fn begin_manager(node: &Node, news: &str) -> Result<()> {
    let (settings, shared) = (node.settings(), &node.shared);
    shared.stream_listener.close().await;
    let (credentials, dialer) = (&shared.credentials, &shared.dialer);
    let manager =
        start_manager(&shared.config, &shared.keystore, &settings, credentials, dialer, &shared.events)
            .await?;
    tracing::info!(node = %settings.node_id, "{news}");
    node.set_manager(Some(manager));
    Ok(())
}

async fn wipe_stores(node: &Node) -> Result<()> {
    let layout = node.shared.layout.clone();
    blocking(move || store_dir::wipe(&layout.0)).await
}

/// Replaces the node's certificate, its trust root and its keys.
async fn renew(node: &Node) -> Result<()> {
    let operation = "renew the node's certificate";
    let subject = node.shared.credentials.current().identity.subject.clone();
    // Managers with expired certificates cannot elect a leader, but they have the CA's key.
    let manager = node.manager().filter(|_| !subject.is_valid_at(SystemTime::now()));
    let (fresh, rotates_key) = match manager.and_then(|manager| manager.store.newest().cluster().cloned()) {
        Some(record) => {
            let life = node.shared.config.timing.certificate_validity;
            (NodeIdentity::self_issued(&record, &subject.node_id, life)?, false)
        }
        None => request_identity(node, operation).await?,
    };
    if fresh.subject.node_id != subject.node_id {
        return Err(Error::internal(
            "the leader returned a renewed certificate that was issued for another node instead of this node",
        ));
    }
    save_identity(node, fresh.clone(), operation).await?;
    tracing::debug!(role = fresh.subject.role.as_str(), "renewed the node certificate");
    node.shared.credentials.replace(fresh).map_err(|e| Error::from_cause(operation, &e))?;
    node.shared.calls.reconnect();
    if rotates_key {
        node.shared.config.executor.rotate_data_path_key().await;
    }
    node.agent().report_description(node.settings().addresses());
    Ok(())
}

/// Asks the leader for a certificate. The leader determines its role, and whether the data path key is
/// rotated too.
async fn request_identity(node: &Node, operation: &str) -> Result<(NodeIdentity, bool)> {
    let (key_pem, csr_pem) = ca::request().map_err(|e| Error::from_cause(operation, &e))?;
    let asked = node.shared.calls.call(|channel| {
        let request = RenewRequest { csr_pem: csr_pem.clone() };
        async move { IdentityClient::new(channel).renew(request).await }
    });
    let reply = asked.await?.into_inner();
    NodeIdentity::new(reply.root_pem, reply.certificate_pem, key_pem)
        .map(|identity| (identity, reply.rotates_key))
        .map_err(|e| Error::from_cause(operation, &e))
}

/// Persists the manager list received from the leader.
async fn remember(node: &Node) -> Result<()> {
    let managers = node.shared.calls.managers();
    let changed = {
        let mut settings = node.shared.settings.lock();
        let changed = settings.managers != managers;
        settings.managers = managers;
        changed
    };
    if changed { node.save().await } else { Ok(()) }
}
