//! Conversion of process settings and health checks.

use super::{ContainerConfig, Invalid, invalid};
use gantry_model::container::{
    Empty, HealthCheck, HealthConfig, HealthTest, Port, ProcessConfig, StopTimeout,
};
use std::collections::BTreeSet;
use std::time::Duration;

/// Minimum value of a health check duration, in nanoseconds.
const MIN_HEALTH_DURATION: i64 = 1_000_000;

/// Extracts the process settings from an API configuration.
///
/// # Errors
///
/// Fails if an exposed port or the health check is invalid.
pub fn program(config: ContainerConfig) -> Result<ProcessConfig, Invalid> {
    let ports = config.exposed_ports.keys().map(|text| text.parse::<Port>());
    Ok(ProcessConfig {
        user: config.user,
        env: config.env,
        entrypoint: config.entrypoint,
        cmd: config.cmd,
        working_dir: config.working_dir,
        shell: config.shell,
        exposed_ports: ports
            .collect::<Result<BTreeSet<_>, _>>()
            .map_err(|error| invalid(error.to_string()))?,
        volumes: config.volumes.into_keys().collect(),
        labels: config.labels,
        stop_signal: config.stop_signal,
        stop_timeout: config.stop_timeout.map(StopTimeout::from_seconds),
        health: config.healthcheck.as_ref().map(health).transpose()?,
        on_build: config.on_build,
    })
}

/// Converts process settings to their API representation.
pub(super) fn shown(program: &ProcessConfig) -> ContainerConfig {
    ContainerConfig {
        user: program.user.clone(),
        exposed_ports: program.exposed_ports.iter().map(|port| (port.to_string(), Empty {})).collect(),
        env: program.env.clone(),
        cmd: program.cmd.clone(),
        healthcheck: program.health.as_ref().map(HealthConfig::from),
        volumes: program.volumes.iter().map(|path| (path.clone(), Empty {})).collect(),
        working_dir: program.working_dir.clone(),
        entrypoint: program.entrypoint.clone(),
        on_build: program.on_build.clone(),
        labels: program.labels.clone(),
        stop_signal: program.stop_signal.clone(),
        stop_timeout: program.stop_timeout.map(|time| match time {
            StopTimeout::Never => -1,
            StopTimeout::After(time) => i64::try_from(time.as_secs()).unwrap_or(i64::MAX),
        }),
        shell: program.shell.clone(),
        ..ContainerConfig::default()
    }
}

/// Converts an API health check to its internal representation.
///
/// # Errors
///
/// Fails if the test type is unknown, the retry count is negative, or a nonzero duration is less than 1 ms.
pub fn health(config: &HealthConfig) -> Result<HealthCheck, Invalid> {
    let time = |name: &str, nanos: i64| match nanos {
        0 => Ok(None),
        ..MIN_HEALTH_DURATION => Err(invalid(format!("{name} in Healthcheck cannot be less than 1ms"))),
        _ => Ok(Some(Duration::from_nanos(nanos.unsigned_abs()))),
    };
    if config.retries < 0 {
        return Err(invalid("Retries in Healthcheck cannot be negative"));
    }
    let test = match config.test.split_first() {
        None => None,
        Some((kind, _)) if kind == "NONE" => Some(HealthTest::Off),
        Some((kind, words)) if kind == "CMD" => Some(HealthTest::Exec(words.to_vec())),
        Some((kind, words)) if kind == "CMD-SHELL" => {
            Some(words.first().map_or(HealthTest::Exec(Vec::new()), |line| HealthTest::Shell(line.clone())))
        }
        Some((other, _)) => {
            return Err(invalid(format!(
                "Unknown healthcheck type '{other}' (expected 'CMD', 'CMD-SHELL' or 'NONE')"
            )));
        }
    };
    Ok(HealthCheck {
        test,
        interval: time("Interval", config.interval)?,
        timeout: time("Timeout", config.timeout)?,
        start_period: time("StartPeriod", config.start_period)?,
        start_interval: time("StartInterval", config.start_interval)?,
        retries: u32::try_from(config.retries).ok().filter(|count| *count > 0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_is_written_as_it_was_read() {
        let text = r#"{"User":"a:b","ExposedPorts":{"80/tcp":{}},"Env":["A=1"],"Cmd":["x"],"Entrypoint":["/e"],"Volumes":{"/v":{}},
            "Healthcheck":{"Test":["CMD-SHELL","true"],"Interval":5000000,"Retries":2},"WorkingDir":"/w","Labels":{"a":"b"},
            "StopSignal":"SIGINT","StopTimeout":3,"Shell":["sh","-c"],"OnBuild":["RUN x"]}"#;
        let config: ContainerConfig = serde_json::from_str(text).unwrap();
        assert_eq!(shown(&program(config.clone()).unwrap()), config);
    }

    #[test]
    fn senseless_health_checks_are_refused() {
        let read = |text: &str| health(&serde_json::from_str(text).unwrap());
        assert_eq!(read(r#"{"Test":["NONE"]}"#).unwrap().test, Some(HealthTest::Off));
        for bad in [r#"{"Interval":5}"#, r#"{"Retries":-1}"#, r#"{"Test":["RUN","x"]}"#] {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
