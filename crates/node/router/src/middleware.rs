//! Steps: what a route does with requests and answers on the way.

use crate::auth::Users;
use crate::backend::Service;
use crate::cors::Cors;
use crate::forward_auth::ForwardAuth;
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

/// One step.
#[derive(Debug)]
pub enum Middleware {
    /// Sends the client elsewhere.
    Redirect(Redirect),
    /// Takes the first of these beginnings off the path.
    StripPrefix(Vec<String>),
    /// The same with patterns.
    StripPattern(Vec<Regex>),
    /// Puts something before the path.
    AddPrefix(String),
    /// Replaces the path.
    ReplacePath(String),
    /// Replaces a part of the path.
    ReplacePattern(Regex, String),
    /// Changes headers.
    Headers(HeaderChanges),
    /// Lets only these users in.
    Login(Users),
    /// Lets in whom another service lets in.
    ForwardAuth(ForwardAuth),
    /// Lets only clients from these networks in.
    Allow(Vec<Subnet>),
    /// Limits the requests of each client.
    Limit(RateLimit),
    /// Limits the requests that a service answers at the same time.
    MaxInFlight(usize),
    /// Refuses larger requests.
    MaxBody(u64),
    /// Answers with this text in place of the service.
    Maintenance(String),
    /// The steps with these names.
    Chain(Vec<String>),
    /// No effect, for this reason.
    Nothing(String),
}

/// Where a client is sent.
#[derive(Debug)]
pub enum Redirect {
    /// To the same place by another scheme.
    Scheme {
        /// `https` or `http`.
        scheme: String,
        /// The port, if it is not the usual one.
        port: Option<u16>,
        /// Whether clients may remember it.
        is_permanent: bool,
    },
    /// To an address that follows from the one that was asked for.
    Pattern {
        /// Matches the whole address.
        pattern: Regex,
        /// The new one, with `$1` or `${1}` for groups.
        to: String,
        /// Whether clients may remember it.
        is_permanent: bool,
    },
}

/// Changes of headers. `None` removes one.
#[derive(Debug, Default)]
pub struct HeaderChanges {
    /// Those that containers see.
    pub request: Vec<(HeaderName, Option<HeaderValue>)>,
    /// Those that clients see.
    pub response: Vec<(HeaderName, Option<HeaderValue>)>,
    /// Which pages of other origins may use the service.
    pub cors: Option<Cors>,
    /// Sends clients without TLS elsewhere.
    pub redirect: Option<Redirect>,
}

/// The name with which a user has logged in.
#[derive(Debug, Clone)]
pub struct User(pub String);

/// What steps know of a request besides its head.
#[derive(Debug, Clone, Copy)]
pub struct RequestContext<'v> {
    /// The client.
    pub client: IpAddr,
    /// The host, without its port.
    pub host: &'v str,
    /// Whether it came over TLS.
    pub is_secure: bool,
    /// How many requests the service answers now.
    pub at_once: usize,
    /// All services that the router knows.
    pub services: &'v BTreeMap<ServiceId, Arc<Service>>,
}

impl Middleware {
    /// Does its work on the way to the container. `Err` is an answer in place of the service's.
    pub async fn before(
        &self,
        head: &mut Parts,
        context: RequestContext<'_>,
        limits: &RateLimiter,
    ) -> Result<(), LocalResponse> {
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
                    let answer = LocalResponse::new(StatusCode::UNAUTHORIZED, "log in to see this page");
                    return Err(answer.with(WWW_AUTHENTICATE, &asked));
                };
                if let Some(name) = &users.header {
                    head.headers.remove(name);
                    let user = HeaderValue::from_str(&user).ok();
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
                Err(LocalResponse::new(StatusCode::FORBIDDEN, "this service does not answer to your address"))
            }
            Self::Limit(rate) => limits.take(rate, context.client, Instant::now()).map_err(|wait| {
                let seconds = wait.as_secs_f64().ceil().max(1.0).to_string();
                LocalResponse::new(StatusCode::TOO_MANY_REQUESTS, "too many requests")
                    .with(RETRY_AFTER, &seconds)
            }),
            Self::MaxInFlight(most) if context.at_once > *most => {
                Err(LocalResponse::new(StatusCode::TOO_MANY_REQUESTS, "too many requests at once"))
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
            Self::MaxInFlight(_) | Self::Chain(_) | Self::Nothing(_) => Ok(()),
        }
    }

    /// Whether it protects a service. Then it also protects the others with the same route.
    pub fn is_guard(&self) -> bool {
        matches!(self, Self::Login(_) | Self::ForwardAuth(_) | Self::Allow(_))
    }

    /// Does its work on the way back. `origin` is that of the page that asks.
    pub fn after(&self, headers: &mut HeaderMap, origin: Option<&HeaderValue>) {
        if let Self::Headers(change) = self {
            apply(headers, &change.response);
            if let Some(cors) = &change.cors {
                cors.mark(headers, origin);
            }
        }
    }
}

/// Programs that make links need to know what was taken off.
fn record_prefix(headers: &mut HeaderMap, prefix: &str) {
    if let Ok(value) = HeaderValue::from_str(prefix) {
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

/// Replaces the path and keeps the query. A path that is none stays away.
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

/// Traefik's `$1x` means the first group and an x. Here that would be a group with the name `1x`.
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

/// The host that a request asks for, in lower case and without its port; `None` if it names none, or nonsense.
pub fn host_of(head: &Parts) -> Option<String> {
    let text = match head.uri.authority() {
        Some(authority) => authority.as_str(),
        None => head.headers.get(HOST)?.to_str().ok()?,
    };
    let end = if text.starts_with('[') { text.find(']')? + 1 } else { text.find(':').unwrap_or(text.len()) };
    // Containers get the text as it is, so there must be nothing else in it.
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
