//! Placement constraints: `node.labels.zone==a`, `node.role!=manager`.

use gantry_model::node::Node;
use gantry_model::overlay::Subnet;
use gantry_model::service::Placement;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The error returned for an invalid constraint. The messages match Docker's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BadConstraint {
    /// The constraint contains neither `==` nor `!=`.
    #[error("constraint '{0}' expected one operator from ==, !=")]
    NoOperator(String),
    /// The key contains a character that is not allowed in keys.
    #[error("key '{0}' is invalid")]
    Key(String),
    /// The value is missing, or contains a character that is not allowed in values.
    #[error("value '{0}' is invalid")]
    Value(String),
}

/// A parsed placement constraint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Constraint {
    key: Key,
    equal: bool,
    value: String,
}

/// The property of a node that is compared.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Key {
    Id,
    Hostname,
    Address,
    Role,
    Os,
    Architecture,
    Label(String),
    EngineLabel(String),
    /// An unrecognized constraint key, which corresponds to no node property.
    Unknown,
}

impl Key {
    fn parse(text: &str) -> Self {
        let label = |prefix: &str| {
            let (start, name) = text.split_at_checked(prefix.len())?;
            start.eq_ignore_ascii_case(prefix).then(|| name.to_owned())
        };
        match text.to_ascii_lowercase().as_str() {
            "node.id" => Self::Id,
            "node.hostname" => Self::Hostname,
            "node.ip" => Self::Address,
            "node.role" => Self::Role,
            "node.platform.os" => Self::Os,
            "node.platform.arch" => Self::Architecture,
            _ => label("node.labels.")
                .map(Self::Label)
                .or_else(|| label("engine.labels.").map(Self::EngineLabel))
                .unwrap_or(Self::Unknown),
        }
    }
}

/// All constraints of a service. A node must meet each of them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Constraints(Vec<Constraint>);

impl Constraints {
    /// Parses the constraints of a service spec.
    ///
    /// # Errors
    ///
    /// Fails if a constraint has no operator, or has a malformed key or value.
    pub fn parse(texts: &[String]) -> Result<Self, BadConstraint> {
        texts.iter().map(|text| Constraint::parse(text)).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the constraints that a task's node must meet. No node meets those of a stopped service.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::parse`].
    pub fn from_placement(placement: &Placement) -> Result<Self, BadConstraint> {
        placement.effective_constraints().map(Constraint::parse).collect::<Result<_, _>>().map(Self)
    }

    /// Returns whether `node` satisfies all constraints.
    pub fn met_by(&self, node: &Node) -> bool {
        self.0.iter().all(|constraint| constraint.met_by(node))
    }

    /// Returns whether any constraint pins a node by ID or hostname.
    pub fn names_node(&self) -> bool {
        self.0.iter().any(|constraint| constraint.equal && matches!(constraint.key, Key::Id | Key::Hostname))
    }

    /// Returns whether the managers control everything that is compared. A worker can report any address,
    /// platform and engine label.
    pub fn are_trusted(&self) -> bool {
        self.0.iter().all(|it| matches!(it.key, Key::Id | Key::Hostname | Key::Role | Key::Label(_)))
    }

    /// Returns whether there are no constraints.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Constraint {
    fn parse(text: &str) -> Result<Self, BadConstraint> {
        // The first operator wins. Any later one becomes part of the value, which is then rejected.
        let (place, equal) = match (text.find("=="), text.find("!=")) {
            (Some(equal), Some(differ)) if differ < equal => (differ, false),
            (Some(equal), _) => (equal, true),
            (None, Some(differ)) => (differ, false),
            (None, None) => return Err(BadConstraint::NoOperator(text.to_owned())),
        };
        let (key, value) = (text[..place].trim(), text[place + 2..].trim());
        let first = key.bytes().next().is_some_and(|b| b.is_ascii_alphabetic() || b == b'_');
        let rest = key.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'/'));
        if !first || !rest || key.len() < 2 {
            return Err(BadConstraint::Key(key.to_owned()));
        }
        let allowed =
            |b: u8| b.is_ascii_alphanumeric() || b.is_ascii_whitespace() || b":-_.*()?+[]\\^$|/".contains(&b);
        if value.is_empty() || !value.bytes().all(allowed) {
            return Err(BadConstraint::Value(value.to_owned()));
        }
        Ok(Self { key: Key::parse(key), equal, value: value.to_owned() })
    }

    fn met_by(&self, node: &Node) -> bool {
        fn label<'l>(labels: &'l BTreeMap<String, String>, name: &str) -> &'l str {
            labels.get(name).map(String::as_str).unwrap_or_default()
        }
        let described = &node.description;
        let holds = match &self.key {
            Key::Id => self.is(node.id.as_str()),
            Key::Hostname => self.is(&described.hostname),
            Key::Address => return self.address_met_by(&node.status.addr),
            Key::Role => self.is(node.spec.role.as_str()),
            Key::Os => self.is(&described.platform.os),
            Key::Architecture => {
                architecture(&self.value.to_ascii_lowercase())
                    == architecture(&described.platform.architecture)
            }
            Key::Label(name) => self.is(label(&node.spec.labels, name)),
            Key::EngineLabel(name) => self.is(label(&described.engine.labels, name)),
            // Unknown keys match no node, regardless of the operator, so that users notice typos.
            Key::Unknown => return false,
        };
        holds == self.equal
    }

    fn is(&self, value: &str) -> bool {
        self.value.eq_ignore_ascii_case(value)
    }

    fn address_met_by(&self, address: &str) -> bool {
        let Ok(address) = address.parse::<IpAddr>() else { return !self.equal };
        let holds = match (self.value.parse::<IpAddr>(), Subnet::parse(&self.value)) {
            (Ok(one), _) => one == address,
            (_, Ok(subnet)) => subnet.contains(address),
            _ => return false,
        };
        holds == self.equal
    }
}

/// Returns the canonical name of an architecture, so that aliases compare equal.
pub fn architecture(name: &str) -> &str {
    match name {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "i386" | "i686" => "386",
        "armv7l" | "armv6l" => "arm",
        other => other,
    }
}

/// Returns whether `descriptor` is a valid spread preference, that is, a node or engine label.
pub fn is_spread(descriptor: &str) -> bool {
    descriptor.starts_with("node.labels.") || descriptor.starts_with("engine.labels.")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> Node {
        let mut node = Node::default();
        node.spec.labels.insert("zone".into(), "East".into());
        node.description.engine.labels.insert("disk".into(), "ssd".into());
        node.description.hostname = "n1".into();
        node.description.platform.os = "linux".into();
        node.description.platform.architecture = "x86_64".into();
        node.status.addr = "10.1.2.3".into();
        node
    }

    fn met(text: &str) -> bool {
        Constraints::parse(&[text.to_owned()]).expect(text).met_by(&node())
    }

    #[test]
    fn constraints_compare_without_case_and_a_missing_label_is_empty() {
        for text in [
            "node.labels.zone==east",
            "node.labels.zone != west",
            "node.labels.none!=x",
            "engine.labels.disk==ssd",
            "node.hostname==N1",
            "node.role==worker",
            "node.platform.os==linux",
            "node.platform.arch==amd64",
            "node.platform.arch==x86_64",
            "node.ip==10.1.2.3",
            "node.ip==10.1.0.0/16",
            "node.ip!=10.2.0.0/16",
        ] {
            assert!(met(text), "{text}");
        }
        for text in [
            "node.labels.zone==west",
            "node.labels.none==x",
            "node.role!=worker",
            "node.colour==red",
            "node.colour!=red",
        ] {
            assert!(!met(text), "{text}");
        }
    }

    #[test]
    fn what_is_no_constraint_is_refused_in_dockers_words() {
        let refused =
            |text: &str| Constraints::parse(&[text.to_owned()]).map(|_| ()).expect_err(text).to_string();
        assert_eq!(refused("node.role"), "constraint 'node.role' expected one operator from ==, !=");
        assert_eq!(refused("no de==x"), "key 'no de' is invalid");
        assert_eq!(refused("node.role== "), "value '' is invalid");
        assert_eq!(refused("node.role==a=b"), "value 'a=b' is invalid");
        assert_eq!(refused("==x"), "key '' is invalid");
    }
}
