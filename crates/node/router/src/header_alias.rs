//! Header names that an application may confuse with each other.
//!
//! CGI, WSGI, Rack and PHP turn header names into variables, so `X-User`, `X_User` and `X.User` can all
//! become `HTTP_X_USER` (RFC 3875, section 4.1.18). A client could use an alias to spoof a trusted header.

use http::{HeaderMap, HeaderName};

/// Returns `name` with each punctuation character replaced by `separator`.
pub fn with_separator(name: &str, separator: &str) -> String {
    name.replace(|c: char| !c.is_ascii_alphanumeric(), separator)
}

/// Returns whether the names differ, but only in punctuation.
pub fn is_alias(a: &HeaderName, b: &HeaderName) -> bool {
    let fold = |byte: u8| if byte.is_ascii_alphanumeric() { byte } else { b'-' };
    a != b && a.as_str().bytes().map(fold).eq(b.as_str().bytes().map(fold))
}

/// Removes the aliases of forwarding and framing headers. Also removes the aliases of the request's other
/// headers, which a CDN or load balancer may have set.
pub fn remove_reserved(headers: &mut HeaderMap) {
    remove(headers, |name, headers| {
        if name.as_str().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-') {
            return false;
        }
        let name = with_separator(name.as_str(), "-");
        name.starts_with("x-forwarded-")
            || matches!(name.as_str(), "x-real-ip" | "front-end-https" | "proxy-authorization")
            || matches!(name.as_str(), "content-length" | "transfer-encoding")
            || headers.contains_key(name.as_str())
    });
}

/// Removes the headers that match `is_spoofed`.
pub fn remove(headers: &mut HeaderMap, is_spoofed: impl Fn(&HeaderName, &HeaderMap) -> bool) {
    let spoofed: Vec<HeaderName> = headers.keys().filter(|name| is_spoofed(name, headers)).cloned().collect();
    for name in spoofed {
        headers.remove(name);
    }
}
