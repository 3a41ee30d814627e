//! The configuration of a built image.

use crate::material::Material;
use crate::request::Request;
use gantry_dockerfile::{EvaluatedStage, HISTORY_COMMENT};
use gantry_images::BuildLease;
use gantry_images::catalog::LayerRef;
use gantry_images::oci::{History, ImageConfig, RootFs, StageReads};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use jiff::Timestamp;
use std::sync::Arc;

/// An image that was built for one platform. The image store does not know it yet.
#[derive(Debug, Clone)]
pub struct BuiltImage {
    /// The platform.
    pub platform: Platform,
    /// Its configuration.
    pub config: ImageConfig,
    /// Its layers, lowest first.
    pub layers: Vec<LayerRef>,
    /// The keys of all steps of its build, also of those that left nothing in it.
    pub steps: Vec<Digest>,
    /// The keys of those that have made its layers.
    pub(crate) own_steps: Vec<Digest>,
    /// What these have read from other stages.
    pub(crate) reads: StageReads,
    /// What it was made of besides the client's files.
    pub materials: Vec<Material>,
    /// What the client wanted.
    pub request: Arc<Request>,
    /// `SOURCE_DATE_EPOCH`, if the build has one.
    pub epoch: Option<Timestamp>,
    /// When the build began.
    pub begun: Timestamp,
    /// Keeps its layers from being removed.
    pub(crate) _hold: Arc<BuildLease>,
}

/// The configuration of a stage's image. Without layers it is what is known before the steps have run.
pub(crate) fn config(
    stage: &EvaluatedStage,
    platform: &Platform,
    history: Vec<History>,
    layers: &[LayerRef],
    created: Option<Timestamp>,
) -> ImageConfig {
    let mut config = gantry_engine::run_config(&stage.program);
    config.args_escaped = stage.has_own_cmd.then_some(true);
    let Platform { os, architecture, variant, .. } = platform.clone();
    ImageConfig {
        created: created.map(|time| time.to_string()),
        author: stage.author.clone(),
        architecture,
        variant,
        os,
        config: Some(config),
        rootfs: RootFs { diff_ids: layers.iter().map(|layer| layer.diff_id).collect(), ..RootFs::default() },
        history: Some(history),
        ..ImageConfig::default()
    }
}

/// The entry of one step in the image's history.
pub(crate) fn entry(step: &gantry_dockerfile::History, created: Timestamp) -> History {
    History {
        created: Some(created.to_string()),
        created_by: Some(step.created_by.clone()),
        comment: Some(HISTORY_COMMENT.to_owned()),
        empty_layer: step.empty_layer.then_some(true),
        ..History::default()
    }
}
