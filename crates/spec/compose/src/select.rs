//! Service selection by profile and by name.

use crate::error::{Cause, Fault};
use crate::model::{Project, Requirement};
use gantry_model::suggest::nearest;
use std::collections::BTreeSet;

/// Partitions the services into enabled and disabled ones according to `profiles`.
pub fn activate(project: &mut Project, profiles: &[String]) {
    let all = std::mem::take(&mut project.services).into_iter().chain(std::mem::take(&mut project.disabled));
    let (enabled, disabled) = all.partition(|(_, service)| service.is_in(profiles));
    (project.services, project.disabled) = (enabled, disabled);
}

/// Keeps the services in `names` and their dependencies, and disables all other services. If a named service
/// belongs to profiles, those profiles are activated.
pub fn only(project: &mut Project, names: &[String], profiles: &[String]) -> Result<(), Fault> {
    if names.is_empty() {
        return Ok(());
    }
    let more = names
        .iter()
        .filter_map(|name| project.disabled.get(name))
        .flat_map(|service| service.profiles.clone());
    let profiles: Vec<String> = profiles.iter().cloned().chain(more).collect();
    activate(project, &profiles);
    let mut wanted: BTreeSet<String> = BTreeSet::new();
    let mut rest: Vec<(String, Requirement)> = Vec::new();
    for pattern in names {
        let found: Vec<_> = project.services.keys().filter(|name| matches(pattern, name)).cloned().collect();
        let found = if found.is_empty() { vec![pattern.clone()] } else { found };
        rest.extend(found.into_iter().map(|name| (name, Requirement::Required)));
    }
    while let Some((name, need)) = rest.pop() {
        let Some(service) = project.services.get(&name) else {
            if need == Requirement::Optional {
                continue;
            }
            let hint = nearest(&name, project.services.keys().map(String::as_str));
            return Err(Fault::nowhere(Cause::Undefined { kind: "service", name, hint }));
        };
        if wanted.insert(name) {
            rest.extend(
                service.depends_on.iter().map(|(name, dependency)| (name.clone(), dependency.required)),
            );
        }
    }
    for (name, mut service) in std::mem::take(&mut project.services) {
        if wanted.contains(&name) {
            service.depends_on.retain(|name, _| wanted.contains(name));
            project.services.insert(name, service);
        } else {
            project.disabled.insert(name, service);
        }
    }
    Ok(())
}

/// Returns whether `name` matches a glob pattern with `*` and `?`.
fn matches(pattern: &str, name: &str) -> bool {
    let (pattern, name): (Vec<char>, Vec<char>) = (pattern.chars().collect(), name.chars().collect());
    let (mut at, mut place) = (0, 0);
    // Backtracking point: the pattern and name positions of the last `*`.
    let mut star = None;
    while place < name.len() {
        match pattern.get(at) {
            Some('*') => {
                star = Some((at, place));
                at += 1;
            }
            Some(c) if *c == '?' || *c == name[place] => (at, place) = (at + 1, place + 1),
            _ => {
                let Some((back, covered)) = star else { return false };
                star = Some((back, covered + 1));
                (at, place) = (back + 1, covered + 1);
            }
        }
    }
    pattern[at..].iter().all(|c| *c == '*')
}
