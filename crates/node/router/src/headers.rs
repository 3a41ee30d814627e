//! Headers that a router takes off, and those that it adds (RFC 9110, 7.6).

use crate::client::Client;
use crate::protocol::EntryPoint;
use http::header::{
    AUTHORIZATION, CONNECTION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, HOST, HeaderName, HeaderValue,
    SET_COOKIE, TE, TRANSFER_ENCODING, UPGRADE,
};
use http::request::Parts;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Request, Uri, Version};
use hyper::upgrade::OnUpgrade;

/// Headers that nobody may call their connection's own.
const END_TO_END_HEADERS: [HeaderName; 6] =
    [HOST, AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, COOKIE, SET_COOKIE];
/// How many headers a request gets on its way.
const ADDED_HEADER_COUNT: usize = 5;
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const FORWARDED_PORT: HeaderName = HeaderName::from_static("x-forwarded-port");
const REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");

/// A client, with what each of its requests says of it.
#[derive(Debug)]
pub struct Origin {
    /// The client.
    pub client: Client,
    address: HeaderValue,
}

impl From<Client> for Origin {
    fn from(client: Client) -> Self {
        let address = HeaderValue::from_str(&client.address.ip().to_string());
        Self { client, address: address.unwrap_or_else(|_| HeaderValue::from_static("unknown")) }
    }
}

/// Joins the `cookie` fields of a request. HTTP/2 clients may send one for each cookie, but HTTP/1.1 servers
/// and applications expect a single field (RFC 9113, 8.2.3).
pub fn join_cookies(headers: &mut HeaderMap) {
    let fields = headers.get_all(COOKIE);
    if fields.iter().nth(1).is_none() {
        return;
    }
    let values: Vec<&[u8]> = fields.iter().map(HeaderValue::as_bytes).collect();
    if let Ok(mut joined) = HeaderValue::from_bytes(&values.join(&b"; "[..])) {
        // A field that the client kept out of the HPACK table must stay out of it (RFC 7541, 7.1.3).
        joined.set_sensitive(fields.iter().any(HeaderValue::is_sensitive));
        headers.insert(COOKIE, joined);
    }
}

/// Makes the head of a request ready for a container. Returns the client's side of another protocol, if it asks for
/// one.
///
/// What clients say about themselves is replaced, because anybody can say it.
pub fn forward(head: &mut Parts, origin: &Origin, host: &str, passes_host: bool) -> Option<OnUpgrade> {
    let (client, address) = (origin.client, origin.address.clone());
    // HTTP/2 within HTTP/1.1 would be a tunnel past all rules. Such a request is answered as it is.
    let is_allowed = |protocol: &HeaderValue| !protocol.as_bytes().to_ascii_lowercase().starts_with(b"h2c");
    let upgrade = head.headers.get(UPGRADE).filter(|protocol| is_allowed(protocol)).cloned();
    let upgrade = upgrade.filter(|_| names(&head.headers, "upgrade"));
    let takes_trailers =
        head.headers.get(TE).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"trailers"));
    take_off(&mut head.headers);
    remove(&mut head.headers, |name| {
        // Programs that read headers as variables take `X_Forwarded_For` for the real one.
        let is_forged = name.starts_with("x-forwarded-") || name.contains('_');
        // The router has answered `Expect` already.
        is_forged || matches!(name, "forwarded" | "front-end-https" | "expect")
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
    if passes_host {
        head.headers.insert(HOST, asked);
    } else if let Ok(host) = HeaderValue::from_str(host) {
        head.headers.insert(HOST, host);
    }
    // Containers are asked for a path, whatever form the client has used.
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

/// Makes the headers of an answer ready for the client.
pub fn backward(headers: &mut HeaderMap) {
    if headers.contains_key(TRANSFER_ENCODING) {
        // Then the length is no length (RFC 9112, 6.3).
        headers.remove(CONTENT_LENGTH);
    }
    take_off(headers);
}

/// HTTP/2 has the host in the address.
pub fn for_http2<B>(request: &mut Request<B>) {
    *request.version_mut() = Version::HTTP_2;
    let host = request.headers_mut().remove(HOST);
    let authority = host.and_then(|host| Authority::try_from(host.as_bytes()).ok());
    let mut parts = request.uri().clone().into_parts();
    parts.scheme = Some(Scheme::HTTP);
    parts.authority = authority.or_else(|| Some(Authority::from_static("service")));
    if let Ok(uri) = Uri::from_parts(parts) {
        *request.uri_mut() = uri;
    }
}

fn names(headers: &HeaderMap, word: &str) -> bool {
    let all = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    all.flat_map(|text| text.split(',')).any(|name| name.trim().eq_ignore_ascii_case(word))
}

/// Takes off what concerns one connection, also what its sender names as such.
pub fn take_off(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        // Nearly all say this, and it goes anyway.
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
        matches!(name, "connection" | "keep-alive" | "te" | "trailer" | "transfer-encoding" | "upgrade")
            || matches!(name, "proxy-connection" | "proxy-authenticate" | "proxy-authorization")
    });
}

/// Removes headers by their names. Looking at the few that are there is faster than looking up all that could be.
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
        let _upgrade = forward(&mut head, &client.into(), "a.example", true);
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
