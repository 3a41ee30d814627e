//! Selectors for the targets and peers of a fault.

use super::settings::{InvalidFault, InvalidValue, Reader};
use crate::subnet::{IpFamily, Subnet};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A required label key and, optionally, its required value.
type Label = (String, Option<String>);

/// A filter that selects containers or nodes by name and label.
///
/// As in Docker's filters, an object must match at least one of the names and all of the labels. A selector
/// that has only node criteria selects entire nodes. If it also has container criteria, it selects the
/// matching containers on those nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector {
    /// Names of services.
    pub services: Vec<String>,
    /// Container names or IDs.
    pub containers: Vec<String>,
    /// Labels of containers, or of their services.
    pub labels: Vec<Label>,
    /// Node hostnames or IDs.
    pub nodes: Vec<String>,
    /// Labels of nodes.
    pub node_labels: Vec<Label>,
    /// IP address ranges to select in addition to the matching containers or nodes. Valid only in a peer
    /// selector.
    pub addresses: Vec<Subnet>,
}

impl Selector {
    /// Removes the setting `key` from the reader and parses its values as a selector. Returns `None` if the
    /// setting has no values.
    pub(super) fn read(from: &mut Reader, key: &str) -> Result<Option<Self>, InvalidFault> {
        let mut selector = Self::default();
        for term in from.list(key, |text| Ok::<_, InvalidFault>(text.to_owned()))? {
            selector.add(&term).map_err(|reason| InvalidFault::new(key, reason))?;
        }
        Ok(Some(selector).filter(|selector| *selector != Self::default()))
    }

    fn add(&mut self, term: &str) -> Result<(), InvalidValue> {
        let label = |text: &str| match text.split_once('=') {
            Some((key, value)) => (key.to_owned(), Some(value.to_owned())),
            None => (text.to_owned(), None),
        };
        match term.split_once('=').filter(|(_, value)| !value.is_empty()) {
            Some(("service", name)) => self.services.push(name.to_owned()),
            Some(("container", name)) => self.containers.push(name.to_owned()),
            Some(("label", text)) => self.labels.push(label(text)),
            Some(("node", name)) => self.nodes.push(name.to_owned()),
            Some(("node.label", text)) => self.node_labels.push(label(text)),
            Some(("address", text)) => self.addresses.push(match text.parse::<IpAddr>() {
                Ok(one) => Subnet::new(one, IpFamily::from_address(one).width()),
                Err(_) => Subnet::parse(text)?,
            }),
            _ => return Err(InvalidValue::Term(term.to_owned())),
        }
        Ok(())
    }

    /// Returns whether the selector targets containers, which is the case if it has a service, container or
    /// label filter.
    pub fn means_containers(&self) -> bool {
        !(self.services.is_empty() && self.containers.is_empty() && self.labels.is_empty())
    }

    /// Returns whether the selector targets entire nodes rather than containers.
    pub fn means_nodes(&self) -> bool {
        !(self.means_containers() || self.nodes.is_empty() && self.node_labels.is_empty())
    }

    /// Returns whether a node with the given names and labels matches the selector's node criteria.
    pub fn fits_node(&self, names: &[&str], labels: &[&BTreeMap<String, String>]) -> bool {
        (self.nodes.is_empty() || self.nodes.iter().any(|name| names.contains(&name.as_str())))
            && has_all(&self.node_labels, labels)
    }

    /// Returns whether a container matches the selector's container criteria. An ID prefix matches only if it
    /// has at least 12 digits.
    pub fn fits_container(
        &self,
        (id, name): (&str, &str),
        service: Option<&str>,
        labels: &[&BTreeMap<String, String>],
    ) -> bool {
        let is_named = self.services.is_empty() && self.containers.is_empty()
            || self.services.iter().any(|wanted| Some(wanted.as_str()) == service)
            || self
                .containers
                .iter()
                .any(|wanted| wanted == name || wanted.len() >= 12 && id.starts_with(wanted));
        self.means_containers() && is_named && has_all(&self.labels, labels)
    }
}

fn has_all(wanted: &[Label], sets: &[&BTreeMap<String, String>]) -> bool {
    wanted.iter().all(|(key, value)| {
        sets.iter()
            .filter_map(|set| set.get(key))
            .any(|found| value.as_ref().is_none_or(|value| value == found))
    })
}
