//! Selectors: which containers or nodes are meant.

use super::settings::{InvalidFault, InvalidValue, Reader};
use crate::subnet::{IpFamily, Subnet};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// A label that must be there, perhaps with a value.
type Label = (String, Option<String>);

/// Terms, as in Docker's filters: one of the names must fit, and all labels. With terms about nodes alone, it means
/// nodes. Beside others, they narrow the containers down to those nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Selector {
    /// Names of services.
    pub services: Vec<String>,
    /// Names or ids of containers.
    pub containers: Vec<String>,
    /// Labels of containers, or of their services.
    pub labels: Vec<Label>,
    /// Host names or ids of nodes.
    pub nodes: Vec<String>,
    /// Labels of nodes.
    pub node_labels: Vec<Label>,
    /// Addresses, which only peers have. They count beside everything else.
    pub addresses: Vec<Subnet>,
}

impl Selector {
    /// Takes the terms of one setting; `None` if there are none.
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

    /// Whether it means containers.
    pub fn means_containers(&self) -> bool {
        !(self.services.is_empty() && self.containers.is_empty() && self.labels.is_empty())
    }

    /// Whether it means whole nodes.
    pub fn means_nodes(&self) -> bool {
        !(self.means_containers() || self.nodes.is_empty() && self.node_labels.is_empty())
    }

    /// Whether a node with these names and sets of labels fits the terms about nodes.
    pub fn fits_node(&self, names: &[&str], labels: &[&BTreeMap<String, String>]) -> bool {
        (self.nodes.is_empty() || self.nodes.iter().any(|name| names.contains(&name.as_str())))
            && has_all(&self.node_labels, labels)
    }

    /// Whether a container fits the terms about containers. An id needs twelve digits.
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
