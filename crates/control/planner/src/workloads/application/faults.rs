//! The faults of a release. The application owns them.

use crate::change::Change;
use crate::error::{self, ValidationError};
use crate::fault::{self, FaultPolicy};
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::state::State;
use gantry_model::fault::FaultSpec;
use gantry_resources::application::Application;
use gantry_resources::{Resource, ResourceKey};

pub(super) fn owner(application: &str) -> Option<ResourceKey> {
    Some(ResourceKey::new(Application::KIND, application))
}

/// Returns the faults among `wanted` that the application does not have yet.
///
/// # Errors
///
/// Fails if one of them is invalid, has an unknown target, or has the name of someone else's fault.
pub fn new_faults<'f>(
    state: &State,
    application: &str,
    wanted: &'f [FaultSpec],
) -> Result<Vec<&'f FaultSpec>, ValidationError> {
    let mut new = Vec::new();
    for (index, spec) in wanted.iter().enumerate() {
        let name = &spec.name;
        let old = state.resources().get::<FaultPolicy>(name);
        if old.is_some_and(|old| old.metadata.owner != owner(application))
            || wanted[..index].iter().any(|other| other.name == *name)
        {
            return Err(ValidationError::NameConflict { kind: "fault", name: name.clone() });
        }
        if old.is_none_or(|old| old.spec.spec != *spec) {
            let checked = spec.policy().and_then(|policy| fault::check(state, &policy));
            checked.or_else(|error| error::spec(format!("invalid fault {name}: {error}")))?;
            new.push(spec);
        }
    }
    Ok(new)
}

/// Returns the changes that delete the application's faults, other than the `wanted` ones.
pub(super) fn remove_others(state: &State, application: &str, wanted: &[FaultSpec]) -> Vec<Change> {
    remove(state, |it| it.metadata.owner == owner(application) && !wanted.contains(&it.spec.spec))
}

/// Returns the changes that delete each fault of an application whose target service has been removed. A
/// later service with the same name may be someone else's.
pub fn remove_orphans(state: &State) -> Vec<Change> {
    remove(state, |fault| {
        let is_gone = |name: &String| {
            state.service_named(name).is_none_or(|it| it.created_at > fault.metadata.created_at)
        };
        fault.metadata.owner.is_some() && fault.spec.policy.target.services.iter().any(is_gone)
    })
}

fn remove(state: &State, is_selected: impl Fn(&Typed<'_, FaultPolicy>) -> bool) -> Vec<Change> {
    let selected = state.resources().all::<FaultPolicy>().filter(is_selected);
    selected.map(|it| Change::delete(ObjectRef::Resource(it.raw.key()))).collect()
}
