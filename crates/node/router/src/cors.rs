//! Cross-Origin Resource Sharing (Fetch standard, section 3.3).

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderValue, ORIGIN, VARY,
};
use http::request::Parts;
use http::{HeaderName, Method};
use regex::Regex;

/// A route's CORS policy.
#[derive(Debug, Default)]
pub struct Cors {
    /// Allowed origins. `*` allows all.
    pub origins: Vec<String>,
    /// Regular expressions that match additional allowed origins.
    pub patterns: Vec<Regex>,
    /// Whether to allow credentials such as cookies.
    pub with_credentials: bool,
    /// Whether to add `Vary: Origin` to responses.
    pub varies: bool,
    /// Headers to add to preflight responses.
    pub preflight: Vec<(HeaderName, HeaderValue)>,
    /// The value of `Access-Control-Expose-Headers`, if set.
    pub exposes: Option<HeaderValue>,
}

/// Pairs of a CORS label option and the preflight response header that it sets.
pub const PREFLIGHT: [(&str, HeaderName); 3] = [
    ("accesscontrolallowmethods", ACCESS_CONTROL_ALLOW_METHODS),
    ("accesscontrolallowheaders", ACCESS_CONTROL_ALLOW_HEADERS),
    ("accesscontrolmaxage", ACCESS_CONTROL_MAX_AGE),
];

impl Cors {
    /// Returns the response headers for a preflight request, or `None` for any other request.
    pub fn answer(&self, head: &Parts) -> Option<HeaderMap> {
        let asks = head.method == Method::OPTIONS && head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        let origin = head.headers.get(ORIGIN).filter(|_| asks)?;
        let mut headers = HeaderMap::new();
        if self.allow(&mut headers, origin) {
            headers.extend(self.preflight.iter().map(|(name, value)| (name.clone(), value.clone())));
        }
        Some(headers)
    }

    /// Adds CORS headers to a response.
    pub fn mark(&self, headers: &mut HeaderMap, origin: Option<&HeaderValue>) {
        if origin.is_some_and(|origin| self.allow(headers, origin))
            && let Some(exposed) = &self.exposes
        {
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed.clone());
        }
        if self.varies {
            headers.append(VARY, HeaderValue::from_static("Origin"));
        }
    }

    fn allow(&self, headers: &mut HeaderMap, origin: &HeaderValue) -> bool {
        let is_any = self.origins.iter().any(|known| known == "*");
        let text = origin.to_str().unwrap_or_default();
        let is_known = self.origins.iter().any(|known| known == text)
            || self.patterns.iter().any(|pattern| pattern.is_match(text));
        if !is_any && !is_known {
            return false;
        }
        let told = if is_any { HeaderValue::from_static("*") } else { origin.clone() };
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, told);
        if self.with_credentials {
            headers.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true"));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::Request;

    #[test]
    fn only_known_origins_are_let_in() {
        let cors = Cors {
            origins: vec!["https://a.example".into()],
            patterns: vec![Regex::new(r"^https://[a-z]+\.b\.example$").expect("a pattern")],
            preflight: vec![(ACCESS_CONTROL_ALLOW_METHODS, HeaderValue::from_static("GET,PUT"))],
            varies: true,
            ..Cors::default()
        };
        let ask = |method: &str, origin: &str| {
            let request = Request::builder().method(method).uri("/").header(ORIGIN, origin);
            let request = request.header(ACCESS_CONTROL_REQUEST_METHOD, "PUT").body(()).expect("a request");
            cors.answer(&request.into_parts().0)
        };
        let allowed = ask("OPTIONS", "https://x.b.example").expect("it is a question");
        assert_eq!(allowed[ACCESS_CONTROL_ALLOW_METHODS], "GET,PUT");
        assert_eq!(allowed[ACCESS_CONTROL_ALLOW_ORIGIN], "https://x.b.example");
        assert!(ask("OPTIONS", "https://evil.example").expect("it is a question").is_empty());
        assert!(ask("GET", "https://a.example").is_none());
        let mut headers = HeaderMap::new();
        cors.mark(&mut headers, Some(&HeaderValue::from_static("https://evil.example")));
        assert_eq!((headers.len(), headers[VARY].to_str().ok()), (1, Some("Origin")));
    }
}
