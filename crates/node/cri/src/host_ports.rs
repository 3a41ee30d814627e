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
pub struct HostPorts(Vec<(SocketType, u16, OwnedFd)>);

impl HostPorts {
    /// Reserves every port that is free, and fails if one is not.
    pub fn reserve(&mut self, mappings: &[api::PortMapping]) -> Result<()> {
        let mut result = Ok(());
        for mapping in mappings {
            let kind = match mapping.protocol() {
                Protocol::Tcp => SocketType::STREAM,
                Protocol::Udp => SocketType::DGRAM,
                // An SCTP socket would load a kernel module.
                Protocol::Sctp => continue,
            };
            let Ok(port @ 1..) = u16::try_from(mapping.host_port) else { continue };
            let ip: IpAddr = mapping.host_ip.parse().unwrap_or(Ipv4Addr::UNSPECIFIED.into());
            let address = SocketAddr::new(ip, port);
            match bind(kind, address) {
                Ok(socket) => self.0.push((kind, port, socket)),
                Err(Errno::ADDRINUSE) if !self.0.iter().any(|own| (own.0, own.1) == (kind, port)) => {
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
    // Connections in TIME_WAIT must not block the port. Without the option, nobody else can bind it later.
    rustix::net::sockopt::set_socket_reuseaddr(&socket, kind == SocketType::STREAM)?;
    rustix::net::bind(&socket, &address)?;
    rustix::net::sockopt::set_socket_reuseaddr(&socket, false)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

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
        drop(listener);
        ports.reserve(&mappings).unwrap();
        assert!(HostPorts::default().reserve(&mappings).is_err());
        assert!(TcpListener::bind(address).is_err() && TcpStream::connect(address).is_err());
        drop(ports);
        TcpListener::bind(address).unwrap();
    }
}
