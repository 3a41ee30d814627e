//! Defaults that depend on the user or on other settings, and checks of the settings' combinations.

use super::error::require;
use super::{Host, Settings, SettingsError, TlsFiles, dockerd, gc};
use crate::rootless::{self, PauseDir};
use gantry_dashboard::DashboardSettings;
use gantry_engine::config::BUILTIN_RUNTIME_NAMES;
use gantry_model::service::GenericResource;
use rustix::process::geteuid;
use std::path::PathBuf;

/// Default parent cgroup for containers.
pub(super) const CGROUP_PARENT: &str = "gantry";
/// The log options that configure log files. They apply even if a container does not use the default log
/// driver. For drivers other than `json-file` and `local`, they configure the local log cache.
const LOG_FILE_OPTIONS: [&str; 3] = ["max-size", "max-file", "compress"];
/// Docker's Linux log drivers that Gantry does not support.
const UNSUPPORTED_LOG_DRIVERS: [&str; 2] = ["awslogs", "gcplogs"];

/// Returns `system` for root. Other users get the directory in an XDG environment variable, or `fallback`
/// under their home. Relative paths are ignored, as the XDG Base Directory Specification requires.
pub(super) fn base_dir(system: &str, variable: &str, fallback: &str) -> PathBuf {
    let dir = std::env::var_os(variable).map(PathBuf::from).filter(|path| path.is_absolute());
    let home = || std::env::home_dir().unwrap_or_default().join(fallback);
    if geteuid().is_root() { system.into() } else { dir.unwrap_or_else(home) }
}

pub(super) fn runtime_dir() -> PathBuf {
    base_dir("/run", "XDG_RUNTIME_DIR", &format!("/run/user/{}", geteuid().as_raw()))
}

pub(super) fn default_data_root() -> PathBuf {
    base_dir("/var/lib", "XDG_DATA_HOME", ".local/share").join("gantry")
}

impl Settings {
    /// Completes and checks the parsed settings. `ignored` has the keys and values that only dockerd has.
    pub(super) fn resolve(&mut self, mut ignored: Vec<(&str, String)>) -> Result<(), SettingsError> {
        ignored.retain(|(key, value)| match *key {
            "builder" => !gc::apply_builder(&mut self.gc_policy, value),
            "rootless" => !self.is_rootless,
            _ => true,
        });
        gc::apply(&mut self.gc_policy, &self.gc)?;
        ignored.extend(self.bridge.clone().filter(|name| name != "none").map(|name| ("bridge", name)));
        let unknown =
            self.features.iter().filter(|(name, is_on)| *is_on && name != "cdi" && name != "buildkit");
        ignored.extend(unknown.map(|(name, _)| ("features", format!("{name}=true"))));
        self.warnings.extend(ignored.iter().filter_map(|(key, value)| dockerd::warning(key, value)));

        if self.hosts.is_empty() {
            self.hosts.push(Host::Unix(runtime_dir().join("gantry.sock")));
        }
        if self.debug {
            "debug".clone_into(&mut self.log_level);
        }
        if self.cgroup_parent == CGROUP_PARENT {
            let of_user = self.is_rootless.then(rootless::delegated_cgroup).flatten();
            let parent = of_user.map(|it| format!("{it}/{CGROUP_PARENT}")).or(self.delegated_cgroup.clone());
            self.cgroup_parent = parent.unwrap_or_else(|| CGROUP_PARENT.to_owned());
        }
        let last = |is_ipv6| self.host_gateway_ips.iter().copied().rfind(|it| it.is_ipv6() == is_ipv6);
        self.host_gateway_ips = last(false).into_iter().chain(last(true)).collect();
        self.userns_remap.take_if(|user| user.is_empty());
        if self.selinux_enabled && !gantry_engine::selinux::is_present() {
            self.selinux_enabled = false;
            self.warnings.push("selinux-enabled has no effect: this host runs without SELinux".to_owned());
        }
        if self.log_driver.is_empty() {
            "json-file".clone_into(&mut self.log_driver);
        }
        // Without this fallback, every container would fail.
        if UNSUPPORTED_LOG_DRIVERS.contains(&self.log_driver.as_str()) {
            let name = std::mem::replace(&mut self.log_driver, "json-file".to_owned());
            self.log_opts.retain(|(key, _)| LOG_FILE_OPTIONS.contains(&key.as_str()));
            self.warnings.push(format!(
                "log-driver={name} has no effect because that driver is not supported. Containers log to \
                 json-file instead"
            ));
        }
        if !self.ipv6 && (self.bip6.is_some() || self.fixed_cidr_v6.is_some()) {
            self.warnings.push("bip6 and fixed-cidr-v6 have no effect without ipv6=true".to_owned());
        }
        self.check()
    }

    fn check(&self) -> Result<(), SettingsError> {
        let has_tls = self.tls_files().is_some();
        require(
            has_tls || !(self.tls || self.tlsverify),
            "--tlsverify needs --tlscacert, --tlscert and --tlskey",
        )?;
        if let Some(host) = self.hosts.iter().find(|host| !has_tls && matches!(host, Host::Tcp(_))) {
            return Err(SettingsError::TcpWithoutTls(host.to_string()));
        }
        let (has_cert, has_key) = (self.dashboard_tls_cert.is_some(), self.dashboard_tls_key.is_some());
        require(
            has_cert == has_key && (has_cert || self.dashboard_listen.is_none_or(|it| it.ip().is_loopback())),
            "the dashboard needs --dashboard-tls-cert and --dashboard-tls-key. You can omit both flags only \
             if --dashboard-listen is a loopback address",
        )?;
        require(!self.handover || self.delegated_cgroup.is_some(), "--handover needs --delegated-cgroup")?;
        require(
            !self.is_rootless || self.userns_remap.is_none(),
            "--userns-remap is not supported in rootless mode",
        )?;
        let clash = |a: &GenericResource, b: &GenericResource| {
            a.kind() == b.kind() && (a == b || a.name().is_none() || b.name().is_none())
        };
        let resources = &self.node_generic_resources;
        require(
            !resources.iter().enumerate().any(|(index, a)| resources[..index].iter().any(|b| clash(a, b))),
            "each kind of --node-generic-resource must have either a single count (such as gpu=2) or distinct \
             names (such as gpu=a and gpu=b)",
        )?;
        self.own_registry.check().map_err(SettingsError::Registry)?;
        self.acme_dns.check()?;
        // For `--validate`. The contents are read again where they are used, and the settings hold no secret.
        self.fleet.secret()?;
        self.alert_rules.as_deref().map(gantry_monitoring::alerts::rules::read).transpose()?;
        let name = &self.default_runtime;
        let is_known =
            BUILTIN_RUNTIME_NAMES.contains(&name.as_str()) || self.runtimes.iter().any(|it| it.0 == *name);
        if is_known { Ok(()) } else { Err(SettingsError::NoSuchRuntime(name.clone())) }
    }

    /// Returns the TLS files for TCP listeners, or `None` if TLS is disabled.
    pub fn tls_files(&self) -> Option<TlsFiles> {
        let (ca, cert, key) = (self.tlscacert.clone()?, self.tlscert.clone()?, self.tlskey.clone()?);
        (self.tls || self.tlsverify).then_some(TlsFiles { ca, cert, key })
    }

    /// Returns the dashboard's listen address, TLS and login settings.
    pub fn dashboard(&self) -> DashboardSettings {
        let (tls_cert, tls_key) = (self.dashboard_tls_cert.clone(), self.dashboard_tls_key.clone());
        DashboardSettings {
            listen: self.dashboard_listen,
            tls_cert,
            tls_key,
            htpasswd: self.dashboard_htpasswd.clone(),
        }
    }

    /// Returns whether the feature `buildkit` or `cdi` is enabled, which both are by default.
    pub fn has_feature(&self, name: &str) -> bool {
        self.features.iter().rfind(|it| it.0 == name).is_none_or(|it| it.1)
    }

    /// Returns the data directory of the built-in registry.
    pub fn registry_dir(&self) -> PathBuf {
        self.data_root.join("registry")
    }

    /// Returns the pause process's directory if the daemon is rootless.
    pub fn rootless(&self) -> Option<PauseDir> {
        self.is_rootless.then(|| PauseDir::new(&self.run_root))
    }

    /// Returns whether the daemon creates cgroups for containers. A rootless daemon cannot write to the
    /// default parent cgroup, so it creates cgroups only if it has a different one.
    pub fn has_cgroups(&self) -> bool {
        !self.is_rootless || self.cgroup_parent != CGROUP_PARENT
    }
}
