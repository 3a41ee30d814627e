//! The HTTP upgrade that selects a session's transport and protocol.

use super::Request;
use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Response, StatusCode};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;

const V4: &str = "v4.channel.k8s.io";
/// Adds a message with which a WebSocket client closes a single channel.
const V5: &str = "v5.channel.k8s.io";
const PORT_FORWARD: &str = "portforward.k8s.io";
/// Each port needs two channels, and channel 255 is reserved.
const MAX_WEBSOCKET_PORTS: usize = 127;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Transport {
    Spdy,
    WebSocket,
}

impl Transport {
    /// Returns the transport's name in the `Upgrade` header.
    fn name(self) -> &'static str {
        match self {
            Self::Spdy => "SPDY/3.1",
            Self::WebSocket => "websocket",
        }
    }

    fn protocol_header(self) -> HeaderName {
        match self {
            Self::Spdy => HeaderName::from_static("x-stream-protocol-version"),
            Self::WebSocket => header::SEC_WEBSOCKET_PROTOCOL,
        }
    }

    /// Returns the protocols that can serve `request`, the preferred one first.
    fn protocols(self, request: &Request) -> &'static [&'static str] {
        match (self, request) {
            (Self::Spdy, Request::PortForward { .. }) => &[PORT_FORWARD],
            (Self::Spdy, _) => &[V4, V5],
            (Self::WebSocket, _) => &[V5, V4],
        }
    }
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Error {
    #[error("the request must upgrade the connection to SPDY/3.1 or WebSocket")]
    NoUpgrade,
    #[error("the WebSocket handshake needs Sec-WebSocket-Key and Sec-WebSocket-Version: 13")]
    WebSocket,
    #[error("the client offers no supported streaming protocol; use {}", .0.join(" or "))]
    Protocol(&'static [&'static str]),
    #[error("port forwarding over WebSocket needs 1 to {MAX_WEBSOCKET_PORTS} ports")]
    Ports,
}

impl Error {
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Protocol(_) => StatusCode::FORBIDDEN,
            Self::NoUpgrade | Self::WebSocket | Self::Ports => StatusCode::BAD_REQUEST,
        }
    }
}

/// An accepted upgrade.
#[derive(Debug)]
pub(super) struct Handshake {
    pub transport: Transport,
    protocol: &'static str,
    /// The value of `Sec-WebSocket-Accept`.
    accept: Option<HeaderValue>,
}

impl Handshake {
    pub fn negotiate(headers: &HeaderMap, request: &Request) -> Result<Self, Error> {
        let offers = |name: HeaderName, wanted: &str| {
            let lines = headers.get_all(name).into_iter().filter_map(|line| line.to_str().ok());
            lines.flat_map(|line| line.split(',')).any(|item| item.trim().eq_ignore_ascii_case(wanted))
        };
        let transport = [Transport::Spdy, Transport::WebSocket]
            .into_iter()
            .find(|transport| offers(header::UPGRADE, transport.name()))
            .ok_or(Error::NoUpgrade)?;
        let supported = transport.protocols(request);
        let protocol = supported
            .iter()
            .copied()
            .find(|protocol| offers(transport.protocol_header(), protocol))
            .ok_or(Error::Protocol(supported))?;
        if transport == Transport::Spdy {
            return Ok(Self { transport, protocol, accept: None });
        }
        if let Request::PortForward { ports, .. } = request
            && !(1..=MAX_WEBSOCKET_PORTS).contains(&ports.len())
        {
            return Err(Error::Ports);
        }
        let accept = headers
            .get(header::SEC_WEBSOCKET_KEY)
            .filter(|_| offers(header::SEC_WEBSOCKET_VERSION, "13"))
            .and_then(|key| HeaderValue::from_str(&derive_accept_key(key.as_bytes())).ok())
            .ok_or(Error::WebSocket)?;
        Ok(Self { transport, protocol, accept: Some(accept) })
    }

    pub fn response(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::default());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(header::CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(header::UPGRADE, HeaderValue::from_static(self.transport.name()));
        headers.insert(self.transport.protocol_header(), HeaderValue::from_static(self.protocol));
        if let Some(accept) = self.accept {
            headers.insert(header::SEC_WEBSOCKET_ACCEPT, accept);
        }
        response
    }
}

/// Returns a plain-text error response that closes the connection.
pub(super) fn refusal(status: StatusCode, message: &str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(format!("{message}\n"))));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("text/plain"));
    response
}

#[cfg(test)]
mod tests {
    use super::super::Stdio;
    use super::*;

    fn negotiate(lines: &[(&'static str, &'static str)], request: &Request) -> Result<Handshake, Error> {
        let mut headers = HeaderMap::new();
        for (name, value) in lines {
            headers.append(*name, HeaderValue::from_static(value));
        }
        Handshake::negotiate(&headers, request)
    }

    fn attach() -> Request {
        let stdio = Stdio { stdin: false, stdout: true, stderr: true, tty: false };
        Request::Attach { container: "web".to_owned(), stdio }
    }

    #[test]
    fn spdy_clients_offer_protocols_on_separate_lines() {
        let name = "x-stream-protocol-version";
        let lines = [("upgrade", "SPDY/3.1"), (name, "channel.k8s.io"), (name, V4)];
        assert_eq!(negotiate(&lines, &attach()).unwrap().response().headers()[name], V4);
        assert_eq!(negotiate(&lines[..2], &attach()).unwrap_err(), Error::Protocol(&[V4, V5]));
        assert_eq!(negotiate(&lines[1..], &attach()).unwrap_err(), Error::NoUpgrade);
    }

    #[test]
    fn websocket_clients_get_the_newest_protocol_that_they_list() {
        // The key and its digest are the example of RFC 6455, section 1.3.
        let lines = [
            ("upgrade", "WebSocket"),
            ("sec-websocket-protocol", "v4.channel.k8s.io, v5.channel.k8s.io"),
            ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
            ("sec-websocket-version", "13"),
        ];
        let response = negotiate(&lines, &attach()).unwrap().response();
        assert_eq!(response.headers()["sec-websocket-protocol"], V5);
        assert_eq!(response.headers()["sec-websocket-accept"], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(negotiate(&lines[..3], &attach()).unwrap_err(), Error::WebSocket);
        let too_many = Request::PortForward {
            destination: super::super::Destination::Loopback(None),
            ports: vec![80; MAX_WEBSOCKET_PORTS + 1],
        };
        assert_eq!(negotiate(&lines, &too_many).unwrap_err(), Error::Ports);
    }
}
