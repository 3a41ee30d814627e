//! A service: what each of its containers is made of.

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
    /// A service.
    Service {
        /// The service takes part only if one of these profiles is active. Without any, it always does.
        profiles: Vec<String> = "profiles",
        /// Notes for the runtime.
        annotations: BTreeMap<String, String> = "annotations",
        /// Whether `up` shows its output.
        attach: Option<bool> = "attach",
        /// How its image is built.
        build: Option<Build> = "build",
        /// What happens when its sources change.
        develop: Option<Develop> = "develop",
        /// Limits of its disks.
        blkio_config: Option<Blkio> = "blkio_config",
        /// Capabilities beyond the usual ones.
        cap_add: Vec<String> = "cap_add",
        /// Capabilities that it does without.
        cap_drop: Vec<String> = "cap_drop",
        /// The control group above that of the container.
        cgroup_parent: String = "cgroup_parent",
        /// Whose control groups it sees.
        cgroup: Option<Cgroup> = "cgroup",
        /// How many processors it may use (Windows).
        cpu_count: i64 = "cpu_count",
        /// The part of all processors that it may use (Windows).
        cpu_percent: f32 = "cpu_percent",
        /// The period of the scheduler's quota, in microseconds.
        cpu_period: i64 = "cpu_period",
        /// The time in each period, in microseconds.
        cpu_quota: i64 = "cpu_quota",
        /// The period of the real-time scheduler, in microseconds.
        cpu_rt_period: i64 = "cpu_rt_period",
        /// The time in each real-time period, in microseconds.
        cpu_rt_runtime: i64 = "cpu_rt_runtime",
        /// How many processors it may use; 0.5 is half of one.
        cpus: f32 = "cpus",
        /// The processors on which it runs: `0-3,5`.
        cpuset: String = "cpuset",
        /// Its weight against other containers; 1024 is usual.
        cpu_shares: i64 = "cpu_shares",
        /// The arguments of its program.
        command: Command = "command",
        /// Configs that are mounted.
        configs: Vec<FileMount> = "configs",
        /// The name of its only container.
        container_name: String = "container_name",
        /// The account of a Windows container.
        credential_spec: Option<CredentialSpec> = "credential_spec",
        /// Services that start before it.
        depends_on: BTreeMap<String, Dependency> = "depends_on",
        /// How it runs in a cluster.
        deploy: Option<Deploy> = "deploy",
        /// Rules for devices, such as `c 1:3 mr`.
        device_cgroup_rules: Vec<String> = "device_cgroup_rules",
        /// Devices of the host.
        devices: Vec<Device> = "devices",
        /// Addresses of name servers.
        dns: Vec<String> = "dns",
        /// Options of the resolver.
        dns_opt: Vec<String> = "dns_opt",
        /// Domains in which short names are searched.
        dns_search: Vec<String> = "dns_search",
        /// The domain of its host name.
        domainname: String = "domainname",
        /// Its program.
        entrypoint: Command = "entrypoint",
        /// A program that provides the service instead of containers.
        provider: Option<Provider> = "provider",
        /// Its variables. One without a value is removed from those of the image.
        environment: BTreeMap<String, Option<String>> = "environment",
        /// Files with more variables; empty once these are in `environment`.
        env_file: Vec<EnvFile> = "env_file",
        /// Ports that other containers may use.
        expose: Vec<String> = "expose",
        /// Containers outside the project that it can call by name.
        external_links: Vec<Link> = "external_links",
        /// Names with fixed addresses.
        extra_hosts: Hosts = "extra_hosts",
        /// Groups of its user.
        group_add: Vec<String> = "group_add",
        /// Graphics processors.
        gpus: Vec<DeviceRequest> = "gpus",
        /// The host name that it sees.
        hostname: String = "hostname",
        /// How its health is checked.
        healthcheck: Option<Healthcheck> = "healthcheck",
        /// Its image.
        image: String = "image",
        /// Whether an init process collects its orphans.
        init: Option<bool> = "init",
        /// Its namespace for messages and shared memory.
        ipc: Option<Namespace> = "ipc",
        /// The kind of isolation (Windows).
        isolation: String = "isolation",
        /// Labels of its containers.
        labels: BTreeMap<String, String> = "labels",
        /// Files with more labels; empty once these are in `labels`.
        label_file: Vec<String> = "label_file",
        /// Services that it can call by other names.
        links: Vec<Link> = "links",
        /// Where its output goes.
        logging: Option<Logging> = "logging",
        /// The most memory that it may use.
        mem_limit: Size = "mem_limit",
        /// The memory that it keeps when memory is short.
        mem_reservation: Size = "mem_reservation",
        /// The most memory and swap together; -1 is unlimited.
        memswap_limit: Size = "memswap_limit",
        /// How readily its pages are swapped, from 0 to 100.
        mem_swappiness: Size = "mem_swappiness",
        /// Its MAC address.
        mac_address: String = "mac_address",
        /// Language models that it uses.
        models: BTreeMap<String, Option<ModelBinding>> = "models",
        /// How it is connected, if not to `networks`.
        network_mode: Option<NetworkMode> = "network_mode",
        /// Networks to which it is connected.
        networks: BTreeMap<String, Option<Attachment>> = "networks",
        /// Whether the kernel spares it when memory runs out.
        oom_kill_disable: bool = "oom_kill_disable",
        /// How readily the kernel kills it, from -1000 to 1000.
        oom_score_adj: i64 = "oom_score_adj",
        /// Its namespace for processes.
        pid: Option<Namespace> = "pid",
        /// The most processes that it may have; -1 is unlimited.
        pids_limit: i64 = "pids_limit",
        /// The platform of its image: `linux/arm64`.
        platform: String = "platform",
        /// Ports that are published.
        ports: Vec<Port> = "ports",
        /// Whether it may do everything that the host may.
        privileged: bool = "privileged",
        /// When its image is pulled.
        pull_policy: Option<PullPolicy> = "pull_policy",
        /// The greatest age of its image. Docker's client reads this key and ignores it.
        pull_refresh_after: Unprinted<Option<Duration>> = "pull_refresh_after",
        /// Whether its root cannot be written.
        read_only: bool = "read_only",
        /// When it starts again.
        restart: Option<Restart> = "restart",
        /// The runtime of its containers.
        runtime: String = "runtime",
        /// The number of its containers.
        scale: Option<i64> = "scale",
        /// Secrets that are mounted.
        secrets: Vec<FileMount> = "secrets",
        /// Options of security modules: `no-new-privileges:true`.
        security_opt: Vec<String> = "security_opt",
        /// The size of `/dev/shm`.
        shm_size: Size = "shm_size",
        /// Whether its input stays open.
        stdin_open: bool = "stdin_open",
        /// The time between the signal that asks it to stop, and the one that kills it.
        stop_grace_period: Option<Duration> = "stop_grace_period",
        /// The signal that asks it to stop.
        stop_signal: String = "stop_signal",
        /// Options of the storage driver.
        storage_opt: BTreeMap<String, String> = "storage_opt",
        /// Settings of the kernel.
        sysctls: BTreeMap<String, String> = "sysctls",
        /// File systems in memory.
        tmpfs: Vec<Tmpfs> = "tmpfs",
        /// Whether it has a terminal.
        tty: bool = "tty",
        /// Limits of its processes.
        ulimits: BTreeMap<String, Ulimit> = "ulimits",
        /// Whether it may use the engine's API.
        use_api_socket: bool = "use_api_socket",
        /// The user as whom it runs.
        user: String = "user",
        /// Its namespace for users.
        userns_mode: Option<Namespace> = "userns_mode",
        /// Its namespace for host names.
        uts: Option<Namespace> = "uts",
        /// Volumes, folders and other mounts.
        volumes: Vec<Mount> = "volumes",
        /// Services whose mounts are mounted, too.
        volumes_from: Vec<VolumesFrom> = "volumes_from",
        /// The folder in which it starts.
        working_dir: String = "working_dir",
        /// Programs that run in the container after its start.
        post_start: Vec<Hook> = "post_start",
        /// Programs that run in the container before its end.
        pre_stop: Vec<Hook> = "pre_stop",
    }
}

impl Service {
    /// How many containers the service has.
    pub fn replicas(&self) -> i64 {
        self.scale.or_else(|| self.deploy.as_ref()?.replicas).unwrap_or(1)
    }

    /// When its image is pulled. An age goes with the policy `refresh`, or stands alone.
    pub fn when_pulled(&self) -> Option<PullPolicy> {
        let is_open = match &self.pull_policy {
            None => true,
            Some(policy) => matches!(policy, PullPolicy::Refresh { written, .. } if written == "refresh"),
        };
        let age = self.pull_refresh_after.0.filter(|_| is_open);
        age.map(|age| PullPolicy::Refresh { age, written: "refresh".to_owned() }).or(self.pull_policy.clone())
    }

    /// Whether one of these profiles includes the service. `*` is every profile.
    pub fn is_in(&self, profiles: &[String]) -> bool {
        self.profiles.is_empty()
            || profiles.iter().any(|profile| profile == "*" || self.profiles.contains(profile))
    }
}
