//! Proxy selection for outgoing requests, following Go's rules for `HTTP_PROXY`, `HTTPS_PROXY` and
//! `NO_PROXY`.

use std::net::IpAddr;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use http::uri::Authority;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

use crate::insecure::{address_of, is_loopback, split_port};

/// The HTTP and HTTPS proxies, and the hosts that bypass them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Proxies {
    http: Option<Proxy>,
    https: Option<Proxy>,
    except: Vec<NoProxyRule>,
}

/// A proxy's address and credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proxy {
    pub host: String,
    pub port: u16,
    /// Whether the connection to the proxy itself uses TLS.
    pub tls: bool,
    /// The value for `Proxy-Authorization`. It is marked as sensitive, so that it is not printed.
    pub authorization: Option<HeaderValue>,
}

impl std::fmt::Display for Proxy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}:{}", if self.tls { "https" } else { "http" }, self.host, self.port)
    }
}

/// An invalid proxy URL. The messages omit the URL, which may contain a password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// The scheme is unsupported, for example `socks5`.
    #[error("unsupported scheme for the {0} proxy: expected http:// or https://")]
    Scheme(&'static str),
    /// The URL is malformed.
    #[error("invalid {0} proxy address: expected http://[USER:PASSWORD@]HOST:PORT")]
    Address(&'static str),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum NoProxyRule {
    Everything,
    Network(IpNet),
    Address(IpAddr, Option<u16>),
    /// A domain that is contacted without the proxy. `name` has no leading dot. If `below_only` is set, the
    /// subdomains match but the domain itself does not.
    Domain {
        name: String,
        port: Option<u16>,
        below_only: bool,
    },
}

impl Proxies {
    /// Parses the values of `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. An empty string means unset.
    ///
    /// # Errors
    ///
    /// Fails if a proxy URL is malformed or has a scheme other than `http` or `https`.
    pub fn new(http: &str, https: &str, except: &str) -> Result<Proxies, ProxyError> {
        Ok(Proxies {
            http: parse_proxy(http, "HTTP")?,
            https: parse_proxy(https, "HTTPS")?,
            except: except.split(',').filter_map(parse_exception).collect(),
        })
    }

    /// Reads the proxy settings from the environment, calling `variable` to look up each name. If a variable
    /// is set in both uppercase and lowercase, the uppercase variable is used.
    ///
    /// # Errors
    ///
    /// Fails if a proxy URL is invalid; see [`Proxies::new`].
    pub fn from_env(variable: impl Fn(&str) -> Option<String>) -> Result<Proxies, ProxyError> {
        let read = |name: &str| variable(name).or_else(|| variable(&name.to_lowercase())).unwrap_or_default();
        Proxies::new(&read("HTTP_PROXY"), &read("HTTPS_PROXY"), &read("NO_PROXY"))
    }

    /// Returns the proxy for a request to `host`, or `None` to connect directly.
    pub(crate) fn choose(&self, tls: bool, host: &str, port: u16) -> Option<&Proxy> {
        let proxy = if tls { self.https.as_ref() } else { self.http.as_ref() };
        proxy.filter(|_| !is_loopback(host) && !self.except.iter().any(|except| except.holds(host, port)))
    }
}

impl NoProxyRule {
    fn holds(&self, host: &str, port: u16) -> bool {
        let address = address_of(host);
        match self {
            NoProxyRule::Everything => true,
            NoProxyRule::Network(network) => address.is_some_and(|address| network.contains(&address)),
            NoProxyRule::Address(except, wanted) => {
                address == Some(*except) && wanted.is_none_or(|wanted| wanted == port)
            }
            NoProxyRule::Domain { name, port: wanted, below_only } => {
                let host = host.to_ascii_lowercase();
                let below = host.strip_suffix(name.as_str()).is_some_and(|rest| rest.ends_with('.'));
                (below || (!below_only && host == *name)) && wanted.is_none_or(|wanted| wanted == port)
            }
        }
    }
}

fn parse_exception(text: &str) -> Option<NoProxyRule> {
    let text = text.trim().to_ascii_lowercase();
    if text.is_empty() {
        return None;
    }
    if text == "*" {
        return Some(NoProxyRule::Everything);
    }
    if let Ok(network) = text.parse() {
        return Some(NoProxyRule::Network(network));
    }
    if let Ok(address) = text.trim_matches(['[', ']']).parse() {
        return Some(NoProxyRule::Address(address, None));
    }
    let (host, port) = split_port(&text);
    if let Some(address) = address_of(host) {
        return Some(NoProxyRule::Address(address, port));
    }
    let below = host.strip_prefix("*.").or_else(|| host.strip_prefix('.'));
    let name = below.unwrap_or(host).to_owned();
    Some(NoProxyRule::Domain { name, port, below_only: below.is_some() })
}

fn parse_proxy(text: &str, which: &'static str) -> Result<Option<Proxy>, ProxyError> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(None);
    }
    let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
    let tls = match scheme.to_ascii_lowercase().as_str() {
        "http" => false,
        "https" => true,
        _ => return Err(ProxyError::Scheme(which)),
    };
    let rest = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let (user, address) = match rest.rsplit_once('@') {
        Some((user, address)) => (Some(user), address),
        None => (None, rest),
    };
    let address: Authority = address.parse().map_err(|_| ProxyError::Address(which))?;
    let host = address.host().trim_matches(['[', ']']).to_owned();
    if host.is_empty() {
        return Err(ProxyError::Address(which));
    }
    let port = address.port_u16().unwrap_or(if tls { 443 } else { 80 });
    let authorization = user.map(|user| basic(user).ok_or(ProxyError::Address(which))).transpose()?;
    Ok(Some(Proxy { host, port, tls, authorization }))
}

/// Builds a Basic authorization header from a URL's percent-encoded `user:password`.
fn basic(user: &str) -> Option<HeaderValue> {
    let (user, password) = user.split_once(':').unwrap_or((user, ""));
    let user = percent_decode_str(user).decode_utf8().ok()?;
    let password = percent_decode_str(password).decode_utf8().ok()?;
    let text = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
    let mut value = HeaderValue::from_str(&text).ok()?;
    value.set_sensitive(true);
    Some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exceptions_are_read_as_go_programs_do() {
        let proxies = Proxies::new(
            "http://proxy:3128",
            "proxy.example",
            "example.com, .sub.org,*.wild.org,10.0.0.0/8,192.0.2.1:5000,only.port:8443",
        )
        .expect("proxies");
        for (host, port) in [
            ("example.com", 443),
            ("a.EXAMPLE.com", 443),
            ("x.sub.org", 1),
            ("x.wild.org", 1),
            ("10.1.1.1", 5000),
            ("192.0.2.1", 5000),
            ("only.port", 8443),
            ("localhost", 5000),
            ("127.0.0.1", 5000),
            ("[::1]", 5000),
        ] {
            assert!(proxies.choose(true, host, port).is_none(), "{host}:{port}");
        }
        for (host, port) in [
            ("notexample.com", 443),
            ("sub.org", 1),
            ("11.1.1.1", 1),
            ("192.0.2.1", 5001),
            ("only.port", 443),
        ] {
            assert!(proxies.choose(true, host, port).is_some(), "{host}:{port}");
        }
        assert_eq!(
            proxies.choose(true, "a", 1).map(ToString::to_string).as_deref(),
            Some("http://proxy.example:80")
        );
        assert_eq!(
            proxies.choose(false, "a", 1).map(ToString::to_string).as_deref(),
            Some("http://proxy:3128")
        );
        assert!(Proxies::new("p", "p", "*").expect("proxies").choose(true, "a", 1).is_none());
    }

    #[test]
    fn the_password_of_a_proxy_is_sent_and_not_printed() {
        let proxies = Proxies::new("", "https://us%40er:geheim@proxy:8443/", "").expect("proxies");
        let proxy = proxies.choose(true, "reg.example", 443).expect("proxy");
        assert!(proxy.tls && proxy.port == 8443);
        let expected = format!("Basic {}", STANDARD.encode("us@er:geheim"));
        assert_eq!(proxy.authorization.as_ref().expect("authorization").as_bytes(), expected.as_bytes());
        let encoded = STANDARD.encode("us@er:geheim");
        assert!(!format!("{proxies:?}").contains("geheim") && !format!("{proxies:?}").contains(&encoded));
        assert!(proxies.choose(false, "reg.example", 80).is_none());
        for (wrong, error) in [
            ("socks5://user:geheim@p", ProxyError::Scheme("HTTPS")),
            ("http://user:geheim@", ProxyError::Address("HTTPS")),
        ] {
            assert_eq!(Proxies::new("", wrong, "").expect_err("wrong"), error);
        }
    }
}
