//! The log of the daemon and of its helper processes.

use crate::settings::LogFormat;
use gantry_telemetry::LogLayer;

/// Turns on logging at `error`, `warn`, `info`, `debug` or `trace`.
pub fn init(level: &str, format: LogFormat) {
    use tracing_subscriber::EnvFilter;
    use tracing_subscriber::layer::SubscriberExt;
    use tracing_subscriber::util::SubscriberInitExt;
    // The libraries log a lot at debug level; GANTRY_LOG can select them by name. openraft warns at every
    // heartbeat that an absent manager misses, while the cluster itself says it only once.
    let filter = format!("warn,openraft=off,gantry={level}");
    let filter = EnvFilter::try_from_env("GANTRY_LOG").unwrap_or_else(|_| EnvFilter::new(filter));
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // In tests, one process may do this twice. That is not an error.
    let _ = match format {
        LogFormat::Json => builder.json().finish().with(LogLayer).try_init(),
        LogFormat::Text => builder.with_ansi(false).finish().with(LogLayer).try_init(),
    };
}
