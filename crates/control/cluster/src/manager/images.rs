//! The leader's image tracker ([`gantry_planner::image_distribution`]). A node can also ask any manager which
//! of its images the cluster still needs.

use super::Manager;
use crate::error::Error;
use crate::proto::images_server::Images;
use crate::proto::{Payload, SessionMessage};
use crate::rpc::status::{self, status};
use gantry_model::id::{NodeId, ServiceId};
use gantry_model::image_transfer::DistributedImage;
use gantry_planner::image_distribution::{Call, Prefetched, Tracker};
use gantry_planner::{State, usage};
use jiff::Timestamp;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use tokio::sync::watch;
use tonic::{Request, Response, Status};

/// The tracker of the current term.
#[derive(Default)]
pub struct ImageTracker {
    /// With the time of its first use.
    tracker: Mutex<Option<(Tracker, Timestamp)>>,
    prefetched: watch::Sender<Prefetched>,
}

impl ImageTracker {
    /// Subscribes to the prefetches that have ended.
    pub fn prefetched(&self) -> watch::Receiver<Prefetched> {
        self.prefetched.subscribe()
    }

    /// Forgets everything, at the end of a term.
    pub fn clear(&self) {
        *self.tracker.lock() = None;
        self.prefetched.send_replace(Prefetched::new());
    }
}

impl Manager {
    /// Calls `act` with the tracker, the state, the time of the tracker's first use and the current time.
    fn track<T>(&self, act: impl FnOnce(&mut Tracker, &State, Timestamp, Timestamp) -> T) -> T {
        let (mut guard, now) = (self.images.tracker.lock(), self.store.now());
        let (tracker, since) = guard.get_or_insert_with(|| (Tracker::default(), now));
        let result = act(tracker, &self.store.read(), *since, now);
        let prefetched = tracker.prefetched(now);
        self.images.prefetched.send_if_modified(|known| std::mem::replace(known, prefetched) != *known);
        result
    }

    /// Tells nodes to ask for their requests. A node without a session does so when it opens one.
    fn announce_requests(&self, nodes: &BTreeSet<NodeId>) {
        for sender in nodes.iter().filter_map(|node| self.sessions.sender(node)) {
            let (message, stopped) =
                (SessionMessage { has_image_request: true, ..Default::default() }, self.stopped());
            self.spawn(
                async move { drop(stopped.run_until_cancelled(sender.send(Box::new(message))).await) },
            );
        }
    }

    /// Starts to prefetch the images of a service's update.
    pub(crate) fn prefetch_images(&self, service: &ServiceId) {
        self.announce_requests(&self.track(|tracker, state, _, now| tracker.prefetch(state, service, now)));
    }

    /// Expires the tracker's entries and starts the copies that are due.
    pub(crate) fn advance_image_tracker(&self) {
        self.announce_requests(&self.track(Tracker::advance));
    }

    /// Describes the images of services. Meaningful only on the leader.
    pub(crate) fn image_status(&self, application: Option<&str>) -> Vec<DistributedImage> {
        self.track(|tracker, state, _, _| tracker.status(state, application))
    }
}

/// Implementation of the `Images` gRPC service.
pub struct ImagesService(pub Manager);

#[tonic::async_trait]
impl Images for ImagesService {
    async fn track(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let (manager, caller, what) = (&self.0, status::subject(&request)?.node_id, "the tracker's reply");
        manager.admit(&caller)?;
        let call = status::parse(&request.get_ref().data, "the request to the image tracker")?;
        if matches!(call, Call::Grant { .. } | Call::Status { .. }) {
            status::manager(&request)?;
        }
        let data = match call {
            Call::Report(report) => manager.track(|tracker, _, _, now| {
                tracker.report(&caller, report, now);
                status::json(&tracker.requests(&caller), what)
            }),
            Call::Locate { image, excluded } => status::json(
                &manager
                    .track(|tracker, state, _, now| tracker.locate(state, &caller, &image, &excluded, now)),
                what,
            ),
            Call::Authorize { node, image } => status::json(
                &manager.track(|tracker, state, _, _| tracker.may_fetch(state, &node, &image)),
                what,
            ),
            Call::Grant { node, spec } => {
                status::json(&manager.track(|tracker, _, _, now| tracker.grant(node, &spec, now)), what)
            }
            Call::Status { application } => {
                // `gantry up` waits for its copies, so they should not wait for the controller's next round.
                application.iter().for_each(|_| manager.advance_image_tracker());
                status::json(&manager.image_status(application.as_deref()), what)
            }
        }?;
        Ok(Response::new(Payload { data }))
    }

    async fn needed(&self, request: Request<Payload>) -> Result<Response<Payload>, Status> {
        let node = status::subject(&request)?.node_id;
        self.0.check_not_revoked(&node).map_err(status)?;
        let failed = |error: serde_json::Error| status(Error::from_cause("handle the usage query", &error));
        let names = crate::json::from_slice(&request.get_ref().data).map_err(failed)?;
        let state = self.0.current_state().await.map_err(status)?;
        let data = serde_json::to_vec(&usage::all(&state, &node, &names)).map_err(failed)?;
        Ok(Response::new(Payload { data }))
    }
}
