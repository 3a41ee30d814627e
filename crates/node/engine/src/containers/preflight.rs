//! Tries a request for a container without making anything.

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
    /// Refuses what this engine would refuse when it creates or starts the container. The image, the networks and other
    /// containers need not be there yet, and nothing inside the image is looked at.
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

/// Writes kernel parameters in namespaces that end at once. The caller has checked that each one belongs to a namespace.
fn try_sysctls(settings: &BTreeMap<String, String>) -> Result<()> {
    if settings.is_empty() {
        return Ok(());
    }
    let write = |(name, value): (&String, &String)| {
        // The container will have interfaces of its own, with the settings of this one.
        let tried = match name.split('.').collect::<Vec<_>>()[..] {
            ["net", family, kind @ ("conf" | "neigh"), interface, .., last]
                if !matches!(interface, "all" | "default") =>
            {
                format!("net.{family}.{kind}.lo.{last}")
            }
            _ => name.clone(),
        };
        if name == "kernel.hostname" {
            return Err(parameter("sysctl 'kernel.hostname' is refused: give the container a hostname"));
        }
        if !sysctl::path(&tried).is_ok_and(|path| path.exists()) {
            return Err(parameter(format!("sysctl '{name}' does not exist for containers in this kernel")));
        }
        match sysctl::write(&tried, value) {
            Err(sysctl::Error::Access { source, .. }) => {
                Err(invalid(format!("invalid value {value:?} of sysctl '{name}'"), source))
            }
            _ => Ok(()),
        }
    };
    // If nothing can be tried, the start of the container tells.
    let inside = || match namespace::unshare(Namespaces::NETWORK | Namespaces::IPC | Namespaces::UTS) {
        Ok(()) => {
            settings.iter().filter(|(name, value)| !spec::userns::is_fitted(name, value)).try_for_each(write)
        }
        Err(_) => Ok(()),
    };
    std::thread::scope(|scope| scope.spawn(inside).join()).unwrap_or(Ok(()))
}

/// Makes a tmpfs that is attached nowhere, to learn whether the kernel takes its options.
fn try_tmpfs(mount: &ContainerMount) -> Result<()> {
    let MountSource::Tmpfs { options } = &mount.source else { return Ok(()) };
    let options = mount_options::parse(options, false);
    match DetachedMount::new("tmpfs", None, &options.for_file_system().collect::<Vec<_>>(), 0) {
        Err(error @ MountError::Option { .. }) => {
            Err(invalid(format!("tmpfs at {}", mount.destination), error))
        }
        _ => Ok(()),
    }
}
