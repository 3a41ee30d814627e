//! The drivers of this node, as clients and managers are told: those that are built in, and plug-ins.

use gantry_engine::Engine;
use gantry_plugin::Kind;

/// The names of the drivers of a kind.
pub fn names(engine: &Engine, kind: Kind) -> Vec<String> {
    let built_in: &[&str] = match kind {
        Kind::Volume => &["local"],
        Kind::Network => &gantry_network::drivers::names(),
        Kind::Log => &gantry_engine::log_drivers(),
        Kind::Ipam | Kind::Authorization | Kind::Metrics => &[],
    };
    built_in.iter().map(|name| (*name).to_owned()).chain(engine.config().plugins.names(kind)).collect()
}
