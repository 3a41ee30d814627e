//! The introduction: a manager that leads a client to a node's API first says who that client is. The node decides itself.
//!
//! It is a zero byte, a length of two bytes, and JSON. A node of an older release finds no request there, and refuses.

use super::{Principal, Source};
use crate::daemon::Daemon;
use crate::http::ApiError;
use gantry_rbac::Identity;
use rustix::net::{RecvFlags, recv};
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt, Interest};
use tokio::net::UnixStream;

/// Who is at the far end of a connection that comes from a manager.
#[derive(Debug, Serialize, Deserialize)]
pub struct ForwardedIdentity {
    /// Who it is.
    pub identity: Identity,
    /// How it has shown that.
    pub by: String,
    /// Where it is.
    pub source: Source,
    /// The node that it has asked.
    pub node: String,
}

/// Says for whom a new connection to a node's API is. Without users and sockets nothing is said, and all are root.
pub async fn forward_identity(
    daemon: &Daemon,
    principal: &Principal,
    stream: &mut UnixStream,
) -> Result<(), ApiError> {
    if principal.identity == Identity::Root && principal.policy.entries().is_empty() {
        return Ok(());
    }
    let (identity, by) = (principal.identity.clone(), principal.by.to_string());
    let introduction =
        ForwardedIdentity { identity, by, source: principal.audit_event.source, node: daemon.name.clone() };
    let write = async {
        let json = serde_json::to_vec(&introduction)?;
        let length = u16::try_from(json.len()).map_err(io::Error::other)?;
        stream.write_all(&[&[0][..], &length.to_be_bytes(), &json].concat()).await
    };
    write.await.map_err(|error| ApiError::unavailable(format!("tell the node who asks: {error}")))
}

/// Reads the introduction of a connection, if it has one.
pub async fn read(stream: &mut UnixStream) -> io::Result<Option<ForwardedIdentity>> {
    let mut first = [0];
    stream.async_io(Interest::READABLE, || Ok(recv(&*stream, &mut first[..], RecvFlags::PEEK)?)).await?;
    if first != [0] {
        return Ok(None);
    }
    stream.read_u8().await?;
    let mut json = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut json).await?;
    Ok(Some(serde_json::from_slice(&json)?))
}
