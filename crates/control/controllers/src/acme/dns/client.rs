//! A stub resolver without a cache, for the record types that getaddrinfo(3) cannot look up.

use super::{DnsError, PORT};
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::{Name, RData, RecordType};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, ToSocketAddrs, UdpSocket};
use tokio::time::timeout;

const UDP_TIMEOUT: Duration = Duration::from_secs(2);
const TCP_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits on a zone's name servers and on the addresses of each, so that no zone can stall other orders.
const MAX_NAME_SERVERS: usize = 13;
const MAX_ADDRESSES_PER_FAMILY: usize = 2;

/// DNS servers, which are tried in order.
pub(super) struct Resolver(Vec<SocketAddr>);

impl Resolver {
    /// Uses `servers`, or the host's resolvers if there are none.
    pub async fn new(servers: &[SocketAddr]) -> Self {
        if !servers.is_empty() {
            return Self(servers.to_vec());
        }
        let text = tokio::fs::read_to_string("/etc/resolv.conf").await.unwrap_or_default();
        let addresses = text
            .lines()
            .filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok());
        Self(addresses.map(|ip| SocketAddr::new(ip, PORT)).collect())
    }

    /// Returns the records of a type in the answer for `name`. Only address lookups follow aliases.
    pub async fn lookup(&self, name: &Name, kind: RecordType) -> Result<Vec<RData>, DnsError> {
        let mut error = io::Error::other("no DNS server is configured");
        for server in &self.0 {
            match query(*server, name, kind).await {
                Ok(response) => {
                    let answers = response.answers.into_iter();
                    let own = answers
                        .filter(|it| it.record_type() == kind && (it.name == *name || kind.is_ip_addr()));
                    return Ok(own.map(|record| record.data).collect());
                }
                Err(cause) => error = io::Error::new(cause.kind(), format!("{server}: {cause}")),
            }
        }
        Err(DnsError::Lookup(name.to_ascii(), error))
    }

    pub async fn cname(&self, name: &Name) -> Result<Option<Name>, DnsError> {
        Ok(match self.lookup(name, RecordType::CNAME).await?.pop() {
            Some(RData::CNAME(target)) => Some(target.0),
            _ => None,
        })
    }

    /// Returns the apex of the zone that contains `name`.
    pub async fn zone(&self, name: &Name) -> Result<Name, DnsError> {
        let mut candidate = name.clone();
        while candidate.num_labels() > 0 {
            if !self.lookup(&candidate, RecordType::SOA).await?.is_empty() {
                return Ok(candidate);
            }
            candidate = candidate.base_name();
        }
        Err(DnsError::NoZone(name.to_ascii()))
    }

    /// Returns the name and the addresses of each authoritative server of `zone`.
    pub async fn name_servers(&self, zone: &Name) -> Result<Vec<(Name, Self)>, DnsError> {
        let mut servers = Vec::new();
        for data in self.lookup(zone, RecordType::NS).await?.into_iter().take(MAX_NAME_SERVERS) {
            let RData::NS(server) = data else { continue };
            let mut addresses = Vec::new();
            for kind in [RecordType::A, RecordType::AAAA] {
                // A server without addresses counts as unreachable.
                let records = self.lookup(&server.0, kind).await.unwrap_or_default();
                let ips = records.iter().filter_map(RData::ip_addr).take(MAX_ADDRESSES_PER_FAMILY);
                addresses.extend(ips.map(|ip| SocketAddr::new(ip, PORT)));
            }
            servers.push((server.0, Self(addresses)));
        }
        Ok(servers)
    }
}

/// Sends a query over UDP, and again over TCP if the response is lost or truncated.
async fn query(server: SocketAddr, name: &Name, kind: RecordType) -> io::Result<Message> {
    let mut request = Message::query();
    request.metadata.recursion_desired = true;
    request.add_query(Query::query(name.clone(), kind));
    let bytes = request.to_vec().map_err(io::Error::other)?;
    let response = match exchange_udp(server, &bytes).await {
        Ok(response) if response.id == request.id && !response.truncation => response,
        _ => Message::from_vec(&exchange_tcp(server, &bytes).await?).map_err(io::Error::other)?,
    };
    match response.response_code {
        ResponseCode::NoError | ResponseCode::NXDomain => Ok(response),
        code => Err(io::Error::other(code.to_string())),
    }
}

async fn exchange_udp(server: SocketAddr, request: &[u8]) -> io::Result<Message> {
    let any = if server.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(request).await?;
    // The limit without EDNS (RFC 1035, section 4.2.1).
    let mut response = [0; 512];
    let length = timeout(UDP_TIMEOUT, socket.recv(&mut response)).await??;
    Message::from_vec(&response[..length]).map_err(io::Error::other)
}

/// Sends an encoded message over TCP and returns the encoded response.
pub(super) async fn exchange_tcp(server: impl ToSocketAddrs, request: &[u8]) -> io::Result<Vec<u8>> {
    let length = u16::try_from(request.len()).map_err(io::Error::other)?;
    let framed = [length.to_be_bytes().as_slice(), request].concat();
    let exchange = async {
        let mut stream = TcpStream::connect(server).await?;
        stream.write_all(&framed).await?;
        let mut response = vec![0; usize::from(stream.read_u16().await?)];
        stream.read_exact(&mut response).await?;
        io::Result::Ok(response)
    };
    timeout(TCP_TIMEOUT, exchange).await?
}
