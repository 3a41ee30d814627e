//! `gantry ps`

use crate::client::parse_filters;
use crate::command::settings::TruncatedListing;
use crate::context::Context;
use crate::error::Result;
use crate::table::{self, List, ListOptions};
use crate::units;
use clap::Args;
use gantry_api::container::{ContainerSummary, Port};
use gantry_endpoints::docker::ListContainers;
use jiff::Timestamp;

/// Arguments of `gantry ps`.
#[derive(Debug, Args)]
pub struct Arguments {
    /// Show all containers (default shows just running)
    #[arg(short, long)]
    all: bool,
    #[command(flatten)]
    listing: TruncatedListing,
    /// Show n last created containers (includes all states)
    #[arg(short = 'n', long, allow_hyphen_values = true)]
    last: Option<i64>,
    /// Show the latest created container (includes all states)
    #[arg(short, long)]
    latest: bool,
    /// Display total file sizes
    #[arg(short, long)]
    size: bool,
}

/// Lists containers.
pub async fn run(arguments: Arguments, context: &Context) -> Result<()> {
    let format = context.format(arguments.listing.common.format.as_deref(), "psFormat")?;
    let size = arguments.size || format.as_deref().is_some_and(|f| f.contains(".Size"));
    let last = if arguments.latest { Some(1) } else { arguments.last.filter(|n| *n > 0) };
    let filters = parse_filters(&arguments.listing.common.filter)?;
    let containers = context
        .client
        .call(ListContainers { all: arguments.all || last.is_some(), size, limit: last, filters })
        .await?;
    list(&containers, &arguments, size, Timestamp::now())
        .print(&ListOptions { format, quiet: arguments.listing.common.quiet })
}

fn list(containers: &[ContainerSummary], arguments: &Arguments, size: bool, now: Timestamp) -> List {
    let mut columns = vec![
        ("CONTAINER ID", "ID"),
        ("IMAGE", "Image"),
        ("COMMAND", "Command"),
        ("CREATED", "RunningFor"),
        ("STATUS", "Status"),
        ("PORTS", "Ports"),
        ("NAMES", "Names"),
    ];
    if size && arguments.size {
        columns.push(("SIZE", "Size"));
    }
    let mut list = List::new(&columns, "ID").with_fields(&[
        ("CREATED AT", "CreatedAt"),
        ("HEALTH STATUS", "HealthStatus"),
        ("SIZE", "Size"),
        ("LABELS", "Labels"),
        ("MOUNTS", "Mounts"),
        ("NETWORKS", "Networks"),
        ("LOCAL VOLUMES", "LocalVolumes"),
        ("STATE", "State"),
    ]);
    for container in containers {
        list.push(row(container, arguments.listing.no_trunc, now));
    }
    list
}

/// Returns a container's table fields. `whole` disables truncation.
pub fn row(container: &ContainerSummary, whole: bool, now: Timestamp) -> Vec<(&'static str, String)> {
    let cut = |text: &str, width| if whole { text.to_owned() } else { units::ellipsis(text, width) };
    let id = &container.id;
    let names: Vec<&str> = container
        .names
        .iter()
        .map(|name| name.trim_start_matches('/'))
        // `/other/alias` is a link, which appears only without truncation.
        .filter(|name| whole || !name.contains('/'))
        .collect();
    let mounts = container.mounts.iter().map(|mount| {
        let name = if mount.name.is_empty() { &mount.source } else { &mount.name };
        cut(name, 15)
    });
    let mounts: Vec<String> = mounts.collect();
    let volumes = container.mounts.iter().filter(|mount| mount.driver == "local").count();
    let networks: Vec<&str> = container.network_settings.networks.keys().map(String::as_str).collect();
    let created = Timestamp::from_second(container.created).ok();
    let image = match container.image.as_str() {
        "" => "<no image>".to_owned(),
        id if !whole && id.starts_with("sha256:") => units::short_id(id),
        name if !whole => name.split_once("@sha256:").map_or(name, |(name, _)| name).to_owned(),
        name => name.to_owned(),
    };
    let size = match (container.size_rw.unwrap_or(0), container.size_root_fs.unwrap_or(0)) {
        (rw, 0) => units::size(rw),
        (rw, all) => format!("{} (virtual {})", units::size(rw), units::size(all)),
    };
    vec![
        ("ID", if whole { id.clone() } else { units::short_id(id) }),
        ("Image", image),
        ("Command", format!("\"{}\"", cut(&container.command, 20))),
        ("RunningFor", units::ago(now, created)),
        ("CreatedAt", created.map(units::stamp).unwrap_or_default()),
        ("Status", container.status.clone()),
        ("HealthStatus", container.health.as_ref().map(|health| health.status.clone()).unwrap_or_default()),
        ("State", container.state.clone()),
        ("Ports", ports(&container.ports)),
        ("Names", names.join(",")),
        ("Size", size),
        ("Labels", table::labels(&container.labels)),
        ("Mounts", mounts.join(",")),
        ("LocalVolumes", volumes.to_string()),
        ("Networks", networks.join(",")),
    ]
}

/// Formats ports, such as `0.0.0.0:80-81->80-81/tcp, 90-91/udp`. As in Docker, consecutive ports are shown as
/// a range if they are unpublished, or if each port has the same number on the host as in the container.
fn ports(ports: &[Port]) -> String {
    struct Range {
        ip: String,
        kind: String,
        public: (u16, u16),
        private: (u16, u16),
    }
    let key = |p: &Port| (p.ip.clone(), p.r#type.clone(), p.private_port, p.public_port.unwrap_or(0));
    let mut sorted: Vec<_> = ports.iter().map(key).collect();
    sorted.sort();
    let mut ranges: Vec<Range> = Vec::new();
    for (ip, kind, private, public) in sorted {
        match ranges.last_mut() {
            Some(last)
                if last.ip == ip
                    && last.kind == kind
                    && last.private.1 + 1 == private
                    && (public == 0 && last.public.1 == 0
                        || public == private && last.public.1 == last.private.1) =>
            {
                last.private.1 = private;
                last.public.1 = public;
            }
            _ => ranges.push(Range { ip, kind, public: (public, public), private: (private, private) }),
        }
    }
    let span =
        |(first, last): (u16, u16)| if first == last { first.to_string() } else { format!("{first}-{last}") };
    // Docker lists the ports that have another number on the host last.
    ranges.sort_by_key(|it| (![0, it.private.0].contains(&it.public.0), it.private.0, it.ip.contains(':')));
    let texts = ranges.iter().map(|range| {
        let ip = if range.ip.contains(':') { format!("[{}]", range.ip) } else { range.ip.clone() };
        match range.public.0 {
            0 => format!("{}/{}", span(range.private), range.kind),
            _ => format!("{ip}:{}->{}/{}", span(range.public), span(range.private), range.kind),
        }
    });
    texts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    #[test]
    fn neighbouring_ports_are_one_range() {
        let port = |ip: &str, public: Option<u16>, private_port: u16, kind: &str| Port {
            ip: ip.into(),
            private_port,
            public_port: public,
            r#type: kind.into(),
        };
        let all = [
            port("0.0.0.0", Some(81), 81, "tcp"),
            port("0.0.0.0", Some(80), 80, "tcp"),
            port("::", Some(8000), 80, "tcp"),
            port("::", Some(8001), 81, "tcp"),
            port("", None, 90, "udp"),
            port("", None, 91, "udp"),
        ];
        assert_eq!(ports(&all), "0.0.0.0:80-81->80-81/tcp, 90-91/udp, [::]:8000->80/tcp, [::]:8001->81/tcp");
        assert_eq!(ports(&[]), "");
    }

    #[test]
    fn a_row_reads_as_dockers() {
        let now: Timestamp = "2024-01-01T01:00:00Z".parse().unwrap();
        let container = ContainerSummary {
            id: "0123456789abcdef0123".into(),
            names: vec!["/web".into(), "/other/db".into()],
            command: "sh -c 'while true; do sleep 1; done'".into(),
            created: 1_704_067_200,
            ..ContainerSummary::default()
        };
        let row = row(&container, false, now);
        let get = |name: &str| row.iter().find(|(k, _)| *k == name).map(|(_, v)| v.clone()).unwrap();
        assert_eq!(get("ID"), "0123456789ab");
        assert_eq!(get("Names"), "web");
        assert_eq!(get("Command"), "\"sh -c 'while true; …\"");
        assert_eq!(get("RunningFor"), "About an hour ago");
    }
}
