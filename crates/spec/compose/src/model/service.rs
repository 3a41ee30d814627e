//! The service definition.

use crate::model::build::Build;
use crate::model::deploy::{Deploy, DeviceRequest};
use crate::model::develop::Develop;
use crate::model::field::{Unprinted, record};
use crate::model::limits::{Blkio, Device, Hosts, Ulimit};
use crate::model::mount::Mount;
use crate::model::policy::{PullPolicy, Restart};
use crate::model::port::Port;
use crate::model::process::{Command, Healthcheck, Hook};
use crate::model::service_parts::{
    Attachment, Cgroup, CredentialSpec, Dependency, EnvFile, FileMount, Logging, ModelBinding, Provider,
};
use crate::model::sharing::{Link, Namespace, NetworkMode, Tmpfs, VolumesFrom};
use crate::model::text::Size;
use std::collections::BTreeMap;
use std::time::Duration;

record! {
    /// A Compose service, with one field per key of the Compose specification.
    Service {
        /// Profiles that enable the service. If empty, the service is always enabled.
        profiles: Vec<String> = "profiles",
        /// OCI annotations passed to the runtime.
        annotations: BTreeMap<String, String> = "annotations",
        /// Whether `up` streams the service's logs.
        attach: Option<bool> = "attach",
        /// Image build settings.
        build: Option<Build> = "build",
        /// Watch mode settings.
        develop: Option<Develop> = "develop",
        /// Block I/O limits.
        blkio_config: Option<Blkio> = "blkio_config",
        /// Linux capabilities to add.
        cap_add: Vec<String> = "cap_add",
        /// Linux capabilities to drop.
        cap_drop: Vec<String> = "cap_drop",
        /// Parent cgroup of the container.
        cgroup_parent: String = "cgroup_parent",
        /// cgroup namespace mode.
        cgroup: Option<Cgroup> = "cgroup",
        /// Number of usable CPUs (Windows only).
        cpu_count: i64 = "cpu_count",
        /// Usable percentage of the available CPUs (Windows only).
        cpu_percent: f32 = "cpu_percent",
        /// CFS period in microseconds.
        cpu_period: i64 = "cpu_period",
        /// CFS quota in microseconds per period.
        cpu_quota: i64 = "cpu_quota",
        /// The period of the real-time scheduler, in microseconds.
        cpu_rt_period: i64 = "cpu_rt_period",
        /// Real-time CPU budget in microseconds per period.
        cpu_rt_runtime: i64 = "cpu_rt_runtime",
        /// CPU limit, as a possibly fractional number of CPUs.
        cpus: f32 = "cpus",
        /// CPUs on which the container may run, such as `0-3,5`.
        cpuset: String = "cpuset",
        /// Relative CPU weight. The standard weight is 1024.
        cpu_shares: i64 = "cpu_shares",
        /// Override for the image's `CMD`.
        command: Command = "command",
        /// Configs that are mounted.
        configs: Vec<FileMount> = "configs",
        /// Custom container name, which limits the service to one replica.
        container_name: String = "container_name",
        /// Managed service account credentials (Windows only).
        credential_spec: Option<CredentialSpec> = "credential_spec",
        /// Services that must start before this one.
        depends_on: BTreeMap<String, Dependency> = "depends_on",
        /// Cluster deployment settings.
        deploy: Option<Deploy> = "deploy",
        /// Device cgroup rules, such as `c 1:3 mr`.
        device_cgroup_rules: Vec<String> = "device_cgroup_rules",
        /// Host devices to map into the container.
        devices: Vec<Device> = "devices",
        /// Custom DNS servers.
        dns: Vec<String> = "dns",
        /// DNS resolver options.
        dns_opt: Vec<String> = "dns_opt",
        /// DNS search domains.
        dns_search: Vec<String> = "dns_search",
        /// Container domain name.
        domainname: String = "domainname",
        /// Override for the image's `ENTRYPOINT`.
        entrypoint: Command = "entrypoint",
        /// External provider that manages the service. If set, the service runs no containers.
        provider: Option<Provider> = "provider",
        /// Environment variables. The value is `None` if the Compose file lists only the name and the
        /// project's environment does not set the variable.
        environment: BTreeMap<String, Option<String>> = "environment",
        /// Paths of environment files. The list is cleared once their contents have been merged into
        /// `environment`.
        env_file: Vec<EnvFile> = "env_file",
        /// Ports exposed to other containers but not published.
        expose: Vec<String> = "expose",
        /// Links to containers outside the project.
        external_links: Vec<Link> = "external_links",
        /// Additional `/etc/hosts` entries.
        extra_hosts: Hosts = "extra_hosts",
        /// Supplementary groups of the container user.
        group_add: Vec<String> = "group_add",
        /// GPU requests.
        gpus: Vec<DeviceRequest> = "gpus",
        /// Container hostname.
        hostname: String = "hostname",
        /// Health check settings.
        healthcheck: Option<Healthcheck> = "healthcheck",
        /// Image reference. Can be empty if `build` or `provider` is set.
        image: String = "image",
        /// Whether to run an init process that reaps orphaned processes.
        init: Option<bool> = "init",
        /// IPC namespace mode.
        ipc: Option<Namespace> = "ipc",
        /// Isolation technology (Windows only).
        isolation: String = "isolation",
        /// Container labels.
        labels: BTreeMap<String, String> = "labels",
        /// Paths of label files. The list is cleared once their contents have been merged into `labels`.
        label_file: Vec<String> = "label_file",
        /// Links to other services, with optional aliases.
        links: Vec<Link> = "links",
        /// Log driver and options.
        logging: Option<Logging> = "logging",
        /// Hard memory limit in bytes.
        mem_limit: Size = "mem_limit",
        /// Soft memory limit in bytes, applied under memory pressure.
        mem_reservation: Size = "mem_reservation",
        /// Limit on memory plus swap in bytes, or -1 for unlimited.
        memswap_limit: Size = "memswap_limit",
        /// Memory swappiness, from 0 to 100.
        mem_swappiness: Size = "mem_swappiness",
        /// MAC address on the service's first network.
        mac_address: String = "mac_address",
        /// Language models that the service uses.
        models: BTreeMap<String, Option<ModelBinding>> = "models",
        /// Network mode. Mutually exclusive with `networks`.
        network_mode: Option<NetworkMode> = "network_mode",
        /// Network attachments, by network key.
        networks: BTreeMap<String, Option<Attachment>> = "networks",
        /// Whether to disable the OOM killer for the container.
        oom_kill_disable: bool = "oom_kill_disable",
        /// OOM score adjustment, from -1000 to 1000.
        oom_score_adj: i64 = "oom_score_adj",
        /// PID namespace mode.
        pid: Option<Namespace> = "pid",
        /// Maximum number of processes, or -1 for unlimited.
        pids_limit: i64 = "pids_limit",
        /// Image platform, such as `linux/arm64`.
        platform: String = "platform",
        /// Ports that are published.
        ports: Vec<Port> = "ports",
        /// Whether to run the container in privileged mode.
        privileged: bool = "privileged",
        /// Image pull policy.
        pull_policy: Option<PullPolicy> = "pull_policy",
        /// Maximum image age before pulling again. Docker Compose accepts but ignores this key.
        pull_refresh_after: Unprinted<Option<Duration>> = "pull_refresh_after",
        /// Whether the root file system is read-only.
        read_only: bool = "read_only",
        /// Container restart policy.
        restart: Option<Restart> = "restart",
        /// Name of the OCI runtime.
        runtime: String = "runtime",
        /// Number of replicas.
        scale: Option<i64> = "scale",
        /// Secrets that are mounted.
        secrets: Vec<FileMount> = "secrets",
        /// Security options, such as `no-new-privileges:true`.
        security_opt: Vec<String> = "security_opt",
        /// The size of `/dev/shm`.
        shm_size: Size = "shm_size",
        /// Whether to keep stdin open.
        stdin_open: bool = "stdin_open",
        /// Time to wait after the stop signal before sending `SIGKILL`.
        stop_grace_period: Option<Duration> = "stop_grace_period",
        /// Signal used to stop the container.
        stop_signal: String = "stop_signal",
        /// Options of the storage driver.
        storage_opt: BTreeMap<String, String> = "storage_opt",
        /// Kernel parameters to set in the container.
        sysctls: BTreeMap<String, String> = "sysctls",
        /// tmpfs mounts.
        tmpfs: Vec<Tmpfs> = "tmpfs",
        /// Whether to allocate a pseudo-TTY.
        tty: bool = "tty",
        /// Process resource limits, by name.
        ulimits: BTreeMap<String, Ulimit> = "ulimits",
        /// Whether to mount the engine's API socket into the container.
        use_api_socket: bool = "use_api_socket",
        /// User to run the container process as.
        user: String = "user",
        /// User namespace mode.
        userns_mode: Option<Namespace> = "userns_mode",
        /// UTS namespace mode.
        uts: Option<Namespace> = "uts",
        /// Volume, bind and other mounts.
        volumes: Vec<Mount> = "volumes",
        /// Services or containers whose mounts are inherited.
        volumes_from: Vec<VolumesFrom> = "volumes_from",
        /// Working directory of the container process.
        working_dir: String = "working_dir",
        /// Init containers to run before the container starts.
        pre_start: Vec<crate::model::process::InitContainer> = "pre_start",
        /// Hooks to run after the container starts.
        post_start: Vec<Hook> = "post_start",
        /// Hooks to run before the container stops.
        pre_stop: Vec<Hook> = "pre_stop",
        /// When a job runs. Set for the entries of the top-level `jobs` section, and only for those.
        triggers: Option<Triggers> = "triggers",
    }
}

record! {
    /// The events that start a job.
    Triggers {
        /// Whether users can start the job. They can unless this is `false`.
        manual: Option<bool> = "manual",
        /// The job's schedule. The list has at most one entry.
        schedule: Vec<Schedule> = "schedule",
    }
}

record! {
    /// The schedule of a job.
    Schedule {
        /// A crontab expression.
        cron: String = "cron",
        /// An IANA time zone name. If empty, UTC.
        timezone: String = "timezone",
        /// What happens if the previous run has not finished: `forbid`, which is the default, or `queue`.
        concurrency: String = "concurrency",
        /// How many runs are made up for after an outage: `one`, which is the default, or `skip` for none.
        missed_fires: String = "missed_fires",
    }
}

impl Service {
    /// Returns the images of the init containers, except for the service's own image.
    pub fn init_images(&self) -> impl Iterator<Item = &String> {
        self.pre_start
            .iter()
            .map(|init| &init.image)
            .filter(|image| !image.is_empty() && **image != self.image)
    }

    /// Returns the replica count from `scale` or `deploy.replicas`, defaulting to 1.
    pub fn replicas(&self) -> i64 {
        self.scale.or_else(|| self.deploy.as_ref()?.replicas).unwrap_or(1)
    }

    /// Returns the effective pull policy. `pull_refresh_after` applies only if `pull_policy` is `refresh` or
    /// unset.
    pub fn when_pulled(&self) -> Option<PullPolicy> {
        let is_open = match &self.pull_policy {
            None => true,
            Some(policy) => matches!(policy, PullPolicy::Refresh { written, .. } if written == "refresh"),
        };
        let age = self.pull_refresh_after.0.filter(|_| is_open);
        age.map(|age| PullPolicy::Refresh { age, written: "refresh".to_owned() }).or(self.pull_policy.clone())
    }

    /// Returns whether the service is enabled under `profiles`. `*` matches every profile.
    pub fn is_in(&self, profiles: &[String]) -> bool {
        self.profiles.is_empty()
            || profiles.iter().any(|profile| profile == "*" || self.profiles.contains(profile))
    }
}
