//! Parses Traefik middleware labels.

use super::error::LabelError;
use super::tree::Tree;
use crate::auth::Users;
use crate::compress::{Compress, Encoding};
use crate::cors::{Cors, PREFLIGHT};
use crate::forward_auth::ForwardAuth;
use crate::headers::header_value;
use crate::middleware::{HeaderChanges, Middleware, Redirect};
use crate::rate::RateLimit;
use crate::rule;
use gantry_model::http_ingress::HttpIngressService;
use http::{HeaderName, HeaderValue};
use std::sync::Arc;
use std::time::Duration;

/// The supported options for each middleware type. An unsupported option is rejected, because ignoring the
/// option could leave a service unprotected.
const KNOWN_OPTIONS: &[(&str, &[&str])] = &[
    ("redirectscheme", &["scheme", "port", "permanent"]),
    ("redirectregex", &["regex", "replacement", "permanent"]),
    ("stripprefix", &["prefixes", "forceslash"]),
    ("basicauth", &["users", "realm", "removeheader", "headerfield"]),
    (
        "forwardauth",
        &[
            "address",
            "trustforwardheader",
            "maxresponsebodysize",
            "authrequestheaders",
            "authresponseheaders",
            "authresponseheadersregex",
        ],
    ),
    ("ipallowlist", &["sourcerange"]),
    ("ipwhitelist", &["sourcerange"]),
    ("ratelimit", &["average", "burst", "period"]),
    ("inflightreq", &["amount"]),
];

/// The CORS and HTTPS redirect options of the `headers` middleware, which [`shared`] parses.
const SHARED_OPTIONS: [&str; 10] = [
    "accesscontrolallowmethods",
    "accesscontrolallowheaders",
    "accesscontrolmaxage",
    "accesscontrolalloworiginlist",
    "accesscontrolalloworiginlistregex",
    "accesscontrolallowcredentials",
    "accesscontrolexposeheaders",
    "addvaryheader",
    "sslredirect",
    "ssltemporaryredirect",
];

/// Parses the middleware `name` from the labels of `owner`, yielding one entry per middleware type. A
/// `forwardauth` address may refer to any of `services`.
pub fn read(
    name: &str,
    tree: &Tree,
    owner: &HttpIngressService,
    services: &[&HttpIngressService],
) -> Result<Vec<Arc<Middleware>>, LabelError> {
    tree.branches()
        .map(|(kind, tree)| parse_middleware(name, kind, tree, owner, services).map(Arc::new))
        .collect::<Result<_, _>>()
        .map_err(|error: LabelError| LabelError::Middleware {
            name: name.to_owned(),
            source: Box::new(error),
        })
}

fn parse_middleware(
    name: &str,
    kind: &str,
    tree: &Tree,
    owner: &HttpIngressService,
    services: &[&HttpIngressService],
) -> Result<Middleware, LabelError> {
    if let Some((_, known)) = KNOWN_OPTIONS.iter().find(|(one, _)| *one == kind)
        && let Some((key, _)) = tree.branches().find(|(key, _)| !known.contains(key))
    {
        return Err(LabelError::unsupported_option(kind, key));
    }
    let needed = |key: &str| {
        tree.text(key)
            .ok_or_else(|| LabelError::MissingOption { kind: kind.to_owned(), option: key.to_owned() })
    };
    let owned = |list: Vec<&str>| -> Vec<String> { list.into_iter().map(str::to_owned).collect() };
    let is_permanent = tree.flag("permanent");
    Ok(match kind {
        "chain" => Middleware::Chain(owned(tree.list("middlewares"))),
        "redirectscheme" => {
            let port = tree
                .text("port")
                .map(|port| port.parse().map_err(|_| LabelError::value(port, "port")))
                .transpose()?;
            Middleware::Redirect(Redirect::Scheme {
                scheme: needed("scheme")?.to_owned(),
                port,
                is_permanent,
            })
        }
        "redirectregex" => Middleware::Redirect(Redirect::Pattern {
            pattern: rule::pattern(needed("regex")?)?,
            to: needed("replacement")?.to_owned(),
            is_permanent,
        }),
        "stripprefix" => Middleware::StripPrefix(owned(tree.list("prefixes"))),
        "stripprefixregex" => {
            let all = tree
                .list("regex")
                .into_iter()
                .map(|text| rule::pattern(&format!("^(?:{})", text.trim_start_matches('^'))));
            Middleware::StripPattern(all.collect::<Result<_, _>>()?)
        }
        "addprefix" => Middleware::AddPrefix(needed("prefix")?.to_owned()),
        "replacepath" => Middleware::ReplacePath(needed("path")?.to_owned()),
        "replacepathregex" => {
            Middleware::ReplacePattern(rule::pattern(needed("regex")?)?, needed("replacement")?.to_owned())
        }
        "basicauth" => {
            let mut users =
                Users::parse(tree.list("users").into_iter(), tree.text("realm").unwrap_or("traefik"))?;
            users.is_hidden = tree.flag("removeheader");
            let header = tree
                .text("headerfield")
                .map(|name| name.parse().map_err(|_| LabelError::value(name, "header name")));
            users.header = header.transpose()?;
            Middleware::Login(users)
        }
        "forwardauth" => {
            let names = |key: &str| -> Result<Vec<HeaderName>, LabelError> {
                let name = |text: &str| text.parse().map_err(|_| LabelError::value(text, "header name"));
                tree.list(key).into_iter().map(name).collect()
            };
            let mut forward_auth = ForwardAuth::at(needed("address")?, &owner.name)?;
            forward_auth.resolve(owner, services);
            if let Some(size) = tree.text("maxresponsebodysize").filter(|size| *size != "-1") {
                forward_auth.max_response_bytes =
                    size.parse().map_err(|_| LabelError::value(size, "number of bytes"))?;
            }
            (forward_auth.request_headers, forward_auth.response_headers) =
                (names("authrequestheaders")?, names("authresponseheaders")?);
            // Header names are case-insensitive.
            let pattern =
                tree.text("authresponseheadersregex").map(|text| rule::pattern(&format!("(?i){text}")));
            forward_auth.response_headers_regex = pattern.transpose()?;
            Middleware::ForwardAuth(forward_auth)
        }
        "ipallowlist" | "ipwhitelist" => Middleware::Allow(
            tree.list("sourcerange").into_iter().map(rule::network).collect::<Result<_, _>>()?,
        ),
        "ratelimit" => {
            let number = |key: &str, default: f64| match tree.text(key) {
                Some(text) => text
                    .parse()
                    .map_err(|_| LabelError::option_value(&format!("ratelimit.{key}"), text, "number")),
                None => Ok(default),
            };
            let period = tree.text("period").map_or(Ok(Duration::from_secs(1)), period)?;
            let average: f64 = number("average", 0.0)?;
            if average == 0.0 {
                return Ok(Middleware::Nothing(
                    "ratelimit has no effect unless ratelimit.average is set to a nonzero value".to_owned(),
                ));
            }
            let (name, burst) = (format!("{name}@{}", owner.name), number("burst", 1.0)?.max(1.0));
            Middleware::Limit(RateLimit::new(&name, average / period.as_secs_f64(), burst)?)
        }
        "inflightreq" => {
            let amount = needed("amount")?;
            Middleware::MaxInFlight(
                amount.parse().map_err(|_| LabelError::value(amount, "non-negative integer"))?,
            )
        }
        // Zero means no limit.
        "buffering" => match tree.text("maxrequestbodybytes").filter(|size| *size != "0") {
            Some(size) => {
                Middleware::MaxBody(size.parse().map_err(|_| LabelError::value(size, "number of bytes"))?)
            }
            None => Middleware::Nothing(
                "buffering has no effect because the reverse proxy never buffers requests or responses"
                    .to_owned(),
            ),
        },
        "headers" => Middleware::Headers(headers(tree)?),
        "compress" if tree.value().is_some_and(|value| value.eq_ignore_ascii_case("false")) => {
            Middleware::Compress(Compress::new(false))
        }
        "compress" => compress(tree)?,
        // Ignoring these does not weaken security.
        "retry" | "circuitbreaker" | "contenttype" | "errors" => {
            Middleware::Nothing(format!("{kind} has no effect in Gantry"))
        }
        _ => return Err(LabelError::Unsupported(kind.to_owned())),
    })
}

/// Parses a `compress` middleware. Unknown options and encodings are ignored: the route works without them.
fn compress(tree: &Tree) -> Result<Middleware, LabelError> {
    let media_types = |key: &str| {
        let bare = |text: &str| text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        tree.list(key).into_iter().map(bare).collect()
    };
    let (included, excluded) = (media_types("includedcontenttypes"), media_types("excludedcontenttypes"));
    let mut compress = Compress { included, excluded, ..Compress::default() };
    if let Some(size) = tree.text("minresponsebodybytes").filter(|size| *size != "0") {
        compress.min_bytes = size.parse().map_err(|_| LabelError::value(size, "number of bytes"))?;
    }
    if tree.text("encodings").is_some() {
        let find = |name: &str| Encoding::ALL.into_iter().find(|it| it.as_str() == name);
        compress.encodings = tree.list("encodings").into_iter().filter_map(find).collect();
    }
    Ok(match compress.encodings.is_empty() {
        true => Middleware::Nothing("compress has no effect without the encoding gzip or zstd".to_owned()),
        false => Middleware::Compress(compress),
    })
}

/// Parses a nonzero duration such as `1m`, or a number of seconds.
fn period(text: &str) -> Result<Duration, LabelError> {
    let seconds = text.parse().ok().map(Duration::from_secs);
    let known = seconds.or_else(|| gantry_model::duration::parse(text).ok());
    known
        .filter(|period| !period.is_zero())
        .ok_or_else(|| LabelError::value(text, "duration (for example, 1m)"))
}

/// Parses the CORS and HTTPS redirect options of a `headers` middleware.
fn shared(tree: &Tree) -> Result<HeaderChanges, LabelError> {
    let list = |key: &str| -> Vec<String> { tree.list(key).into_iter().map(str::to_owned).collect() };
    let joined = |key: &str| {
        let value = HeaderValue::from_str(&list(key).join(","));
        value.map_err(|_| LabelError::HeaderValue(key.to_owned()))
    };
    let has = |key: &str| tree.text(key).is_some();
    let mut preflight = Vec::new();
    for (key, name) in PREFLIGHT.iter().filter(|(key, _)| has(key)) {
        preflight.push((name.clone(), joined(key)?));
    }
    let patterns = tree.list("accesscontrolalloworiginlistregex").into_iter().map(rule::pattern);
    let cors = Cors {
        origins: list("accesscontrolalloworiginlist"),
        patterns: patterns.collect::<Result<_, _>>()?,
        with_credentials: tree.flag("accesscontrolallowcredentials"),
        varies: tree.flag("addvaryheader"),
        preflight,
        exposes: has("accesscontrolexposeheaders")
            .then(|| joined("accesscontrolexposeheaders"))
            .transpose()?,
    };
    let is_permanent = !tree.flag("ssltemporaryredirect");
    let redirect = tree.flag("sslredirect").then(|| Redirect::Scheme {
        scheme: "https".to_owned(),
        port: None,
        is_permanent,
    });
    let cors = tree.branches().any(|(key, _)| key.starts_with("accesscontrol")).then_some(cors);
    Ok(HeaderChanges { cors, redirect, ..HeaderChanges::default() })
}

fn headers(tree: &Tree) -> Result<HeaderChanges, LabelError> {
    let mut change = shared(tree)?;
    let name = |text: &str| text.parse::<HeaderName>().map_err(|_| LabelError::value(text, "header name"));
    let value = |text: &str| header_value(text).map_err(|_| LabelError::value(text, "header value"));
    // An empty value removes the header.
    let pair = |key: &str, text: &str| {
        Ok::<_, LabelError>((name(key)?, (!text.is_empty()).then(|| value(text)).transpose()?))
    };
    for (key, leaf) in tree.at("customrequestheaders").branches() {
        change.request.push(pair(key, leaf.value().unwrap_or_default())?);
    }
    for (key, leaf) in tree.at("customresponseheaders").branches() {
        change.response.push(pair(key, leaf.value().unwrap_or_default())?);
    }
    for (key, leaf) in tree.branches() {
        // These tell Traefik how to detect a proxy in front of it. Trusted proxies take their place.
        if matches!(key, "sslproxyheaders" | "hostsproxyheaders") {
            continue;
        }
        let Some(text) = leaf.value() else {
            match key {
                "customrequestheaders" | "customresponseheaders" => continue,
                _ => return Err(LabelError::unsupported_option("headers", key)),
            }
        };
        let is_on = text.eq_ignore_ascii_case("true");
        let (header, value) = match key {
            "stsseconds" => {
                let more = if tree.flag("stsincludesubdomains") { "; includeSubDomains" } else { "" };
                let preload = if tree.flag("stspreload") { "; preload" } else { "" };
                ("strict-transport-security", format!("max-age={text}{more}{preload}"))
            }
            "stsincludesubdomains" | "stspreload" | "forcestsheader" | "isdevelopment" => continue,
            key if SHARED_OPTIONS.contains(&key) => continue,
            "framedeny" if is_on && tree.text("customframeoptionsvalue").is_none() => {
                ("x-frame-options", "DENY".to_owned())
            }
            "customframeoptionsvalue" => ("x-frame-options", text.to_owned()),
            "contenttypenosniff" if is_on => ("x-content-type-options", "nosniff".to_owned()),
            "browserxssfilter" if is_on => ("x-xss-protection", "1; mode=block".to_owned()),
            "custombrowserxssvalue" => ("x-xss-protection", text.to_owned()),
            "featurepolicy" => ("feature-policy", text.to_owned()),
            "contentsecuritypolicyreportonly" => ("content-security-policy-report-only", text.to_owned()),
            "referrerpolicy" => ("referrer-policy", text.to_owned()),
            "permissionspolicy" => ("permissions-policy", text.to_owned()),
            "contentsecuritypolicy" => ("content-security-policy", text.to_owned()),
            "framedeny" | "contenttypenosniff" | "browserxssfilter" => continue,
            _ => return Err(LabelError::unsupported_option("headers", key)),
        };
        change.response.push(pair(header, &value)?);
    }
    Ok(change)
}
