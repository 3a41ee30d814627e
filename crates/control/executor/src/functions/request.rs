//! Builds the create requests for a function's host container and invocation containers. Both are derived
//! from the request for a regular container of the service. Performs no I/O.

use crate::container::{LABEL_TASK_ID, LABEL_TASK_NAME};
use gantry_engine::{ContainerView, CreateRequest};
use gantry_model::container::{
    Dns, HealthCheck, HealthTest, Log, NetworkMode, RawDockerConfig, RestartPolicy, Spec,
};
use gantry_model::function::{AWAIT_ENV, Function, IoFormat, LISTEN_ENV, PORT};
use std::collections::BTreeMap;

/// Label on an invocation container that holds its host container's ID.
pub const LABEL_HOST: &str = "gantry.function.host";

/// Builds the request for the host container, which only listens and runs no code from the image.
pub fn host(mut request: CreateRequest) -> CreateRequest {
    let spec = &mut request.spec;
    spec.program.env = vec![format!("{LISTEN_ENV}={PORT}")];
    spec.program.health = Some(HealthCheck { test: Some(HealthTest::Off), ..HealthCheck::default() });
    spec.init = Some(true);
    (spec.open_stdin, spec.stdin_once, spec.tty) = (true, false, false);
    spec.mounts.clear();
    spec.written.mounts.clear();
    request.files.clear();
    request
}

/// Builds the create request for an invocation container, which joins the host container's network namespace.
pub fn call(request: CreateRequest, host: &ContainerView, function: &Function) -> CreateRequest {
    let mut program = request.spec.program;
    program.labels.retain(|label, _| label != LABEL_TASK_ID && label != LABEL_TASK_NAME);
    program.labels.insert(LABEL_HOST.to_owned(), host.id.to_string());
    program.exposed_ports.clear();
    program.health = Some(HealthCheck { test: Some(HealthTest::Off), ..HealthCheck::default() });
    let is_cgi = function.form == IoFormat::Cgi;
    if is_cgi {
        program.env.push(format!("{AWAIT_ENV}=1"));
    }
    let spec = Spec {
        program,
        hostname: String::new(),
        tty: false,
        open_stdin: true,
        stdin_once: true,
        restart: RestartPolicy::default(),
        auto_remove: true,
        network: NetworkMode::Container(host.id.to_string()),
        mac_address: String::new(),
        published: BTreeMap::new(),
        publish_all: false,
        dns: Dns::default(),
        hosts: Vec::new(),
        links: Vec::new(),
        sysctls: BTreeMap::new(),
        // Stdout is the response, so it is not logged.
        log: Log { driver: "none".to_owned(), ..Log::default() },
        init: if is_cgi { Some(true) } else { request.spec.init },
        written: RawDockerConfig { mounts: request.spec.written.mounts, ..RawDockerConfig::default() },
        ..request.spec
    };
    CreateRequest { name: None, spec, networks: BTreeMap::new(), ..request }
}
