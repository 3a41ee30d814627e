//! The dependency order of a deployment's services.

use gantry_resources::application::Component;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the service keys in dependency order.
///
/// # Errors
///
/// Returns the keys that form or depend on a cycle.
pub fn sorted(services: &BTreeMap<String, Component>) -> Result<Vec<&String>, Vec<&str>> {
    let (mut order, mut placed) = (Vec::new(), BTreeSet::<&String>::new());
    while order.len() < services.len() {
        let waiting = services.iter().filter(|(key, _)| !placed.contains(*key));
        let is_met = |key: &String| placed.contains(key) || !services.contains_key(key);
        let due = waiting.clone().filter(|(_, service)| service.depends_on.keys().all(is_met));
        let due: Vec<&String> = due.map(|(key, _)| key).collect();
        if due.is_empty() {
            return Err(waiting.map(|(key, _)| key.as_str()).collect());
        }
        placed.extend(due.iter().copied());
        order.extend(due);
    }
    Ok(order)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn services(all: &[(&str, &str)]) -> BTreeMap<String, Component> {
        let service = |on: &str| Component {
            depends_on: [(on.to_owned(), Default::default())].into(),
            ..Component::default()
        };
        all.iter().map(|(key, on)| ((*key).to_owned(), service(on))).collect()
    }

    #[test]
    fn dependencies_come_first_and_a_cycle_is_named() {
        assert_eq!(sorted(&services(&[("a", "b"), ("b", "c"), ("c", "external")])).unwrap(), ["c", "b", "a"]);
        assert_eq!(sorted(&services(&[("a", "b"), ("b", "a"), ("c", "external")])).unwrap_err(), ["a", "b"]);
    }
}
