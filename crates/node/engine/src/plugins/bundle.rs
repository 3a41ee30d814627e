//! Builds a managed plugin's OCI spec from the container defaults and the granted privileges.

use super::dir::{PluginDirs, Record};
use crate::devices;
use crate::error::{Result, parameter};
use crate::spec::{environment, security};
use gantry_model::container::{DeviceMapping, Security};
use gantry_plugin::Managed;
use gantry_plugin::config::{Config, Installed};
use gantry_runtime::oci::{self, NamespaceKind, defaults};
use std::path::Path;

/// Returns the plugin's cgroup path.
pub(super) fn cgroup(dir: &PluginDirs) -> String {
    format!("/{}/{}", dir.context.config.cgroup_parent.trim_matches('/'), dir.id())
}

/// Builds the OCI spec. As in Docker, no seccomp filter is applied, since plugins are developed and tested
/// without one.
pub(super) fn build(dir: &PluginDirs, record: &Record) -> Result<oci::Spec> {
    let Installed { config, settings, .. } = &record.plugin;
    let nodes = nodes(&record.plugin)?;
    let allowed = nodes.iter().map(|node| oci::DeviceRule {
        allow: true,
        kind: Some(node.kind.clone()),
        major: node.major,
        minor: node.minor,
        access: Some("rwm".to_owned()),
    });
    let rules = match config.linux.allow_all_devices {
        true => defaults::privileged_device_rules(),
        false => defaults::device_rules().into_iter().chain(allowed).collect(),
    };
    let added = Security { cap_add: config.linux.capabilities.clone(), ..Security::default() };
    let process = oci::Process {
        user: oci::User {
            uid: config.user.uid,
            gid: config.user.gid,
            umask: None,
            additional_gids: Vec::new(),
        },
        args: [&config.entrypoint[..], &settings.args[..]].concat(),
        env: environment(&settings.env, false, &crate::index::host_name(), "/root"),
        cwd: if config.work_dir.is_empty() { "/".to_owned() } else { config.work_dir.clone() },
        capabilities: Some(defaults::capability_sets(&security::capabilities(&added)?)),
        ..oci::Process::default()
    };
    let linux = oci::Linux {
        namespaces: namespaces(config),
        devices: nodes,
        cgroups_path: Some(cgroup(dir)),
        resources: Some(oci::Resources { devices: rules, ..oci::Resources::default() }),
        rootfs_propagation: Some("shared".to_owned()),
        masked_paths: defaults::masked_paths(),
        readonly_paths: defaults::readonly_paths(),
        ..oci::Linux::default()
    };
    Ok(oci::Spec {
        oci_version: oci::OCI_VERSION.to_owned(),
        root: Some(oci::Root { path: dir.package(record).rootfs(), readonly: false }),
        process: Some(process),
        hostname: None,
        domainname: None,
        mounts: mounts(dir, &record.plugin)?,
        hooks: None,
        annotations: Default::default(),
        linux: Some(linux),
    })
}

fn nodes(plugin: &Installed) -> Result<Vec<oci::Device>> {
    let mut nodes = Vec::new();
    for path in plugin.settings.devices.iter().filter_map(|device| device.path.clone()) {
        let found = devices::one(&DeviceMapping { path_on_host: path, ..DeviceMapping::default() })?;
        nodes.extend(found.into_iter().map(|(node, _)| node));
    }
    Ok(nodes)
}

fn namespaces(config: &Config) -> Vec<oci::Namespace> {
    let mut namespaces = defaults::namespaces();
    namespaces.retain(|namespace| match namespace.kind {
        NamespaceKind::Network => config.network.r#type != "host",
        NamespaceKind::Pid => !config.pid_host,
        NamespaceKind::Ipc => !config.ipc_host,
        _ => true,
    });
    namespaces
}

fn mounts(dir: &PluginDirs, plugin: &Installed) -> Result<Vec<oci::Mount>> {
    let mount = |kind: &str, source: &Path, destination: &str, options: &[&str]| oci::Mount {
        destination: destination.to_owned(),
        kind: Some(kind.to_owned()),
        source: Some(source.to_string_lossy().into_owned()),
        options: options.iter().map(|option| (*option).to_owned()).collect(),
        ..oci::Mount::default()
    };
    let Installed { config, settings, .. } = plugin;
    let mut own =
        vec![mount("bind", &dir.shared(), Managed::SHARED, &["bind", "rprivate", "nosuid", "nodev"])];
    if !config.propagated_mount.is_empty() {
        own.push(mount("bind", &dir.propagated(), &config.propagated_mount, &["rbind", "rshared"]));
    }
    if !config.network.r#type.is_empty() {
        let files = ["/etc/hosts", "/etc/resolv.conf"].into_iter().filter(|path| Path::new(path).exists());
        own.extend(files.map(|path| mount("bind", Path::new(path), path, &["bind", "rprivate", "ro"])));
    }
    for asked in &settings.mounts {
        let unset = || {
            parameter(format!(
                "the plugin's mount at {} has no source. Use `gantry plugin set` to set {}.source",
                asked.destination, asked.name
            ))
        };
        let source = Path::new(asked.source.as_ref().ok_or_else(unset)?);
        let options: Vec<&str> = asked.options.iter().map(String::as_str).collect();
        own.push(mount(&asked.r#type, source, &asked.destination, &options));
    }
    own.sort_by_key(|mount| Path::new(&mount.destination).components().count());
    let is_covered = |path: &str| own.iter().any(|mount| Path::new(path).starts_with(&mount.destination));
    let usual: Vec<oci::Mount> =
        defaults::mounts().into_iter().filter(|it| !is_covered(&it.destination)).collect();
    Ok([usual, own].concat())
}
