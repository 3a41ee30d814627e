//! Built images and their OCI configuration.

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

/// The result of a single-platform build, not yet registered in the image store.
#[derive(Debug, Clone)]
pub struct BuiltImage {
    /// Target platform.
    pub platform: Platform,
    /// OCI image configuration.
    pub config: ImageConfig,
    /// Layers, from bottom to top.
    pub layers: Vec<LayerRef>,
    /// Cache keys of all build steps, including those that contributed no layer to the image.
    pub steps: Vec<Digest>,
    /// Cache keys of the steps that produced `layers`.
    pub(crate) own_steps: Vec<Digest>,
    /// Inputs that `own_steps` read from other stages.
    pub(crate) reads: StageReads,
    /// External inputs of the build, such as base images, URLs and Git repositories.
    pub materials: Vec<Material>,
    /// The original build request.
    pub request: Arc<Request>,
    /// `SOURCE_DATE_EPOCH`, if the build has one.
    pub epoch: Option<Timestamp>,
    /// Start time of the build.
    pub begun: Timestamp,
    /// Protects the layers from garbage collection.
    pub(crate) _hold: Arc<BuildLease>,
}

/// Returns a stage's image configuration. If `layers` is empty, the result contains only the settings that
/// are known before any step runs.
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

/// Returns the image history entry for a step.
pub(crate) fn entry(step: &gantry_dockerfile::History, created: Timestamp) -> History {
    History {
        created: Some(created.to_string()),
        created_by: Some(step.created_by.clone()),
        comment: Some(HISTORY_COMMENT.to_owned()),
        empty_layer: step.empty_layer.then_some(true),
        ..History::default()
    }
}
