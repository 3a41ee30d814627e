//! Shows the progress of each node that receives an image during a deployment.

use super::report::Report;
use crate::command::image::status::{progress, risk, short_name};
use crate::context::Context;
use gantry_endpoints::images::ListDistributedImages;
use gantry_model::image_transfer::DistributedImage;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Nodes report once a second, and most deployments end before the first update.
const INTERVAL: Duration = Duration::from_millis(500);
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a copy that no node is receiving.
const COPY_START_TIMEOUT: Duration = Duration::from_secs(20);
/// How many nodes get a line of their own.
const MAX_LINES: usize = 20;

/// The image transfers of one application.
pub struct Transfers<'a> {
    application: &'a str,
    context: &'a Context,
    updated_at: Instant,
    /// The images and nodes that have a line.
    shown: BTreeSet<(String, String)>,
}

impl<'a> Transfers<'a> {
    pub fn new(application: &'a str, context: &'a Context) -> Self {
        Self { application, context, updated_at: Instant::now(), shown: BTreeSet::new() }
    }

    /// Updates the lines, unless that was done a moment ago.
    pub async fn show(&mut self, report: &mut Report) {
        if self.updated_at.elapsed() >= INTERVAL {
            self.update(report).await;
        }
    }

    /// Waits until the images that no registry has are on two nodes, and warns about those that are not.
    pub async fn await_copies(&mut self, report: &mut Report) {
        let mut progress_at = Instant::now();
        loop {
            let mut images = self.update(report).await;
            images.retain(|image| image.lacks_copies);
            if images.iter().any(|image| !image.transfers.is_empty()) {
                progress_at = Instant::now();
            }
            let is_hopeless = |it: &DistributedImage| {
                it.nodes.is_empty() || !it.error.is_empty() && it.transfers.is_empty()
            };
            if images.iter().all(is_hopeless) || progress_at.elapsed() > COPY_START_TIMEOUT {
                for (image, risk) in images.iter().filter_map(|image| Some((image, risk(image)?))) {
                    let (name, services) = (short_name(&image.image), image.services.join(", "));
                    message!(
                        "WARNING: image {name} of {services} is in no registry, and {risk}. See `gantry image status`"
                    );
                }
                return;
            }
            tokio::time::sleep(COPY_POLL_INTERVAL).await;
        }
    }

    async fn update(&mut self, report: &mut Report) -> Vec<DistributedImage> {
        // The deployment does not depend on this.
        let request = ListDistributedImages { application: Some(self.application.to_owned()) };
        let images = self.context.client.call(request).await.unwrap_or_default();
        self.updated_at = Instant::now();
        for image in &images {
            let label = |node: &str| format!("image {} on {node}", short_name(&image.image));
            for transfer in &image.transfers {
                let line = (image.image.clone(), transfer.node.clone());
                if self.shown.len() < MAX_LINES || self.shown.contains(&line) {
                    report.say(&label(&transfer.node), &progress(transfer), false);
                    self.shown.insert(line);
                }
            }
            let is_done = |node: &&String| image.transfers.iter().all(|it| it.node != **node);
            for node in image.nodes.iter().filter(is_done) {
                if self.shown.remove(&(image.image.clone(), node.clone())) {
                    report.say(&label(node), "received", true);
                }
            }
        }
        images
    }
}
