//! The references of a node's metrics, alerts and ports.

use crate::{code, markdown, table};
use gantry_monitoring::alerts::rules::{BUILT_IN, Limits};
use gantry_monitoring::metrics::catalog;

pub fn metrics() -> String {
    let mut page = "# Metrics reference

Each daemon serves these metrics at `/metrics` in the OpenMetrics format. To scrape them, see
[Monitor Gantry and get alerts](../guides/alerts.md).

Per-container metrics also have the labels `id`, `name` and `image`, and `container_label_*` labels for the application
and service, as in cAdvisor. Only managers report the cluster and job metrics.

A metric is absent while it has no samples: for example, `gantry_registry_*` needs the built-in registry, and
`container_fs_*` needs the cgroup I/O controller.
".to_owned();
    for (title, metrics) in catalog::GROUPS {
        let rows = metrics.iter().map(|metric| {
            let kind = metric.kind.as_str();
            let suffix = if kind == "counter" { "_total" } else { "" };
            let labels: Vec<_> = metric.labels.iter().map(code).collect();
            [format!("`{}{suffix}`", metric.name), kind.to_owned(), labels.join(", "), markdown(metric.help)]
        });
        page += &format!("\n## {title}\n{}", table(["Metric", "Type", "Labels", "Description"], rows));
    }
    page
}

pub fn alerts() -> String {
    let limits = serde_json::to_value(Limits::default()).unwrap();
    let rows = BUILT_IN.iter().map(|(name, condition)| {
        [code(name), (*condition).to_owned(), limits.get(name).map(ToString::to_string).unwrap_or_default()]
    });
    "# Alerts reference

Gantry evaluates these rules without any configuration. `gantry status` shows each active alert with its cause and
a suggested fix. To change a limit, silence an alert or send notifications, see
[Check status and manage alerts](../guides/alerts.md).
".to_owned() + &table(["Alert", "Condition", "Default limit"], rows)
}

pub fn ports() -> String {
    let rows = gantry_model::ports::ALL.iter().map(|(number, protocol, clients, purpose)| {
        [&*number.to_string(), protocol, clients, purpose].map(str::to_owned)
    });
    "# Ports reference

Open these ports in your firewall only to the clients listed, along with the ports that your services publish.
VXLAN has no authentication: anyone who can reach its port can send packets into your overlay networks.

The API listens on the Unix socket `/run/gantry.sock`. The API, metrics, dashboard and registry listen on TCP only if you
set `hosts`, `metrics-addr`, `dashboard-listen` or `registry-listen` in [daemon.json](daemon.md). `gantry setup`
and a hostname also expose the dashboard.
".to_owned() + &table(["Port", "Protocol", "Clients", "Purpose"], rows)
}
