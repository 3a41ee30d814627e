//! Generic resources, such as GPUs. Determines which resources this node advertises, and converts a task's
//! allocated resources to devices and environment variables. Performs no I/O.

use gantry_engine::DeviceView;
use gantry_model::container::DeviceRequest;
use gantry_model::service::GenericResource;
use std::collections::BTreeMap;

/// Finds the device that a named resource refers to. If no device or several devices match, returns `None`.
///
/// The resource name can have these forms:
///
/// - A fully qualified device name (`vendor.com/class=ID`).
/// - A device ID.
/// - The part of a device ID before a `-`. This short form is customary for NVIDIA GPUs.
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

/// Returns the generic resources that this node advertises. The result combines the configured resources with
/// the discovered devices. A discovered device is advertised under the name of its device class.
///
/// If the configuration names a class or any device in that class, discovery is skipped for the class. This
/// rule prevents a device from being advertised twice.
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

/// Returns the fully qualified names of the devices allocated to a task. `share` lists the task's allocated
/// resources. A device is included even if it is missing from this node. The container then fails to start
/// instead of running without the device.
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

/// Returns Docker's `DOCKER_RESOURCE_*` environment variables for the allocated resources in `share`. A
/// device is listed by its vendor-assigned ID, because scripts copy the value into `CUDA_VISIBLE_DEVICES`.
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
