//! Converts between image configurations and container process configurations.
//!
//! Many different tools build images, so an image can contain invalid settings that go unnoticed until run
//! time. Like Docker, the engine drops an invalid image setting instead of failing, because the user cannot
//! fix the setting and the application may not need it. Settings that the user supplies are validated
//! elsewhere.

use gantry_images::oci::RunConfig;
use gantry_model::container::{
    Empty, HealthCheck, HealthConfig, HealthTest, Port, ProcessConfig, StopTimeout, clean_path,
};
use gantry_model::overlay::Transport;
use std::path::Path;
use std::time::Duration;

/// Minimum health check duration in nanoseconds. A smaller value indicates that the image mistakenly
/// specified seconds instead of nanoseconds.
const MIN_HEALTH_DURATION: i64 = 1_000_000;

/// Converts an image configuration to a process configuration, dropping invalid settings.
pub fn program(image: Option<&RunConfig>) -> ProcessConfig {
    let Some(image) = image else { return ProcessConfig::default() };
    let path = |path: &str| clean_path(path).to_string_lossy().into_owned();
    let ports = image.exposed_ports.iter().flatten().filter_map(|(port, _)| exposed_ports(port));
    let variables = image.env.iter().flatten();
    let volumes = image.volumes.iter().flatten().map(|(volume, _)| clean_path(volume));
    ProcessConfig {
        user: image.user.clone(),
        env: variables
            .filter(|entry| entry.find('=').is_some_and(|at| at > 0) && !entry.contains('\0'))
            .cloned()
            .collect(),
        entrypoint: image.entrypoint.clone(),
        cmd: image.cmd.clone(),
        working_dir: if image.working_dir.is_empty() { String::new() } else { path(&image.working_dir) },
        shell: image.shell.clone(),
        exposed_ports: ports.flatten().collect(),
        volumes: volumes
            .filter(|path| path != Path::new("/"))
            .map(|path| path.to_string_lossy().into_owned())
            .collect(),
        labels: image.labels.clone().unwrap_or_default(),
        stop_signal: image.stop_signal.clone().filter(|signal| crate::signal::parse(signal).is_ok()),
        stop_timeout: image.stop_timeout.map(StopTimeout::from_seconds),
        health: image.healthcheck.as_ref().and_then(health),
        on_build: None,
    }
}

/// Parses an `ExposedPorts` key: `80`, `80/udp` or `8000-8010`. The host port in `8080:80` is ignored.
fn exposed_ports(text: &str) -> Option<impl Iterator<Item = Port> + use<>> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, ""));
    let protocol = Transport::parse(protocol)?;
    let ports = ports.rsplit(':').next()?;
    let (first, last) = ports.split_once('-').unwrap_or((ports, ports));
    let numbers = first.parse::<u16>().ok()?..=last.parse().ok()?;
    Some(numbers.filter(|number| *number > 0).map(move |number| Port { number, protocol }))
}

fn health(check: &HealthConfig) -> Option<HealthCheck> {
    let test = match check.test.split_first() {
        None => None,
        Some((kind, _)) if kind == "NONE" => Some(HealthTest::Off),
        Some((kind, words)) if kind == "CMD" => Some(HealthTest::Exec(words.to_vec())),
        Some((kind, [line, ..])) if kind == "CMD-SHELL" => Some(HealthTest::Shell(line.clone())),
        Some(_) => return None,
    };
    let time =
        |nanos: i64| (nanos >= MIN_HEALTH_DURATION).then(|| Duration::from_nanos(nanos.unsigned_abs()));
    Some(HealthCheck {
        test,
        interval: time(check.interval),
        timeout: time(check.timeout),
        start_period: time(check.start_period),
        start_interval: time(check.start_interval),
        retries: u32::try_from(check.retries).ok().filter(|count| *count > 0),
    })
}

/// Converts a container's process configuration to an image configuration.
pub fn run_config(program: &ProcessConfig) -> RunConfig {
    fn some<T>(list: T, is_empty: impl FnOnce(&T) -> bool) -> Option<T> {
        (!is_empty(&list)).then_some(list)
    }
    let ports = program.exposed_ports.iter().map(|port| (port.to_string(), Empty {})).collect();
    let volumes = program.volumes.iter().map(|path| (path.clone(), Empty {})).collect();
    RunConfig {
        user: program.user.clone(),
        exposed_ports: some(ports, std::collections::BTreeMap::is_empty),
        env: some(program.env.clone(), Vec::is_empty),
        entrypoint: program.entrypoint.clone(),
        cmd: program.cmd.clone(),
        volumes: some(volumes, std::collections::BTreeMap::is_empty),
        working_dir: program.working_dir.clone(),
        labels: some(program.labels.clone(), std::collections::BTreeMap::is_empty),
        stop_signal: program.stop_signal.clone(),
        stop_timeout: program.stop_timeout.map(|time| match time {
            StopTimeout::Never => -1,
            StopTimeout::After(time) => i64::try_from(time.as_secs()).unwrap_or(i64::MAX),
        }),
        shell: program.shell.clone(),
        healthcheck: program.health.as_ref().map(HealthConfig::from),
        on_build: program.on_build.clone(),
        args_escaped: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn odd_members_of_an_image_keep_no_container_from_starting() {
        let text = r#"{"Env":["A=1","N",null,"=x"],"Volumes":{"data":null,"/srv/":{},"/":{}},"WorkingDir":"app/./x",
            "ExposedPorts":{"80":{},"8000-8001/TCP":null,"$PORT/tcp":{}},"StopSignal":"SIGFOO","Cmd":["x"],
            "Healthcheck":{"Test":["CMD","true"],"Interval":30,"Retries":-1}}"#;
        let image: RunConfig = gantry_images::oci::read(text.as_bytes()).unwrap();
        let program = program(Some(&image));
        assert_eq!(program.env, ["A=1"]);
        assert_eq!(program.volumes.iter().collect::<Vec<_>>(), ["/data", "/srv"]);
        let ports: Vec<String> = program.exposed_ports.iter().map(ToString::to_string).collect();
        assert_eq!(ports, ["80/tcp", "8000/tcp", "8001/tcp"]);
        assert_eq!((program.working_dir.as_str(), program.stop_signal.as_deref()), ("/app/x", None));
        assert_eq!(program.health.as_ref().unwrap().interval, None);
        crate::containers::merge::merge(ProcessConfig::default(), &program).unwrap();
    }

    #[test]
    fn an_image_of_a_container_says_what_the_container_runs() {
        let text = r#"{"User":"u","Env":["A=1"],"Cmd":["x"],"ExposedPorts":{"80/tcp":{}},"StopTimeout":3,
            "Healthcheck":{"Test":["CMD-SHELL","true"],"Interval":5000000,"Retries":2}}"#;
        let image: RunConfig = gantry_images::oci::read(text.as_bytes()).unwrap();
        assert_eq!(run_config(&program(Some(&image))), image);
    }
}
