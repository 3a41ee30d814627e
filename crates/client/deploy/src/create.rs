//! `gantry compose create`: creates an application's resources and services. No containers run until
//! `gantry compose start`.

use crate::context::Context;
use gantry_compose::application::LABEL_SCALE;
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_resources::application::take_containers;
use std::collections::BTreeMap;

/// Changes the service specs so that creating the services starts no containers. Each service is marked as
/// stopped, and its replica count is saved in a label. A job would run as soon as it is created, so jobs are
/// removed from `services` with a warning.
pub fn without_containers(services: &mut BTreeMap<String, ServiceSpec>, context: &Context) {
    services.retain(|key, spec| {
        if spec.mode.is_job() {
            context.notice(format!(
                "skipping service {key} because the service is a job, and a job would run as soon as it is \
                 created. To create and run the job, use `gantry up`"
            ));
            return false;
        }
        if let ServiceMode::Replicated { replicas } = spec.mode {
            spec.labels.insert(LABEL_SCALE.to_owned(), replicas.to_string());
        }
        take_containers(spec);
        true
    });
}
