//! Converts a complete container configuration between its API and internal forms. Also handles the options
//! that no other submodule covers.

use super::{
    ContainerConfig, HostConfig, Invalid, LogConfig, RestartPolicy, invalid, mounts, ports, program, security,
};
use gantry_model::container::{
    CgroupNamespace, Dns, HostAddress, InvalidHostAddress, IpcMode, Link, Log, NetworkMode, PidMode,
    RawDockerConfig, ReadOnlyDepth, RestartPolicy as Policy, Security, Spec, UserNamespace,
};

/// Converts an API configuration to a container spec. If a read-only bind mount does not specify whether its
/// submounts are also read-only, `read_only` supplies the default.
///
/// # Errors
///
/// Fails in these cases:
///
/// - A namespace mode, restart policy, port, address, link, mount, health check, security option or storage
///   option is invalid.
/// - The isolation mode is unsupported.
/// - The SHM size is negative.
pub fn spec(config: ContainerConfig, host: HostConfig, read_only: ReadOnlyDepth) -> Result<Spec, Invalid> {
    check(&host)?;
    let link = |text: &String| text.parse::<Link>().map_err(|error| invalid(error.to_string()));
    let disabled = config.network_disabled == Some(true);
    Ok(Spec {
        leased: false,
        class: None,
        volume_classes: std::collections::BTreeMap::new(),
        shared_sandbox: None,
        reserved_devices: Vec::new(),
        users: user_namespace(&host.userns_mode)?,
        disk_limit: disk_limit(&host)?,
        image: config.image.clone(),
        hostname: config.hostname.clone(),
        domainname: config.domainname.clone(),
        tty: config.tty,
        open_stdin: config.open_stdin,
        stdin_once: config.stdin_once,
        console_size: Some(host.console_size.into()).filter(|(rows, columns)| *rows > 0 && *columns > 0),
        restart: restart_policy(&host.restart_policy)?,
        auto_remove: host.auto_remove,
        network: if disabled { NetworkMode::None } else { network_mode(&host.network_mode)? },
        mac_address: config.mac_address.clone(),
        published: ports::published(&host.port_bindings)?,
        publish_all: host.publish_all_ports,
        dns: dns(&host)?,
        hosts: host.extra_hosts.iter().map(|line| host_line(line)).collect::<Result<_, _>>()?,
        links: host.links.iter().map(link).collect::<Result<_, _>>()?,
        mounts: mounts::mounts(&host, read_only)?,
        volumes_from: host
            .volumes_from
            .iter()
            .map(|text| mounts::volumes_from(text))
            .collect::<Result<_, _>>()?,
        volume_driver: host.volume_driver.clone(),
        shm_size: u64::try_from(host.shm_size).ok().filter(|size| *size > 0),
        ipc: ipc_mode(&host.ipc_mode)?,
        pid: pid_mode(&host.pid_mode)?,
        host_uts: host.uts_mode == "host",
        cgroup_namespace: cgroup_namespace(&host.cgroupns_mode)?,
        security: Security {
            privileged: host.privileged,
            cap_add: host.cap_add,
            cap_drop: host.cap_drop,
            options: security::security_options(&host.security_opt)?,
            readonly_rootfs: host.readonly_rootfs,
            masked_paths: host.masked_paths,
            readonly_paths: host.readonly_paths,
        },
        groups: host.group_add,
        sysctls: host.sysctls,
        oom_score_adj: host.oom_score_adj,
        resources: host.resources,
        log: Log { driver: host.log_config.r#type, options: host.log_config.config },
        runtime: host.runtime,
        init: host.init,
        annotations: host.annotations,
        written: RawDockerConfig {
            attach: (config.attach_stdin, config.attach_stdout, config.attach_stderr),
            network_disabled: config.network_disabled,
            container_id_file: host.container_id_file,
            binds: host.binds,
            mounts: host.mounts,
            tmpfs: host.tmpfs,
            volumes_from: host.volumes_from,
            security_opt: host.security_opt,
            userns_mode: host.userns_mode,
            storage_opt: host.storage_opt,
            isolation: host.isolation,
        },
        program: program::program(config)?,
    })
}

/// Converts a container spec to its `inspect` representation.
pub fn shown(spec: &Spec) -> (ContainerConfig, HostConfig) {
    let written = &spec.written;
    let config = ContainerConfig {
        image: spec.image.clone(),
        hostname: spec.hostname.clone(),
        domainname: spec.domainname.clone(),
        tty: spec.tty,
        open_stdin: spec.open_stdin,
        stdin_once: spec.stdin_once,
        mac_address: spec.mac_address.clone(),
        attach_stdin: written.attach.0,
        attach_stdout: written.attach.1,
        attach_stderr: written.attach.2,
        network_disabled: written.network_disabled,
        ..program::shown(&spec.program)
    };
    let texts = |list: &[std::net::IpAddr]| list.iter().map(ToString::to_string).collect();
    let host = HostConfig {
        binds: written.binds.clone(),
        container_id_file: written.container_id_file.clone(),
        log_config: LogConfig { r#type: spec.log.driver.clone(), config: spec.log.options.clone() },
        network_mode: spec.network.to_string(),
        port_bindings: ports::shown(&spec.published),
        restart_policy: shown_policy(spec.restart),
        auto_remove: spec.auto_remove,
        volume_driver: spec.volume_driver.clone(),
        volumes_from: written.volumes_from.clone(),
        console_size: spec.console_size.unwrap_or_default().into(),
        annotations: spec.annotations.clone(),
        cap_add: spec.security.cap_add.clone(),
        cap_drop: spec.security.cap_drop.clone(),
        cgroupns_mode: spec.cgroup_namespace.map(CgroupNamespace::as_str).unwrap_or_default().to_owned(),
        dns: texts(&spec.dns.servers),
        dns_options: spec.dns.options.clone(),
        dns_search: spec.dns.search.clone(),
        extra_hosts: spec.hosts.iter().map(|(name, address)| format!("{name}:{address}")).collect(),
        group_add: spec.groups.clone(),
        ipc_mode: spec.ipc.as_ref().map(ToString::to_string).unwrap_or_default(),
        cgroup: String::new(),
        links: spec.links.iter().map(ToString::to_string).collect(),
        oom_score_adj: spec.oom_score_adj,
        pid_mode: spec.pid.to_string(),
        privileged: spec.security.privileged,
        publish_all_ports: spec.publish_all,
        readonly_rootfs: spec.security.readonly_rootfs,
        security_opt: match written.security_opt.as_slice() {
            [] => security::shown(&spec.security.options),
            written => written.to_vec(),
        },
        storage_opt: written.storage_opt.clone(),
        tmpfs: written.tmpfs.clone(),
        uts_mode: if spec.host_uts { "host" } else { "" }.to_owned(),
        userns_mode: written.userns_mode.clone(),
        shm_size: spec.shm_size.map_or(0, |size| i64::try_from(size).unwrap_or(i64::MAX)),
        sysctls: spec.sysctls.clone(),
        runtime: spec.runtime.clone(),
        isolation: written.isolation.clone(),
        resources: spec.resources.clone(),
        mounts: written.mounts.clone(),
        masked_paths: spec.security.masked_paths.clone(),
        readonly_paths: spec.security.readonly_paths.clone(),
        init: spec.init,
    };
    (config, host)
}

/// Validates the isolation mode, UTS mode and SHM size.
fn check(host: &HostConfig) -> Result<(), Invalid> {
    if !matches!(host.isolation.as_str(), "" | "default") {
        return Err(invalid(format!(
            "Invalid isolation: {:?} - linux only supports 'default'",
            host.isolation
        )));
    }
    if !matches!(host.uts_mode.as_str(), "" | "host" | "private") {
        return Err(invalid(format!("invalid UTS mode: {}", host.uts_mode)));
    }
    if host.shm_size < 0 {
        return Err(invalid("SHM size can not be less than 0"));
    }
    Ok(())
}

/// Returns the ID or name in a `container:ID` mode string.
fn joined(text: &str) -> Option<&str> {
    text.strip_prefix("container:").filter(|id| !id.is_empty())
}

fn network_mode(text: &str) -> Result<NetworkMode, Invalid> {
    Ok(match text {
        "" | "default" => NetworkMode::default(),
        "host" => NetworkMode::Host,
        "none" => NetworkMode::None,
        "container" | "container:" => return Err(invalid("Container Mode requires a container ID or name")),
        _ => joined(text)
            .map_or_else(|| NetworkMode::Named(text.to_owned()), |id| NetworkMode::Container(id.to_owned())),
    })
}

fn ipc_mode(text: &str) -> Result<Option<IpcMode>, Invalid> {
    Ok(Some(match text {
        "" => return Ok(None),
        "none" => IpcMode::None,
        "private" => IpcMode::Private,
        "shareable" => IpcMode::Shareable,
        "host" => IpcMode::Host,
        _ => IpcMode::Container(
            joined(text).ok_or_else(|| invalid(format!("invalid IPC mode: {text}")))?.to_owned(),
        ),
    }))
}

fn pid_mode(text: &str) -> Result<PidMode, Invalid> {
    Ok(match text {
        "" | "private" => PidMode::Private,
        "host" => PidMode::Host,
        _ => PidMode::Container(
            joined(text).ok_or_else(|| invalid(format!("invalid PID mode: {text}")))?.to_owned(),
        ),
    })
}

fn cgroup_namespace(text: &str) -> Result<Option<CgroupNamespace>, Invalid> {
    match text {
        "" => Ok(None),
        "private" => Ok(Some(CgroupNamespace::Private)),
        "host" => Ok(Some(CgroupNamespace::Host)),
        _ => Err(invalid(format!("invalid cgroup namespace mode: {text}"))),
    }
}

fn user_namespace(text: &str) -> Result<UserNamespace, Invalid> {
    match text {
        "" => Ok(UserNamespace::Usual),
        "host" => Ok(UserNamespace::Host),
        "private" | "auto" => Ok(UserNamespace::Private),
        _ => Err(invalid(format!("invalid userns mode: {text}"))),
    }
}

fn disk_limit(host: &HostConfig) -> Result<Option<u64>, Invalid> {
    let mut limit = None;
    for (key, value) in &host.storage_opt {
        let size = gantry_model::size::parse(value).ok().filter(|_| key.eq_ignore_ascii_case("size"));
        limit = Some(size.ok_or_else(|| {
            invalid(format!("invalid --storage-opt {key}={value}: expected size=SIZE, such as size=10G"))
        })?);
    }
    Ok(limit.filter(|bytes| *bytes > 0))
}

fn dns(host: &HostConfig) -> Result<Dns, Invalid> {
    let server = |text: &String| text.parse().map_err(|_| invalid(format!("bad nameserver address {text}")));
    Ok(Dns {
        servers: host.dns.iter().map(server).collect::<Result<_, _>>()?,
        search: host.dns_search.clone(),
        options: host.dns_options.clone(),
    })
}

/// Parses an `--add-host` entry: `name:address` or `name=address`.
fn host_line(line: &str) -> Result<(String, HostAddress), Invalid> {
    let (name, address) = line
        .split_once([':', '='])
        .filter(|(name, address)| !name.is_empty() && !address.is_empty())
        .ok_or_else(|| invalid(format!("bad format for add-host: \"{line}\"")))?;
    let address = address.parse().map_err(|error: InvalidHostAddress| invalid(error.to_string()))?;
    Ok((name.to_owned(), address))
}

/// Converts an API restart policy to its internal representation.
///
/// # Errors
///
/// Fails if the policy name is unknown, or the retry count is negative or set for a policy other than
/// `on-failure`.
pub fn restart_policy(policy: &RestartPolicy) -> Result<Policy, Invalid> {
    let count = policy.maximum_retry_count;
    let read = match policy.name.as_str() {
        "" | "no" => Policy::No,
        "always" => Policy::Always,
        "unless-stopped" => Policy::UnlessStopped,
        "on-failure" if count < 0 => {
            return Err(invalid("invalid restart policy: maximum retry count cannot be negative"));
        }
        "on-failure" => return Ok(Policy::OnFailure { retries: u32::try_from(count).unwrap_or(u32::MAX) }),
        other => {
            return Err(invalid(format!(
                "invalid restart policy: unknown policy '{other}'; use one of 'no', 'always', \
                 'on-failure', or 'unless-stopped'"
            )));
        }
    };
    if count != 0 {
        return Err(invalid(
            "invalid restart policy: maximum retry count can only be used with 'on-failure'",
        ));
    }
    Ok(read)
}

fn shown_policy(policy: Policy) -> RestartPolicy {
    let (name, retries) = match policy {
        Policy::No => ("no", 0),
        Policy::Always => ("always", 0),
        Policy::UnlessStopped => ("unless-stopped", 0),
        Policy::OnFailure { retries } => ("on-failure", retries),
    };
    RestartPolicy { name: name.to_owned(), maximum_retry_count: i64::from(retries) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(change: impl FnOnce(&mut HostConfig)) -> Result<Spec, Invalid> {
        let mut host = HostConfig::default();
        change(&mut host);
        spec(ContainerConfig::default(), host, ReadOnlyDepth::All)
    }

    #[test]
    fn a_configuration_is_written_as_it_was_read() {
        let text = r#"{"Binds":["/a:/b:ro"],"ContainerIDFile":"","LogConfig":{"Type":"json-file","Config":{"max-size":"1m"}},
            "NetworkMode":"front","PortBindings":{"80/tcp":[{"HostIp":"127.0.0.1","HostPort":"8080"}]},"IpcMode":"container:x",
            "RestartPolicy":{"Name":"on-failure","MaximumRetryCount":3},"Dns":["1.1.1.1"],"ExtraHosts":["a:host-gateway","b:::1"],
            "Links":["db:database"],"Memory":7000000,"PidMode":"host","UTSMode":"host","CgroupnsMode":"host","ShmSize":65536,
            "SecurityOpt":["no-new-privileges"],"Tmpfs":{"/t":"size=1m"},"VolumesFrom":["c:ro"],"MaskedPaths":["/x"],
            "Mounts":[{"Type":"volume","Source":"data","Target":"/d"}],"ConsoleSize":[3,4],"CapAdd":["NET_ADMIN"],"Init":true}"#;
        let host: HostConfig = serde_json::from_str(text).unwrap();
        let config =
            ContainerConfig { image: "x".into(), hostname: "h".into(), ..ContainerConfig::default() };
        let read = spec(config.clone(), host.clone(), ReadOnlyDepth::All).unwrap();
        assert_eq!(shown(&read), (config, host));
    }

    #[test]
    fn words_that_mean_nothing_are_refused() {
        assert!(read(|_| ()).is_ok());
        assert!(read(|h| h.pid_mode = "container:".into()).is_err());
        assert_eq!(read(|h| h.pid_mode = "container:x".into()).unwrap().pid, PidMode::Container("x".into()));
        assert!(read(|h| h.network_mode = "container:".into()).is_err());
        assert!(read(|h| h.isolation = "default".into()).is_ok());
        assert!(read(|h| h.isolation = "hyperv".into()).is_err());
        assert!(read(|h| h.ipc_mode = "mine".into()).is_err());
        assert!(read(|h| h.dns = vec!["x".into()]).is_err());
        assert!(read(|h| h.extra_hosts = vec!["a:b".into()]).is_err());
        let modes =
            ["", "default", "bridge"].map(|mode| read(|h| h.network_mode = mode.into()).unwrap().network);
        assert!(modes.iter().all(NetworkMode::is_bridge));
    }

    #[test]
    fn wrong_restart_policies_are_refused() {
        let policy = |name: &str, count| {
            restart_policy(&RestartPolicy { name: name.to_owned(), maximum_retry_count: count })
        };
        assert!(policy("sometimes", 0).is_err() && policy("always", 3).is_err());
        assert!(policy("on-failure", -1).is_err());
        assert_eq!(policy("on-failure", 3).unwrap(), Policy::OnFailure { retries: 3 });
        assert_eq!(policy("", 0).unwrap(), Policy::No);
    }
}
