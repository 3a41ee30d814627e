//! Parses store URLs: `embedded` or an etcd address.

use crate::error::{Error, Result};
use gantry_model::store::StoreSpec;
use std::net::Ipv6Addr;

const DEFAULT_PORT: u16 = 2379;
const DEFAULT_PREFIX: &str = "/gantry";

/// A parsed etcd address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Address {
    /// Host and port of each member.
    pub members: Vec<(String, u16)>,
    /// Key prefix, without a trailing slash.
    pub prefix: String,
    /// Whether connections use TLS.
    pub tls: bool,
}

impl Address {
    /// Parses the etcd address in `spec`. Returns `None` for the embedded store.
    pub(crate) fn parse(spec: &StoreSpec) -> Result<Option<Address>> {
        if spec.is_embedded() {
            return match *spec == (StoreSpec { url: spec.url.clone(), ..StoreSpec::default() }) {
                true => Ok(None),
                false => {
                    Err(Error::invalid("the embedded store does not accept certificate or user options"))
                }
            };
        }
        // Do not echo the URL, which may contain a password.
        if spec.url.contains('@') {
            return Err(Error::invalid("the store URL must not contain credentials: use --store-user"));
        }
        let invalid = |reason: &str| Error::invalid(format!("invalid store {:?}: {reason}", spec.url));
        let Some((scheme @ ("etcd" | "etcds"), rest)) = spec.url.split_once("://") else {
            return Err(invalid("expected \"embedded\" or etcd://HOST:PORT,…[/PREFIX]"));
        };
        if spec.cert.is_empty() != spec.key.is_empty() {
            return Err(invalid("--store-cert and --store-key must be used together"));
        }
        if spec.user.is_empty() != spec.password.is_empty() {
            return Err(invalid("user and password must be specified together"));
        }
        let (hosts, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if !path.chars().all(|c| c.is_ascii_alphanumeric() || "/-_.".contains(c)) {
            return Err(invalid(
                "the key prefix (the path of the URL) may only contain letters, digits and the characters \
                 /-_. To specify several etcd members, list them before the path as HOST:PORT,HOST:PORT",
            ));
        }
        let member =
            |text| member(text).ok_or_else(|| invalid(&format!("{text:?} is not a valid HOST:PORT")));
        let prefix =
            Some(path.trim_end_matches('/')).filter(|path| !path.is_empty()).unwrap_or(DEFAULT_PREFIX);
        Ok(Some(Address {
            members: hosts.split(',').map(member).collect::<Result<_>>()?,
            prefix: prefix.to_owned(),
            tls: scheme == "etcds" || !spec.ca_cert.is_empty() || !spec.cert.is_empty(),
        }))
    }
}

fn member(text: &str) -> Option<(String, u16)> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !text.ends_with(']') => (host, port.parse().ok().filter(|port| *port != 0)?),
        _ => (text, DEFAULT_PORT),
    };
    if let Some(inner) = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')) {
        return inner.parse::<Ipv6Addr>().ok().map(|_| (inner.to_owned(), port));
    }
    let is_name = !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    is_name.then(|| (host.to_owned(), port))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(url: &str) -> Result<Option<Address>> {
        Address::parse(&StoreSpec { url: url.into(), ..StoreSpec::default() })
    }

    #[test]
    fn an_address_has_members_and_a_prefix() {
        assert_eq!(address("embedded"), Ok(None));
        let members = vec![("a".into(), 2379), ("10.0.0.1".into(), 1), ("fd00::1".into(), 2379)];
        let expected = Address { members, prefix: "/team/a".into(), tls: false };
        assert_eq!(address("etcd://a,10.0.0.1:1,[fd00::1]/team/a/"), Ok(Some(expected)));
        let expected = Address { members: vec![("::1".into(), 9)], prefix: "/gantry".into(), tls: true };
        assert_eq!(address("etcds://[::1]:9/"), Ok(Some(expected)));
    }

    #[test]
    fn a_wrong_address_is_refused_without_its_password() {
        for url in
            ["a:2379", "http://a", "etcd://", "etcd://a,", "etcd://a:x", "etcd://::1", "etcd://a,etcd://b"]
        {
            assert!(address(url).is_err_and(|error| error.message.contains(url)), "{url}");
        }
        assert!(address("etcd://me:hush@a").is_err_and(|error| !error.message.contains("hush")));
    }
}
