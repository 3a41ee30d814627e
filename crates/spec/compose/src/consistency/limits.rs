//! Checks that service-level limits agree with their `deploy` equivalents.

use super::Check;
use crate::error::{Cause, Contradiction, Fault};
use crate::model::Resource;

pub fn check(check: &Check) -> Result<(), Fault> {
    let service = check.service;
    let deploy = service.deploy.as_ref();
    let replicas = deploy.and_then(|deploy| deploy.replicas);
    if let (Some(scale), Some(replicas)) = (service.scale, replicas)
        && scale != replicas
    {
        return Err(differs(check, "scale", "deploy.replicas"));
    }
    for (path, number) in [(["scale"].as_slice(), service.scale), (&["deploy", "replicas"], replicas)] {
        if let Some(value) = number.filter(|number| *number < 0) {
            return Err(check.fault(path, Cause::Range { value, least: 0, most: i64::MAX }));
        }
    }
    if service.replicas() > 1 && !service.container_name.is_empty() {
        return Err(check.fault(&["container_name"], Cause::Contradiction(Contradiction::Several)));
    }
    let Some(deploy) = deploy else { return Ok(()) };
    if let Some(limits) = &deploy.resources.limits {
        self::limits(check, limits)?;
    }
    let reserved = deploy.resources.reservations.as_ref().map(|reservations| reservations.memory);
    if service.mem_reservation.0 != 0 && reserved.is_some_and(|memory| memory != service.mem_reservation) {
        return Err(differs(check, "mem_reservation", "deploy.resources.reservations.memory"));
    }
    Ok(())
}

fn limits(check: &Check, limits: &Resource) -> Result<(), Fault> {
    let service = check.service;
    if service.cpus != 0.0 && service.cpus != limits.cpus {
        return Err(differs(check, "cpus", "deploy.resources.limits.cpus"));
    }
    if service.mem_limit.0 != 0 && service.mem_limit != limits.memory {
        return Err(differs(check, "mem_limit", "deploy.resources.limits.memory"));
    }
    if service.pids_limit != 0 && service.pids_limit != limits.pids {
        return Err(differs(check, "pids_limit", "deploy.resources.limits.pids"));
    }
    Ok(())
}

fn differs(check: &Check, old: &str, new: &'static str) -> Fault {
    check.fault(&[old], Cause::Contradiction(Contradiction::Differs(new)))
}
