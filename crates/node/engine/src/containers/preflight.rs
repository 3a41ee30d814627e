//! Preflight checks that validate a create request without creating anything.

use super::{Containers, create, endpoints, merge, mounts};
use crate::context::blocking;
use crate::error::{Result, invalid, parameter};
use crate::request::CreateRequest;
use crate::{apparmor, devices, log_driver, quota, spec};
use gantry_linux::mount::{DetachedMount, MountError};
use gantry_linux::namespace::{self, Namespaces};
use gantry_linux::sysctl;
use gantry_model::container::{ContainerMount, MountSource, ProcessConfig};
use gantry_runtime::mount_options;
use std::collections::BTreeMap;

impl Containers {
    /// Checks whether this engine could create and start a container. The image, networks and referenced
    /// containers need not exist yet, and the image's files are not examined.
    ///
    /// # Errors
    ///
    /// Fails if the spec is invalid or requests sysctls, mounts, devices, limits, a log driver or an AppArmor
    /// profile that this node does not support.
    pub async fn check(&self, request: CreateRequest) -> Result<()> {
        let this = self.clone();
        blocking("checking a container", move || this.check_now(request)).await
    }

    fn check_now(&self, request: CreateRequest) -> Result<()> {
        let (config, mut spec) = (&self.context.config, request.spec);
        endpoints::check_shared(&spec)?;
        let image = self.image_for(request.image_id.as_ref().unwrap_or(&spec.image), None);
        let unknown = || ProcessConfig { cmd: Some(vec![String::new()]), ..ProcessConfig::default() };
        spec.program = merge::merge(spec.program, &image.map_or_else(|_| unknown(), |image| image.program))?;
        self.fill_defaults(&mut spec, &mut Vec::new())?;
        create::check(&spec)?;
        try_sysctls(&spec.sysctls)?;
        log_driver::choose(&spec.log, config)?;
        endpoints::memberships(&spec.network, &request.networks, &spec.mac_address, |_| None)?;
        let mut mounts = mounts::plan(&spec, Vec::new())?;
        mounts::let_go_of(&mut mounts, &config.data_dir)?;
        self.volumes.check_mounts(&mounts)?;
        mounts.iter().try_for_each(try_tmpfs)?;
        if spec.disk_limit.is_some() {
            quota::check(create::DISK_LIMIT, &config.data_dir)?;
        }
        apparmor::profile(&spec.security)?;
        devices::mapped(&spec)?;
        spec::limits::to_oci(&spec.resources).map(drop)
    }
}

/// Tests sysctl settings by applying them in temporary namespaces. The caller must first verify that every
/// sysctl is namespaced, because any other sysctl would change the host.
fn try_sysctls(settings: &BTreeMap<String, String>) -> Result<()> {
    if settings.is_empty() {
        return Ok(());
    }
    let write = |(name, value): (&String, &String)| {
        // The container's interfaces do not exist yet, so test per-interface settings on `lo`.
        let tried = match name.split('.').collect::<Vec<_>>()[..] {
            ["net", family, kind @ ("conf" | "neigh"), interface, .., last]
                if !matches!(interface, "all" | "default") =>
            {
                format!("net.{family}.{kind}.lo.{last}")
            }
            _ => name.clone(),
        };
        if name == "kernel.hostname" {
            return Err(parameter(
                "sysctl 'kernel.hostname' is not allowed: set the container's hostname instead",
            ));
        }
        if !sysctl::path(&tried).is_ok_and(|path| path.exists()) {
            return Err(parameter(format!(
                "sysctl '{name}' does not exist for containers on this host's kernel"
            )));
        }
        match sysctl::write(&tried, value) {
            Err(sysctl::Error::Access { source, .. }) => {
                Err(invalid(format!("invalid value {value:?} for sysctl '{name}'"), source))
            }
            _ => Ok(()),
        }
    };
    // If unshare fails, skip the test. Errors will surface when the container starts.
    let inside = || match namespace::unshare(Namespaces::NETWORK | Namespaces::IPC | Namespaces::UTS) {
        Ok(()) => {
            settings.iter().filter(|(name, value)| !spec::userns::is_fitted(name, value)).try_for_each(write)
        }
        Err(_) => Ok(()),
    };
    std::thread::scope(|scope| scope.spawn(inside).join()).unwrap_or(Ok(()))
}

/// Creates a detached tmpfs to check that the kernel accepts its options.
fn try_tmpfs(mount: &ContainerMount) -> Result<()> {
    let MountSource::Tmpfs { options } = &mount.source else { return Ok(()) };
    let options = mount_options::parse(options, false);
    match DetachedMount::new("tmpfs", None, &options.for_file_system().collect::<Vec<_>>(), 0) {
        Err(error @ MountError::Option { .. }) => {
            Err(invalid(format!("invalid options for tmpfs at {}", mount.destination), error))
        }
        _ => Ok(()),
    }
}
