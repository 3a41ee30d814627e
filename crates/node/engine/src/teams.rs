//! Keeps a container from using the images, volumes, networks and containers of another team.
//!
//! Admission checks what it can see. The node has the last word, because only it knows which object has a
//! name at the moment of use.

use crate::error::{Cause, Conflict, Result};
use gantry_model::digest::ImageId;
use gantry_model::team::{TEAM_LABEL, team_of};
use std::collections::BTreeMap;
use std::sync::OnceLock;

type Labels = BTreeMap<String, String>;

/// What the cluster says about teams.
pub trait TeamPolicy: Send + Sync {
    /// Returns whether `team` may use an object of another team, which has this kind, name and labels.
    fn is_shared(&self, team: &str, kind: &'static str, name: &str, labels: &Labels) -> bool;

    /// Returns the labels of an image, with the team that has it now.
    fn image_labels(&self, id: &ImageId, labels: Labels) -> Labels;

    /// Returns how many bytes of secrets and configs the containers of `team` may have on this node, if that
    /// is limited.
    fn file_limit(&self, team: &str) -> Option<u64>;

    /// Checks that `team` may have as many volumes on this node as `wanted` returns.
    ///
    /// # Errors
    ///
    /// Fails if that is more than its limit.
    fn check_volumes(&self, team: &str, wanted: &dyn Fn() -> u64) -> std::result::Result<(), Cause>;

    /// Returns whether there is a team other than the default one.
    fn has_teams(&self) -> bool;
}

/// The policy of a node, once the daemon has set it.
#[derive(Default)]
pub struct Teams(pub OnceLock<Box<dyn TeamPolicy>>);

impl Teams {
    /// Fails unless an object with the labels `own` may use an image. One that was pulled or loaded has no
    /// team.
    pub fn check_image(&self, own: &Labels, name: &str, id: &ImageId, labels: &Labels) -> Result<()> {
        let current = self.0.get().map(|teams| teams.image_labels(id, labels.clone()));
        let labels = current.as_ref().unwrap_or(labels);
        if labels.contains_key(TEAM_LABEL) { self.check(own, "image", name, labels) } else { Ok(()) }
    }

    /// Fails unless an object with the labels `own` may use the one with the labels `other`.
    pub fn check(&self, own: &Labels, kind: &'static str, name: &str, other: &Labels) -> Result<()> {
        let team = team_of(own);
        let is_shared = || self.0.get().is_some_and(|teams| teams.is_shared(team, kind, name, other));
        if team == team_of(other) || is_shared() {
            return Ok(());
        }
        Err(Conflict::OtherTeam { kind, name: name.to_owned(), team: team.to_owned() }.into())
    }
}
