//! Restricts the event stream to resources that the client may read.

use crate::daemon::Daemon;
use gantry_auth::Principal;
use gantry_auth::resource::{Resource, sees_resource};
use gantry_engine::Event;
use gantry_model::network::is_predefined;
use gantry_planner::kinds;
use gantry_rbac::{Identity, Kind, Operation, Verb};
use gantry_resources::ResourceKey;
use std::collections::HashSet;
use std::sync::Arc;

/// The permission filter for one event stream subscriber.
pub struct EventVisibility {
    daemon: Arc<Daemon>,
    principal: Principal,
    /// The IDs of the resources that the client is known to be allowed to see. Visibility depends on labels,
    /// which cannot be looked up after a resource is removed, so the result is cached here.
    known: HashSet<String>,
}

/// The maximum number of cached resource IDs.
const CACHE_CAPACITY: usize = 100_000;

impl EventVisibility {
    pub fn new(daemon: Arc<Daemon>, principal: Principal) -> Self {
        let mut sight = Self { daemon, principal, known: HashSet::new() };
        if !sight.principal.is_unlimited() {
            let state = sight.daemon.cluster.known_state().unwrap_or_default();
            let local = sight.daemon.networks.list();
            let networks = local
                .iter()
                .chain(state.networks().iter().map(|known| &known.network))
                .map(Resource::network);
            let resources =
                state.persistent_services().map(|service| Resource::service(service)).chain(networks);
            sight.known = resources
                .filter(|resource| sight.principal.may(&resource.operation(Verb::Read)))
                .map(|resource| resource.id)
                .collect();
        }
        sight
    }

    /// Returns whether the client's current permissions allow it to see `event`.
    pub fn has(&mut self, event: &Event) -> bool {
        if self.principal.identity == Identity::Root {
            return true;
        }
        let Ok(actor) = self.principal.by_now(&self.daemon.authorizer) else { return false };
        let (id, attributes) = (&event.actor.id, &event.actor.attributes);
        let name = attributes.get("name").unwrap_or(id);
        if let Ok(kind) = kinds::find(&event.r#type) {
            let state = self.daemon.cluster.known_state().unwrap_or_default();
            let stored = state.resources().raw(&ResourceKey::new(kind.name, name));
            return match stored {
                Some(stored) => sees_resource(&actor, kind, &stored.metadata),
                // Its team is no longer known.
                None if kind.rbac == Kind::Service => {
                    actor.may(&Operation::on_all(Verb::Read, Kind::Service))
                }
                None => sees_resource(&actor, kind, &Default::default()),
            };
        }
        let kind = event.r#type.parse().unwrap_or(Kind::System);
        let has_container = |id: &String| match self.daemon.engine.containers.get(id) {
            Ok(view) => actor.may(&Resource::container(&view).operation(Verb::Read)),
            Err(_) => actor.may(&Operation::on_all(Verb::Read, Kind::Container)),
        };
        match kind {
            _ if actor.is_unlimited() => true,
            // Container events carry the container's labels as attributes.
            Kind::Container => actor.sees(kind, name, attributes),
            Kind::Image if self.daemon.images.resolve(id).is_ok() => actor.sees(
                kind,
                name,
                &gantry_auth::admission::image::labels(&self.daemon.authorizer, &actor, id)
                    .unwrap_or_default(),
            ),
            Kind::Node => actor.permissions.reach(Verb::Read, kind),
            Kind::Network if is_predefined(name) => attributes.get("container").is_some_and(has_container),
            _ => match self.find(kind, id) {
                Some(resource) if actor.may(&resource.operation(Verb::Read)) => {
                    if self.known.len() < CACHE_CAPACITY {
                        self.known.insert(id.clone());
                    }
                    true
                }
                Some(_) => (self.known.remove(id), false).1,
                None => self.known.remove(id) || actor.may(&Operation::on_all(Verb::Read, kind)),
            },
        }
    }

    fn find(&self, kind: Kind, id: &str) -> Option<Resource> {
        let state = self.daemon.cluster.known_state().unwrap_or_default();
        match kind {
            Kind::Volume => self.daemon.engine.volumes.get(id).ok().map(|volume| Resource::volume(&volume)),
            Kind::Network => {
                let of_cluster = state.networks().get(id).map(|known| Resource::network(&known.network));
                of_cluster.or_else(|| {
                    self.daemon.networks.inspect(id).ok().map(|network| Resource::network(&network))
                })
            }
            Kind::Service | Kind::Job => state.services().get(id).map(|service| Resource::service(service)),
            Kind::Secret => state.secrets().get(id).map(|secret| Resource::data(kind, id, &secret.spec)),
            Kind::Config => state.configs().get(id).map(|config| Resource::data(kind, id, &config.spec)),
            _ => None,
        }
    }
}
