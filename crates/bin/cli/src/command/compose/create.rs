//! `gantry compose create`: makes everything that an application needs, but runs no container. `gantry compose start` does.

use super::stop::take_containers;
use gantry_compose::application::LABEL_SCALE;
use gantry_model::service::{ServiceMode, ServiceSpec};
use std::collections::BTreeMap;

/// Takes the containers away from services. A label keeps their number.
pub fn without_containers(services: &mut BTreeMap<String, ServiceSpec>) {
    services.retain(|key, spec| {
        if spec.mode.is_job() {
            eprintln!("service {key} runs as soon as it is made, so only `gantry up` makes it");
            return false;
        }
        if let ServiceMode::Replicated { replicas } = spec.mode {
            spec.labels.insert(LABEL_SCALE.to_owned(), replicas.to_string());
        }
        take_containers(spec);
        true
    });
}
