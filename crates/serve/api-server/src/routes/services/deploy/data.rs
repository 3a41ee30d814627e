//! The part of a deployment's admission that protects data: snapshots, second writers and switched volumes.

use super::{Admission, Source};
use crate::routes::jobs::refused;
use gantry_auth::resource::{Resource, sees_service};
use gantry_http_server::ApiError;
use gantry_model::duration;
use gantry_model::service::Service;
use gantry_planner::application::data::{Proposal, SecondWriter};
use gantry_planner::application::snapshot;
use gantry_rbac::Verb;
use gantry_resources::application::api::DeployRequest;
use gantry_resources::application::service_key;
use gantry_resources::snapshot::DataSnapshot;
use std::time::Duration;

impl<'a> Admission<'a> {
    /// Makes a rollback return the data to `snapshot`.
    pub fn with_data(mut self, snapshot: Option<DataSnapshot>) -> Result<Self, ApiError> {
        let Some(mut snapshot) = snapshot else { return Ok(self) };
        let describe = |client: &Service| match sees_service(self.principal, &client.spec) {
            true => format!("service {}", client.spec.name),
            false => "another service".to_owned(),
        };
        self.omitted_addons = snapshot::select_addons(self.before, self.name, &mut snapshot, describe);
        if snapshot.nodes.is_empty() && snapshot.addons.is_empty() {
            let omitted =
                String::from_iter(self.omitted_addons.iter().map(|it| format!(". Not rewound: {it}")));
            return Err(ApiError::conflict(format!(
                "{} has no data of its own to roll back{omitted}",
                self.name
            )));
        }
        for addon in snapshot.addons.keys().filter_map(|id| self.before.service(id)) {
            self.principal.require(&Resource::service(addon).operation(Verb::Update))?;
        }
        self.spec.restored_snapshot = Some(snapshot);
        Ok(self)
    }

    /// Returns the snapshot that the release is to record.
    pub(super) fn snapshot(&mut self, request: &DeployRequest) -> Result<Option<DataSnapshot>, ApiError> {
        if let Some(restored) = &self.spec.restored_snapshot {
            let (nodes, addons) = (restored.nodes.clone(), restored.addons.clone());
            return Ok(Some(DataSnapshot { nodes, addons, is_set_aside: true, ..DataSnapshot::default() }));
        }
        if request.snapshot && request.release_source.is_none() {
            let warning =
                "no snapshot is taken, because a deployment of only some services records no release";
            self.response.warnings.push(warning.to_owned());
        }
        let is_wanted = request.snapshot && request.release_source.is_some();
        is_wanted
            .then(|| snapshot::plan(self.before, self.name))
            .transpose()
            .map(Option::flatten)
            .map_err(refused)
    }

    /// Tells the user what a rollback with data does.
    fn describe_data_rollback(&self) -> Option<String> {
        let restored = self.spec.restored_snapshot.as_ref()?;
        let time = restored.taken_at?.timestamp();
        let age = self.daemon.cluster.now().duration_since(time).as_secs().max(0).unsigned_abs();
        let age = duration::format(Duration::from_secs(if age < 600 { age } else { age / 60 * 60 }));
        let omitted = snapshot::omitted(self.before, self.name, restored);
        let omitted = omitted.iter().chain(&self.omitted_addons).map(String::as_str);
        let other = if restored.addons.is_empty() {
            "add-ons and other external services"
        } else {
            "other external services"
        };
        let omitted = Vec::from_iter(omitted.chain([other]));
        let addons = restored.addons.keys().filter_map(|id| self.before.service(id));
        let addons = String::from_iter(addons.map(|it| format!(" and of service {}", it.spec.name)));
        Some(format!(
            "the data of {}{addons} returns to {time:.0}, which was {age} ago. Not rewound: {}. The data that was written \
             since then is set aside",
            self.name,
            omitted.join(", ")
        ))
    }

    pub(super) fn proposal<'r>(&self, request: &'r DeployRequest) -> Proposal<'r>
    where
        'a: 'r,
    {
        let is_restore = self.source.release().is_some();
        Proposal { state: self.before, application: self.name, request, is_restore }
    }

    /// Refuses a second writer. Asks before a switch to other data, and before members are removed.
    pub(super) fn check_data(&mut self, proposal: Proposal<'_>) -> Result<(), ApiError> {
        let (request, principal) = (proposal.request, self.principal);
        let may_read = |service: &Service| principal.may(&Resource::service(service).operation(Verb::Read));
        if let Some(found) = proposal.second_writer().filter(|_| !request.allow_shared_volumes) {
            let SecondWriter { service, writer, data } = found;
            let (name, other) = (&service.name, &writer.spec.name);
            let problem = match (self.existing(other), may_read(writer)) {
                (Some(_), _) => format!(
                    "so does service {}, which is no longer in the Compose files. To remove that service \
                     first, use --remove-orphans",
                    service_key(&writer.spec)
                ),
                (None, true) => {
                    format!("service {other} already runs the same image on it. Remove that service first")
                }
                (None, false) => "another service already runs the same image on it".to_owned(),
            };
            return Err(ApiError::conflict(format!(
                "service {name} would write to {data}, but {problem}. If both can safely write to it, use \
                 --allow-shared-volumes"
            )));
        }
        let switches = proposal.switches(may_read);
        let unfinished = || {
            snapshot::unfinished_rollback(self.before, self.name).filter(|_| self.source != Source::Services)
        };
        let (implicit, data) =
            (switches.iter().filter(|it| !it.is_explicit), self.describe_data_rollback().or_else(unfinished));
        let data = Vec::from_iter(data.into_iter().chain(proposal.removed_members()));
        let implicit = Vec::from_iter(implicit.map(ToString::to_string).chain(data.clone()));
        if !request.confirmed && !implicit.is_empty() {
            let error = ApiError::conflict(implicit.join("\n"));
            return Err(error.of_kind(Some(gantry_api::error::ErrorKind::ConfirmationRequired)));
        }
        // A client's dry run lacks the volumes of images that it has yet to pull or build.
        let is_complete = !self.is_dry_run || proposal.is_restore;
        let shown = switches.iter().filter(|it| it.is_replaced || !it.is_explicit && is_complete);
        self.response.warnings.extend(shown.map(ToString::to_string).chain(data));
        Ok(())
    }
}
