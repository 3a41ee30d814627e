//! Describes where the images of services are.

use super::{Tracker, is_ready, names};
use crate::state::State;
use crate::usage;
use gantry_model::image_transfer::{DistributedImage, TransferStatus, is_id, key};
use gantry_resources::application::LABEL_STACK;
use std::collections::{BTreeMap, BTreeSet};

impl Tracker {
    /// Returns the images that services and rollbacks need, or only those that an application runs now. An
    /// image that is named by a tag alone is listed only while a node receives it.
    pub fn status(&self, state: &State, application: Option<&str>) -> Vec<DistributedImage> {
        let mut users = BTreeMap::<String, BTreeSet<&str>>::new();
        for (spec, is_current) in usage::specs(state) {
            let is_own = |name| is_current && spec.labels.get(LABEL_STACK).is_some_and(|own| own == name);
            let container =
                spec.task_template.container_spec.as_ref().filter(|_| application.is_none_or(is_own));
            let Some(container) = container else { continue };
            let arriving =
                self.receivers.keys().filter(|image| is_current && names(container, image)).cloned();
            for image in container.images().filter_map(key).chain(arriving) {
                users.entry(image).or_default().insert(&spec.name);
            }
        }
        let wanted = self.wanted_copies(state);
        let describe = |(image, services): (String, BTreeSet<&str>)| {
            let receivers = self.receivers.get(&image).into_iter().flatten();
            let transfers = receivers.map(|(node, it)| TransferStatus {
                node: state.hostname(node).to_owned(),
                source: it.transfer.source.as_ref().map_or("", |id| state.hostname(id)).to_owned(),
                received: it.transfer.received,
                total: it.transfer.total,
            });
            let mut nodes: Vec<String> = self
                .holders(&image)
                .filter(|id| is_ready(state, id))
                .map(|id| state.hostname(id).to_owned())
                .collect();
            nodes.sort();
            let lacks_copies =
                is_id(&image) && self.lasting_holders(state, &image).take(wanted).count() < wanted;
            DistributedImage {
                services: services.into_iter().map(str::to_owned).collect(),
                nodes,
                lacks_copies,
                error: self.copies.error(&image).filter(|_| lacks_copies).unwrap_or_default().to_owned(),
                transfers: transfers.collect(),
                image,
            }
        };
        users.into_iter().map(describe).collect()
    }
}
