//! Write operations for resources and the feature version. Managers read resources through
//! [`Cluster::state`].

use super::Cluster;
use crate::error::{Error, ErrorKind, Result};
use crate::manager::MAX_ALERT_REPORTS;
use crate::proto::Payload;
use crate::proto::dispatcher_client::DispatcherClient;
use crate::request::Request;
use gantry_model::id::ResourceId;
use gantry_planner::State;
use gantry_planner::application::{Submission, removal};
use gantry_planner::history::AlertReport;
use gantry_planner::kinds::{self, PutMode};
use gantry_resources::silence::Silences;
use gantry_resources::{RawResource, Resource, ResourceKey};
use std::sync::Arc;

/// Maximum number of attempts to update a status when the update conflicts with concurrent writes.
const MAX_STATUS_ATTEMPTS: usize = 10;

impl Cluster {
    /// Writes a resource's name, labels and spec.
    ///
    /// # Errors
    ///
    /// Fails if the kind is unknown, the resource is invalid, [`kinds::put`] rejects it, this node is not a
    /// manager, or there is no leader.
    pub async fn put_resource(&self, mut resource: RawResource, mode: PutMode) -> Result<()> {
        kinds::find(&resource.kind)?.check(&resource)?;
        resource.metadata.id = ResourceId::from_random(crate::manager::writes::random()?);
        self.write(Request::PutResource { resource: Box::new(resource), mode }).await.map(drop)
    }

    /// Removes a resource, or marks it for removal if it has finalizers.
    ///
    /// # Errors
    ///
    /// Fails if [`kinds::remove`] rejects the removal, this node is not a manager, or there is no leader.
    pub async fn remove_resource(&self, key: ResourceKey) -> Result<()> {
        self.write(Request::RemoveResource(key)).await.map(drop)
    }

    /// Tells the leader this node's alerts, of which it takes the first 100. Returns the
    /// silences. The caller must apply a timeout.
    ///
    /// # Errors
    ///
    /// Fails if this node is in a cluster and cannot reach the leader.
    pub async fn report_alerts(&self, reports: &[AlertReport]) -> Result<Silences> {
        if self.is_inactive() {
            return Ok(Silences::new());
        }
        let data = serde_json::to_vec(&reports[..reports.len().min(MAX_ALERT_REPORTS)])
            .map_err(|error| Error::from_cause("encode the alerts", &error))?;
        let node = self.inside()?;
        let call = |channel| {
            let data = data.clone();
            async move { DispatcherClient::new(channel).report_alerts(Payload { data }).await }
        };
        let reply = node.agent().calls().call(call).await?;
        crate::json::from_slice(&reply.get_ref().data)
            .map_err(|error| Error::from_cause("decode the silences from the leader", &error))
    }

    /// Starts a deployment that has passed admission.
    ///
    /// # Errors
    ///
    /// Fails if [`gantry_planner::application::submit`] rejects it, this node is not a manager, or there is
    /// no leader.
    pub async fn deploy(&self, mut submission: Submission) -> Result<()> {
        for id in &mut submission.ids {
            *id = ResourceId::from_random(crate::manager::writes::random()?);
        }
        self.write(Request::Deploy(Box::new(submission))).await.map(drop)
    }

    /// Gives an application to another team.
    ///
    /// # Errors
    ///
    /// Fails if [`gantry_planner::application::transfer::plan`] rejects that, this node is not a manager, or
    /// there is no leader.
    pub async fn transfer_application(&self, application: String, team: String) -> Result<()> {
        self.write(Request::Transfer { application, team }).await.map(drop)
    }

    /// Starts a removal that has passed admission.
    ///
    /// # Errors
    ///
    /// Fails if [`removal::submit`] rejects it, this node is not a manager, or there is no leader.
    pub async fn remove_application(&self, submission: removal::Submission) -> Result<()> {
        self.write(Request::Remove(Box::new(submission))).await.map(drop)
    }

    /// Updates a resource's status and returns whether it changed.
    ///
    /// `change` receives the resource ID and status, and returns whether it modified the status. It is called
    /// again after a write conflict.
    ///
    /// # Errors
    ///
    /// Returns [`ErrorKind::NotFound`] if the resource does not exist. Also fails if there is no leader.
    pub async fn update_status<R: Resource<Status: Clone>>(
        &self,
        name: &str,
        change: impl Fn(&ResourceId, &mut R::Status) -> bool,
    ) -> Result<bool> {
        let mut attempts = 1..MAX_STATUS_ATTEMPTS;
        loop {
            let state = self.state().await?;
            let missing = || Error::not_found(format!("no such {}: {name}", R::NOUN));
            let resource = state.resources().get::<R>(name).ok_or_else(missing)?;
            let mut status = resource.status.clone();
            if !change(&resource.metadata.id, &mut status) {
                return Ok(false);
            }
            match self.write(Request::PutStatus(Box::new(resource.raw.with_status(&status)))).await {
                Err(error) if error.kind == ErrorKind::OutOfSequence && attempts.next().is_some() => {}
                written => return written.map(|_| true),
            }
        }
    }

    /// Raises the cluster's feature version to the version that this Gantry release supports. Afterward,
    /// nodes cannot be downgraded to an older release.
    ///
    /// # Errors
    ///
    /// Fails if any nodes run an older release. The error lists them.
    pub async fn raise_feature_version(&self) -> Result<()> {
        self.write(Request::RaiseFeatureVersion).await.map(drop)
    }

    /// Waits until this manager has applied a batch after `index`, and returns the state.
    ///
    /// # Errors
    ///
    /// Fails if this node is not a manager, or stops being one.
    pub async fn state_after(&self, index: u64) -> Result<Arc<State>> {
        let manager = self.manager()?;
        let (stopped, mut applied) = (manager.stopped(), manager.store.watch());
        loop {
            let state = manager.store.read();
            if state.index() > index {
                return Ok(state);
            }
            let changed = stopped.run_until_cancelled(applied.changed()).await;
            changed
                .and_then(std::result::Result::ok)
                .ok_or_else(|| Error::unavailable("this manager has stopped"))?;
        }
    }
}
