//! Admission: a request may need more rights than its endpoint. A container names volumes, networks and other containers,
//! and asks for parts of the host.
//!
//! These functions read the typed specification that the engine or the leader gets, so both see the same. They add labels to
//! it, and put ids in place of names. The requests of who may do everything stay as they are.

pub mod build;
pub mod container;
mod front;
pub mod host;
pub mod image;
pub mod network;
pub mod release;
pub mod service;
pub mod volume;

use super::Actor;
use super::subject::{Thing, kind_of_data};
use crate::daemon::Daemon;
use crate::http::ApiError;
use gantry_model::secret::DataSpec;
use gantry_rights::{Act, Kind, Verb};

/// Demands a verb for a thing that exists.
pub fn thing(daemon: &Daemon, actor: &Actor, verb: Verb, thing: &Thing) -> Result<(), ApiError> {
    match (verb, thing.kind) {
        (Verb::Exec, Kind::Container) => container::enter(daemon, actor, &thing.id).map(drop),
        (Verb::Read, Kind::Network) if network::is_predefined(&thing.name) => {
            actor.demand_some(verb, thing.kind)
        }
        _ => actor.demand(&thing.act(verb)),
    }
}

/// Admits a new secret or config, or its new labels.
pub fn data(actor: &Actor, kind: Kind, spec: &mut DataSpec, old: Option<&DataSpec>) -> Result<(), ApiError> {
    let name = old.map_or(&spec.name, |old| &old.name).clone();
    match kind_of_data(kind, spec) {
        same if same == kind => actor.own(kind, &name, &mut spec.labels, old.map(|old| &old.labels))?,
        // It acts on all teams.
        other => {
            actor.visit.is_about(Verb::Create.as_str(), other.as_str(), &name);
            actor.demand(&Act::on_all(Verb::Create, other))?;
        }
    }
    let driver = spec.driver.iter().map(|driver| &driver.name).find(|name| !name.is_empty());
    driver.map_or(Ok(()), |name| actor.demand(&Act::named(Verb::Use, Kind::Plugin, name)))
}
