//! `gantry compose create`: creates an application's resources and services. No containers run until
//! `gantry compose start`.

use super::stop::take_containers;
use gantry_compose::application::LABEL_SCALE;
use gantry_model::service::{ServiceMode, ServiceSpec};
use std::collections::BTreeMap;

/// Marks the service specs as stopped, saving each replica count in a label. Jobs are dropped.
pub fn without_containers(services: &mut BTreeMap<String, ServiceSpec>) {
    services.retain(|key, spec| {
        if spec.mode.is_job() {
            eprintln!(
                "skipping service {key}: jobs run as soon as they are created; use `gantry up` to create it"
            );
            return false;
        }
        if let ServiceMode::Replicated { replicas } = spec.mode {
            spec.labels.insert(LABEL_SCALE.to_owned(), replicas.to_string());
        }
        take_containers(spec);
        true
    });
}
