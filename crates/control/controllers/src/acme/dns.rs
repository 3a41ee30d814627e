//! DNS-01 challenges (RFC 8555, section 8.4): publishing a TXT record, and waiting until it is served.

mod client;
mod hook;
mod rfc2136;

pub use rfc2136::{KeyError, check_key_file};

use client::Resolver;
use gantry_model::duration;
use gantry_resources::certificate::ChallengeRecord;
use hickory_proto::ProtoError;
use hickory_proto::rr::{Name, RData, RecordType};
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// The port of DNS servers.
pub const PORT: u16 = 53;
const MAX_CNAMES: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// An error from publishing or removing a challenge record.
///
/// Users who may only view a service see these messages, so they contain neither keys nor a hook's output.
#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    /// The record's name is invalid.
    #[error("invalid name for the challenge record")]
    Name(#[from] ProtoError),
    /// No resolver answered a query for this name.
    #[error("failed to look up {0} (see acme-dns-resolvers)")]
    Lookup(String, #[source] io::Error),
    /// The chain of CNAME records for this hostname does not end.
    #[error("the challenge record for {0} is behind more than {MAX_CNAMES} CNAME records. Check for a loop")]
    CnameLoop(String),
    /// No parent of this name has an SOA record.
    #[error("no DNS zone contains {0} (see acme-dns-resolvers)")]
    NoZone(String),
    /// The TSIG key is unusable.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// A dynamic update failed.
    #[error("failed to update {name} on DNS server {server}")]
    Update {
        /// The name of the record.
        name: String,
        /// The address of the server.
        server: String,
        /// The network error, or the server's reason.
        #[source]
        source: io::Error,
    },
    /// The hook failed for this action and name.
    #[error("acme-dns-hook failed for `{0} {1}`")]
    Hook(&'static str, String, #[source] io::Error),
    /// An authoritative server does not have the record.
    #[error(
        "name server {server} does not serve the TXT record {name} after {}. If the zone propagates \
         slowly, raise acme-dns-propagation-timeout",
        duration::format(*.timeout)
    )]
    NotPropagated {
        /// The name of the record.
        name: String,
        /// The name of the server.
        server: String,
        /// How long the record was awaited.
        timeout: Duration,
    },
}

/// A means of changing DNS records.
#[derive(Debug, Clone)]
pub enum Provider {
    /// Dynamic updates (RFC 2136), signed with TSIG (RFC 8945).
    Rfc2136 {
        /// The primary server, as `HOST:PORT`.
        server: String,
        /// The file with the key. It is read for each update, so the key can be rotated without a restart.
        key_file: PathBuf,
    },
    /// An executable that takes the arguments `present|cleanup FQDN VALUE`.
    Hook(PathBuf),
}

#[derive(Clone, Copy)]
enum Action {
    Present,
    CleanUp,
}

/// Answers DNS-01 challenges.
#[derive(Debug, Clone)]
pub struct DnsSolver {
    /// The means of changing records.
    pub provider: Provider,
    /// The resolvers for CNAME, SOA and NS lookups. If empty, those in `/etc/resolv.conf`.
    pub resolvers: Vec<SocketAddr>,
    /// How long to wait for the authoritative servers to serve a record. Zero skips the check.
    pub propagation_timeout: Duration,
}

impl DnsSolver {
    /// Returns the name at which to publish the challenge record for `host`, following CNAME records.
    pub(super) async fn record_name(&self, host: &str) -> Result<String, DnsError> {
        let resolver = Resolver::new(&self.resolvers).await;
        let mut name = Name::from_ascii(format!("_acme-challenge.{}.", host.trim_start_matches("*.")))?;
        for _ in 0..=MAX_CNAMES {
            let Some(target) = resolver.cname(&name).await? else { return Ok(name.to_ascii()) };
            // A wildcard CNAME is not a delegation. It stops matching once the record exists (RFC 4592).
            if resolver.cname(&name.clone().into_wildcard()).await?.as_ref() == Some(&target) {
                return Ok(name.to_ascii());
            }
            // The zone's owner chooses the target, and the hook may be a careless shell script.
            let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
            if !target.to_ascii().bytes().all(is_plain) {
                return Err(ProtoError::from("the CNAME target contains special characters").into());
            }
            name = target;
        }
        Err(DnsError::CnameLoop(host.to_owned()))
    }

    /// Creates the record and waits until it has propagated.
    pub(super) async fn publish(&self, record: &ChallengeRecord) -> Result<(), DnsError> {
        self.change(Action::Present, record).await?;
        if self.propagation_timeout.is_zero() { Ok(()) } else { self.await_propagation(record).await }
    }

    /// Removes the record, and keeps other records with the same name.
    pub(super) async fn remove(&self, record: &ChallengeRecord) -> Result<(), DnsError> {
        self.change(Action::CleanUp, record).await
    }

    async fn change(&self, action: Action, record: &ChallengeRecord) -> Result<(), DnsError> {
        match &self.provider {
            Provider::Hook(program) => hook::run(program, action, record).await,
            Provider::Rfc2136 { server, key_file } => {
                let name = Name::from_ascii(&record.name)?;
                let zone = Resolver::new(&self.resolvers).await.zone(&name).await?;
                let key = rfc2136::parse_key_file(tokio::fs::read_to_string(key_file).await)?;
                let sent = match record.value.clone().try_into() {
                    Ok(value) => {
                        rfc2136::send(server, &key, rfc2136::message(action, zone, name, value)).await
                    }
                    Err(error) => Err(std::io::Error::other(error)),
                };
                sent.map_err(|source| DnsError::Update {
                    name: record.name.clone(),
                    server: server.clone(),
                    source,
                })
            }
        }
    }

    /// Waits until every authoritative server has the record, since the ACME server may ask any of them.
    async fn await_propagation(&self, record: &ChallengeRecord) -> Result<(), DnsError> {
        let (name, resolver) = (Name::from_ascii(&record.name)?, Resolver::new(&self.resolvers).await);
        let mut pending = resolver.name_servers(&resolver.zone(&name).await?).await?;
        let value = record.value.as_bytes();
        let is_record = |data: &RData| matches!(data, RData::TXT(txt) if txt.txt_data.concat() == value);
        let (started, timeout) = (Instant::now(), self.propagation_timeout);
        loop {
            let mut outdated = None;
            for (server, addresses) in std::mem::take(&mut pending) {
                match addresses.lookup(&name, RecordType::TXT).await {
                    Ok(answers) if answers.iter().any(is_record) => continue,
                    Ok(_) => outdated = Some(server.to_ascii()),
                    // The ACME server either reaches a server that this node cannot, or asks another one.
                    Err(_) => {}
                }
                pending.push((server, addresses));
            }
            if pending.is_empty() || started.elapsed() >= timeout {
                let error = |server| DnsError::NotPropagated { name: record.name.clone(), server, timeout };
                return outdated.map(error).map_or(Ok(()), Err);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
