//! Logging setup for the daemon and its helper processes.

use crate::settings::LogFormat;
use gantry_telemetry::LogLayer;

/// Initializes logging to stderr at `level`: `error`, `warn`, `info`, `debug` or `trace`.
pub fn init(level: &str, format: LogFormat) {
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::layer::SubscriberExt;
    use tracing_subscriber::util::SubscriberInitExt;
    // Dependencies are noisy at debug level, so they must be enabled through GANTRY_LOG. openraft is silenced
    // because it warns on every missed heartbeat, whereas the cluster reports an unreachable manager once.
    let filter = format!("warn,openraft=off,gantry={level}");
    let filter = EnvFilter::try_from_env("GANTRY_LOG").unwrap_or_else(|_| EnvFilter::new(filter));
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // Tests may initialize logging more than once per process.
    let _ = match format {
        LogFormat::Json => builder.json().finish().with(LogLayer).try_init(),
        LogFormat::Text => builder.with_ansi(false).finish().with(LogLayer).try_init(),
    };
}
