//! Conversion of a service's `GantryHostConfig` container options.

use super::{ContainerConfig, HostConfig, Invalid, invalid, spec};
use gantry_model::container::{ReadOnlyDepth, Spec};
use gantry_model::service::HostOptions;

/// Converts a service's host options to a container spec in which only those options are set. `service:NAME`
/// references are treated as container names.
///
/// # Errors
///
/// Fails if an option must be set through a regular service field instead (networks, ulimits, and memory, CPU
/// or PID limits), or if [`spec`] rejects the option.
pub fn host_options(options: &HostOptions) -> Result<Spec, Invalid> {
    let options = options.with_containers(|service| Ok::<_, Invalid>(service.to_owned()))?;
    if !matches!(options.network_mode.split(':').next(), Some("" | "container") | None) {
        return Err(invalid("GantryHostConfig.NetworkMode: use Networks instead"));
    }
    let resources = &options.resources;
    for (name, is_given, instead) in [
        ("Memory", resources.memory != 0, "Resources.Limits.MemoryBytes"),
        ("NanoCpus", resources.nano_cpus != 0, "Resources.Limits.NanoCPUs"),
        ("PidsLimit", resources.pids_limit.is_some(), "Resources.Limits.Pids"),
        ("Ulimits", !resources.ulimits.is_empty(), "ContainerSpec.Ulimits"),
    ] {
        if is_given {
            return Err(invalid(format!("GantryHostConfig.{name}: use {instead} instead")));
        }
    }
    // The Docker CLI translates this option into empty masked and read-only path lists.
    let shows_all =
        options.security_opt.iter().any(|option| option.replace(':', "=") == "systempaths=unconfined");
    let host = HostConfig {
        privileged: options.privileged,
        security_opt: options.security_opt.clone(),
        network_mode: options.network_mode.clone(),
        // `HostConfig.VolumesFrom` takes container names without the `container:` prefix.
        volumes_from: options
            .volumes_from
            .iter()
            .map(|text| text.trim_start_matches("container:").to_owned())
            .collect(),
        links: options.links.clone(),
        ipc_mode: options.ipc_mode.clone(),
        pid_mode: options.pid_mode.clone(),
        uts_mode: options.uts_mode.clone(),
        userns_mode: options.userns_mode.clone(),
        cgroupns_mode: options.cgroupns_mode.clone(),
        shm_size: options.shm_size,
        tmpfs: options.tmpfs.clone(),
        storage_opt: options.storage_opt.clone(),
        runtime: options.runtime.clone(),
        annotations: options.annotations.clone(),
        resources: resources.clone(),
        masked_paths: shows_all.then(Vec::new),
        readonly_paths: shows_all.then(Vec::new),
        ..HostConfig::default()
    };
    let config = ContainerConfig { domainname: options.domainname.clone(), ..ContainerConfig::default() };
    spec(config, host, ReadOnlyDepth::All)
        .map_err(|Invalid(reason)| invalid(format!("GantryHostConfig: {reason}")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::container::{IpcMode, PidMode};
    use gantry_model::json::from_slice;

    #[test]
    fn a_service_s_options_are_those_of_a_container() {
        let text = br#"{"Privileged":true,"IpcMode":"host","PidMode":"host","ShmSize":65536,"CpuShares":512,
            "SecurityOpt":["no-new-privileges"],"Devices":[{"PathOnHost":"/dev/fuse","PathInContainer":"/dev/fuse"}]}"#;
        let options: HostOptions = from_slice(text).unwrap();
        let spec = host_options(&options).unwrap();
        assert!(spec.security.privileged && spec.security.options.no_new_privileges == Some(true));
        assert_eq!((spec.ipc, spec.pid, spec.shm_size), (Some(IpcMode::Host), PidMode::Host, Some(65536)));
        assert_eq!((spec.resources.cpu_shares, spec.resources.devices.len()), (512, 1));
        let written = serde_json::to_vec(&options).unwrap();
        assert_eq!(from_slice::<HostOptions>(&written).unwrap(), options);
    }

    #[test]
    fn what_services_have_themselves_is_refused_and_so_are_wrong_words() {
        let refusal =
            |text: &str| host_options(&from_slice(text.as_bytes()).unwrap()).unwrap_err().to_string();
        assert!(refusal(r#"{"Memory":5}"#).ends_with("use Resources.Limits.MemoryBytes instead"));
        assert_eq!(refusal(r#"{"IpcMode":"mine"}"#), "GantryHostConfig: invalid IPC mode: mine");
    }
}
