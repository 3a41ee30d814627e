//! Parsers for the values of settings.

use super::{Host, SettingsError};
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::error::{ContextKind, ContextValue};
use clap::{Arg, Command};
use gantry_model::container::{Seccomp, Ulimit};
use gantry_model::overlay::Subnet;
use gantry_model::service::GenericResource;
use gantry_network::{AddressPool, FirewallMode, LinkRate};
use std::ffi::OsStr;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::num::NonZeroU32;
use std::time::Duration;

/// A value is invalid. The field describes the valid values.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error("expected {0}")]
pub struct Expected(pub(crate) &'static str);

pub(super) const FIREWALL_MODES: [(&str, FirewallMode); 3] = [
    ("enforce", FirewallMode::Enforce),
    ("bypass", FirewallMode::Bypass),
    ("unmanaged", FirewallMode::Unmanaged),
];

/// A parser for a value that can contain credentials. Its errors do not repeat the value.
#[derive(Clone)]
pub(super) struct Redacted<P>(pub P);

impl<P: TypedValueParser> TypedValueParser for Redacted<P> {
    type Value = P::Value;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, text: &OsStr) -> Result<P::Value, clap::Error> {
        self.0.parse_ref(command, arg, text).map_err(|mut error| {
            error.insert(ContextKind::InvalidValue, ContextValue::String("…".to_owned()));
            error
        })
    }
}

/// Names the option in the error of one of these parsers.
pub(crate) fn in_option(
    flag: &str,
    key: &str,
    value: &str,
) -> impl FnOnce(Expected) -> SettingsError + use<> {
    let (name, value) = (format!("{flag} {key}"), value.to_owned());
    |expected| SettingsError::BadValue(name, value, expected)
}

pub(super) fn one_of<T: Clone + Send + Sync + 'static, const N: usize>(
    choices: [(&'static str, T); N],
) -> impl TypedValueParser<Value = T> {
    PossibleValuesParser::new(choices.each_ref().map(|(name, _)| *name)).try_map(move |name| {
        choices.iter().find(|it| it.0 == name).map(|it| it.1.clone()).ok_or(Expected("a listed value"))
    })
}

/// Returns the value unchanged if it is valid.
pub(super) fn checked(value: &str, is_valid: bool, expected: &'static str) -> Result<String, Expected> {
    is_valid.then(|| value.to_owned()).ok_or(Expected(expected))
}

pub(crate) fn boolean(value: &str) -> Result<bool, Expected> {
    gantry_model::boolean::parse(value).ok_or(Expected("true or false"))
}

pub(crate) fn positive(value: &str) -> Result<u32, Expected> {
    value.parse().map(NonZeroU32::get).map_err(|_| Expected("a positive whole number"))
}

pub(super) fn seconds(value: &str) -> Result<Duration, Expected> {
    positive(value).map(|seconds| Duration::from_secs(seconds.into()))
}

/// Parses a duration. Also accepts days, such as `30d`.
pub(crate) fn duration(value: &str) -> Result<Duration, Expected> {
    gantry_model::duration::parse_with_days(value).map_err(|_| Expected("a duration such as 30d, 12h or 0s"))
}

pub(crate) fn bytes(value: &str) -> Result<u64, Expected> {
    gantry_model::size::parse(value).map_err(|_| Expected("a size such as 64m or 1.5g"))
}

pub(super) fn pair(value: &str) -> Result<(String, String), Expected> {
    let pair = value.split_once('=').filter(|(key, _)| !key.is_empty());
    pair.map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or(Expected("KEY=VALUE"))
}

pub(super) fn label(value: &str) -> Result<String, Expected> {
    pair(value).map(|_| value.to_owned())
}

/// Parses `NAME` or `NAME=BOOL`.
pub(super) fn feature(value: &str) -> Result<(String, bool), Expected> {
    let (name, is_enabled) = value.split_once('=').unwrap_or((value, "true"));
    Ok((name.to_owned(), boolean(is_enabled)?))
}

pub(super) fn network_option(value: &str) -> Result<(String, (String, String)), Expected> {
    pair(value).and_then(|(driver, it)| Ok((driver, pair(&it)?))).map_err(|_| Expected("DRIVER=KEY=VALUE"))
}

pub(super) fn cgroup(value: &str) -> Result<String, Expected> {
    Ok(value.trim_matches('/').to_owned())
}

pub(super) fn http_url(value: &str) -> Result<String, Expected> {
    checked(value, value.starts_with("http://") || value.starts_with("https://"), "http://… or https://…")
}

pub(super) fn log_level(value: &str) -> Result<String, Expected> {
    let level = if value == "fatal" { "error" } else { value };
    checked(
        level,
        ["error", "warn", "info", "debug", "trace"].contains(&level),
        "error, warn, info, debug or trace",
    )
}

pub(super) fn host(value: &str) -> Result<Host, Expected> {
    let has_port =
        |address: &str| address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    match value.split_once("://") {
        Some(("unix", path)) if path.starts_with('/') => Ok(Host::Unix(path.into())),
        Some(("tcp", address)) if has_port(address) => Ok(Host::Tcp(address.to_owned())),
        _ => Err(Expected("unix:///absolute/path or tcp://address:port")),
    }
}

/// Parses `address:port`, a bare port or `off`.
pub(super) fn listener(value: &str) -> Result<Option<SocketAddr>, Expected> {
    let port = value.trim_start_matches(':').parse().map(|port: u16| (Ipv6Addr::UNSPECIFIED, port).into());
    let address = port.or_else(|_| value.parse());
    let address = address.map_err(|_| Expected("ADDRESS:PORT (such as 192.0.2.1:80), a port number, or off"));
    (value != "off").then_some(address).transpose()
}

pub(super) fn interface_address(value: &str) -> Result<IpAddr, Expected> {
    let address = value.parse().ok().or_else(|| gantry_linux::host::interface_address(value));
    address.ok_or(Expected("an IP address, or the name of an interface that has an IP address"))
}

/// Parses a subnet of one IP family. As in dockerd, an empty value means none.
pub(super) fn subnet<const IS_IPV6: bool>(value: &str) -> Result<Option<Subnet>, Expected> {
    let is_valid = |it: &Subnet| it.address().is_ipv6() == IS_IPV6 && !it.address().is_multicast();
    let expected =
        if IS_IPV6 { "an IPv6 network such as fd00:1::/64" } else { "an IPv4 network such as 10.1.0.0/16" };
    let subnet = Subnet::parse(value).ok().filter(is_valid).ok_or(Expected(expected));
    (!value.is_empty()).then_some(subnet).transpose()
}

pub(super) fn pool(value: &str) -> Result<AddressPool, Expected> {
    let field = |prefix| value.split(',').find_map(|part| part.strip_prefix(prefix));
    let parse = || {
        Some(AddressPool { base: Subnet::parse(field("base=")?).ok()?, size: field("size=")?.parse().ok()? })
    };
    let fits = |it: &AddressPool| {
        (it.base.prefix()..=if it.base.address().is_ipv6() { 128 } else { 32 }).contains(&it.size)
    };
    let pool = parse().filter(|it| fits(it) && value.split(',').count() == 2);
    pool.ok_or(Expected("base=10.10.0.0/16,size=24, with a size of at least the base's prefix length"))
}

pub(super) fn ulimit(value: &str) -> Result<Ulimit, Expected> {
    let parse = || {
        let (name, limits) = value.split_once('=')?;
        let (soft, hard) = limits.split_once(':').unwrap_or((limits, limits));
        Some(Ulimit { name: name.to_owned(), soft: soft.parse().ok()?, hard: hard.parse().ok()? })
    };
    parse().ok_or(Expected("NAME=SOFT[:HARD]"))
}

/// Parses `builtin`, `unconfined` or the path of a seccomp profile.
pub(super) fn seccomp(value: &str) -> std::io::Result<Seccomp> {
    match value {
        "" | "builtin" => Ok(Seccomp::Default),
        "unconfined" => Ok(Seccomp::Unconfined),
        path => std::fs::read_to_string(path).map(Seccomp::Profile),
    }
}

pub(super) fn generic_resource(value: &str) -> Result<GenericResource, Expected> {
    GenericResource::parse(value).ok_or(Expected("KIND=NUMBER or KIND=NAME"))
}

pub(super) fn link_rate(value: &str) -> Result<LinkRate, Expected> {
    let (link, rate) =
        value.split_once('=').map_or((None, value), |(link, rate)| (Some(link.to_owned()), rate));
    let rate = gantry_model::rate::parse(rate).ok().filter(|rate| *rate >= 1_000_000);
    Ok(LinkRate { link, rate: rate.ok_or(Expected("[LINK=]RATE of at least 1mbit, such as 950mbit"))? })
}
