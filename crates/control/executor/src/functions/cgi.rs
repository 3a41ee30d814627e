//! Common Gateway Interface (RFC 3875): builds request meta-variables and parses response headers. Performs
//! no I/O.

use super::call::Caller;
use gantry_model::function::MAX_ENV_BYTES;
use http::header::{CONTENT_LENGTH, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION};
use http::request::Parts;
use http::{StatusCode, Version};
use percent_encoding::percent_decode_str;

/// Maximum size of the response headers in bytes.
const MAX_HEAD_SIZE: usize = 64 << 10;
/// Maximum number of response headers.
const MAX_HEADERS: usize = 128;
/// Request headers that are not passed as `HTTP_*` variables. For example, `Proxy` would become `HTTP_PROXY`,
/// which applications treat as their proxy setting.
const EXCLUDED_HEADERS: [&str; 5] =
    ["proxy", "content-length", "content-type", "connection", "transfer-encoding"];

/// Encodes a request's CGI variables for `gantry-runtime init`. Returns `None` if they exceed the size limit.
pub fn variables(head: &Parts, caller: Caller, length: u64) -> Option<Vec<u8>> {
    let text = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    let forwarded = |name: &str| text(name).filter(|_| caller.is_router);
    let host = text(HOST.as_str()).unwrap_or_default();
    let (name, port) = match host.rsplit_once(':') {
        Some((name, port)) if !port.is_empty() && port.bytes().all(|digit| digit.is_ascii_digit()) => {
            (name, port)
        }
        _ => (host, "80"),
    };
    let is_secure = forwarded("x-forwarded-proto") == Some("https");
    let path: Vec<u8> = percent_decode_str(head.uri.path()).collect();
    let whole = head.uri.path_and_query().map_or("/", |path| path.as_str());
    let protocol = if head.version == Version::HTTP_10 { "HTTP/1.0" } else { "HTTP/1.1" };
    let mut all: Vec<(String, Vec<u8>)> = [
        ("GATEWAY_INTERFACE", "CGI/1.1"),
        ("SERVER_SOFTWARE", "gantry"),
        ("SERVER_PROTOCOL", protocol),
        ("SERVER_NAME", name),
        ("SERVER_PORT", forwarded("x-forwarded-port").unwrap_or(port)),
        ("REQUEST_METHOD", head.method.as_str()),
        ("REQUEST_URI", whole),
        // The path prefix stripped by the reverse proxy.
        ("SCRIPT_NAME", forwarded("x-forwarded-prefix").unwrap_or_default()),
        ("QUERY_STRING", head.uri.query().unwrap_or_default()),
        ("REMOTE_ADDR", forwarded("x-real-ip").unwrap_or(&caller.ip.to_string())),
        ("CONTENT_TYPE", text(CONTENT_TYPE.as_str()).unwrap_or_default()),
    ]
    .map(|(name, value)| (name.to_owned(), value.as_bytes().to_vec()))
    .into();
    all.push(("PATH_INFO".to_owned(), path));
    if length > 0 || head.headers.contains_key(CONTENT_LENGTH) {
        all.push(("CONTENT_LENGTH".to_owned(), length.to_string().into_bytes()));
    }
    if is_secure {
        all.push(("HTTPS".to_owned(), b"on".to_vec()));
    }
    for name in head.headers.keys() {
        // `a-b` and `a_b` would become the same variable.
        if EXCLUDED_HEADERS.contains(&name.as_str()) || name.as_str().contains('_') {
            continue;
        }
        let values: Vec<&[u8]> = head.headers.get_all(name).iter().map(HeaderValue::as_bytes).collect();
        let separator: &[u8] = if name == http::header::COOKIE { b"; " } else { b", " };
        let variable = format!("HTTP_{}", name.as_str().to_ascii_uppercase().replace('-', "_"));
        all.push((variable, values.join(separator)));
    }
    let mut text = Vec::new();
    for (name, value) in all {
        // Environment variables cannot contain NUL, so truncate at the first one.
        let value = value.into_iter().take_while(|byte| *byte != 0);
        text.extend(name.into_bytes().into_iter().chain(*b"=").chain(value).chain([0]));
    }
    let length = u32::try_from(text.len()).ok().filter(|_| text.len() <= MAX_ENV_BYTES)?;
    Some([&length.to_be_bytes(), text.as_slice()].concat())
}

/// Parsed CGI response headers.
#[derive(Debug)]
pub struct Head {
    /// HTTP status code.
    pub status: StatusCode,
    /// Headers to send to the client.
    pub headers: HeaderMap,
    /// Length of the header block in bytes.
    pub length: usize,
}

/// The reason that output is not a valid CGI response. Each message completes the phrase "the function …".
#[derive(Debug, Clone, Copy, thiserror::Error)]
pub enum HeadError {
    /// The headers are malformed.
    #[error("returned malformed response headers")]
    Malformed,
    /// The headers exceed the size limit.
    #[error("returned oversized response headers")]
    TooLong,
    /// The output ended in the middle of the headers.
    #[error("returned no complete response")]
    Incomplete,
}

/// Parses CGI response headers. Returns `None` if more output is needed.
pub fn head(output: &[u8]) -> Result<Option<Head>, HeadError> {
    let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
    let wrong = HeadError::Malformed;
    let (length, headers) = match httparse::parse_headers(output, &mut headers) {
        Ok(httparse::Status::Complete(found)) => found,
        Ok(httparse::Status::Partial) if output.len() > MAX_HEAD_SIZE => {
            return Err(HeadError::TooLong);
        }
        Ok(httparse::Status::Partial) => return Ok(None),
        Err(_) => return Err(wrong),
    };
    let (mut status, mut map) = (None, HeaderMap::new());
    for header in headers {
        if header.name.eq_ignore_ascii_case("status") {
            let number = header.value.split(|byte| *byte == b' ').next().unwrap_or_default();
            status = Some(StatusCode::from_bytes(number).map_err(|_| wrong)?);
            continue;
        }
        let name = HeaderName::from_bytes(header.name.as_bytes()).map_err(|_| wrong)?;
        let value = HeaderValue::from_bytes(header.value).map_err(|_| wrong)?;
        // The server controls hop-by-hop headers.
        if !["connection", "transfer-encoding"].contains(&name.as_str()) {
            map.append(name, value);
        }
    }
    let usual = if map.contains_key(LOCATION) { StatusCode::FOUND } else { StatusCode::OK };
    let status = status.unwrap_or(usual);
    // A 1xx status is not a final response.
    if status.is_informational() {
        return Err(wrong);
    }
    Ok(Some(Head { status, headers: map, length }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;
    use std::net::IpAddr;

    fn told(request: Request<()>, is_router: bool) -> Vec<String> {
        let (parts, ()) = request.into_parts();
        let caller = Caller { ip: IpAddr::from([10, 0, 0, 9]), is_router };
        let bytes = variables(&parts, caller, 3).expect("a few variables");
        let (length, text) = bytes.split_at(4);
        assert_eq!(length, u32::try_from(text.len()).expect("few").to_be_bytes());
        text.split(|byte| *byte == 0).map(|pair| String::from_utf8_lossy(pair).into_owned()).collect()
    }

    #[test]
    fn a_request_becomes_variables() {
        let request = || {
            let request = Request::post("/a%20b?x=1&y")
                .header("host", "f.example:8080")
                .header("x-real-ip", "192.0.2.7");
            let request =
                request.header("proxy", "http://evil/").header("x_real_ip", "1.1.1.1").header("accept", "a");
            request.header("accept", "b").header("content-type", "text/x").body(()).expect("a request")
        };
        let all = told(request(), true);
        for expected in [
            "PATH_INFO=/a b",
            "QUERY_STRING=x=1&y",
            "REQUEST_METHOD=POST",
            "SERVER_NAME=f.example",
            "SERVER_PORT=8080",
            "REMOTE_ADDR=192.0.2.7",
            "HTTP_ACCEPT=a, b",
            "CONTENT_TYPE=text/x",
            "CONTENT_LENGTH=3",
        ] {
            assert!(all.iter().any(|pair| pair == expected), "{expected} {all:?}");
        }
        assert!(!all.iter().any(|pair| pair.starts_with("HTTP_PROXY")), "{all:?}");
        assert_eq!(all.iter().filter(|pair| pair.starts_with("HTTP_X_REAL_IP")).count(), 1);
        assert!(told(request(), false).contains(&"REMOTE_ADDR=10.0.0.9".to_owned()), "anybody may say so");
    }

    #[test]
    fn output_becomes_an_answer() {
        let found = head(b"Content-Type: text/html\nStatus: 404 Not Found\n\nbody").unwrap().unwrap();
        assert_eq!((found.status, found.length), (StatusCode::NOT_FOUND, 47));
        assert_eq!(found.headers[CONTENT_TYPE], "text/html");
        let moved = head(b"Location: /new\r\n\r\n").unwrap().unwrap();
        assert_eq!(moved.status, StatusCode::FOUND);
        assert!(head(b"Content-Type: text").unwrap().is_none());
        assert!(head(b"hello, this is no head\n\n").is_err());
        assert!(head(b"Status: 100 Continue\n\n").is_err());
        assert!(head(&vec![b'a'; MAX_HEAD_SIZE + 1]).is_err());
    }
}
