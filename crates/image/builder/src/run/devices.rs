//! Resolves `RUN --device` against Container Device Interface (CDI) names.

use crate::error::{Cause, Result};
use gantry_dockerfile::Device;
use gantry_model::container::DeviceRequest;

/// Resolves and authorizes the devices that a command requests.
///
/// `there` lists the node's fully qualified device names. `allowed` holds the suffix of each
/// `--allow device`: empty for all devices, `=NAME`, or `=NAME,alias=ALIAS`.
pub(super) fn requests(
    wanted: &[Device],
    allowed: &[String],
    there: &[String],
) -> Result<Vec<DeviceRequest>> {
    let allowed: Vec<(&str, Option<&str>)> = allowed
        .iter()
        .map(|text| text.strip_prefix('=').unwrap_or(text))
        .map(|text| text.split_once(",alias=").map_or((text, None), |(name, alias)| (name, Some(alias))))
        .collect();
    let mut requests = Vec::new();
    for device in wanted {
        let meant = allowed.iter().find(|(_, alias)| *alias == Some(&device.name));
        let name = meant.map_or(device.name.as_str(), |(name, _)| name);
        let found = matching(name, there);
        if found.is_empty() && device.required {
            return Err(
                Cause::Unsupported(format!("required device {name} is not available on this node")).into()
            );
        }
        for whole in found {
            let covers = |name: &str| name.is_empty() || matching(name, there).contains(&whole);
            if !allowed.iter().any(|(name, _)| covers(name)) {
                let text = format!("device {whole} is not allowed; allow it with --allow device={name}");
                return Err(Cause::Client(text).into());
            }
            requests.push(DeviceRequest::named(whole));
        }
    }
    Ok(requests)
}

/// Returns the devices that match `name`. `KIND=NAME` selects one device, `KIND=*` selects all devices of
/// that kind, and `KIND` alone selects the first device of that kind.
fn matching<'a>(name: &str, there: &'a [String]) -> Vec<&'a String> {
    let (kind, which) = name.split_once('=').unwrap_or((name, ""));
    let of_kind = there.iter().filter(|whole| whole.split_once('=').is_some_and(|(its, _)| its == kind));
    match which {
        "" => of_kind.take(1).collect(),
        "*" => of_kind.collect(),
        _ => of_kind.filter(|whole| *whole == name).collect(),
    }
}
