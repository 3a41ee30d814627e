//! Middleware that a route applies to requests and responses.

use crate::auth::Users;
use crate::backend::Service;
use crate::compress::Compress;
use crate::cors::Cors;
use crate::forward_auth::ForwardAuth;
use crate::header_alias::{self, is_alias};
use crate::headers::header_value;
use crate::local_response::LocalResponse;
use crate::rate::{RateLimit, RateLimiter};
use gantry_model::id::ServiceId;
use gantry_model::overlay::Subnet;
use http::header::{
    AUTHORIZATION, CONTENT_LENGTH, HOST, HeaderName, HeaderValue, RETRY_AFTER, WWW_AUTHENTICATE,
};
use http::request::Parts;
use http::uri::PathAndQuery;
use http::{HeaderMap, StatusCode, Uri};
use regex::Regex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

/// One step in a route's middleware chain.
#[derive(Debug)]
pub enum Middleware {
    /// Redirects the client.
    Redirect(Redirect),
    /// Strips the first matching prefix from the path.
    StripPrefix(Vec<String>),
    /// Strips the path prefix matched by the first matching pattern.
    StripPattern(Vec<Regex>),
    /// Prepends a prefix to the path.
    AddPrefix(String),
    /// Replaces the path.
    ReplacePath(String),
    /// Replaces the part of the path that matches a pattern.
    ReplacePattern(Regex, String),
    /// Modifies request and response headers.
    Headers(HeaderChanges),
    /// Requires HTTP Basic authentication.
    Login(Users),
    /// Delegates authentication to a forward auth server.
    ForwardAuth(ForwardAuth),
    /// Allows only clients from these subnets.
    Allow(Vec<Subnet>),
    /// Limits each client's request rate.
    Limit(RateLimit),
    /// Limits a service's concurrent requests.
    MaxInFlight(usize),
    /// Rejects request bodies larger than this many bytes.
    MaxBody(u64),
    /// Compresses responses.
    Compress(Compress),
    /// Responds with status 503 and this text instead of forwarding.
    Maintenance(String),
    /// A list of other middleware, by name.
    Chain(Vec<String>),
    /// A middleware that the proxy ignores, so it has no effect on requests. The string explains why the
    /// middleware is ignored.
    Nothing(String),
}

/// A redirect rule.
#[derive(Debug)]
pub enum Redirect {
    /// Redirects to the same host and path with a different scheme.
    Scheme {
        /// `https` or `http`.
        scheme: String,
        /// The target port, or `None` for the scheme's default.
        port: Option<u16>,
        /// Whether to use a permanent (308) rather than a temporary (307) redirect.
        is_permanent: bool,
    },
    /// Redirects to a URL derived from the request URL.
    Pattern {
        /// The pattern to match against the full request URL.
        pattern: Regex,
        /// The replacement, with `$1` or `${1}` for capture groups.
        to: String,
        /// Whether to use a permanent (308) rather than a temporary (307) redirect.
        is_permanent: bool,
    },
}

/// Settings for the `headers` middleware.
#[derive(Debug, Default)]
pub struct HeaderChanges {
    /// Request headers to set, or to remove if the value is `None`.
    pub request: Vec<(HeaderName, Option<HeaderValue>)>,
    /// Response headers to set, or to remove if the value is `None`.
    pub response: Vec<(HeaderName, Option<HeaderValue>)>,
    /// The CORS policy, if any.
    pub cors: Option<Cors>,
    /// The redirect from HTTP to HTTPS, if enabled.
    pub redirect: Option<Redirect>,
}

/// The authenticated username, stored as a request extension.
#[derive(Debug, Clone)]
pub struct User(pub String);

/// Information about a request that is not in its headers.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext<'v> {
    /// The client's IP address.
    pub client: IpAddr,
    /// The requested host, without the port.
    pub host: &'v str,
    /// Whether the request arrived over TLS.
    pub is_secure: bool,
    /// The service's number of in-flight requests, including this one.
    pub at_once: usize,
    /// All services known to the reverse proxy.
    pub services: &'v BTreeMap<ServiceId, Arc<Service>>,
}

impl Middleware {
    /// Applies the middleware to a request before it is forwarded.
    ///
    /// # Errors
    ///
    /// Returns the response to send instead of forwarding: a redirect, a CORS preflight response, a
    /// maintenance page, or a rejection by authentication, an allowlist or a limit.
    pub async fn before(
        &self,
        head: &mut Parts,
        context: RequestContext<'_>,
        limits: &RateLimiter,
    ) -> Result<(), LocalResponse> {
        header_alias::remove(&mut head.headers, |name, _| self.sets_alias_of(name));
        match self {
            Self::Redirect(redirect) => redirect.answer(&head.uri, context).map_or(Ok(()), Err),
            Self::StripPrefix(prefixes) => {
                let path = head.uri.path();
                if let Some(prefix) = prefixes.iter().find(|prefix| path.starts_with(prefix.as_str())) {
                    let rest = path[prefix.len()..].to_owned();
                    record_prefix(&mut head.headers, prefix);
                    set_path(&mut head.uri, &rest);
                }
                Ok(())
            }
            Self::StripPattern(patterns) => {
                let path = head.uri.path().to_owned();
                if let Some(found) = patterns.iter().find_map(|pattern| pattern.find(&path)) {
                    record_prefix(&mut head.headers, found.as_str());
                    set_path(&mut head.uri, &path[found.end()..]);
                }
                Ok(())
            }
            Self::AddPrefix(prefix) => {
                let path = format!("{prefix}{}", head.uri.path());
                set_path(&mut head.uri, &path);
                Ok(())
            }
            Self::ReplacePath(path) => {
                set_path(&mut head.uri, path);
                Ok(())
            }
            Self::ReplacePattern(pattern, to) => {
                let path = pattern.replace(head.uri.path(), braced(to)).into_owned();
                set_path(&mut head.uri, &path);
                Ok(())
            }
            Self::Headers(change) => {
                if let Some(answer) = change.redirect.as_ref().and_then(|to| to.answer(&head.uri, context)) {
                    return Err(answer);
                }
                if let Some(headers) = change.cors.as_ref().and_then(|cors| cors.answer(head)) {
                    return Err(LocalResponse::new(StatusCode::OK, "").with_all(headers));
                }
                apply(&mut head.headers, &change.request);
                Ok(())
            }
            Self::Login(users) => {
                let Some(user) = users.who(&head.headers).await else {
                    let asked = format!("Basic realm=\"{}\"", users.realm);
                    let answer = LocalResponse::new(StatusCode::UNAUTHORIZED, "authentication required");
                    return Err(answer.with(WWW_AUTHENTICATE, &asked));
                };
                if let Some(name) = &users.header {
                    head.headers.remove(name);
                    let user = header_value(&user).ok();
                    user.map(|user| head.headers.insert(name, user));
                }
                if users.is_hidden {
                    head.headers.remove(AUTHORIZATION);
                }
                head.extensions.insert(User(user));
                Ok(())
            }
            Self::ForwardAuth(forward_auth) => forward_auth.ask(head, context.services).await,
            Self::Allow(networks) => {
                if networks.iter().any(|network| network.contains(context.client)) {
                    return Ok(());
                }
                Err(LocalResponse::new(StatusCode::FORBIDDEN, "access from your IP address is not allowed"))
            }
            Self::Limit(rate) => limits.take(rate, context.client, Instant::now()).map_err(|wait| {
                let seconds = wait.as_secs_f64().ceil().max(1.0).to_string();
                LocalResponse::new(StatusCode::TOO_MANY_REQUESTS, "too many requests")
                    .with(RETRY_AFTER, &seconds)
            }),
            Self::MaxInFlight(most) if context.at_once > *most => {
                Err(LocalResponse::new(StatusCode::TOO_MANY_REQUESTS, "too many concurrent requests"))
            }
            Self::MaxBody(most) => {
                let length = head
                    .headers
                    .get(CONTENT_LENGTH)
                    .and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
                if length.is_some_and(|length| length > *most) {
                    Err(LocalResponse::too_large())
                } else {
                    Ok(())
                }
            }
            Self::Maintenance(text) => {
                Err(LocalResponse::new(StatusCode::SERVICE_UNAVAILABLE, text).with(RETRY_AFTER, "60"))
            }
            Self::MaxInFlight(_) | Self::Compress(_) | Self::Chain(_) | Self::Nothing(_) => Ok(()),
        }
    }

    /// Returns whether an application could mistake `name` for a header that the middleware sets or removes.
    fn sets_alias_of(&self, name: &HeaderName) -> bool {
        match self {
            Self::Headers(change) => change.request.iter().any(|(own, _)| is_alias(own, name)),
            Self::Login(users) => users.header.iter().any(|own| is_alias(own, name)),
            Self::ForwardAuth(auth) => {
                let matches_alias = |pattern: &Regex| {
                    let aliases = ["-", "_"].map(|to| header_alias::with_separator(name.as_str(), to));
                    !pattern.is_match(name.as_str()) && aliases.iter().any(|alias| pattern.is_match(alias))
                };
                auth.response_headers.iter().any(|own| is_alias(own, name))
                    || auth.response_headers_regex.as_ref().is_some_and(matches_alias)
            }
            _ => false,
        }
    }

    /// Returns whether the middleware enforces access control. If several services share a route, one
    /// service's access control middleware protects all of those services.
    pub fn is_guard(&self) -> bool {
        matches!(self, Self::Login(_) | Self::ForwardAuth(_) | Self::Allow(_))
    }

    /// Applies the middleware to response headers. `origin` is the request's `Origin` header.
    pub fn after(&self, headers: &mut HeaderMap, origin: Option<&HeaderValue>) {
        if let Self::Headers(change) = self {
            apply(headers, &change.response);
            if let Some(cors) = &change.cors {
                cors.mark(headers, origin);
            }
        }
    }
}

/// Sets `X-Forwarded-Prefix`, which applications need to generate correct links.
fn record_prefix(headers: &mut HeaderMap, prefix: &str) {
    if let Ok(value) = header_value(prefix) {
        headers.insert(HeaderName::from_static("x-forwarded-prefix"), value);
    }
}

fn apply(headers: &mut HeaderMap, changes: &[(HeaderName, Option<HeaderValue>)]) {
    for (name, value) in changes {
        match value {
            Some(value) => drop(headers.insert(name, value.clone())),
            None => drop(headers.remove(name)),
        }
    }
}

/// Replaces the URI's path and keeps its query. Does nothing if `path` is invalid.
pub fn set_path(uri: &mut Uri, path: &str) {
    let slash = if path.starts_with('/') { "" } else { "/" };
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = uri.clone().into_parts();
    if let Ok(path) = format!("{slash}{path}{query}").parse::<PathAndQuery>() {
        parts.path_and_query = Some(path);
        if let Ok(changed) = Uri::from_parts(parts) {
            *uri = changed;
        }
    }
}

/// Rewrites `$1` as `${1}`. In Traefik, `$1x` means group 1 followed by `x`, but the `regex` crate would look
/// for a group named `1x`.
fn braced(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 8);
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        let end = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
        if end > 0 {
            out.push_str(&format!("${{{}}}", &rest[..end]));
            rest = &rest[end..];
        } else {
            out.push('$');
        }
    }
    out + rest
}

impl Redirect {
    fn answer(&self, uri: &Uri, context: RequestContext<'_>) -> Option<LocalResponse> {
        let path = uri.path_and_query().map_or("/", PathAndQuery::as_str);
        let now = if context.is_secure { "https" } else { "http" };
        let (to, is_permanent) = match self {
            Self::Scheme { scheme, .. } if scheme == now => return None,
            Self::Scheme { scheme, port, is_permanent } => {
                let usual = if scheme == "https" { 443 } else { 80 };
                let port =
                    port.filter(|port| *port != usual).map(|port| format!(":{port}")).unwrap_or_default();
                (format!("{scheme}://{}{port}{path}", context.host), *is_permanent)
            }
            Self::Pattern { pattern, to, is_permanent } => {
                let asked = format!("{now}://{}{path}", context.host);
                let found = pattern.captures(&asked)?;
                let mut new = asked[..found.get(0)?.start()].to_owned();
                found.expand(&braced(to), &mut new);
                new.push_str(&asked[found.get(0)?.end()..]);
                if new == asked {
                    return None;
                }
                (new, *is_permanent)
            }
        };
        Some(LocalResponse::redirect(&to, is_permanent))
    }
}

/// Returns the request's host in lowercase and without the port, or `None` if it is missing or invalid.
pub fn host_of(head: &Parts) -> Option<String> {
    let text = match head.uri.authority() {
        Some(authority) => authority.as_str(),
        None => head.headers.get(HOST)?.to_str().ok()?,
    };
    let end = if text.starts_with('[') { text.find(']')? + 1 } else { text.find(':').unwrap_or(text.len()) };
    // The value is forwarded unchanged, so only a numeric port may follow the host.
    let port = text[end..].strip_prefix(':').unwrap_or(&text[end..]);
    if !port.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let host = text[..end].trim_end_matches('.').to_ascii_lowercase();
    let is_right = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b':' | b'[' | b']');
    (!host.is_empty() && host.bytes().all(is_right)).then_some(host)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rule;
    use http::Request;
    use http::header::LOCATION;

    async fn after(step: Middleware, url: &str) -> Result<String, LocalResponse> {
        let (mut head, ()) = Request::get(url).body(()).expect("a request").into_parts();
        let host = host_of(&head).expect("a host");
        let (client, services) = (IpAddr::from([10, 0, 0, 1]), BTreeMap::new());
        let context =
            RequestContext { client, host: &host, is_secure: false, at_once: 1, services: &services };
        step.before(&mut head, context, &RateLimiter::default()).await?;
        Ok(head.uri.path_and_query().expect("a path").to_string())
    }

    #[tokio::test]
    async fn paths_are_changed_and_queries_stay() {
        let pattern = |text: &str| rule::pattern(text).expect("a pattern");
        for (step, url, expected) in [
            (Middleware::StripPrefix(vec!["/b".into(), "/api".into()]), "http://a/api/x?q=1", "/x?q=1"),
            (Middleware::StripPrefix(vec!["/api".into()]), "http://a/api", "/"),
            (Middleware::StripPrefix(vec!["/api".into()]), "http://a/other", "/other"),
            (Middleware::AddPrefix("/v2".into()), "http://a/x", "/v2/x"),
            (Middleware::ReplacePath("/all".into()), "http://a/x?q=1", "/all?q=1"),
            (Middleware::ReplacePattern(pattern("^/old/(.*)"), "/new/$1".into()), "http://a/old/x", "/new/x"),
            (Middleware::StripPattern(vec![pattern("^(?:/[0-9]+)")]), "http://a/12/x", "/x"),
        ] {
            assert_eq!(after(step, url).await.expect("it goes on"), expected, "{url}");
        }
    }

    #[tokio::test]
    async fn clients_are_sent_elsewhere() {
        let to = async |step, url| match after(step, url).await {
            Err(answer) => answer.header(LOCATION).unwrap_or_default(),
            Ok(_) => String::new(),
        };
        let scheme = |scheme: &str, port| {
            Middleware::Redirect(Redirect::Scheme { scheme: scheme.into(), port, is_permanent: true })
        };
        assert_eq!(to(scheme("https", None), "http://a.example:80/x?q").await, "https://a.example/x?q");
        assert_eq!(to(scheme("https", Some(8443)), "http://a.example/").await, "https://a.example:8443/");
        assert_eq!(to(scheme("http", None), "http://a.example/").await, "", "it is there already");
        let www = Redirect::Pattern {
            pattern: rule::pattern("^https?://www\\.(.+)").expect("a pattern"),
            to: "https://$1".into(),
            is_permanent: false,
        };
        assert_eq!(to(Middleware::Redirect(www), "http://www.a.example/x").await, "https://a.example/x");
    }

    #[tokio::test]
    async fn strangers_stay_outside() {
        let home = vec![rule::network("192.168.0.0/16").expect("a network")];
        let refused = after(Middleware::Allow(home), "http://a/").await.expect_err("another network");
        assert_eq!(refused.status(), StatusCode::FORBIDDEN);
    }

    #[test]
    fn hosts_are_read_with_ports_and_dots() {
        let host = |text: &str| {
            let (head, ()) = Request::get("/").header(HOST, text).body(()).expect("a request").into_parts();
            host_of(&head)
        };
        assert_eq!(host("A.Example:8080").as_deref(), Some("a.example"));
        assert_eq!(host("a.example.").as_deref(), Some("a.example"));
        assert_eq!(host("[fd00::1]:80").as_deref(), Some("[fd00::1]"));
        assert_eq!(host("a b"), None);
        assert_eq!(host("a/../b"), None);
        assert_eq!(host("a.example:80@evil.example"), None);
        assert_eq!(host("a.example:80/evil"), None);
        assert_eq!(host(""), None);
    }
}
