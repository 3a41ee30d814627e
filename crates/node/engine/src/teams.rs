//! Keeps a container from using the images, volumes, networks and containers of another team.
//!
//! Admission checks what it can see. The node has the last word, because only it knows which object has a name at
//! the moment of use.

use crate::context::Context;
use crate::error::{Conflict, Result};
use gantry_model::team::{TEAM_LABEL, team_of};
use std::collections::BTreeMap;
use std::sync::Arc;

type Labels = BTreeMap<String, String>;

/// Says whether a team may use an object of another team. The arguments are the team, and the object's kind, name
/// and labels.
pub type Sharing = Arc<dyn Fn(&str, &'static str, &str, &Labels) -> bool + Send + Sync>;

impl Context {
    /// Fails unless an object with the labels `own` may use the one with the labels `other`.
    pub fn check_team(&self, own: &Labels, kind: &'static str, name: &str, other: &Labels) -> Result<()> {
        let team = team_of(own);
        let is_shared = || self.sharing.get().is_some_and(|is_shared| is_shared(team, kind, name, other));
        if team == team_of(other) || kind == "image" && !other.contains_key(TEAM_LABEL) || is_shared() {
            return Ok(());
        }
        Err(Conflict::OtherTeam { kind, name: name.to_owned(), team: team.to_owned() }.into())
    }
}
