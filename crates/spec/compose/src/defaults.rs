//! Default values, and validation rules that the schema cannot express.

use crate::error::{Cause, Fault, Within};
use crate::position::Step;
use crate::tree::{Node, Value};

/// Fills in the default values of long-syntax entries.
pub fn defaults(model: &mut Node) {
    for (_, service) in model.get_mut("services").into_iter().flat_map(Node::children_mut) {
        if let Some(build) = service.get_mut("build") {
            build.fill("context", Value::text("."));
        }
        for (_, secret) in service.get_mut("secrets").into_iter().flat_map(Node::children_mut) {
            let source = secret.get("source").and_then(Node::text).unwrap_or_default();
            let target = format!("/run/secrets/{source}");
            secret.fill("target", Value::text(target));
        }
        for (_, port) in service.get_mut("ports").into_iter().flat_map(Node::children_mut) {
            port.fill("protocol", Value::text("tcp"));
            port.fill("mode", Value::text("ingress"));
        }
        for (_, request) in device_requests(service) {
            if request.get("count").or_else(|| request.get("device_ids")).is_none() {
                request.fill("count", Value::text("all"));
            }
        }
    }
}

/// Returns all device requests of a service with their key paths.
fn device_requests(service: &mut Node) -> Vec<(Vec<Step>, &mut Node)> {
    let mut found = Vec::new();
    for (key, value) in service.map_mut().into_iter().flatten() {
        let (path, list): (&[&str], _) = match key.as_ref() {
            "gpus" => (&["gpus"], Some(value)),
            "deploy" => {
                let resources = value.get_mut("resources");
                let reservations = resources.and_then(|resources| resources.get_mut("reservations"));
                let devices = reservations.and_then(|reservations| reservations.get_mut("devices"));
                (&["devices", "reservations", "resources", "deploy"], devices)
            }
            _ => continue,
        };
        for (index, request) in list.into_iter().flat_map(Node::children_mut) {
            let path = std::iter::once(index).chain(path.iter().map(|key| Step::from(*key)));
            found.push((path.collect(), request));
        }
    }
    found
}

/// Checks mutually exclusive and required keys.
pub fn check(model: &mut Node) -> Result<(), Fault> {
    for (name, volume) in model.get("volumes").and_then(Node::map).into_iter().flatten() {
        external(volume).within(name).within("volumes")?;
    }
    for (section, sources) in
        [("configs", ["file", "environment", "content"].as_slice()), ("secrets", &["file", "environment"])]
    {
        for (name, node) in model.get(section).and_then(Node::map).into_iter().flatten() {
            self::source(node, sources).within(name).within(section)?;
        }
    }
    for (name, service) in model.get_mut("services").into_iter().flat_map(Node::children_mut) {
        self::service(service).within(name).within("services")?;
    }
    Ok(())
}

fn external(volume: &Node) -> Result<(), Fault> {
    if volume.get("external").is_none_or(|external| external.value != Value::Bool(true)) {
        return Ok(());
    }
    let other = volume
        .map()
        .into_iter()
        .flatten()
        .find(|(key, _)| !matches!(key.as_ref(), "name" | "external") && !key.starts_with("x-"));
    other.map_or(Ok(()), |(key, value)| {
        Err(Fault::new(value.key, Cause::Exclusive("external".to_owned(), key.to_string())))
    })
}

fn source(node: &Node, sources: &[&str]) -> Result<(), Fault> {
    let mut set = sources.iter().filter(|key| node.get(key).is_some());
    match (set.next(), set.next()) {
        (Some(one), Some(other)) => Err(node.fault(Cause::Exclusive((*one).to_owned(), (*other).to_owned()))),
        (None, _) if node.get("driver").or_else(|| node.get("external")).is_none() => {
            Err(node.fault(Cause::Missing(sources.join(" or "))))
        }
        _ => Ok(()),
    }
}

fn service(service: &mut Node) -> Result<(), Fault> {
    for (index, port) in service.get("ports").and_then(Node::list).into_iter().flatten().enumerate() {
        let Some(host) = port.get("host_ip") else { continue };
        let text = host.text().unwrap_or_default();
        if text.parse::<std::net::IpAddr>().is_err() {
            let fault = host.fault(Cause::form("an IP address", text));
            return Err(fault).within("host_ip").within(index).within("ports");
        }
    }
    let watch = service.get("develop").and_then(|develop| develop.get("watch")).and_then(Node::list);
    for (index, rule) in watch.into_iter().flatten().enumerate() {
        if let Some(path) = rule.get("path").filter(|path| path.text() == Some("")) {
            let fault = path.fault(Cause::form("a path", ""));
            return Err(fault).within("path").within(index).within("watch").within("develop");
        }
    }
    for (path, request) in device_requests(service) {
        if request.get("count").is_some() && request.get("device_ids").is_some() {
            let fault = request.fault(Cause::Exclusive("count".to_owned(), "device_ids".to_owned()));
            return Err(Fault { path, ..fault });
        }
    }
    Ok(())
}
