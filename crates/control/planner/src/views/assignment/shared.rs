//! The part of an assignment that does not depend on the node's tasks. The leader keeps and encodes it once.

use super::diff::Diff;
use super::http_ingress::{self, ingress_config};
use super::mesh::Mesh;
use super::rbac::RbacRecords;
use crate::state::State;
use crate::table::{self, Table};
use gantry_model::http_ingress::{CERTIFICATE_LABEL, CHALLENGE_LABEL, HttpIngressService};
use gantry_model::ingress_config::IngressConfig;
use gantry_model::list::{Keyed, update_sorted};
use gantry_model::node::Node;
use gantry_model::overlay::IngressState;
use gantry_model::secret::{Config, Secret};
use gantry_model::shared::Shared;
use gantry_resources::Resource as _;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A sorted list that many assignments share, as do its successive versions their unchanged items.
type List<T> = Shared<Vec<Shared<T>>>;

/// What all nodes of an [`Audience`] get.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SharedState {
    /// The routing mesh.
    pub mesh: Shared<IngressState>,
    /// Services that the reverse proxy routes to, sorted by ID.
    pub http_ingress: List<HttpIngressService>,
    /// The ingress configuration. It travels with the services, so that no route is served without it.
    pub ingress_config: Option<Shared<IngressConfig>>,
    /// TLS certificates with their private keys, sorted by ID. Empty while there is no service to route to.
    pub certificates: List<Secret>,
    /// ACME challenge responses, sorted by ID. Empty while there is no service to route to.
    pub challenges: List<Config>,
    /// Access control records.
    pub rbac: RbacRecords,
}

/// A group of nodes that get the same [`SharedState`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Audience {
    /// The nodes that serve routes.
    Ingress,
    /// The others, which get no routing labels, ingress configuration, certificates or challenges.
    Other,
}

/// The shared state of each audience.
#[derive(Debug)]
pub(super) struct SharedStates {
    mesh: Mesh,
    /// Everything that an ingress node could get, with the certificates and challenges in any case.
    all: SharedState,
    without_routes: List<HttpIngressService>,
    ingress: Shared<SharedState>,
    other: Shared<SharedState>,
}

impl SharedStates {
    pub fn new(state: &State) -> Self {
        let routed = http_ingress::whole(state);
        let mut shared = Self {
            mesh: Mesh::new(state),
            without_routes: Vec::from_iter(routed.iter().map(|it| Shared::from(it.without_routes()))).into(),
            all: SharedState {
                http_ingress: routed.into(),
                ingress_config: ingress_config(state),
                rbac: RbacRecords::from_state(state),
                ..SharedState::default()
            },
            ingress: Shared::default(),
            other: Shared::default(),
        };
        shared.follow_data(&State::default(), state);
        shared.publish();
        shared
    }

    /// Advances to a newer state, and returns whether the state of an audience has changed.
    pub fn follow(&mut self, diff: &Diff<'_>) -> bool {
        let Diff { old, new, .. } = diff;
        self.mesh.follow(diff);
        self.all.rbac.follow(old, new);
        self.follow_data(old, new);
        if !new.resources().changes(old.resources(), IngressConfig::KIND).is_empty() {
            self.all.ingress_config = ingress_config(new);
        }
        for id in &diff.services {
            let routed = new.service(id).and_then(|service| http_ingress::service(new, service));
            let bare = routed.as_ref().map(|it| it.without_routes().into());
            update_sorted(&mut self.without_routes, id, bare);
            update_sorted(&mut self.all.http_ingress, id, routed.map(Shared::from));
        }
        self.publish()
    }

    fn follow_data(&mut self, old: &State, new: &State) {
        let is_certificate = |it: &Secret| it.spec.labels.contains_key(CERTIFICATE_LABEL);
        follow_table(&mut self.all.certificates, old.secrets(), new.secrets(), is_certificate);
        let is_challenge = |it: &Config| it.spec.labels.contains_key(CHALLENGE_LABEL);
        follow_table(&mut self.all.challenges, old.configs(), new.configs(), is_challenge);
    }

    /// Puts the audiences' states together, and returns whether one has changed.
    fn publish(&mut self) -> bool {
        let mut ingress = SharedState { mesh: self.mesh.state().clone(), ..self.all.clone() };
        if ingress.http_ingress.is_empty() {
            (ingress.certificates, ingress.challenges) = Default::default();
        }
        let other = SharedState {
            mesh: ingress.mesh.clone(),
            http_ingress: self.without_routes.clone(),
            rbac: ingress.rbac.clone(),
            ..SharedState::default()
        };
        let mut is_changed = false;
        for (old, new) in [(&mut self.ingress, ingress), (&mut self.other, other)] {
            if *old != new {
                (*old, is_changed) = (new.into(), true);
            }
        }
        is_changed
    }

    pub fn audience(&self, node: Option<&Node>) -> Audience {
        let is_ingress =
            |config: &Shared<IngressConfig>| node.is_some_and(|it| super::is_ingress_node(config, it));
        if self.all.ingress_config.as_ref().is_none_or(is_ingress) {
            Audience::Ingress
        } else {
            Audience::Other
        }
    }

    pub fn get(&self, audience: Audience) -> &Shared<SharedState> {
        match audience {
            Audience::Ingress => &self.ingress,
            Audience::Other => &self.other,
        }
    }
}

/// Updates the list of the objects of a table that are `wanted`.
pub(super) fn follow_table<T: Keyed + table::Keyed>(
    list: &mut List<T>,
    old: &Table<T>,
    new: &Table<T>,
    wanted: impl Fn(&T) -> bool,
) {
    for change in new.changes(old) {
        let Some(key) = change.now.or(change.before).map(|it| Keyed::key(&**it)) else { continue };
        update_sorted(list, &key, change.now.filter(|it| wanted(it)).map(|it| Arc::clone(it).into()));
    }
}
