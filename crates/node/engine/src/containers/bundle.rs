//! The OCI configuration of an exported bundle, which a runtime can start on any host without the engine.

use super::Containers;
use crate::context::blocking;
use crate::error::Result;
use crate::record::Record;
use crate::spec::{self, Environment, NamespaceMode};
use crate::{devices, rootfs};
use gantry_model::container::{IpcMode, MountSource, NetworkMode, PidMode};
use gantry_model::id::ContainerId;
use gantry_runtime::oci;
use std::path::PathBuf;

impl Containers {
    /// Returns a container's ID, an OCI configuration for the files of [`Self::export`], and a warning for
    /// each setting that is left out because it depends on this host or on the engine.
    ///
    /// # Errors
    ///
    /// Fails if the container does not exist, or its user or its settings cannot be resolved.
    pub async fn bundle_config(&self, reference: &str) -> Result<(ContainerId, oci::Spec, Vec<String>)> {
        let (this, record) = (self.clone(), self.index.find(reference)?.record().clone());
        blocking("building an OCI configuration", move || {
            let mut config = spec::build(&record, &this.bundle_environment(&record)?)?;
            let mut omitted = this.omitted_from_bundle(&record);
            let linux = config.linux.get_or_insert_default();
            linux.namespaces.iter_mut().for_each(|namespace| namespace.path = None);
            linux.cgroups_path = None;
            // These limits refer to devices by their numbers on this host.
            let block_io = linux.resources.as_mut().and_then(|resources| resources.block_io.take());
            if block_io.is_some_and(|limits| limits != Default::default()) {
                omitted.push("block I/O limits".to_owned());
            }
            let warnings = omitted.iter().map(|what| format!("the bundle does not include {what}")).collect();
            Ok((record.id, config, warnings))
        })
        .await
    }

    fn bundle_environment(&self, record: &Record) -> Result<Environment> {
        let (config, spec) = (&self.context.config, &record.spec);
        let mode = |is_host| if is_host { NamespaceMode::Host } else { NamespaceMode::Own };
        let tmpfs = record.mounts.iter().filter(|mount| matches!(mount.source, MountSource::Tmpfs { .. }));
        Ok(Environment {
            identity: rootfs::identity(&record.rootfs, &spec.program.user, &spec.groups)?,
            netns: (spec.network != NetworkMode::Host).then(PathBuf::new),
            ipc: mode(spec.ipc == Some(IpcMode::Host)),
            pid: mode(spec.pid == PidMode::Host),
            uts: mode(spec.host_uts),
            shm: None,
            hostname: record.hostname(),
            links: Vec::new(),
            secret_variables: Vec::new(),
            etc: Vec::new(),
            mounts: tmpfs.map(|mount| (mount.clone(), PathBuf::new())).collect(),
            _held: Vec::new(),
            devices: Vec::new(),
            volume_devices: Vec::new(),
            init: None,
            files: Vec::new(),
            cgroup_v2: devices::unified_cgroups(),
            cgroups_path: String::new(),
            default_ulimits: config.default_ulimits.clone(),
            default_security: config.default_security.clone(),
            default_shm_size: config.default_shm_size,
        })
    }

    fn omitted_from_bundle(&self, record: &Record) -> Vec<String> {
        let spec = &record.spec;
        let mounts = record.mounts.iter().filter_map(|mount| {
            let kind = match mount.source {
                MountSource::Volume { .. } => "volume",
                MountSource::Bind { .. } => "bind mount",
                MountSource::Image { .. } => "image mount",
                MountSource::Tmpfs { .. } => return None,
            };
            Some(format!("the {kind} at {}", mount.destination))
        });
        let files = record.files.iter().map(|(path, _)| format!("the secret or config at {path}"));
        let has_devices = spec.security.privileged
            || !spec.resources.devices.is_empty()
            || !spec.resources.device_requests.is_empty()
            || !spec.reserved_devices.is_empty();
        let joins =
            matches!(spec.pid, PidMode::Container(_)) || matches!(spec.ipc, Some(IpcMode::Container(_)));
        let settings = [
            (
                !matches!(spec.network, NetworkMode::None | NetworkMode::Host),
                "networks, published ports and name resolution",
            ),
            (spec.network == NetworkMode::Host, "the host's /etc/hosts and /etc/resolv.conf"),
            (joins, "the namespaces of other containers"),
            (has_devices, "host devices"),
            (self.is_shifted(spec), "the user namespace"),
            (spec.init.unwrap_or(self.context.config.default_init), "the init process of --init"),
            (!record.confinement.apparmor_profile.is_empty(), "the AppArmor profile"),
            (!record.confinement.process_label.is_empty(), "the SELinux labels"),
        ];
        let settings = settings.into_iter().filter(|(is_set, _)| *is_set).map(|(_, what)| what.to_owned());
        mounts.chain(files).chain(settings).collect()
    }
}
