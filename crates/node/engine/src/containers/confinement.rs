//! AppArmor and SELinux confinement of containers.

use super::Containers;
use crate::container::Container;
use crate::error::Result;
use crate::record::Record;
use crate::spec::Environment;
use crate::view::Confinement;
use crate::{apparmor, selinux};
use gantry_model::container::{IpcMode, MountSource, PidMode, Spec};
use gantry_runtime::oci;

impl Containers {
    /// Selects the AppArmor profile and SELinux labels for a new container. The SELinux labels cannot change
    /// later, because they are stored on the container's files.
    pub(super) fn confinement(&self, spec: &Spec) -> Result<Confinement> {
        let (process_label, mount_label) = self.labels(spec)?.unwrap_or_default();
        Ok(Confinement { apparmor_profile: apparmor::profile(&spec.security)?, process_label, mount_label })
    }

    fn labels(&self, spec: &Spec) -> Result<Option<(String, String)>> {
        let asked = &spec.security.options.label;
        if !self.context.config.selinux || asked.disable {
            return Ok(None);
        }
        // A distinct label would block access to shared namespaces.
        match (&spec.pid, &spec.ipc) {
            _ if *asked != Default::default() => {}
            _ if spec.security.privileged => return Ok(None),
            (PidMode::Host, _) | (_, Some(IpcMode::Host)) => return Ok(None),
            (PidMode::Container(other), _) | (_, Some(IpcMode::Container(other))) => {
                let theirs = self.index.find(other)?.record().confinement.clone();
                return Ok(Some((theirs.process_label, theirs.mount_label)));
            }
            _ => {}
        }
        let all = self.index.of_all_scopes();
        let used: Vec<String> =
            all.iter().map(|other| other.record().confinement.process_label.clone()).collect();
        Ok(Some(selinux::labels(&selinux::contexts(), asked, &selinux::new_level(&used))))
    }

    /// Adds the AppArmor profile and SELinux labels to the OCI spec. Also loads the AppArmor profile and
    /// relabels the container's files. Performs blocking I/O.
    pub(super) fn confine(
        &self,
        container: &Container,
        record: &Record,
        around: &Environment,
        config: &mut oci::Spec,
    ) -> Result<()> {
        // AppArmor may have been enabled or disabled since the container was created.
        let profile = apparmor::profile(&record.spec.security)?;
        apparmor::ensure(&profile)?;
        let now = Confinement { apparmor_profile: profile, ..record.confinement.clone() };
        self.context.confine(&now, config.process.get_or_insert_default());
        if self.context.config.selinux && !now.mount_label.is_empty() {
            config.linux.get_or_insert_default().mount_label = Some(now.mount_label.clone());
            self.label_files(record, around, &now.mount_label)?;
        }
        container.record().confinement = now;
        Ok(())
    }

    fn label_files(&self, record: &Record, around: &Environment, own: &str) -> Result<()> {
        let shared = selinux::shared(own);
        let shm = around.shm.iter().filter(|_| record.spec.ipc == Some(IpcMode::Shareable));
        // Containers that join this network namespace share these /etc files.
        around.etc.iter().try_for_each(|(_, path)| selinux::relabel(path, &shared))?;
        around
            .files
            .iter()
            .map(|(_, path)| path)
            .chain(shm)
            .try_for_each(|path| selinux::relabel(path, own))?;
        for (mount, source) in &around.mounts {
            let says = |word| mount.mode.split(',').any(|option| option == word);
            match &mount.source {
                MountSource::Image { .. } | MountSource::Tmpfs { .. } => {}
                _ if says("Z") => selinux::relabel(source, own)?,
                MountSource::Bind { .. } if says("z") => selinux::relabel(source, &shared)?,
                MountSource::Volume { name, .. } if self.volumes.is_plain(name) => {
                    selinux::relabel(source, &shared)?
                }
                MountSource::Bind { .. } | MountSource::Volume { .. } => {}
            }
        }
        Ok(())
    }
}
