//! Generic resources: those that this node advertises, and the devices and variables for a task's allocation.
//! Performs no I/O.

use gantry_engine::DeviceView;
use gantry_model::container::DeviceRequest;
use gantry_model::service::GenericResource;
use std::collections::BTreeMap;

/// Finds the one device that a named resource refers to. Matches the fully qualified name, the ID after `=`,
/// or the ID's leading groups, as is customary for NVIDIA GPUs.
fn device<'d>(resource: &GenericResource, devices: &'d [DeviceView]) -> Option<&'d DeviceView> {
    let asked = resource.name()?;
    let fits = |name: &String| {
        let rest = name.split_once('=').and_then(|(_, id)| id.strip_prefix(asked));
        name == asked || rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
    };
    let mut fitting = devices.iter().filter(|device| device.names.iter().any(fits));
    fitting.next().filter(|_| fitting.next().is_none())
}

/// Returns whether `name` is a fully qualified device name or an NVIDIA ID, even if no such device is
/// currently known.
fn is_of_device(name: &str) -> bool {
    DeviceRequest::is_name(name) || name.starts_with("GPU-") || name.starts_with("MIG-")
}

/// Returns the device's kind, such as `vendor.com/class`.
fn kind(device: &DeviceView) -> &str {
    device.names[0].split('=').next().unwrap_or_default()
}

/// Returns the resources to advertise: the configured ones, plus discovered devices under their class name.
///
/// Configuring a class or one of its devices disables discovery for that class, so no device is advertised
/// twice.
pub fn offers(configured: &[GenericResource], devices: &[DeviceView]) -> Vec<GenericResource> {
    let is_usable = |one: &&GenericResource| match device(one, devices) {
        Some(device) => device.is_free,
        None => !one.name().is_some_and(is_of_device),
    };
    let own = devices.iter().filter(|view| view.is_free).filter_map(|view| {
        let (_, class) = kind(view).split_once('/')?;
        let speaks = |one: &GenericResource| {
            one.kind() == class || device(one, devices).is_some_and(|named| kind(named) == kind(view))
        };
        (!configured.iter().any(speaks)).then(|| GenericResource::named(class, &view.names[0]))
    });
    configured.iter().filter(is_usable).cloned().chain(own).collect()
}

/// Returns the fully qualified names of the devices in `share`. Missing devices are kept so that the
/// container fails to start.
pub fn devices(share: &[GenericResource], devices: &[DeviceView]) -> Vec<String> {
    let name = |one: &GenericResource| match one.name() {
        Some(whole) if DeviceRequest::is_name(whole) => Some(whole.to_owned()),
        short => device(one, devices)
            .map(|device| device.names[0].as_str())
            .or(short.filter(|name| is_of_device(name)))
            .map(str::to_owned),
    };
    share.iter().filter_map(name).collect()
}

/// Returns Docker's `DOCKER_RESOURCE_*` variables for `share`. Devices use the vendor's own ID, which scripts
/// pass to `CUDA_VISIBLE_DEVICES`.
pub fn environment(share: &[GenericResource]) -> Vec<String> {
    let mut kinds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for one in share.iter().filter(|one| !gantry_model::qos_class::is_link(one.kind())) {
        let value = one.value();
        let own =
            value.split_once('=').filter(|_| DeviceRequest::is_name(&value)).map_or(&*value, |(_, own)| own);
        kinds.entry(one.kind().to_uppercase()).or_default().push(own.to_owned());
    }
    kinds.iter().map(|(kind, values)| format!("DOCKER_RESOURCE_{kind}={}", values.join(","))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resources(texts: &[&str]) -> Vec<GenericResource> {
        texts.iter().map(|text| GenericResource::parse(text).unwrap()).collect()
    }

    #[test]
    fn no_device_is_offered_twice_and_none_that_cannot_be_had() {
        let view = |names: &[&str], is_free| DeviceView {
            names: names.iter().map(|&n| n.into()).collect(),
            is_free,
        };
        let host =
            [view(&["n.com/gpu=GPU-1a-2b", "n.com/gpu=0"], true), view(&["n.com/gpu=GPU-3c-4d"], false)];
        let offered = |texts: &[&str]| offers(&resources(texts), &host);
        assert_eq!(offered(&["seat=2"]), resources(&["seat=2", "gpu=n.com/gpu=GPU-1a-2b"]));
        assert_eq!(offered(&["N=GPU-1a", "N=GPU-3c", "N=n.com/gpu=7", "N=GPU-99"]), resources(&["N=GPU-1a"]));
        assert_eq!(offered(&["gpu=4"]), resources(&["gpu=4"]));
        let share = resources(&["N=GPU-1a", "N=GPU", "seat=2"]);
        assert_eq!(devices(&share, &host), ["n.com/gpu=GPU-1a-2b"]);
        assert_eq!(devices(&share, &[]), ["GPU-1a"], "the start fails");
        assert_eq!(environment(&share), ["DOCKER_RESOURCE_N=GPU-1a,GPU", "DOCKER_RESOURCE_SEAT=2"]);
    }
}
