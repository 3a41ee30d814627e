//! Detects `depends_on` cycles.

use super::fault;
use crate::error::{Cause, Fault};
use crate::model::Project;
use crate::tree::Node;
use std::collections::BTreeMap;

/// Fails if the service dependencies contain a cycle.
///
/// Uses Kahn's algorithm, which repeatedly removes the services that have no remaining dependencies. Any
/// service that cannot be removed is part of a cycle or depends on a cycle.
pub fn check(project: &Project, tree: &Node) -> Result<(), Fault> {
    let active = |name: &&String| project.services.contains_key(*name);
    let mut waiting: BTreeMap<&String, usize> = BTreeMap::new();
    let mut dependents: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
    for (name, service) in &project.services {
        waiting.insert(name, service.depends_on.keys().filter(active).count());
        for dependency in service.depends_on.keys().filter(active) {
            dependents.entry(dependency).or_default().push(name);
        }
    }
    let mut ready: Vec<&String> =
        waiting.iter().filter(|(_, count)| **count == 0).map(|(name, _)| *name).collect();
    while let Some(name) = ready.pop() {
        waiting.remove(name);
        for dependent in dependents.remove(name).into_iter().flatten() {
            if let Some(count) = waiting.get_mut(dependent) {
                *count -= 1;
                ready.extend((*count == 0).then_some(dependent));
            }
        }
    }
    let Some((first, _)) = waiting.first_key_value() else { return Ok(()) };
    // Every remaining service depends on another remaining one, so this walk must reach a cycle.
    let mut way = vec![*first];
    loop {
        let last = way[way.len() - 1];
        let next = project.services[last].depends_on.keys().find(|name| waiting.contains_key(name));
        let Some(next) = next else { return Ok(()) };
        if let Some(start) = way.iter().position(|name| *name == next) {
            let names = way[start..].iter().chain([&next]).map(|name| (*name).clone()).collect();
            return Err(fault(tree, &["services", last, "depends_on", next], Cause::Loop(names)));
        }
        way.push(next);
    }
}
