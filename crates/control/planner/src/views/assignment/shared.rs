//! The part of an assignment that does not depend on the node's tasks. The leader keeps and encodes it once.

use super::diff::Diff;
use super::http_ingress;
use super::mesh::Mesh;
use super::rbac::RbacRecords;
use crate::constraint::Constraints;
use crate::state::State;
use crate::table::Changed;
use gantry_model::http_ingress::{CERTIFICATE_LABEL, CHALLENGE_LABEL, HttpIngressService};
use gantry_model::ingress_config::IngressConfig;
use gantry_model::list::{Keyed, update_sorted};
use gantry_model::node::Node;
use gantry_model::overlay::IngressState;
use gantry_model::secret::{Config, Secret};
use gantry_model::shared::Shared;
use gantry_resources::Resource as _;
use serde::{Deserialize, Serialize};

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
    /// Those of the dashboard are left out.
    pub certificates: List<Secret>,
    /// ACME challenge responses, sorted by ID. Empty while the reverse proxy has nothing to serve.
    pub challenges: List<Config>,
    /// Access control records.
    pub rbac: RbacRecords,
}

impl SharedState {
    /// Returns whether the reverse proxy has a service or the dashboard to serve.
    pub fn needs_router(&self) -> bool {
        !self.http_ingress.is_empty()
            || self.ingress_config.as_ref().is_some_and(|it| it.dashboard.has_names())
    }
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
    routed: List<HttpIngressService>,
    certificates: List<Secret>,
    challenges: List<Config>,
    rbac: RbacRecords,
    ingress_config: Option<Shared<IngressConfig>>,
    /// `None` if all nodes serve routes.
    selection: Option<Selection>,
    ingress: Shared<SharedState>,
    other: Shared<SharedState>,
}

/// What is needed if only some nodes serve routes.
#[derive(Debug)]
struct Selection {
    /// What these nodes meet. `None` if the constraints do not parse, which selects no node.
    constraints: Option<Constraints>,
    /// The routed services as the other nodes get them.
    without_routes: List<HttpIngressService>,
}

impl SharedStates {
    pub fn new(state: &State) -> Self {
        let mut shared = Self {
            mesh: Mesh::new(state),
            routed: http_ingress::whole(state).into(),
            certificates: List::default(),
            challenges: List::default(),
            rbac: RbacRecords::from_state(state),
            ingress_config: None,
            selection: None,
            ingress: Shared::default(),
            other: Shared::default(),
        };
        let empty = State::default();
        shared.follow_data(
            &state.secrets().changes(empty.secrets()),
            &state.configs().changes(empty.configs()),
        );
        shared.configure(state);
        shared.publish();
        shared
    }

    /// Advances to a newer state, and returns whether the state of an audience has changed.
    pub fn follow(&mut self, diff: &Diff<'_>) -> bool {
        let Diff { old, new, .. } = diff;
        self.mesh.follow(diff);
        self.rbac.follow(old, new);
        self.follow_data(&diff.secrets, &diff.configs);
        if !new.resources().changes(old.resources(), IngressConfig::KIND).is_empty() {
            self.configure(new);
        }
        for id in &diff.services {
            let routed = new.service(id).and_then(|service| http_ingress::service(new, service));
            if let Some(selection) = &mut self.selection {
                let bare = routed.as_ref().map(|it| Shared::from(it.without_routes()));
                update_sorted(&mut selection.without_routes, |it| it.id.cmp(id), bare);
            }
            update_sorted(&mut self.routed, |it| it.id.cmp(id), routed.map(Shared::from));
        }
        self.publish()
    }

    fn configure(&mut self, state: &State) {
        let old = std::mem::replace(&mut self.ingress_config, state.ingress_config());
        if old.as_ref().map(|it| &it.dashboard) != self.ingress_config.as_ref().map(|it| &it.dashboard) {
            self.follow_data(&state.secrets().changes(State::default().secrets()), &[]);
        }
        let selecting = self.ingress_config.as_ref().filter(|it| !it.constraints.is_empty());
        self.selection = selecting.map(|config| Selection {
            constraints: Constraints::parse(&config.constraints).ok(),
            without_routes: Vec::from_iter(self.routed.iter().map(|it| Shared::from(it.without_routes())))
                .into(),
        });
    }

    fn follow_data(&mut self, secrets: &[Changed<'_, Secret>], configs: &[Changed<'_, Config>]) {
        let is_of_dashboard =
            |host: &str| self.ingress_config.as_ref().is_some_and(|it| it.dashboard.owns(host));
        follow_table(&mut self.certificates, secrets, |it| {
            it.spec.labels.get(CERTIFICATE_LABEL).is_some_and(|host| !is_of_dashboard(host))
        });
        follow_table(&mut self.challenges, configs, |it| it.spec.labels.contains_key(CHALLENGE_LABEL));
    }

    /// Puts the audiences' states together, and returns whether one has changed.
    fn publish(&mut self) -> bool {
        let other = SharedState {
            mesh: self.mesh.state().clone(),
            http_ingress: self.selection.as_ref().map(|it| it.without_routes.clone()).unwrap_or_default(),
            rbac: self.rbac.clone(),
            ..SharedState::default()
        };
        let (http_ingress, ingress_config) = (self.routed.clone(), self.ingress_config.clone());
        let mut ingress = SharedState { http_ingress, ingress_config, ..other.clone() };
        if !self.routed.is_empty() {
            ingress.certificates = self.certificates.clone();
        }
        if ingress.needs_router() {
            ingress.challenges = self.challenges.clone();
        }
        let mut is_changed = false;
        for (old, new) in [(&mut self.ingress, ingress), (&mut self.other, other)] {
            if *old != new {
                (*old, is_changed) = (new.into(), true);
            }
        }
        is_changed
    }

    pub fn audience(&self, node: Option<&Node>) -> Audience {
        let Some(Selection { constraints, .. }) = &self.selection else { return Audience::Ingress };
        let is_selected = constraints.as_ref().zip(node).is_some_and(|(it, node)| it.met_by(node));
        if is_selected { Audience::Ingress } else { Audience::Other }
    }

    pub fn get(&self, audience: Audience) -> &Shared<SharedState> {
        match audience {
            Audience::Ingress => &self.ingress,
            Audience::Other => &self.other,
        }
    }
}

/// Updates the list of the objects of a table that are `wanted`, and returns whether it has changed.
pub(super) fn follow_table<T: Keyed>(
    list: &mut List<T>,
    changes: &[Changed<'_, T>],
    wanted: impl Fn(&T) -> bool,
) -> bool {
    changes.iter().fold(false, |is_changed, change| {
        let (key, item) = (change.latest().key(), change.now.filter(|it| wanted(it)));
        update_sorted(list, |it| it.key().cmp(&key), item.cloned().map(Shared::from)) || is_changed
    })
}
