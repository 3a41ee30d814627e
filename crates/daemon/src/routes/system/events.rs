//! Which events a client sees: those of the things that it may read.

use crate::daemon::Daemon;
use crate::rights::Actor;
use crate::rights::admission::network::is_predefined;
use crate::rights::subject::Thing;
use gantry_engine::Event;
use gantry_rights::{Act, Identity, Kind, Verb};
use std::collections::HashSet;
use std::sync::Arc;

/// The sight of one client that follows events.
pub struct Sight {
    daemon: Arc<Daemon>,
    actor: Actor,
    /// The things that it has seen. When one is removed, its labels can't be looked up any more.
    known: HashSet<String>,
}

/// So many things are remembered.
const KNOWN: usize = 100_000;

impl Sight {
    pub fn new(daemon: Arc<Daemon>, actor: Actor) -> Self {
        let mut sight = Self { daemon, actor, known: HashSet::new() };
        if !sight.actor.is_unlimited() {
            let state = sight.daemon.cluster.known_state().unwrap_or_default();
            let local = sight.daemon.networks.list();
            let networks =
                local.iter().chain(state.networks().iter().map(|known| &known.network)).map(Thing::network);
            let things = state.standing_services().map(|service| Thing::service(service)).chain(networks);
            sight.known = things
                .filter(|thing| sight.actor.may(&thing.act(Verb::Read)))
                .map(|thing| thing.id)
                .collect();
        }
        sight
    }

    /// Decides by the rights that the client has now.
    pub fn has(&mut self, event: &Event) -> bool {
        if self.actor.identity == Identity::Root {
            return true;
        }
        let Ok(actor) = self.actor.by_now(&self.daemon) else { return false };
        let (id, attributes) = (&event.actor.id, &event.actor.attributes);
        let name = attributes.get("name").unwrap_or(id);
        let kind = event.r#type.parse().unwrap_or(Kind::System);
        let has_container = |id: &String| match self.daemon.engine.containers.get(id) {
            Ok(view) => actor.may(&Thing::container(&view).act(Verb::Read)),
            Err(_) => actor.may(&Act::on_all(Verb::Read, Kind::Container)),
        };
        match kind {
            _ if actor.is_unlimited() => true,
            // Their events have their labels.
            Kind::Container => actor.sees(kind, name, attributes),
            Kind::Image if self.daemon.images.resolve(id).is_ok() => actor.sees(
                kind,
                name,
                &crate::rights::admission::image::labels(&self.daemon, id).unwrap_or_default(),
            ),
            Kind::Node => actor.rights.reach(Verb::Read, kind),
            Kind::Network if is_predefined(name) => attributes.get("container").is_some_and(has_container),
            _ => match self.find(kind, id) {
                Some(thing) if actor.may(&thing.act(Verb::Read)) => {
                    if self.known.len() < KNOWN {
                        self.known.insert(id.clone());
                    }
                    true
                }
                Some(_) => (self.known.remove(id), false).1,
                None => self.known.remove(id) || actor.may(&Act::on_all(Verb::Read, kind)),
            },
        }
    }

    fn find(&self, kind: Kind, id: &str) -> Option<Thing> {
        let state = self.daemon.cluster.known_state().unwrap_or_default();
        match kind {
            Kind::Volume => self.daemon.engine.volumes.get(id).ok().map(|volume| Thing::volume(&volume)),
            Kind::Network => {
                let of_cluster = state.networks().get(id).map(|known| Thing::network(&known.network));
                of_cluster
                    .or_else(|| self.daemon.networks.inspect(id).ok().map(|network| Thing::network(&network)))
            }
            Kind::Service | Kind::Job => state.services().get(id).map(|service| Thing::service(service)),
            Kind::Secret => state.secrets().get(id).map(|secret| Thing::data(kind, id, &secret.spec)),
            Kind::Config => state.configs().get(id).map(|config| Thing::data(kind, id, &config.spec)),
            _ => None,
        }
    }
}
