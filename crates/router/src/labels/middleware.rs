//! Traefik's middlewares as steps.

use super::tree::Tree;
use crate::auth::Users;
use crate::cors::{Cors, PREFLIGHT};
use crate::doorkeeper::Doorkeeper;
use crate::rate::Rate;
use crate::rule;
use crate::step::{Change, Redirect, Step};
use http::{HeaderName, HeaderValue};
use std::sync::Arc;
use std::time::Duration;

/// What can be said about each kind. Anything else may be there to protect something.
const KNOWN: &[(&str, &[&str])] = &[
    ("redirectscheme", &["scheme", "port", "permanent"]),
    ("redirectregex", &["regex", "replacement", "permanent"]),
    ("stripprefix", &["prefixes", "forceslash"]),
    ("basicauth", &["users", "realm", "removeheader", "headerfield"]),
    (
        "forwardauth",
        &[
            "address",
            "trustforwardheader",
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

/// What [`shared`] reads.
const SHARED: [&str; 10] = [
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

/// Reads what the labels say about one name. Each kind becomes a step. `service` has the labels.
pub fn read(name: &str, tree: &Tree, service: &str) -> Result<Vec<Arc<Step>>, String> {
    tree.branches()
        .map(|(kind, tree)| step(name, kind, tree, service).map(Arc::new))
        .collect::<Result<_, _>>()
        .map_err(|why: String| format!("middleware {name}: {why}"))
}

fn step(name: &str, kind: &str, tree: &Tree, service: &str) -> Result<Step, String> {
    if let Some((_, known)) = KNOWN.iter().find(|(one, _)| *one == kind)
        && let Some((key, _)) = tree.branches().find(|(key, _)| !known.contains(key))
    {
        return Err(format!("{kind}.{key} is not supported"));
    }
    let needed = |key: &str| tree.text(key).ok_or_else(|| format!("{kind} needs {key}"));
    let owned = |list: Vec<&str>| -> Vec<String> { list.into_iter().map(str::to_owned).collect() };
    let is_permanent = tree.flag("permanent");
    Ok(match kind {
        "chain" => Step::Chain(tree.list("middlewares").into_iter().map(super::bare_name).collect()),
        "redirectscheme" => {
            let port = tree
                .text("port")
                .map(|port| port.parse().map_err(|_| format!("{port:?} is no port")))
                .transpose()?;
            Step::Redirect(Redirect::Scheme { scheme: needed("scheme")?.to_owned(), port, is_permanent })
        }
        "redirectregex" => Step::Redirect(Redirect::Pattern {
            pattern: rule::pattern(needed("regex")?)?,
            to: needed("replacement")?.to_owned(),
            is_permanent,
        }),
        "stripprefix" => Step::StripPrefix(owned(tree.list("prefixes"))),
        "stripprefixregex" => {
            let all = tree
                .list("regex")
                .into_iter()
                .map(|text| rule::pattern(&format!("^(?:{})", text.trim_start_matches('^'))));
            Step::StripPattern(all.collect::<Result<_, _>>()?)
        }
        "addprefix" => Step::AddPrefix(needed("prefix")?.to_owned()),
        "replacepath" => Step::ReplacePath(needed("path")?.to_owned()),
        "replacepathregex" => {
            Step::ReplacePattern(rule::pattern(needed("regex")?)?, needed("replacement")?.to_owned())
        }
        "basicauth" => {
            let mut users =
                Users::parse(tree.list("users").into_iter(), tree.text("realm").unwrap_or("traefik"))?;
            users.is_hidden = tree.flag("removeheader");
            let header = tree
                .text("headerfield")
                .map(|name| name.parse().map_err(|_| format!("{name:?} is no name of a header")));
            users.header = header.transpose()?;
            Step::Login(users)
        }
        "forwardauth" => {
            let names = |key: &str| -> Result<Vec<HeaderName>, String> {
                let name = |text: &str| text.parse().map_err(|_| format!("{text:?} is no name of a header"));
                tree.list(key).into_iter().map(name).collect()
            };
            let mut doorkeeper = Doorkeeper::at(needed("address")?, service)?;
            (doorkeeper.asks, doorkeeper.tells) =
                (names("authrequestheaders")?, names("authresponseheaders")?);
            // Names of headers are compared without case.
            let pattern =
                tree.text("authresponseheadersregex").map(|text| rule::pattern(&format!("(?i){text}")));
            doorkeeper.tells_like = pattern.transpose()?;
            Step::Ask(doorkeeper)
        }
        "ipallowlist" | "ipwhitelist" => {
            Step::Allow(tree.list("sourcerange").into_iter().map(rule::network).collect::<Result<_, _>>()?)
        }
        "ratelimit" => {
            let number = |key: &str, default: f64| match tree.text(key) {
                Some(text) => text.parse().map_err(|_| format!("ratelimit.{key} {text:?} is no number")),
                None => Ok(default),
            };
            let period = tree.text("period").map_or(Ok(Duration::from_secs(1)), period)?;
            let average: f64 = number("average", 0.0)?;
            if average == 0.0 {
                return Ok(Step::Nothing("ratelimit without average limits nothing".to_owned()));
            }
            Step::Limit(Rate::new(name, average / period.as_secs_f64(), number("burst", 1.0)?)?)
        }
        "inflightreq" => {
            let amount = needed("amount")?;
            Step::AtOnce(amount.parse().map_err(|_| format!("{amount:?} is no whole number"))?)
        }
        "buffering" => match tree.text("maxrequestbodybytes") {
            Some(size) => Step::MaxBody(size.parse().map_err(|_| format!("{size:?} is no number of bytes"))?),
            None => Step::Nothing("requests and answers are never buffered".to_owned()),
        },
        "headers" => Step::Headers(headers(tree)?),
        // Without these, nothing becomes less safe.
        "compress" | "retry" | "circuitbreaker" | "contenttype" | "errors" => {
            Step::Nothing(format!("{kind} has no effect here"))
        }
        _ => return Err(format!("{kind} is not supported")),
    })
}

/// A duration such as `1m`, or a number of seconds.
fn period(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().map(Duration::from_secs);
    let known = seconds.or_else(|| gantry_model::duration::parse(text).ok());
    known.filter(|period| !period.is_zero()).ok_or_else(|| format!("{text:?} is no duration such as 1m"))
}

/// What browsers are told about pages of other origins, and where clients without TLS go.
fn shared(tree: &Tree) -> Result<Change, String> {
    let list = |key: &str| -> Vec<String> { tree.list(key).into_iter().map(str::to_owned).collect() };
    let joined = |key: &str| {
        let value = HeaderValue::from_str(&list(key).join(","));
        value.map_err(|_| format!("headers.{key} is no value of a header"))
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
    Ok(Change { cors, redirect, ..Change::default() })
}

fn headers(tree: &Tree) -> Result<Change, String> {
    let mut change = shared(tree)?;
    let name =
        |text: &str| text.parse::<HeaderName>().map_err(|_| format!("{text:?} is no name of a header"));
    let value =
        |text: &str| HeaderValue::from_str(text).map_err(|_| format!("{text:?} is no value of a header"));
    // An empty value removes the header.
    let pair = |key: &str, text: &str| {
        Ok::<_, String>((name(key)?, (!text.is_empty()).then(|| value(text)).transpose()?))
    };
    for (key, leaf) in tree.at("customrequestheaders").branches() {
        change.request.push(pair(key, leaf.value().unwrap_or_default())?);
    }
    for (key, leaf) in tree.at("customresponseheaders").branches() {
        change.response.push(pair(key, leaf.value().unwrap_or_default())?);
    }
    for (key, leaf) in tree.branches() {
        let Some(text) = leaf.value() else {
            match key {
                "customrequestheaders" | "customresponseheaders" => continue,
                _ => return Err(format!("headers.{key} is not supported")),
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
            key if SHARED.contains(&key) => continue,
            "framedeny" if is_on => ("x-frame-options", "DENY".to_owned()),
            "customframeoptionsvalue" => ("x-frame-options", text.to_owned()),
            "contenttypenosniff" if is_on => ("x-content-type-options", "nosniff".to_owned()),
            "browserxssfilter" if is_on => ("x-xss-protection", "1; mode=block".to_owned()),
            "referrerpolicy" => ("referrer-policy", text.to_owned()),
            "permissionspolicy" => ("permissions-policy", text.to_owned()),
            "contentsecuritypolicy" => ("content-security-policy", text.to_owned()),
            "framedeny" | "contenttypenosniff" | "browserxssfilter" => continue,
            _ => return Err(format!("headers.{key} is not supported")),
        };
        change.response.push(pair(header, &value)?);
    }
    Ok(change)
}
