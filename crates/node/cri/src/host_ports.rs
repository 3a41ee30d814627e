//! Reservations of a pod's host ports.
//!
//! The CNI plugin `portmap` redirects a port without checking whether it is in use. Published ports are
//! reserved with a bound socket, so the same for pods makes the second user of a port fail, whichever it is.

use crate::api::{self, Protocol};
use crate::error::Result;
use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketFlags, SocketType};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use tonic::Status;

/// Sockets that are bound, but receive no traffic. Dropping them releases the ports.
#[derive(Debug, Default)]
pub struct HostPorts(Vec<(SocketType, SocketAddr, OwnedFd)>);

impl HostPorts {
    /// Reserves every port that is free, and fails if one is not.
    pub fn reserve(&mut self, mappings: &[api::PortMapping]) -> Result<()> {
        let ip_of = |it: &api::PortMapping| it.host_ip.parse().unwrap_or(IpAddr::from(Ipv4Addr::UNSPECIFIED));
        let (mut result, mut mappings) = (Ok(()), Vec::from_iter(mappings));
        // A socket for all addresses covers the pod's other mappings of that port.
        mappings.sort_by_key(|it| !ip_of(it).is_unspecified());
        for mapping in mappings {
            let kind = match mapping.protocol() {
                Protocol::Tcp => SocketType::STREAM,
                Protocol::Udp => SocketType::DGRAM,
                // An SCTP socket would load a kernel module.
                Protocol::Sctp => continue,
            };
            let Ok(port @ 1..) = u16::try_from(mapping.host_port) else { continue };
            let address = SocketAddr::new(ip_of(mapping), port);
            let covers = |own: &SocketAddr| {
                *own == address
                    || own.port() == port && own.ip().is_unspecified() && own.is_ipv4() == address.is_ipv4()
            };
            if self.0.iter().any(|(own_kind, own, _)| *own_kind == kind && covers(own)) {
                continue;
            }
            match bind(kind, address) {
                Ok(socket) => self.0.push((kind, address, socket)),
                Err(Errno::ADDRINUSE) => {
                    result = Err(Status::failed_precondition(format!(
                        "cannot use the host port {address}/{}: a published port, another pod or a process on \
                         this node uses it. Choose another hostPort",
                        mapping.protocol().as_str_name().to_lowercase()
                    )));
                }
                // The address may not be the node's own, which `portmap` allows.
                Err(_) => {}
            }
        }
        result
    }
}

fn bind(kind: SocketType, address: SocketAddr) -> rustix::io::Result<OwnedFd> {
    let family = if address.is_ipv4() { AddressFamily::INET } else { AddressFamily::INET6 };
    let socket = rustix::net::socket_with(family, kind, SocketFlags::CLOEXEC, None)?;
    if address.is_ipv6() {
        rustix::net::sockopt::set_ipv6_v6only(&socket, true)?;
    }
    // Connections in TIME_WAIT must not block the port. With this option, only a listener keeps it.
    rustix::net::sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
    rustix::net::bind(&socket, &address)?;
    if kind == SocketType::STREAM {
        rustix::net::listen(&socket, 0)?;
    }
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    #[test]
    fn a_port_has_one_user_at_a_time() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let mapping = |host_ip: &str| api::PortMapping {
            host_port: address.port().into(),
            host_ip: host_ip.to_owned(),
            ..Default::default()
        };
        let (mappings, mut ports) = ([mapping(""), mapping("127.0.0.1")], HostPorts::default());
        assert!(
            ports.reserve(&mappings).unwrap_err().message().contains(&format!(":{}/tcp", address.port()))
        );
        assert!(HostPorts::default().reserve(&[mapping("127.0.0.2"), mapping("127.0.0.1")]).is_err());
        drop(listener);
        ports.reserve(&mappings).unwrap();
        assert!(HostPorts::default().reserve(&mappings).is_err());
        assert!(TcpListener::bind(address).is_err());
        drop(ports);
        TcpListener::bind(address).unwrap();
    }
}
