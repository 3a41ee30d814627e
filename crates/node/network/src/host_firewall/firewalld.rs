//! Binds Gantry's interfaces to firewalld's `trusted` zone over D-Bus (firewalld.dbus(5)).
//!
//! Only the runtime configuration is changed, so nothing remains after a reboot. firewalld forgets the
//! bindings when it reloads, and the caller then repeats them.

use gantry_linux::dbus::{Connection, DbusError, Message, Value};
use std::collections::BTreeSet;
use std::time::Duration;

/// The name of firewalld's nftables table.
pub const TABLE: &str = "firewalld";
const NAME: &str = "org.fedoraproject.FirewallD1";
const PATH: &str = "/org/fedoraproject/FirewallD1";
const ZONE: &str = "trusted";
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to firewalld.
pub struct Firewalld(Connection);

impl Firewalld {
    pub fn connect() -> Result<Self, DbusError> {
        let address = std::env::var("DBUS_SYSTEM_BUS_ADDRESS");
        let address = address.as_deref().unwrap_or("unix:path=/run/dbus/system_bus_socket");
        let mut connection = Connection::open_with_timeout(address, TIMEOUT)?;
        connection.hello()?;
        Ok(Self(connection))
    }

    fn zone_call(&mut self, method: &str, arguments: &[&str]) -> Result<Option<Value>, DbusError> {
        let call = Message::call(NAME, PATH, &format!("{NAME}.zone"), method);
        Ok(self.0.call(&call.with(arguments.iter().copied().map(Value::str).collect()))?.pop())
    }

    /// Binds the interfaces in `wanted` that have no zone, and unbinds those in `unwanted`. Returns whether
    /// any interface was bound.
    pub fn bind(
        &mut self,
        wanted: &BTreeSet<String>,
        unwanted: &BTreeSet<String>,
    ) -> Result<bool, DbusError> {
        let bound = self.zone_call("getInterfaces", &[ZONE])?;
        let bound: BTreeSet<String> = items(bound.as_ref()).iter().map(text).collect();
        for link in unwanted.intersection(&bound) {
            self.zone_call("removeInterface", &[ZONE, link])?;
        }
        let mut is_changed = false;
        for link in wanted.difference(&bound) {
            // The operator may have chosen another zone.
            if self.zone_call("getZoneOfInterface", &[link])?.is_none_or(|zone| text(&zone).is_empty()) {
                self.zone_call("addInterface", &[ZONE, link])?;
                is_changed = true;
            }
        }
        Ok(is_changed)
    }

    /// Returns the forward ports of the default zone as `PORT/PROTOCOL`, or `None` if firewalld allows all
    /// forwarded ports, as it does without `StrictForwardPorts`.
    pub fn forward_ports(&mut self) -> Result<Option<BTreeSet<String>>, DbusError> {
        let get = Message::call(NAME, &format!("{PATH}/config"), "org.freedesktop.DBus.Properties", "Get");
        let property = vec![Value::str(format!("{NAME}.config")), Value::str("StrictForwardPorts")];
        match self.0.call(&get.with(property)).map(|mut reply| reply.pop()) {
            Ok(Some(Value::Variant(value))) if value.as_str() == Some("yes") => {}
            // The setting was added in firewalld 2.3.
            Ok(_) | Err(DbusError::Remote { .. }) => return Ok(None),
            Err(error) => return Err(error),
        }
        let ports = self.zone_call("getForwardPorts", &[""])?;
        let name = |port: &Value| items(Some(port)).iter().take(2).map(text).collect::<Vec<_>>().join("/");
        Ok(Some(items(ports.as_ref()).iter().map(name).collect()))
    }
}

fn items(value: Option<&Value>) -> &[Value] {
    match value {
        Some(Value::Array(_, items)) => items,
        _ => &[],
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
