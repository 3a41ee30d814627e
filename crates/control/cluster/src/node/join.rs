//! Exchanges a join token for a node certificate. The CA is verified against the token before the secret is
//! sent.

use crate::config::{JoinRequest, RemoteManager};
use crate::error::{Error, ErrorKind, Result};
use crate::identity::files::NodeIdentity;
use crate::identity::token::JoinToken;
use crate::identity::{IdentityError, ca, tls};
use crate::node::address;
use crate::proto::identity_client::IdentityClient;
use crate::proto::{CertificateReply, IssueRequest, RootRequest};
use crate::rpc::dial::{Callee, channel_with};
use crate::rpc::status::error_of;
use gantry_model::id::NodeId;
use gantry_model::node::Availability;
use rustls::pki_types::CertificateDer;
use std::time::Duration;
use tonic::Request;

/// Timeout for one request to a manager.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of leader redirects to follow.
const MAX_REDIRECTS: usize = 4;

/// The result of a join.
pub struct Admission {
    /// The new node's key and certificate.
    pub identity: NodeIdentity,
    /// Managers discovered while joining.
    pub managers: Vec<RemoteManager>,
    /// The address of the manager that accepted the join, as given in the join request.
    pub remote: String,
}

fn refused(error: IdentityError) -> Error {
    match error {
        IdentityError::Token | IdentityError::Fingerprint { .. } => Error::invalid(error.to_string()),
        other => Error::from_cause("join the swarm", &other),
    }
}

/// Tries each manager in the join request until a node certificate is issued.
pub async fn admission(request: &JoinRequest) -> Result<Admission> {
    let token = JoinToken::parse(&request.token).map_err(refused)?;
    if request.remote_addrs.iter().all(String::is_empty) {
        return Err(Error::invalid("at least 1 RemoteAddr is required to join"));
    }
    let mut last = Error::no_leader();
    for remote in request.remote_addrs.iter().filter(|addr| !addr.is_empty()) {
        let remote = address::remote(remote);
        match ask(&remote, &token, request.availability).await {
            Ok((identity, managers)) => return Ok(Admission { identity, managers, remote }),
            // Try the next manager only if this one is unavailable; a rejection would be the same everywhere.
            Err(error) if error.kind == ErrorKind::Unavailable => last = error,
            Err(error) => return Err(error),
        }
    }
    Err(last)
}

async fn ask(
    remote: &str,
    token: &JoinToken,
    availability: Availability,
) -> Result<(NodeIdentity, Vec<RemoteManager>)> {
    let root = fetch_root(remote, token).await?;
    let (key_pem, csr_pem) = ca::request().map_err(refused)?;
    let (reply, managers) = issue(remote, &root, &csr_pem, token, availability).await?;
    let identity = NodeIdentity::new(reply.root_pem, reply.certificate_pem, key_pem).map_err(refused)?;
    Ok((identity, managers))
}

async fn fetch_root(remote: &str, token: &JoinToken) -> Result<CertificateDer<'static>> {
    let unreachable =
        |text: String| Error::unavailable(format!("could not reach the manager at {remote}: {text}"));
    let config = tls::unverified_config().map_err(refused)?;
    let channel =
        channel_with(remote, &Callee::Manager, config).map_err(|e| Error::invalid(e.to_string()))?;
    let mut client = IdentityClient::new(channel);
    let reply = tokio::time::timeout(REQUEST_TIMEOUT, client.get_root(RootRequest {}))
        .await
        .map_err(|_| unreachable("timed out".into()))?
        .map_err(|s| unreachable(error_of(&s).0.message))?;
    // The token vouches only for the first certificate.
    let der = ca::der_of(&reply.into_inner().root_pem).map_err(refused)?;
    token.check_root(&der).map_err(refused)?;
    Ok(der)
}

async fn issue(
    remote: &str,
    root: &CertificateDer<'static>,
    csr_pem: &str,
    token: &JoinToken,
    availability: Availability,
) -> Result<(CertificateReply, Vec<RemoteManager>)> {
    let first = RemoteManager { node_id: NodeId::default(), addr: remote.to_owned() };
    let mut managers = vec![first.clone()];
    let mut next = first;
    for _ in 0..MAX_REDIRECTS {
        let callee =
            if next.node_id.is_empty() { Callee::Manager } else { Callee::Node(next.node_id.clone()) };
        let config = tls::joiner_config(root.clone()).map_err(refused)?;
        let channel = channel_with(&next.addr, &callee, config).map_err(|e| Error::invalid(e.to_string()))?;
        let request = IssueRequest {
            csr_pem: csr_pem.to_owned(),
            token: token.text(),
            availability: match availability {
                Availability::Active => "active",
                Availability::Pause => "pause",
                Availability::Drain => "drain",
            }
            .into(),
        };
        let mut client = IdentityClient::new(channel);
        let answer = tokio::time::timeout(REQUEST_TIMEOUT, client.issue(Request::new(request)))
            .await
            .map_err(|_| Error::unavailable(format!("timed out waiting for the manager at {}", next.addr)))?;
        match answer {
            Ok(reply) => return Ok((reply.into_inner(), managers)),
            Err(status) => match error_of(&status) {
                (_, Some(hint)) => {
                    managers.insert(0, hint.clone());
                    next = hint;
                }
                (error, None) => return Err(error),
            },
        }
    }
    Err(Error::no_leader())
}
