//! Every metric that the daemon exports. This is the source of docs/reference/metrics.md.

use prometheus_client::metrics::MetricType;

/// The metadata of a metric family.
#[derive(Debug, Clone, Copy)]
pub struct Descriptor {
    /// The metric name, without the `_total` suffix of counters.
    pub name: &'static str,
    /// Counter or gauge.
    pub kind: MetricType,
    /// Label names, excluding those common to all per-container metrics.
    pub labels: &'static [&'static str],
    /// The `HELP` text.
    pub help: &'static str,
}

/// Defines a constant for each metric and adds the metric to `GROUPS`. The metrics documentation is based on
/// `GROUPS`, so every metric defined here is documented.
macro_rules! catalog {
    ($($title:literal { $($id:ident: $kind:ident $name:literal $labels:tt $help:literal;)* })*) => {
        $($(pub(super) const $id: Descriptor =
            Descriptor { name: $name, kind: MetricType::$kind, labels: &$labels, help: $help };)*)*

        /// All metrics, grouped by their section heading in docs/reference/metrics.md.
        pub const GROUPS: &[(&str, &[Descriptor])] = &[$(($title, &[$($id),*])),*];
    };
}

catalog! {
    "Containers" {
        CONTAINER_CPU_USAGE_SECONDS: Counter "container_cpu_usage_seconds" []
            "Cumulative CPU time consumed by the container, in seconds";
        CONTAINER_CPU_USER_SECONDS: Counter "container_cpu_user_seconds" []
            "Cumulative user CPU time consumed by the container, in seconds";
        CONTAINER_CPU_SYSTEM_SECONDS: Counter "container_cpu_system_seconds" []
            "Cumulative system CPU time consumed by the container, in seconds";
        CONTAINER_CPU_CFS_THROTTLED_SECONDS: Counter "container_cpu_cfs_throttled_seconds" []
            "Cumulative time the container was throttled by its CPU limit, in seconds";
        CONTAINER_MEMORY_USAGE_BYTES: Gauge "container_memory_usage_bytes" []
            "Container memory usage including caches, in bytes";
        CONTAINER_MEMORY_WORKING_SET_BYTES: Gauge "container_memory_working_set_bytes" []
            "Container working set memory, in bytes";
        CONTAINER_SPEC_MEMORY_LIMIT_BYTES: Gauge "container_spec_memory_limit_bytes" []
            "Container memory limit in bytes, or 0 if unlimited";
        CONTAINER_PROCESSES: Gauge "container_processes" []
            "Number of processes and threads in the container";
        CONTAINER_HEALTHY: Gauge "gantry_container_healthy" []
            "Whether the container's health check is passing (1) or not (0)";
        CONTAINER_START_TIME_SECONDS: Gauge "container_start_time_seconds" []
            "Container start time in seconds since the Unix epoch";
        CONTAINER_RESTARTS: Counter "gantry_container_restarts" []
            "Total container restarts triggered by the restart policy";
        CONTAINER_NETWORK_RECEIVE_BYTES: Counter "container_network_receive_bytes" ["interface"]
            "Total network bytes received";
        CONTAINER_NETWORK_RECEIVE_PACKETS: Counter "container_network_receive_packets" ["interface"]
            "Total network packets received";
        CONTAINER_NETWORK_RECEIVE_ERRORS: Counter "container_network_receive_errors" ["interface"]
            "Total network receive errors";
        CONTAINER_NETWORK_RECEIVE_PACKETS_DROPPED: Counter "container_network_receive_packets_dropped" ["interface"]
            "Total inbound packets dropped";
        CONTAINER_NETWORK_TRANSMIT_BYTES: Counter "container_network_transmit_bytes" ["interface"]
            "Total network bytes transmitted";
        CONTAINER_NETWORK_TRANSMIT_PACKETS: Counter "container_network_transmit_packets" ["interface"]
            "Total network packets transmitted";
        CONTAINER_NETWORK_TRANSMIT_ERRORS: Counter "container_network_transmit_errors" ["interface"]
            "Total network transmit errors";
        CONTAINER_NETWORK_TRANSMIT_PACKETS_DROPPED: Counter "container_network_transmit_packets_dropped" ["interface"]
            "Total outbound packets dropped";
        CONTAINER_FS_READS_BYTES: Counter "container_fs_reads_bytes" ["device"]
            "Total bytes read from the block device";
        CONTAINER_FS_WRITES_BYTES: Counter "container_fs_writes_bytes" ["device"]
            "Total bytes written to the block device";
        CONTAINER_FS_READS: Counter "container_fs_reads" ["device"]
            "Total read operations on the block device";
        CONTAINER_FS_WRITES: Counter "container_fs_writes" ["device"]
            "Total write operations on the block device";
        CONTAINERS_OMITTED: Gauge "gantry_containers_omitted" []
            "Number of containers omitted from the metrics because the limit of 1000 containers was exceeded";
    }
    "Node" {
        INFO: Gauge "gantry_info" ["version"]
            "Reports the daemon version in a label. The value is always 1";
        CONTAINERS: Gauge "gantry_containers" ["state"]
            "Number of containers on this node, by state";
        IMAGES: Gauge "gantry_images" []
            "Number of images on this node";
        NETWORKS: Gauge "gantry_networks" []
            "Number of local networks on this node";
        MACHINE_CPU_CORES: Gauge "machine_cpu_cores" []
            "Number of CPUs on the host";
        MACHINE_MEMORY_BYTES: Gauge "machine_memory_bytes" []
            "Total host memory, in bytes";
        DATA_SIZE_BYTES: Gauge "gantry_data_size_bytes" []
            "Size of the data directory's filesystem, in bytes";
        DATA_FREE_BYTES: Gauge "gantry_data_free_bytes" []
            "Available space on the data directory's filesystem, in bytes";
        DATA_RECLAIMABLE_BYTES: Gauge "gantry_data_reclaimable_bytes" []
            "Disk space that could still be freed after the last garbage collection, in bytes";
        GC_REMOVED: Counter "gantry_gc_removed" ["kind"]
            "Total objects removed by garbage collection, by kind";
        GC_REMOVED_BYTES: Counter "gantry_gc_removed_bytes" ["kind"]
            "Total bytes reclaimed by garbage collection, by kind";
        REGISTRY_REPOSITORIES: Gauge "gantry_registry_repositories" []
            "Number of repositories in this node's registry";
        REGISTRY_BLOBS: Gauge "gantry_registry_blobs" []
            "Number of blobs in this node's registry";
        REGISTRY_SIZE_BYTES: Gauge "gantry_registry_size_bytes" []
            "Size of all blobs in this node's registry, in bytes";
        PROCESS_OPEN_FDS: Gauge "process_open_fds" []
            "Number of file descriptors the daemon has open";
        PROCESS_CPU_SECONDS: Counter "process_cpu_seconds" []
            "Cumulative user and system CPU time of the daemon, in seconds";
        PROCESS_RESIDENT_MEMORY_BYTES: Gauge "process_resident_memory_bytes" []
            "Resident memory of the daemon, in bytes";
        PROCESS_START_TIME_SECONDS: Gauge "process_start_time_seconds" []
            "Daemon start time in seconds since the Unix epoch";
    }
    "Networks" {
        NETWORK_INTERFACE_INFO: Gauge "gantry_network_interface_info" ["id", "interface", "network"]
            "Reports in its labels which network a container interface is connected to. The value is always 1";
        NETWORK_CONTAINERS: Gauge "gantry_network_containers" ["network"]
            "Number of running containers on this node that are connected to the network";
        NETWORK_ADDRESSES: Gauge "gantry_network_addresses" ["network"]
            "Number of IPv4 addresses in the local network's subnets";
        SWARM_NETWORK_ADDRESSES: Gauge "gantry_swarm_network_addresses" ["network"]
            "Number of IPv4 addresses in the cluster network's subnets";
        SWARM_NETWORK_USED_ADDRESSES: Gauge "gantry_swarm_network_used_addresses" ["network"]
            "Number of IPv4 addresses in the cluster network that are allocated to tasks and services";
        NETWORKS_OMITTED: Gauge "gantry_networks_omitted" []
            "Number of networks omitted from the metrics because the limit of 1000 networks was exceeded";
        NETWORK_INTERFACES_OMITTED: Gauge "gantry_network_interfaces_omitted" []
            "Number of network interfaces omitted from the metrics because the limit of 1000 interfaces was exceeded";
        SWARM_NETWORKS_OMITTED: Gauge "gantry_swarm_networks_omitted" []
            "Number of swarm networks omitted from the metrics because the limit of 1000 networks was exceeded";
    }
    "HTTP ingress" {
        HTTP_INGRESS_REQUESTS: Counter "gantry_http_ingress_requests" ["service", "code"]
            "Total HTTP ingress requests, by service and status class";
        HTTP_INGRESS_REQUEST_SECONDS: Counter "gantry_http_ingress_request_seconds" ["service"]
            "Cumulative response time of HTTP ingress requests, in seconds";
        HTTP_INGRESS_REQUESTS_IN_FLIGHT: Gauge "gantry_http_ingress_requests_in_flight" ["service"]
            "Number of HTTP ingress requests in flight";
    }
    "Cluster" {
        SWARM_NODES: Gauge "gantry_swarm_nodes" ["state"]
            "Number of cluster nodes, by state";
        SWARM_SERVICES: Gauge "gantry_swarm_services" []
            "Number of services in the cluster";
        SWARM_TASKS: Gauge "gantry_swarm_tasks" ["state"]
            "Number of tasks, by current state. Counts only tasks that should be running and tasks that have completed";
        SWARM_BROKEN_PATHS: Gauge "gantry_swarm_broken_paths" ["node"]
            "For each node, the number of broken network paths between that node and other nodes";
        RAFT_IS_LEADER: Gauge "gantry_raft_is_leader" []
            "Whether this manager is the leader (1) or not (0)";
        RAFT_TERM: Gauge "gantry_raft_term" []
            "Current Raft term";
        RAFT_LAST_INDEX: Gauge "gantry_raft_last_index" []
            "Index of the last entry in this manager's Raft log";
        RAFT_APPLIED_INDEX: Gauge "gantry_raft_applied_index" []
            "Index of the last Raft log entry applied by this manager";
        SERVICE_TASKS_DESIRED: Gauge "gantry_service_tasks_desired" ["service"]
            "Desired number of tasks for the service";
        SERVICE_TASKS_RUNNING: Gauge "gantry_service_tasks_running" ["service"]
            "Number of running tasks for the service";
        VOLUME_STANDBY_AGE_SECONDS: Gauge "gantry_volume_standby_age_seconds" ["volume"]
            "Age of the volume's last reported standby copy, in seconds. Absent without a complete copy";
        SERVICES_OMITTED: Gauge "gantry_services_omitted" []
            "Number of services omitted from the metrics because the limit of 1000 services was exceeded";
    }
    "Jobs" {
        JOB_TROUBLE: Gauge "gantry_job_trouble" ["name", "trouble"]
            "Set to 1 for each job that is failing, stuck or late";
        JOBS: Gauge "gantry_jobs" []
            "Number of jobs in the cluster";
        JOBS_IN_TROUBLE: Gauge "gantry_jobs_in_trouble" ["trouble"]
            "Number of jobs that are failing, stuck or late, by problem";
        JOB_OPEN_RUNS: Gauge "gantry_job_open_runs" ["state"]
            "Number of unfinished job runs, by state";
    }
}
