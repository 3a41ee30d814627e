//! Maps every Compose Specification key to the test that covers it, and checks that the test runs on both one
//! and three nodes.

use crate::applications::Fixture;
use acceptance::suite::{Case, case};
use std::collections::{BTreeMap, BTreeSet};

pub const CASES: &[Case<Fixture>] =
    &[case("every key of the Compose Specification has a case on one node and on three", complete)];

/// Entries of test name, parent path and covered keys.
const COVERED: &[(&str, &str, &str)] = &[
    // File structure.
    ("files include others, extend them and read variables", "", "version name include services"),
    ("files include others, extend them and read variables", "include", "path env_file project_directory"),
    (
        "files include others, extend them and read variables",
        "services",
        "extends extends.service extends.file env_file env_file.path env_file.format env_file.required profiles",
    ),
    // The loader keeps jobs among the services.
    (
        "the jobs section has manual and scheduled triggers",
        "services",
        "triggers triggers.manual triggers.schedule triggers.schedule.cron triggers.schedule.timezone \
         triggers.schedule.concurrency triggers.schedule.missed_fires",
    ),
    // Process settings.
    (
        "programs, users, names and files arrive",
        "services",
        "attach cap_add cap_drop command configs configs.source configs.target dns dns_opt dns_search domainname entrypoint \
         hostname image init label_file logging logging.driver logging.options platform pull_policy read_only stdin_open \
         stop_grace_period stop_signal tty user working_dir",
    ),
    (
        "services can do what containers can do",
        "services",
        "container_name devices environment extra_hosts labels mem_limit pid privileged security_opt shm_size sysctls tmpfs \
         ulimits ulimits.soft ulimits.hard",
    ),
    ("devices that are mapped have a place and permissions", "services.devices", "source target permissions"),
    (
        "checks, hooks and dependencies have their options",
        "services",
        "healthcheck healthcheck.disable healthcheck.interval healthcheck.retries healthcheck.start_interval \
         healthcheck.start_period healthcheck.test healthcheck.timeout depends_on.required \
         depends_on.restart post_start.command post_start.environment post_start.privileged post_start.user \
         post_start.working_dir",
    ),
    (
        "hooks run after the start and before the end",
        "services",
        "post_start pre_stop pre_stop.command pre_stop.environment pre_stop.privileged pre_stop.user pre_stop.working_dir",
    ),
    (
        "init containers run in order, once per service or per replica",
        "services",
        "pre_start pre_start.command pre_start.image pre_start.user pre_start.privileged pre_start.working_dir \
         pre_start.environment pre_start.per_replica",
    ),
    ("no_cache_filter rebuilds only the named stages", "services.build", "no_cache_filter"),
    ("a program that ends starts again as its restart policy says", "services", "restart"),
    ("a service starts when others are healthy or done", "services", "depends_on depends_on.condition"),
    ("an image is pulled again when it is old", "services", "pull_refresh_after"),
    ("services are made, started and removed one by one", "services", "scale"),
    // Limits.
    (
        "limits, devices and namespaces arrive",
        "services",
        "annotations blkio_config blkio_config.device_read_bps blkio_config.device_read_bps.path \
         blkio_config.device_read_bps.rate cgroup cpu_period cpu_quota cpu_shares cpuset device_cgroup_rules group_add ipc \
         mem_reservation mem_swappiness memswap_limit oom_kill_disable oom_score_adj pids_limit runtime userns_mode uts",
    ),
    (
        "control groups and disks have their limits",
        "services",
        "cgroup_parent cpus blkio_config.device_read_iops blkio_config.device_read_iops.path blkio_config.device_read_iops.rate \
         blkio_config.device_write_bps blkio_config.device_write_bps.path blkio_config.device_write_bps.rate \
         blkio_config.device_write_iops blkio_config.device_write_iops.path blkio_config.device_write_iops.rate \
         blkio_config.weight blkio_config.weight_device blkio_config.weight_device.path blkio_config.weight_device.weight",
    ),
    ("a program may have real time where the kernel gives it", "services", "cpu_rt_period cpu_rt_runtime"),
    ("what the storage can't do is refused", "services", "storage_opt"),
    (
        "what has no effect is told with its line",
        "services",
        "cpu_count cpu_percent credential_spec credential_spec.config credential_spec.file credential_spec.registry isolation",
    ),
    // Sharing between containers.
    ("services use what others have", "services", "external_links links use_api_socket volumes_from"),
    ("a service shares the network of another one, also after an update", "services", "network_mode"),
    (
        "volumes, secrets and configs have their names, labels and drivers",
        "services",
        "secrets secrets.source secrets.target secrets.uid secrets.gid secrets.mode configs.uid configs.gid configs.mode",
    ),
    (
        "mounts have their options",
        "services.volumes",
        "type source target read_only consistency bind bind.propagation bind.create_host_path bind.recursive bind.selinux \
         volume volume.labels volume.nocopy volume.subpath tmpfs tmpfs.size tmpfs.mode image image.subpath",
    ),
    ("volumes without names stay with their container", "services", "volumes"),
    (
        "devices, programs and containers outside the file are used",
        "services",
        "gpus gpus.capabilities gpus.count gpus.device_ids gpus.driver gpus.options provider provider.type provider.options \
         deploy.resources.reservations.devices.count",
    ),
    ("language models come from Docker's plug-in", "services", "models models.endpoint_var models.model_var"),
    (
        "language models come from Docker's plug-in",
        "",
        "models models.name models.model models.context_size models.runtime_flags",
    ),
    // Networks.
    (
        "ports and attachments have their options",
        "services",
        "ports ports.name ports.mode ports.host_ip ports.target ports.published ports.protocol ports.app_protocol \
         networks.ipv6_address networks.driver_opts networks.gw_priority",
    ),
    (
        "networks have the addresses and options that were asked for",
        "services.networks",
        "aliases interface_name ipv4_address",
    ),
    (
        "a container has the MAC and link-local addresses that it asks for",
        "services",
        "mac_address networks.mac_address networks.link_local_ips",
    ),
    ("interfaces have the order of the networks", "services", "networks networks.priority"),
    ("a program listens at the name of its service", "services", "expose"),
    (
        "networks have the addresses and options that were asked for",
        "networks",
        "attachable driver_opts enable_ipv6 ipam ipam.config ipam.config.subnet ipam.config.ip_range ipam.config.gateway \
         ipam.config.aux_addresses labels",
    ),
    ("ports and filters mean what they mean on one host", "networks", "internal"),
    ("services use what others have", "", "networks networks.external"),
    // Top-level resources.
    (
        "volumes, secrets and configs have their names, labels and drivers",
        "",
        "volumes volumes.name volumes.driver volumes.driver_opts volumes.labels networks.name networks.driver \
         networks.enable_ipv4 networks.ipam.driver networks.ipam.options networks.external.name secrets secrets.name secrets.environment \
         secrets.labels secrets.driver secrets.driver_opts secrets.template_driver secrets.external secrets.external.name \
         configs configs.name configs.environment configs.labels configs.external configs.external.name",
    ),
    ("an external volume must be there, and stays", "volumes", "external external.name"),
    ("secrets come from files and variables, and never into the environment", "secrets", "file"),
    ("programs, users, names and files arrive", "configs", "content template_driver"),
    ("configs and secrets may be folders, and empty", "configs", "file"),
    // Cluster deployment.
    (
        "rules for updates, restarts and places arrive",
        "services",
        "deploy deploy.mode deploy.replicas deploy.endpoint_mode deploy.labels deploy.update_config \
         deploy.update_config.parallelism deploy.update_config.delay deploy.update_config.failure_action \
         deploy.update_config.monitor deploy.update_config.max_failure_ratio deploy.update_config.order deploy.rollback_config \
         deploy.rollback_config.parallelism deploy.rollback_config.delay deploy.rollback_config.failure_action \
         deploy.rollback_config.monitor deploy.rollback_config.max_failure_ratio deploy.rollback_config.order \
         deploy.restart_policy deploy.restart_policy.condition deploy.restart_policy.delay deploy.restart_policy.max_attempts \
         deploy.restart_policy.window deploy.placement deploy.placement.constraints deploy.placement.preferences \
         deploy.placement.preferences.spread deploy.placement.max_replicas_per_node deploy.resources deploy.resources.limits \
         deploy.resources.limits.cpus deploy.resources.limits.memory deploy.resources.limits.pids deploy.resources.reservations \
         deploy.resources.reservations.memory",
    ),
    ("processors are reserved where nodes can be chosen", "services", "deploy.resources.reservations.cpus"),
    (
        "devices are reserved by what they can do",
        "services.deploy.resources.reservations",
        "devices devices.capabilities devices.device_ids devices.driver devices.options",
    ),
    (
        "generic resources that no node offers are told before anything starts",
        "services.deploy.resources.reservations",
        "generic_resources generic_resources.discrete_resource_spec generic_resources.discrete_resource_spec.kind \
         generic_resources.discrete_resource_spec.value",
    ),
    // Builds and sources.
    (
        "builds follow their settings",
        "services",
        "build build.context build.dockerfile build.target build.args build.labels build.tags build.secrets build.secrets.source \
         build.secrets.target build.secrets.uid build.secrets.gid build.secrets.mode build.ulimits build.ulimits.soft \
         build.ulimits.hard build.shm_size build.extra_hosts build.network build.no_cache build.platforms build.provenance \
         build.sbom build.cache_from",
    ),
    (
        "builds have privileges, agents and caches",
        "services.build",
        "ssh privileged entitlements cache_to pull isolation",
    ),
    (
        "images are built, also those that others are built on",
        "services.build",
        "dockerfile_inline additional_contexts",
    ),
    (
        "each rule of a watch has its files and its action",
        "services",
        "develop develop.watch develop.watch.path develop.watch.target develop.watch.action develop.watch.include \
         develop.watch.ignore develop.watch.exec develop.watch.exec.command develop.watch.exec.user \
         develop.watch.exec.privileged develop.watch.exec.working_dir develop.watch.exec.environment",
    ),
    ("changed sources are carried into the containers", "services", "develop.watch.initial_sync"),
];

/// Returns the source of a test's function, plus the constants at the top of its file.
fn source_of(case: &str) -> String {
    let files =
        std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/applications")).expect("the sources");
    let function = |text: String| {
        let name =
            text.split_once(&format!("\"{case}\","))?.1.split(')').next()?.trim().trim_end_matches(',');
        let body = text.split_once(&format!("\nfn {name}("))?.1.split("\nfn ").next()?;
        Some([text.split("\nfn ").next()?, body].concat())
    };
    let mut texts = files.flatten().filter_map(|file| std::fs::read_to_string(file.path()).ok());
    texts.find_map(function).unwrap_or_else(|| panic!("no function for the case {case:?}"))
}

fn complete(_: &Fixture) {
    let names: BTreeSet<&str> =
        crate::applications::SHARED_CASES.into_iter().flatten().map(|case| case.name).collect();
    let mut covered: BTreeMap<String, &str> = BTreeMap::new();
    for (case, above, keys) in COVERED {
        assert!(names.contains(case), "no case {case:?} runs on one node and on three");
        let source = source_of(case);
        for key in keys.split_whitespace() {
            let last = key.rsplit('.').next().unwrap_or(key);
            assert!(source.contains(&format!("{last}:")), "the case {case:?} does not write {key}");
            let path = if above.is_empty() { key.to_owned() } else { format!("{above}.{key}") };
            let twice = covered.insert(path.clone(), case);
            assert_eq!(twice, None, "{path} stands twice");
        }
    }
    let known = gantry_compose::keys();
    let missing: Vec<&String> = known.iter().filter(|key| !covered.contains_key(*key)).collect();
    let unknown: Vec<&String> = covered.keys().filter(|key| !known.contains(*key)).collect();
    assert!(
        missing.is_empty() && unknown.is_empty(),
        "keys without a case: {missing:?}; unknown: {unknown:?}"
    );
}
