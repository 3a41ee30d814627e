//! Schema of a service.

use super::build::{BUILD, DEVELOP};
use super::deploy::{DEPLOY, GPUS};
use super::resources::{FILES, ULIMITS};
use super::shape::{
    AMOUNT, BOOL, COMMAND, COUNT, HOSTS, INTEGER, Keys, Kinds, NOTHING, NULL, NUMBER, ONLY_NUMBER, OPTIONS,
    PAIRS, SET, STRICT_SWITCH, STRING, SWITCH, Shape, TEXT, TEXT_OR_LIST, TEXT_OR_SET,
};

pub const SERVICE: Shape = Shape::Keys(&SERVICE_KEYS);

pub const SERVICE_KEYS: Keys = Keys::new(&[
    ("develop", DEVELOP),
    ("deploy", DEPLOY),
    ("annotations", PAIRS),
    ("attach", SWITCH),
    ("build", BUILD),
    ("blkio_config", Shape::Keys(&BLKIO)),
    ("cap_add", SET),
    ("cap_drop", SET),
    ("cgroup", Shape::Word(&["host", "private"])),
    ("cgroup_parent", TEXT),
    ("command", COMMAND),
    ("configs", FILES),
    ("container_name", Shape::Like(is_container_name, "a name of two or more letters and digits")),
    ("cpu_count", Shape::Range(0, i64::MAX)),
    ("cpu_percent", Shape::Range(0, 100)),
    ("cpu_shares", AMOUNT),
    ("cpu_quota", AMOUNT),
    ("cpu_period", AMOUNT),
    ("cpu_rt_period", AMOUNT),
    ("cpu_rt_runtime", AMOUNT),
    ("cpus", AMOUNT),
    ("cpuset", TEXT),
    ("credential_spec", Shape::Keys(&Keys::new(&[("config", TEXT), ("file", TEXT), ("registry", TEXT)]))),
    ("depends_on", Shape::Either(&[SET, Shape::Names(&DEPENDENCY)])),
    ("device_cgroup_rules", SET),
    ("devices", Shape::List(&DEVICE)),
    ("dns", TEXT_OR_SET),
    ("dns_opt", SET),
    ("dns_search", TEXT_OR_SET),
    ("domainname", TEXT),
    ("entrypoint", COMMAND),
    ("env_file", Shape::Either(&[TEXT, Shape::List(&ENV_FILE)])),
    ("label_file", TEXT_OR_LIST),
    ("environment", PAIRS),
    ("expose", Shape::Distinct(&AMOUNT)),
    ("extends", Shape::Either(&[TEXT, Shape::Keys(&EXTENDS)])),
    ("provider", Shape::Keys(&PROVIDER)),
    ("external_links", SET),
    ("extra_hosts", HOSTS),
    ("gpus", GPUS),
    ("group_add", Shape::Distinct(&AMOUNT)),
    ("healthcheck", Shape::Keys(&HEALTHCHECK)),
    ("hostname", TEXT),
    ("image", TEXT),
    ("init", SWITCH),
    ("ipc", TEXT),
    ("isolation", TEXT),
    ("labels", PAIRS),
    ("links", SET),
    ("logging", Shape::Keys(&LOGGING)),
    ("mac_address", TEXT),
    ("mem_limit", AMOUNT),
    ("mem_reservation", COUNT),
    ("mem_swappiness", COUNT),
    ("memswap_limit", AMOUNT),
    ("network_mode", TEXT),
    ("models", Shape::Either(&[SET, Shape::Map(&MODEL)])),
    ("networks", Shape::Either(&[SET, Shape::Names(&NETWORK)])),
    ("oom_kill_disable", SWITCH),
    ("oom_score_adj", Shape::Range(-1000, 1000)),
    ("pid", Shape::Scalar(Kinds(NULL | STRING))),
    ("pids_limit", AMOUNT),
    ("platform", TEXT),
    ("ports", Shape::Distinct(&PORT)),
    ("pre_start", Shape::List(&INIT_CONTAINER)),
    ("post_start", Shape::List(&HOOK)),
    ("pre_stop", Shape::List(&HOOK)),
    ("privileged", SWITCH),
    ("profiles", SET),
    ("pull_policy", TEXT),
    ("pull_refresh_after", TEXT),
    ("read_only", SWITCH),
    ("restart", TEXT),
    ("runtime", TEXT),
    ("scale", COUNT),
    ("security_opt", SET),
    ("shm_size", AMOUNT),
    ("secrets", FILES),
    ("sysctls", PAIRS),
    ("stdin_open", SWITCH),
    ("stop_grace_period", TEXT),
    ("stop_signal", TEXT),
    ("storage_opt", Shape::Map(&ANYTHING)),
    ("tmpfs", TEXT_OR_SET),
    // Only jobs have this key. See `crate::jobs`.
    ("triggers", Shape::Keys(&Keys::new(&[("manual", SWITCH), ("schedule", Shape::List(&SCHEDULE))]))),
    ("tty", SWITCH),
    ("ulimits", ULIMITS),
    ("use_api_socket", STRICT_SWITCH),
    ("user", TEXT),
    ("uts", TEXT),
    ("userns_mode", TEXT),
    ("volumes", Shape::Distinct(&VOLUME)),
    ("volumes_from", SET),
    ("working_dir", TEXT),
]);

/// Returns whether `text` is an acceptable container name. As in Docker, the name pattern only has to match a
/// substring.
fn is_container_name(text: &str) -> bool {
    let is_next = |byte: u8| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte);
    text.as_bytes().windows(2).any(|pair| pair[0].is_ascii_alphanumeric() && is_next(pair[1]))
}

const ANYTHING: Shape = Shape::Scalar(Kinds(NULL | BOOL | INTEGER | NUMBER | STRING));

const SCHEDULE: Shape = Shape::Either(&[
    TEXT,
    Shape::Keys(
        &Keys::new(&[
            ("cron", TEXT),
            ("timezone", TEXT),
            ("concurrency", Shape::Word(&["forbid", "queue"])),
            ("missed_fires", Shape::Word(&["one", "skip"])),
        ])
        .require(&["cron"]),
    ),
]);

const BLKIO: Keys = Keys::closed(&[
    ("device_read_bps", Shape::List(&RATE)),
    ("device_read_iops", Shape::List(&RATE)),
    ("device_write_bps", Shape::List(&RATE)),
    ("device_write_iops", Shape::List(&RATE)),
    ("weight", COUNT),
    ("weight_device", Shape::List(&Shape::Keys(&Keys::closed(&[("path", TEXT), ("weight", COUNT)])))),
]);

const RATE: Shape = Shape::Keys(&Keys::closed(&[("path", TEXT), ("rate", COUNT)]));

const DEPENDENCY: Shape = Shape::Keys(
    &Keys::new(&[
        ("restart", SWITCH),
        ("required", STRICT_SWITCH),
        ("condition", Shape::Word(&["service_started", "service_healthy", "service_completed_successfully"])),
    ])
    .require(&["condition"]),
);

const DEVICE: Shape = Shape::Either(&[
    TEXT,
    Shape::Keys(
        &Keys::new(&[("source", TEXT), ("target", TEXT), ("permissions", TEXT)]).require(&["source"]),
    ),
]);

const ENV_FILE: Shape = Shape::Either(&[
    TEXT,
    Shape::Keys(&Keys::closed(&[("path", TEXT), ("format", TEXT), ("required", SWITCH)]).require(&["path"])),
]);

const EXTENDS: Keys = Keys::closed(&[("service", TEXT), ("file", TEXT)]).require(&["service"]);

const PLAIN: Shape = Shape::Scalar(Kinds(BOOL | INTEGER | NUMBER | STRING));

const PROVIDER: Keys =
    Keys::new(&[("type", TEXT), ("options", Shape::Map(&Shape::Either(&[PLAIN, Shape::List(&PLAIN)])))])
        .require(&["type"]);

const HEALTHCHECK: Keys = Keys::new(&[
    ("disable", SWITCH),
    ("interval", TEXT),
    ("retries", AMOUNT),
    ("test", TEXT_OR_LIST),
    ("timeout", TEXT),
    ("start_period", TEXT),
    ("start_interval", TEXT),
]);

const LOGGING: Keys = Keys::new(&[
    ("driver", TEXT),
    ("options", Shape::Map(&Shape::Scalar(Kinds(NULL | INTEGER | NUMBER | STRING)))),
]);

const MODEL: Shape =
    Shape::Either(&[NOTHING, Shape::Keys(&Keys::new(&[("endpoint_var", TEXT), ("model_var", TEXT)]))]);

const NETWORK: Shape = Shape::Either(&[
    NOTHING,
    Shape::Keys(&Keys::new(&[
        ("aliases", SET),
        ("interface_name", TEXT),
        ("ipv4_address", TEXT),
        ("ipv6_address", TEXT),
        ("link_local_ips", SET),
        ("mac_address", TEXT),
        ("driver_opts", OPTIONS),
        ("priority", ONLY_NUMBER),
        ("gw_priority", ONLY_NUMBER),
    ])),
]);

const PORT: Shape = Shape::Either(&[
    AMOUNT,
    Shape::Keys(&Keys::new(&[
        ("name", TEXT),
        ("mode", TEXT),
        ("host_ip", TEXT),
        ("target", COUNT),
        ("published", COUNT),
        ("protocol", TEXT),
        ("app_protocol", TEXT),
    ])),
]);

pub const HOOK: Shape = Shape::Keys(
    &Keys::new(&[
        ("command", COMMAND),
        ("user", TEXT),
        ("privileged", SWITCH),
        ("working_dir", TEXT),
        ("environment", PAIRS),
    ])
    .require(&["command"]),
);

const INIT_CONTAINER: Shape = Shape::Keys(&Keys::new(&[
    ("command", COMMAND),
    ("image", TEXT),
    ("user", TEXT),
    ("privileged", SWITCH),
    ("working_dir", TEXT),
    ("environment", PAIRS),
    ("per_replica", SWITCH),
]));

const VOLUME: Shape = Shape::Either(&[TEXT, Shape::Keys(&MOUNT)]);

const MOUNT: Keys = Keys::new(&[
    ("type", Shape::Word(&["bind", "volume", "tmpfs", "cluster", "npipe", "image"])),
    ("source", TEXT),
    ("target", TEXT),
    ("read_only", SWITCH),
    ("consistency", TEXT),
    (
        "bind",
        Shape::Keys(&Keys::new(&[
            ("propagation", TEXT),
            ("create_host_path", SWITCH),
            ("recursive", Shape::Word(&["enabled", "disabled", "writable", "readonly"])),
            ("selinux", Shape::Word(&["z", "Z"])),
        ])),
    ),
    ("volume", Shape::Keys(&Keys::new(&[("labels", PAIRS), ("nocopy", SWITCH), ("subpath", TEXT)]))),
    ("tmpfs", Shape::Keys(&Keys::new(&[("size", Shape::Range(0, i64::MAX)), ("mode", AMOUNT)]))),
    ("image", Shape::Keys(&Keys::new(&[("subpath", TEXT)]))),
])
.require(&["type"]);
