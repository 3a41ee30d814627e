//! Shows the progress of each node that receives an image during a deployment.

use super::report::Report;
use crate::context::Context;
use crate::units;
use gantry_endpoints::images::ListDistributedImages;
use gantry_model::image_transfer::{DistributedImage, TransferStatus};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::{Duration, Instant};

/// Nodes report once a second, and most deployments end before the first update.
const INTERVAL: Duration = Duration::from_millis(500);
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long to wait for a copy that no node is receiving.
const COPY_START_TIMEOUT: Duration = Duration::from_secs(20);
/// How many nodes get a line of their own.
const MAX_LINES: usize = 20;

/// The image transfers of one application.
pub(crate) struct Transfers<'a> {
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

    /// Keeps updating the lines. This method is cancel safe.
    pub async fn show(&mut self, report: &mut Report) -> Infallible {
        loop {
            tokio::time::sleep_until((self.updated_at + INTERVAL).into()).await;
            // An update that is canceled counts too, or a busy deployment would cause a flood of requests.
            self.updated_at = Instant::now();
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
                    self.context.warn(format!(
                        "image {name} of {services} is in no registry, and {risk}. See `gantry image status`"
                    ));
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

/// Shortens the digest in an image's key.
pub fn short_name(image: &str) -> String {
    match image.split_once('@') {
        Some((name, digest)) => format!("{name}@{}", units::short_id(digest)),
        None => units::short_id(image),
    }
}

/// Describes a transfer, as in `receiving from node2 (40% of 80MB)`.
pub fn progress(transfer: &TransferStatus) -> String {
    let source = if transfer.source.is_empty() { "the registry" } else { &transfer.source };
    match transfer.received.saturating_mul(100).checked_div(transfer.total) {
        Some(percent) => {
            // Each change is a line of its own in a log.
            let percent = percent / 10 * 10;
            format!("receiving from {source} ({percent}% of {})", units::size(transfer.total.cast_signed()))
        }
        None => format!("receiving from {source}"),
    }
}

/// Says why an image would not survive the loss of a node, if that is so.
pub fn risk(image: &DistributedImage) -> Option<String> {
    image.lacks_copies.then(|| match image.error.as_str() {
        _ if image.nodes.is_empty() => "no available node has it".to_owned(),
        "" => "needs another copy".to_owned(),
        error => format!("needs another copy: {error}"),
    })
}
