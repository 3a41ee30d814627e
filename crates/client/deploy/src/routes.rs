//! Reads and replaces the hostnames of a Compose service.

use gantry_compose::Service;
use gantry_compose::labels::extension_keys;
use serde_json::Value;

const PREFIX: &str = "gantry.http.";
const HOST: &str = "gantry.http.host";

/// Returns the service's routes as `HOSTNAME[/PATH]`, from `x-gantry` and from labels.
pub fn hosts(service: &Service) -> Vec<String> {
    let settings = service.extensions.strings("x-gantry");
    let own = settings["host"].as_array().map_or(std::slice::from_ref(&settings["host"]), Vec::as_slice);
    let own = own.iter().filter(|it| !it.is_null()).map(|it| match it {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    });
    let labels = service.deploy.iter().map(|deploy| &deploy.labels).chain([&service.labels]);
    let all = own.chain(labels.filter_map(|labels| labels.get(HOST).cloned())).collect::<Vec<_>>().join(",");
    let each = all.split(|it: char| it == ',' || it.is_whitespace());
    each.filter(|host| !host.is_empty()).map(str::to_owned).collect()
}

/// Makes `hosts` the service's only routes. Without hosts, the other HTTP settings are removed too.
pub fn set_hosts(service: &mut Service, hosts: &[String]) {
    for labels in service.deploy.iter_mut().map(|deploy| &mut deploy.labels).chain([&mut service.labels]) {
        labels.retain(|label, _| {
            let is_unused = label == HOST || hosts.is_empty() && label.starts_with(PREFIX);
            !is_unused && !label.to_lowercase().starts_with("traefik.")
        });
    }
    if !hosts.is_empty() {
        return service.extensions.set("x-gantry", "host", Some(&hosts.join(",")));
    }
    for (key, _) in extension_keys().filter(|(_, label)| label.name.starts_with(PREFIX)) {
        service.extensions.set("x-gantry", key.split('.').next().unwrap_or(key), None);
    }
}
