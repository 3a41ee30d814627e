//! Moves host network devices into a container's network namespace (`linux.netDevices`). If container
//! creation fails, moves the devices back to the host.

use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use gantry_linux::{
    namespace::{self, Namespaces},
    netlink::{
        self, Socket,
        address::SavedAddress,
        link::{self, Change, Link},
    },
};

use crate::{
    error::{Context, Error, Result},
    oci::{Linux, NetDevice},
    privilege::Privilege,
};

/// Brings up the loopback interface in the current network namespace, as runc and crun do.
///
/// # Errors
///
/// Fails if the netlink socket cannot be opened or the kernel rejects the request.
pub fn start_loopback() -> Result<()> {
    let words = || "bring up the loopback interface".to_owned();
    let mut socket = Socket::route().context(words)?;
    // Loopback has index 1 in every network namespace.
    socket.request(link::change(1, Change { up: Some(true), ..Change::default() })).context(words)
}

/// A network device to move into the container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlannedDevice {
    /// Interface name on the host.
    name: String,
    /// Interface name in the container. The kernel replaces `%d` with a number.
    new_name: String,
}

/// Validates `linux.netDevices` and returns the devices to move.
///
/// # Errors
///
/// Returns [`Error::Config`] if an interface name is invalid, or if devices are requested by an unprivileged
/// user.
pub fn plan(linux: &Linux) -> Result<Vec<PlannedDevice>> {
    let refuse = |problem: String| Error::Config { field: "linux.netDevices".into(), problem };
    if !linux.net_devices.is_empty() && Privilege::current() == Privilege::User {
        return Err(refuse("an unprivileged user cannot move network devices".into()));
    }
    let wanted = |(name, device): (&String, &NetDevice)| {
        let new_name = if device.name.is_empty() { name } else { &device.name };
        for name in [name, new_name] {
            if !is_name(name) {
                return Err(refuse(format!("invalid network device name {name:?}")));
            }
        }
        Ok(PlannedDevice { name: name.clone(), new_name: new_name.clone() })
    };
    linux.net_devices.iter().map(wanted).collect()
}

/// Returns whether `name` is a valid interface name: at most 15 bytes, with no `/`, `:` or whitespace, as in
/// the kernel's `dev_valid_name`.
fn is_name(name: &str) -> bool {
    let plain = |c: char| !matches!(c, '/' | ':') && !c.is_ascii_whitespace() && c != '\0';
    (1..=15).contains(&name.len()) && name != "." && name != ".." && name.chars().all(plain)
}

/// Devices that were moved into a container, with the state needed to move them back.
#[derive(Debug)]
pub struct MovedDevices {
    host: Socket,
    inside: Socket,
    own: OwnedFd,
    devices: Vec<Device>,
}

#[derive(Debug)]
struct Device {
    before: Link,
    addresses: Vec<SavedAddress>,
    index: u32,
}

impl MovedDevices {
    /// Moves devices and their permanent addresses into the `target` namespace and brings them up.
    ///
    /// # Errors
    ///
    /// Fails if the namespace cannot be entered, a device is missing, its new name is taken, or a netlink
    /// request fails. Devices already moved are returned to the host.
    pub fn all(wanted: &[PlannedDevice], target: &OwnedFd) -> Result<MovedDevices> {
        let words = || "enter the container's network namespace".to_owned();
        let own = namespace::open(std::path::Path::new("/proc/self/ns/net")).context(words)?;
        let host = Socket::route().context(words)?;
        namespace::join(target, Namespaces::NETWORK).context(words)?;
        let inside = Socket::route().context(words);
        namespace::join(&own, Namespaces::NETWORK)
            .context(|| "return to the original network namespace".to_owned())?;
        let mut moved = MovedDevices { host, inside: inside?, own, devices: Vec::new() };
        for device in wanted {
            if let Err(error) = moved.one(device, target.as_fd()) {
                moved.undo();
                return Err(error);
            }
        }
        Ok(moved)
    }

    fn one(&mut self, wanted: &PlannedDevice, target: BorrowedFd<'_>) -> Result<()> {
        let words = || format!("move network device {} to the container", wanted.name);
        let before = self.host.link(&wanted.name).context(words)?.ok_or_else(|| Error::Config {
            field: "linux.netDevices".into(),
            problem: format!("no such network device {:?}", wanted.name),
        })?;
        let links = self.inside.links().context(words)?;
        if links.iter().any(|link| link.name == wanted.new_name) {
            return Err(Error::Config {
                field: "linux.netDevices".into(),
                problem: format!("the container already has a network device {:?}", wanted.new_name),
            });
        }
        let known: Vec<u32> = links.iter().map(|link| link.index).collect();
        let addresses = self.host.save_addresses(before.index).context(words)?;
        // Bring the device down first so that the host stops using it. One request then moves and renames it.
        self.host.request(link::change(before.index, up(false))).context(words)?;
        let change = Change { netns: Some(target), name: Some(&wanted.new_name), ..Change::default() };
        let change = self.host.request(link::change(before.index, change));
        // Look the device up again: its index changes on a collision, the kernel expands `%d`, and it may
        // have moved even if the rename failed.
        let links = self.inside.links().context(words)?;
        let is_it = |name: &str| name == wanted.name || matches_name(name, &wanted.new_name);
        let Some(new) = links.iter().find(|link| !known.contains(&link.index) && is_it(&link.name)) else {
            put_back(&mut self.host, before.index, before.up, &addresses);
            return change
                .and(Err(netlink::Error::Malformed { operation: wanted.name.clone() }))
                .context(words);
        };
        self.devices.push(Device { before, addresses: addresses.clone(), index: new.index });
        change.context(words)?;
        for address in &addresses {
            self.inside.request(address.add(new.index)).context(words)?;
        }
        self.inside.request(link::change(new.index, up(true))).context(words)
    }

    /// Moves the devices back to the host. Called when container creation has failed. Errors during the move
    /// are ignored.
    pub fn undo(mut self) {
        for device in self.devices.drain(..).rev() {
            let _ = self.inside.request(link::change(device.index, up(false)));
            let back = Change {
                netns: Some(self.own.as_fd()),
                name: Some(&device.before.name),
                ..Change::default()
            };
            let _ = self.inside.request(link::change(device.index, back));
            if let Ok(Some(link)) = self.host.link(&device.before.name) {
                put_back(&mut self.host, link.index, device.before.up, &device.addresses);
            }
        }
    }
}

fn up(up: bool) -> Change<'static> {
    Change { up: Some(up), ..Change::default() }
}

/// Restores a host device's link state and addresses.
fn put_back(socket: &mut Socket, index: u32, was_up: bool, addresses: &[SavedAddress]) {
    let _ = socket.request(link::change(index, up(was_up)));
    for address in addresses {
        // Fails harmlessly if the address is still assigned.
        let _ = socket.request(address.add(index));
    }
}

fn matches_name(name: &str, wanted: &str) -> bool {
    match wanted.split_once("%d") {
        Some((before, after)) => name.starts_with(before) && name.ends_with(after),
        None => name == wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_a_device_can_have_are_taken() {
        let planned = |name: &str, new: &str| {
            let device = NetDevice { name: new.into() };
            plan(&Linux { net_devices: [(name.into(), device)].into(), ..Linux::default() })
        };
        let kept = planned("eth0", "").unwrap();
        assert_eq!((kept[0].name.as_str(), kept[0].new_name.as_str()), ("eth0", "eth0"));
        assert_eq!(planned("eth0", "net%d").unwrap()[0].new_name, "net%d");
        for bad in ["a/b", "a:b", "a b", ".", "..", "sixteen-letters-"] {
            assert!(planned("eth0", bad).is_err(), "{bad}");
            assert!(planned(bad, "x").is_err(), "{bad}");
        }
    }

    #[test]
    fn names_are_recognised_by_their_template() {
        assert!(matches_name("net7", "net%d") && matches_name("eth0", "eth0"));
        assert!(!matches_name("eth7", "net%d") && !matches_name("eth1", "eth0"));
    }
}
