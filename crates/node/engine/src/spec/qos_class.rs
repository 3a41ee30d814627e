//! Translates a QoS class to cgroup settings. Network rates are applied by the sandbox.

use crate::error::{Result, io, parameter};
use gantry_model::container::{NetworkMode, Spec};
use gantry_model::qos_class::QosClass;
use gantry_runtime::oci;

/// The major and minor number of a volume's device, with the volume's class.
pub(crate) type ClassedDevice = ((i64, i64), QosClass);

/// Applies the QoS classes to `resources`. The container's own CPU shares and per-device limits take
/// precedence, and then the classes of its volumes.
pub(super) fn apply(
    spec: &Spec,
    volumes: &[ClassedDevice],
    has_v2: bool,
    resources: &mut oci::Resources,
) -> Result<()> {
    for (device, class) in volumes {
        throttle(class, &[*device], resources);
    }
    let Some(class) = &spec.class else { return Ok(()) };
    if class.network.has_numbers() && matches!(spec.network, NetworkMode::Host | NetworkMode::Container(_)) {
        return Err(parameter(format!(
            "cannot apply QoS class {}: the class sets network bandwidth, but the container has no network \
             of its own",
            class.name
        )));
    }
    if class.cpu_shares > 0 {
        resources.cpu.get_or_insert_default().shares.get_or_insert(class.cpu_shares);
    }
    // cgroup v1 has no memory protection: a cgroup above its soft limit is actually reclaimed first.
    if class.memory_protection > 0 && has_v2 {
        let low = resources.memory.get_or_insert_default().reservation.get_or_insert(0);
        *low = class.memory_protection.cast_signed().max(*low);
    }
    if (class.disk_rate, class.disk_iops, class.disk_latency) == (0, 0, 0) {
        return Ok(());
    }
    let disks = gantry_linux::cgroup::disks().map_err(io("list the disks in", "/sys/block"))?;
    throttle(class, &disks, resources);
    if class.disk_latency > 0 {
        if !has_v2 {
            return Err(parameter(format!(
                "cannot apply QoS class {}: disk-latency needs cgroup v2, but this node uses cgroup v1",
                class.name
            )));
        }
        let lines =
            disks.iter().map(|(major, minor)| format!("{major}:{minor} target={}", class.disk_latency));
        resources.unified.insert("io.latency".to_owned(), lines.collect::<Vec<_>>().join("\n"));
    }
    Ok(())
}

/// Adds the limits of `class` for `disks`, with a lower precedence than the existing ones.
fn throttle(class: &QosClass, disks: &[(i64, i64)], resources: &mut oci::Resources) {
    let block = resources.block_io.get_or_insert_default();
    for (limits, rate) in [
        (&mut block.throttle_read_bps_device, class.disk_rate),
        (&mut block.throttle_write_bps_device, class.disk_rate),
        (&mut block.throttle_read_iops_device, class.disk_iops),
        (&mut block.throttle_write_iops_device, class.disk_iops),
    ] {
        // A later entry for the same disk replaces an earlier one.
        limits.splice(
            ..0,
            disks.iter().filter(|_| rate > 0).map(|&(major, minor)| oci::ThrottleDevice {
                major,
                minor,
                rate,
            }),
        );
    }
}
