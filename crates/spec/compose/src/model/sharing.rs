//! Namespaces, links and mounts that containers share.

use crate::model::text::Text;
use std::fmt;

/// Mode of a PID, IPC, UTS or user namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Namespace {
    /// A private namespace.
    Private,
    /// A private namespace that other containers can join.
    Shareable,
    /// The `none` IPC mode.
    None,
    /// The host's namespace.
    Host,
    /// The namespace of another service in the project.
    Service(String),
    /// The namespace of the named container.
    Container(String),
}

impl fmt::Display for Namespace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Namespace::Private => f.write_str("private"),
            Namespace::Shareable => f.write_str("shareable"),
            Namespace::None => f.write_str("none"),
            Namespace::Host => f.write_str("host"),
            Namespace::Service(name) => write!(f, "service:{name}"),
            Namespace::Container(name) => write!(f, "container:{name}"),
        }
    }
}

impl Text for Namespace {
    const EXPECTED: &'static str = "private, shareable, none, host, service:NAME or container:NAME";

    fn parse(text: &str) -> Option<Self> {
        Some(match text {
            "private" => Namespace::Private,
            "shareable" => Namespace::Shareable,
            "none" => Namespace::None,
            "host" => Namespace::Host,
            _ => match text.split_once(':')? {
                ("service", name) => Namespace::Service(name.to_owned()),
                ("container", name) => Namespace::Container(name.to_owned()),
                _ => return None,
            },
        })
    }
}

/// Value of a service's `network_mode`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NetworkMode {
    /// Loopback only.
    None,
    /// The host's network namespace.
    Host,
    /// The network namespace of another service in the project.
    Service(String),
    /// The network namespace of the named container.
    Container(String),
    /// An existing engine network, such as `bridge`.
    Network(String),
}

impl fmt::Display for NetworkMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NetworkMode::None => f.write_str("none"),
            NetworkMode::Host => f.write_str("host"),
            NetworkMode::Service(name) => write!(f, "service:{name}"),
            NetworkMode::Container(name) => write!(f, "container:{name}"),
            NetworkMode::Network(name) => f.write_str(name),
        }
    }
}

impl Text for NetworkMode {
    const EXPECTED: &'static str = "a network mode";

    fn parse(text: &str) -> Option<Self> {
        Some(match (text, text.split_once(':')) {
            ("none", _) => NetworkMode::None,
            ("host", _) => NetworkMode::Host,
            (_, Some(("service", name))) => NetworkMode::Service(name.to_owned()),
            (_, Some(("container", name))) => NetworkMode::Container(name.to_owned()),
            _ => NetworkMode::Network(text.to_owned()),
        })
    }
}

/// An entry in `links` or `external_links`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Link {
    /// The linked service, or the container name for an external link.
    pub target: String,
    /// Alternative hostname for the target.
    pub alias: Option<String>,
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.target)?;
        self.alias.as_ref().map_or(Ok(()), |alias| write!(f, ":{alias}"))
    }
}

impl Text for Link {
    const EXPECTED: &'static str = "SERVICE or SERVICE:ALIAS";

    fn parse(text: &str) -> Option<Self> {
        let (target, alias) =
            text.split_once(':').map_or((text, None), |(target, alias)| (target, Some(alias)));
        Some(Link { target: target.to_owned(), alias: alias.map(str::to_owned) })
    }
}

/// An entry in `volumes_from`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumesFrom {
    /// The name of the service or the container.
    pub source: String,
    /// Whether `source` is a container outside the project.
    pub is_container: bool,
    /// Access mode (`ro` or `rw`), if specified.
    pub access: Option<String>,
}

impl fmt::Display for VolumesFrom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_container { "container:" } else { "" })?;
        f.write_str(&self.source)?;
        self.access.as_ref().map_or(Ok(()), |access| write!(f, ":{access}"))
    }
}

impl Text for VolumesFrom {
    const EXPECTED: &'static str = "SERVICE, SERVICE:ro or container:NAME";

    fn parse(text: &str) -> Option<Self> {
        let (is_container, rest) = text.strip_prefix("container:").map_or((false, text), |rest| (true, rest));
        let (source, access) =
            rest.split_once(':').map_or((rest, None), |(source, access)| (source, Some(access)));
        Some(VolumesFrom { source: source.to_owned(), is_container, access: access.map(str::to_owned) })
    }
}

/// An entry in a service's `tmpfs` list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tmpfs {
    /// Mount point in the container.
    pub target: String,
    /// Options of the mount, such as `size=64m`.
    pub options: Vec<String>,
}

impl fmt::Display for Tmpfs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.target)?;
        if self.options.is_empty() { Ok(()) } else { write!(f, ":{}", self.options.join(",")) }
    }
}

impl Text for Tmpfs {
    const EXPECTED: &'static str = "PATH or PATH:OPTIONS";

    fn parse(text: &str) -> Option<Self> {
        let (target, options) = text.split_once(':').unwrap_or((text, ""));
        let options = options.split(',').filter(|option| !option.is_empty()).map(str::to_owned).collect();
        Some(Tmpfs { target: target.to_owned(), options })
    }
}
