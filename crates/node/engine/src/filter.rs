//! Docker-compatible filters for container and volume lists.

use crate::error::{Result, invalid, parameter, rejected};
use crate::request::{Filters, VolumeView};
use crate::view::{ContainerView, HealthStatus};
use gantry_model::boolean;
use gantry_model::container::ContainerStatus;
use jiff::Timestamp;
use regex::bytes::{Regex, RegexBuilder};

const CONTAINER_KEYS: [&str; 18] = [
    "ancestor",
    "before",
    "exited",
    "expose",
    "health",
    "id",
    "is-task",
    "isolation",
    "label",
    "label!",
    "name",
    "network",
    "publish",
    "since",
    "status",
    "volume",
    "until",
    "dangling",
];

/// Label that identifies swarm task containers.
const TASK_LABEL: &str = "com.docker.swarm.task.id";

/// Maximum size of a compiled pattern, in bytes. Also bounds matching time.
const MAX_PATTERN_SIZE: usize = 256 << 10;
/// Combined size limit of a filter's patterns, in bytes. The regex crate limits each automaton and cache
/// separately, so actual memory use can be a small multiple of this.
const MAX_FILTER_SIZE: usize = 16 << 20;

/// The values of a `name` filter, compiled once per request.
///
/// As in Docker (`filters.Args.Match`), each value is tried both as an exact name and as an unanchored
/// regular expression. If a value is not a valid regular expression, the value is tried only as an exact
/// name.
#[derive(Debug)]
pub struct NameFilter<'a> {
    values: Vec<&'a str>,
    patterns: Vec<Regex>,
}

impl<'a> NameFilter<'a> {
    /// Compiles the filter values. An empty filter matches every name.
    ///
    /// # Errors
    ///
    /// Returns an invalid parameter error if a compiled pattern is larger than 256 KiB, or larger than 16 MiB
    /// divided by the number of values.
    pub fn new(values: impl IntoIterator<Item = &'a str>) -> Result<Self> {
        let values: Vec<&str> = values.into_iter().collect();
        let limit = MAX_PATTERN_SIZE.min(MAX_FILTER_SIZE / values.len().max(1));
        let mut patterns = Vec::new();
        for value in &values {
            // In Go, `\w`, `\d` and `\s` are ASCII classes.
            match RegexBuilder::new(value).unicode(false).size_limit(limit).dfa_size_limit(limit).build() {
                Ok(pattern) => patterns.push(pattern),
                Err(regex::Error::CompiledTooBig(_)) => {
                    return Err(parameter(format!(
                        "invalid filter 'name={value}': the pattern is too large; use fewer or simpler \
                         patterns"
                    )));
                }
                Err(_) => {}
            }
        }
        Ok(Self { values, patterns })
    }

    pub(crate) fn from_filters(filters: &'a Filters) -> Result<Self> {
        Self::new(filters.get("name").into_iter().flatten().map(String::as_str))
    }

    /// Returns whether any value matches the name.
    pub fn matches(&self, name: &str) -> bool {
        self.values.is_empty()
            || self.values.contains(&name)
            || self.patterns.iter().any(|pattern| pattern.is_match(name.as_bytes()))
    }
}

/// Validates container filters, so that a typo produces an error instead of an empty list.
pub(crate) fn check_containers(filters: &Filters) -> Result<()> {
    for (key, values) in filters {
        if !CONTAINER_KEYS.contains(&key.as_str()) {
            return Err(parameter(format!("invalid filter '{key}'")));
        }
        for value in values {
            let good = match key.as_str() {
                "exited" => value.parse::<i32>().is_ok(),
                "status" => status(value).is_some(),
                "health" => matches!(value.as_str(), "none" | "starting" | "healthy" | "unhealthy"),
                "is-task" => boolean::parse(value).is_some(),
                "publish" | "expose" => port_range(value).is_some(),
                _ => true,
            };
            if !good {
                return Err(parameter(format!("invalid filter '{key}={value}'")));
            }
        }
    }
    Ok(())
}

fn status(text: &str) -> Option<ContainerStatus> {
    use ContainerStatus as S;
    [S::Created, S::Running, S::Paused, S::Restarting, S::Removing, S::Exited, S::Dead]
        .into_iter()
        .find(|status| status.as_str() == text)
}

/// Parses `80`, `80-90`, `80/tcp` or `80-90/udp`.
fn port_range(text: &str) -> Option<(u16, u16, &str)> {
    let (ports, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
    let (from, to) = ports.split_once('-').unwrap_or((ports, ports));
    Some((from.parse().ok()?, to.parse().ok()?, protocol))
}

/// Returns whether `labels` match a `key=value` or `key` filter.
pub(crate) fn label_matches(labels: &std::collections::BTreeMap<String, String>, filter: &str) -> bool {
    match filter.split_once('=') {
        Some((key, value)) => labels.get(key).is_some_and(|v| v == value),
        None => labels.contains_key(filter),
    }
}

/// Returns the containers in `list` that match `filters`, in their original order. Stopped containers are
/// included only if `all` is set or a `status` or `exited` filter is present. The `ancestors` callback tests
/// a container against one `ancestor` filter value.
pub(crate) fn containers(
    list: Vec<ContainerView>,
    filters: &Filters,
    all: bool,
    ancestors: &dyn Fn(&ContainerView, &str) -> bool,
) -> Result<Vec<ContainerView>> {
    check_containers(filters)?;
    let names = NameFilter::from_filters(filters)?;
    let all = all || filters.contains_key("status") || filters.contains_key("exited");
    let moment = |key: &str| -> Result<Option<Timestamp>> {
        let Some(reference) = filters.get(key).and_then(|values| values.first()) else { return Ok(None) };
        let found = list.iter().find(|c| {
            c.id.as_str().starts_with(reference.as_str()) || c.name == reference.trim_start_matches('/')
        });
        found.map(|c| Some(c.created)).ok_or_else(|| crate::error::Error::NoSuchContainer(reference.clone()))
    };
    let (before, since) = (moment("before")?, moment("since")?);
    let shown = list.into_iter().filter(|c| {
        let running = c.state.alive() || c.state.status == ContainerStatus::Restarting;
        (all || running)
            && before.is_none_or(|time| c.created < time)
            && since.is_none_or(|time| c.created > time)
            && filters
                .iter()
                .all(|(key, values)| values.is_empty() || one_key(c, key, values, &names, ancestors))
    });
    Ok(shown.collect())
}

fn one_key(
    c: &ContainerView,
    key: &str,
    values: &[String],
    names: &NameFilter,
    ancestors: &dyn Fn(&ContainerView, &str) -> bool,
) -> bool {
    let any = |test: &dyn Fn(&str) -> bool| values.iter().any(|value| test(value));
    match key {
        "id" => any(&|v| c.id.as_str().starts_with(v)),
        "name" => names.matches(&c.name) || names.matches(&format!("/{}", c.name)),
        // All labels must match, as in Docker.
        "label" => values.iter().all(|v| label_matches(&c.spec.program.labels, v)),
        "label!" => !values.iter().any(|v| label_matches(&c.spec.program.labels, v)),
        "status" => any(&|v| c.state.status.as_str() == v),
        "exited" => c.state.status == ContainerStatus::Exited && any(&|v| v.parse() == Ok(c.state.exit_code)),
        "ancestor" => any(&|v| ancestors(c, v)),
        "volume" => any(&|v| c.mounts.iter().any(|m| m.name == v || m.destination == v || m.source == v)),
        "network" => any(&|v| {
            c.network.networks.iter().any(|(name, endpoint)| {
                name == v || (!v.is_empty() && endpoint.network_id.as_str().starts_with(v))
            })
        }),
        "publish" => any(&|v| published(c, v)),
        "expose" => any(&|v| exposed(c, v)),
        "health" => any(&|v| match &c.state.health {
            None => v == "none",
            Some(health) => health.status.as_str() == v,
        }),
        "is-task" => any(&|v| boolean::parse(v) == Some(c.spec.program.labels.contains_key(TASK_LABEL))),
        _ => true,
    }
}

fn published(c: &ContainerView, value: &str) -> bool {
    let Some((from, to, protocol)) = port_range(value) else { return false };
    let places = c.network.ports.iter().filter(|(port, _)| port.protocol.to_string() == protocol);
    places.flat_map(|(_, places)| places).any(|place| (from..=to).contains(&place.port))
}

fn exposed(c: &ContainerView, value: &str) -> bool {
    let Some((from, to, protocol)) = port_range(value) else { return false };
    let mut ports = c.spec.program.exposed_ports.iter().chain(c.network.ports.keys());
    ports.any(|port| port.protocol.to_string() == protocol && (from..=to).contains(&port.number))
}

/// Returns whether an object's labels and creation time match the prune filters.
pub(crate) fn prunable(
    labels: &std::collections::BTreeMap<String, String>,
    created: Timestamp,
    filters: &Filters,
    until: Option<Timestamp>,
) -> bool {
    until.is_none_or(|until| created < until)
        && filters.get("label").is_none_or(|v| v.iter().all(|v| label_matches(labels, v)))
        && filters.get("label!").is_none_or(|v| !v.iter().any(|v| label_matches(labels, v)))
}

/// Rejects filter keys that are not in `allowed`.
pub(crate) fn only(filters: &Filters, allowed: &[&str]) -> Result<()> {
    match filters.keys().find(|key| !allowed.contains(&key.as_str())) {
        Some(key) => Err(parameter(format!("invalid filter '{key}'"))),
        None => Ok(()),
    }
}

/// Parses the `until` prune filter: an RFC 3339 timestamp, Unix seconds, or a Go duration before `now`.
pub(crate) fn until(filters: &Filters, now: Timestamp) -> Result<Option<Timestamp>> {
    let Some(values) = filters.get("until") else { return Ok(None) };
    let [text] = &values[..] else { return Err(parameter("more than one until filter specified")) };
    if let Ok(time) = text.parse::<Timestamp>() {
        return Ok(Some(time));
    }
    if let Ok(seconds) = text.parse::<i64>() {
        return Timestamp::from_second(seconds)
            .map(Some)
            .map_err(|error| invalid(format!("invalid until filter '{text}'"), error));
    }
    let age = gantry_model::duration::parse(text).map_err(rejected)?;
    now.checked_sub(age).map(Some).map_err(|error| invalid(format!("invalid until filter '{text}'"), error))
}

/// Returns whether a volume matches the filters. The volume counts as dangling if `used` is false.
pub(crate) fn volume(v: &VolumeView, filters: &Filters, names: &NameFilter, used: bool) -> bool {
    filters.iter().all(|(key, values)| {
        values.is_empty()
            || match key.as_str() {
                "name" => names.matches(&v.name),
                "driver" => values.contains(&v.driver),
                "label" => values.iter().all(|value| label_matches(&v.labels, value)),
                "label!" => !values.iter().any(|value| label_matches(&v.labels, value)),
                "dangling" => values.iter().any(|value| boolean::parse(value) == Some(!used)),
                _ => true,
            }
    })
}

/// Returns whether a container is ready, meaning that it is healthy or has no health check.
pub fn is_ready(health: Option<HealthStatus>) -> bool {
    health.is_none_or(|status| status == HealthStatus::Healthy)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::{NetworkView, StateView};
    use gantry_model::container::{BoundAddress, ProcessConfig, Spec};
    use gantry_model::id::ContainerId;
    use std::collections::BTreeMap;

    fn view(number: u8, name: &str, status: ContainerStatus) -> ContainerView {
        let place = BoundAddress { address: std::net::Ipv4Addr::UNSPECIFIED.into(), port: 8080 };
        let ports = BTreeMap::from([("80/tcp".parse().unwrap(), vec![place])]);
        let labels =
            BTreeMap::from([("tier".to_owned(), name.to_owned()), ("app".to_owned(), "x".to_owned())]);
        let program = ProcessConfig { labels, ..ProcessConfig::default() };
        ContainerView {
            id: ContainerId::from_random([number; 32]),
            name: name.to_owned(),
            created: Timestamp::from_second(i64::from(number)).unwrap(),
            path: String::new(),
            args: Vec::new(),
            spec: Spec { program, ..Spec::default() },
            state: StateView { status, exit_code: i32::from(number), ..StateView::default() },
            image_id: None,
            platform: String::new(),
            mounts: Vec::new(),
            network: NetworkView { ports, ..NetworkView::default() },
            is_unnamed: false,
            confinement: Default::default(),
            log_path: "/".into(),
            resolv_conf_path: "/".into(),
            hostname_path: "/".into(),
            hosts_path: "/".into(),
            restart_count: 0,
            exec_ids: Vec::new(),
            lower: Vec::new(),
            upper: "/".into(),
        }
    }

    fn names(pairs: &[(&str, &str)], all: bool) -> Result<Vec<String>> {
        let mut filters = Filters::new();
        for (key, value) in pairs {
            filters.entry((*key).to_owned()).or_default().push((*value).to_owned());
        }
        let list = vec![
            view(3, "web", ContainerStatus::Running),
            view(2, "db", ContainerStatus::Exited),
            view(1, "cache", ContainerStatus::Paused),
        ];
        Ok(containers(list, &filters, all, &|_, _| false)?.into_iter().map(|c| c.name).collect())
    }

    #[test]
    fn filters_select_as_dockers() {
        assert_eq!(names(&[], false).unwrap(), ["web", "cache"]);
        assert_eq!(names(&[], true).unwrap(), ["web", "db", "cache"]);
        assert_eq!(names(&[("status", "exited")], false).unwrap(), ["db"]);
        assert_eq!(names(&[("exited", "2")], false).unwrap(), ["db"]);
        assert_eq!(names(&[("name", "b")], true).unwrap(), ["web", "db"]);
        assert_eq!(names(&[("label", "tier=web"), ("label", "app")], true).unwrap(), ["web"]);
        assert_eq!(names(&[("before", "db")], true).unwrap(), ["cache"]);
        assert_eq!(names(&[("since", "db")], true).unwrap(), ["web"]);
        assert_eq!(names(&[("publish", "8000-9000")], true).unwrap().len(), 3);
        assert_eq!(names(&[("publish", "8080/udp")], true).unwrap().len(), 0);
        assert_eq!(names(&[("expose", "80")], true).unwrap().len(), 3);
        assert_eq!(names(&[("health", "none")], true).unwrap().len(), 3);
        assert_eq!(names(&[("is-task", "true")], true).unwrap().len(), 0);
    }

    #[test]
    fn the_name_filter_is_a_regular_expression() {
        for (pattern, expected) in [
            ("web|db", &["web", "db"][..]),
            ("^/(web|cache)$", &["web", "cache"]),
            (r"^\w{2}$", &["db"]),
            ("(?i)WEB", &["web"]),
            ("^/?web$", &["web"]),
            ("^eb", &[]),
            ("c.c[a-h]+$", &["cache"]),
            ("[^b]$", &["cache"]),
            ("(web", &[]),
        ] {
            assert_eq!(names(&[("name", pattern)], true).unwrap(), expected, "{pattern}");
        }
        assert!(NameFilter::new(["a(b"]).unwrap().matches("a(b"));
    }

    #[test]
    fn name_patterns_have_bounded_cost() {
        let pattern = "a*".repeat(200) + "b$";
        assert!(!NameFilter::new([pattern.as_str()]).unwrap().matches(&"a".repeat(250)));
        assert!(NameFilter::new(["[a-z]{1000}"]).is_ok() && NameFilter::new(["[a-z]{20000}"]).is_err());
        let error = NameFilter::new(vec!["[a-z]{1000}"; 4000]).unwrap_err().to_string();
        assert!(error.contains("the pattern is too large"), "{error}");
        let many: Vec<String> = (0..500).map(|number| format!("^/?web-{number}$")).collect();
        assert!(NameFilter::new(many.iter().map(String::as_str)).unwrap().matches("web-499"));
    }

    #[test]
    fn wrong_filters_are_told() {
        for pair in [("colour", "red"), ("status", "asleep"), ("exited", "x"), ("publish", "http")] {
            assert!(names(&[pair], true).is_err(), "{pair:?}");
        }
        assert!(matches!(names(&[("before", "nobody")], true), Err(crate::error::Error::NoSuchContainer(_))));
    }
}
