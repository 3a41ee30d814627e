//! Header rewriting for proxied requests and responses (RFC 9110, section 7.6).

use crate::client::Client;
use crate::header_alias;
use crate::protocol::EntryPoint;
use http::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, HeaderName, HeaderValue,
    InvalidHeaderValue, SET_COOKIE, TE, TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Request, Uri, Version};
use hyper::upgrade::OnUpgrade;

/// Headers that are kept even if `Connection` lists them as hop-by-hop.
const END_TO_END_HEADERS: [HeaderName; 6] =
    [HOST, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, SET_COOKIE];
/// Number of headers added to each forwarded request.
const ADDED_HEADER_COUNT: usize = 5;
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// Converts text to a header value. `HeaderValue::from_str` rejects UTF-8, which Traefik sends as it is.
pub(crate) fn header_value(text: &str) -> Result<HeaderValue, InvalidHeaderValue> {
    HeaderValue::from_bytes(text.as_bytes())
}

/// A client, with its IP address preformatted as a header value.
#[derive(Debug)]
pub struct Origin {
    /// The client's address and entry point.
    pub client: Client,
    address: HeaderValue,
}

impl From<Client> for Origin {
    fn from(client: Client) -> Self {
        let address = HeaderValue::from_str(&client.address.ip().to_string());
        Self { client, address: address.unwrap_or_else(|_| HeaderValue::from_static("unknown")) }
    }
}

/// Merges a request's `cookie` headers. HTTP/2 clients may send one header per cookie, but HTTP/1.1 servers
/// and applications expect a single header (RFC 9113, 8.2.3).
pub fn join_cookies(headers: &mut HeaderMap) {
    let fields = headers.get_all(COOKIE);
    if fields.iter().nth(1).is_none() {
        return;
    }
    let values: Vec<&[u8]> = fields.iter().map(HeaderValue::as_bytes).collect();
    if let Ok(mut joined) = HeaderValue::from_bytes(&values.join(&b"; "[..])) {
        // Preserve the client's HPACK never-indexed flag (RFC 7541, 7.1.3).
        joined.set_sensitive(fields.iter().any(HeaderValue::is_sensitive));
        headers.insert(COOKIE, joined);
    }
}

/// Returns the protocol to which a request asks to upgrade. h2c is ignored, because it would open a tunnel
/// that bypasses all routing rules.
pub fn requested_upgrade(headers: &HeaderMap) -> Option<&HeaderValue> {
    let protocol = headers.get(UPGRADE)?;
    let is_h2c = protocol.as_bytes().windows(3).any(|part| part.eq_ignore_ascii_case(b"h2c"));
    (!is_h2c && has_token(headers, CONNECTION, "upgrade")).then_some(protocol)
}

/// Prepares a request for forwarding to a container. Returns the client's upgrade handle if the client
/// requested a protocol upgrade.
///
/// Client-supplied forwarding headers are replaced, because they can be spoofed.
pub fn forward(head: &mut Parts, origin: &Origin) -> Option<OnUpgrade> {
    let (client, address) = (origin.client, origin.address.clone());
    let upgrade = requested_upgrade(&head.headers).cloned();
    let takes_trailers = has_token(&head.headers, TE, "trailers");
    header_alias::remove_reserved(&mut head.headers);
    take_off(&mut head.headers);
    remove(&mut head.headers, |name| {
        let is_forged = name.starts_with("x-forwarded-");
        // `RequestBody` handles `Expect` and discards trailers.
        is_forged || matches!(name, "forwarded" | "front-end-https" | "expect" | "trailer")
    });
    head.headers.reserve(ADDED_HEADER_COUNT);
    if takes_trailers {
        head.headers.insert(TE, HeaderValue::from_static("trailers"));
    }
    let asked = match head.uri.authority() {
        Some(authority) => HeaderValue::from_str(authority.as_str()).ok(),
        None => head.headers.get(HOST).cloned(),
    };
    let asked = asked.unwrap_or_else(|| HeaderValue::from_static(""));
    let is_secure = client.entry_point == EntryPoint::Secure;
    let port = asked.to_str().ok().and_then(|text| text.rsplit_once(':')?.1.parse::<u16>().ok());
    let usual = HeaderValue::from_static(if is_secure { "443" } else { "80" });
    head.headers.insert(FORWARDED_FOR, address.clone());
    head.headers.insert(REAL_IP, address);
    head.headers.insert(FORWARDED_PROTO, HeaderValue::from_static(if is_secure { "https" } else { "http" }));
    head.headers.insert(FORWARDED_PORT, port.map_or(usual, HeaderValue::from));
    head.headers.insert(FORWARDED_HOST, asked.clone());
    head.headers.insert(HOST, asked);
    // Always send the request target in origin form.
    let path = head.uri.path_and_query().cloned();
    head.uri = path.map(Uri::from).unwrap_or_else(|| Uri::from_static("/"));
    let upgrade = upgrade.zip(head.extensions.remove::<OnUpgrade>());
    head.extensions.clear();
    upgrade.map(|(protocol, client)| {
        head.headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
        head.headers.insert(UPGRADE, protocol);
        client
    })
}

/// Prepares response headers for forwarding to the client.
pub fn backward(headers: &mut HeaderMap) {
    if headers.contains_key(TRANSFER_ENCODING) {
        // Transfer-Encoding overrides Content-Length (RFC 9112, section 6.3).
        headers.remove(CONTENT_LENGTH);
    }
    take_off(headers);
}

/// Copies header values out of the backend connection's read buffer. An HTTP/2 connection keeps the values
/// that it has sent in its HPACK table, where each would keep a whole buffer alive.
pub fn detach(headers: &mut HeaderMap) {
    for value in headers.values_mut().filter(|value| !value.is_sensitive()) {
        if let Ok(copy) = HeaderValue::from_bytes(value.as_bytes()) {
            *value = copy;
        }
    }
}

/// Converts a request to HTTP/1.1.
pub fn for_http1(request: &mut Request<impl hyper::body::Body>) {
    *request.version_mut() = Version::HTTP_11;
    if request.body().size_hint().exact().is_none() {
        // Without this header, hyper drops the body of a GET request.
        request.headers_mut().insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}

/// Removes the headers that HTTP/2 forbids (RFC 9113, section 8.2.2), which a middleware may have set.
pub fn remove_connection_specific(headers: &mut HeaderMap) {
    let has_invalid_te = headers.get_all(TE).iter().any(|value| value != "trailers");
    remove(headers, |name| {
        matches!(name, "connection" | "keep-alive" | "proxy-connection" | "transfer-encoding" | "upgrade")
            || name == "te" && has_invalid_te
    });
}

/// Converts a request to HTTP/2, moving the `Host` header into the URI authority.
pub fn for_http2<B>(request: &mut Request<B>, scheme: Scheme) {
    *request.version_mut() = Version::HTTP_2;
    remove_connection_specific(request.headers_mut());
    let host = request.headers_mut().remove(HOST);
    let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut parts = request.uri().clone().into_parts();
    parts.scheme = Some(scheme);
    parts.authority = authority.or_else(|| Some(Authority::from_static("service")));
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
}

/// Returns whether a list header has the element `word`, in any case.
pub fn has_token(headers: &HeaderMap, header: HeaderName, word: &str) -> bool {
    let all = headers.get_all(header).iter().filter_map(|value| value.to_str().ok());
    all.flat_map(|text| text.split(',')).any(|name| name.trim().eq_ignore_ascii_case(word))
}

/// Removes hop-by-hop headers, including those listed in `Connection`.
pub fn take_off(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        // Skip the most common value, since that header is removed below anyway.
        .filter(|value| *value != "keep-alive")
        .filter_map(|value| value.to_str().ok())
        .flat_map(|text| text.split(','))
        .filter_map(|name| name.trim().parse().ok())
        .filter(|name| !END_TO_END_HEADERS.contains(name))
        .collect();
    for name in named {
        headers.remove(name);
    }
    remove(headers, |name| {
        matches!(name, "connection" | "keep-alive" | "te" | "transfer-encoding" | "upgrade")
            || matches!(name, "proxy-connection" | "proxy-authenticate" | "proxy-authorization")
    });
}

/// Removes the headers that match `is_unwanted`. A message has few headers, so scanning them is faster than
/// looking up every unwanted name.
fn remove(headers: &mut HeaderMap, is_unwanted: impl Fn(&str) -> bool) {
    let unwanted: Vec<HeaderName> =
        headers.keys().filter(|name| is_unwanted(name.as_str())).cloned().collect();
    for name in unwanted {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::SocketAddr;

    fn forwarded(request: Request<()>, entry_point: EntryPoint) -> Parts {
        let (mut head, ()) = request.into_parts();
        let client = Client { address: SocketAddr::from(([192, 0, 2, 7], 5000)), entry_point };
        let _upgrade = forward(&mut head, &client.into());
        head
    }

    #[test]
    fn clients_cannot_say_who_they_are() {
        let request = Request::get("/x?q=1")
            .header("host", "a.example:8080")
            .header("x-forwarded-for", "10.0.0.1")
            .header("x-real-ip", "10.0.0.1")
            .header("forwarded", "for=10.0.0.1")
            .header("x-forwarded-prefix", "/evil")
            .header("x_forwarded_for", "10.0.0.1")
            .header("connection", "close, X-Secret, Host")
            .header("x-secret", "1")
            .header("te", "gzip");
        let head = forwarded(request.body(()).expect("a request"), EntryPoint::Plain);
        let mut seen: Vec<String> = head
            .headers
            .iter()
            .map(|(name, value)| format!("{name}={}", value.to_str().expect("text")))
            .collect();
        seen.sort();
        assert_eq!(
            seen,
            [
                "host=a.example:8080",
                "x-forwarded-for=192.0.2.7",
                "x-forwarded-host=a.example:8080",
                "x-forwarded-port=8080",
                "x-forwarded-proto=http",
                "x-real-ip=192.0.2.7",
            ]
        );
        assert_eq!(head.uri, "/x?q=1");
    }

    #[test]
    fn a_request_of_http2_gets_its_host_back() {
        let request =
            Request::get("https://a.example/x").header("te", "trailers").body(()).expect("a request");
        let head = forwarded(request, EntryPoint::Secure);
        assert_eq!(
            (head.uri.to_string().as_str(), &head.headers["host"]),
            ("/x", &"a.example".parse::<HeaderValue>().expect("a value"))
        );
        assert_eq!(
            (&head.headers["te"], &head.headers["x-forwarded-port"]),
            (&"trailers".parse::<HeaderValue>().expect("a value"), &443.into())
        );
    }
}
