//! Builds the container spec of a service.

use super::{Diagnostics, LABEL_PROJECT, ServiceContext, host, literal, mounts};
use crate::model::{
    Command, DeployMode, Healthcheck, Hook, NetworkMode, Protocol, PullPolicy as Policy, Service, Test,
};
use gantry_model::container::{HealthConfig, Ulimit};
use gantry_model::service::{ContainerSpec, DnsConfig, Hook as Program, Hooks, InitContainer, PullPolicy};
use std::collections::BTreeMap;
use std::time::Duration;

/// Default health check interval.
const HEALTH_INTERVAL: Duration = Duration::from_secs(30);
/// Health check interval during the start period.
const HEALTH_START_INTERVAL: Duration = Duration::from_secs(1);

/// Converts a duration to API nanoseconds, saturating on overflow.
pub fn nanos(time: Duration) -> i64 {
    i64::try_from(time.as_nanos()).unwrap_or(i64::MAX)
}

/// Builds the container spec for a service.
pub fn container(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> ContainerSpec {
    let service = subject.service;
    let image = subject.facts.images.get(subject.key).cloned().unwrap_or_default();
    refuse_windows(subject, notes);
    ContainerSpec {
        image: if image.reference.is_empty() { service.image.clone() } else { image.reference },
        image_id: image.id,
        labels: container_labels(subject),
        // `[""]` clears the image's entrypoint, whereas an empty list inherits it.
        command: match &service.entrypoint {
            Command(Some(words)) if words.is_empty() => vec![String::new()],
            Command(words) => words.clone().unwrap_or_default(),
        },
        args: service.command.0.clone().unwrap_or_default(),
        hostname: literal(&service.hostname),
        env: environment(&service.environment).iter().map(|line| literal(line)).collect(),
        dir: service.working_dir.clone(),
        user: service.user.clone(),
        groups: service.group_add.clone(),
        tty: service.tty,
        open_stdin: service.stdin_open,
        read_only: service.read_only,
        mounts: mounts::mounts(subject, &image.volumes, notes),
        stop_signal: service.stop_signal.clone(),
        stop_grace_period: service.stop_grace_period.map(nanos),
        healthcheck: service.healthcheck.as_ref().map(health),
        hosts: hosts(service),
        dns_config: dns(service),
        init: service.init,
        sysctls: service.sysctls.clone(),
        capability_add: service.cap_add.clone(),
        capability_drop: service.cap_drop.clone(),
        ulimits: service.ulimits.iter().map(|(name, limit)| ulimit(name, limit)).collect(),
        oom_score_adj: i32::try_from(service.oom_score_adj).unwrap_or_default(),
        pull_policy: Some(pull_policy(service)),
        container_name: container_name(subject, notes),
        ready_ports: ready_ports(subject, &image.ports),
        host: host::options(subject, notes).map(Box::new),
        hooks: hooks(subject),
        ..ContainerSpec::default()
    }
}

fn refuse_windows(subject: &ServiceContext<'_>, notes: &mut Diagnostics) {
    let service = subject.service;
    let is_isolated = |word: &str| !matches!(word, "" | "default");
    let only_windows = [
        ("isolation", is_isolated(&service.isolation)),
        ("build.isolation", service.build.as_ref().is_some_and(|build| is_isolated(&build.isolation))),
        ("credential_spec", service.credential_spec.is_some()),
        ("cpu_count", service.cpu_count != 0),
        ("cpu_percent", service.cpu_percent != 0.0),
    ];
    for (key, _) in only_windows.into_iter().filter(|(_, is_given)| *is_given) {
        notes.ignore(subject.path(key), "only applies to Windows containers");
    }
}

/// Returns the container labels, including those that tools use to group containers by Compose project.
fn container_labels(subject: &ServiceContext<'_>) -> BTreeMap<String, String> {
    let mut labels = subject.service.labels.clone();
    labels.extend(subject.labels());
    labels.insert("com.docker.compose.oneoff".to_owned(), "False".to_owned());
    debug_assert!(labels.contains_key(LABEL_PROJECT));
    labels
}

/// Formats variables as `KEY=value`, omitting those without a value.
fn environment(variables: &BTreeMap<String, Option<String>>) -> Vec<String> {
    let set = |(name, value): (&String, &Option<String>)| Some(format!("{name}={}", value.as_ref()?));
    variables.iter().filter_map(set).collect()
}

fn health(check: &Healthcheck) -> HealthConfig {
    let time = |time: Option<Duration>| time.map_or(0, nanos);
    let words = |first: &str, rest: &[String]| [&[first.to_owned()], rest].concat();
    // Treat the first interval as a start period, so that readiness is detected early and early failures do
    // not count.
    let interval = check.interval.unwrap_or(HEALTH_INTERVAL);
    let begins_at_once =
        check.start_period.is_none() && check.start_interval.is_none() && interval > HEALTH_START_INTERVAL;
    let early = |own: Option<Duration>, instead: Duration| if begins_at_once { Some(instead) } else { own };
    HealthConfig {
        test: match &check.test {
            _ if check.disable => words("NONE", &[]),
            Test::Inherit => Vec::new(),
            Test::None => words("NONE", &[]),
            Test::Run(line) => words("CMD", line),
            Test::Shell(line) => words("CMD-SHELL", &[line.first().cloned().unwrap_or_default()]),
        },
        interval: time(check.interval),
        timeout: time(check.timeout),
        retries: check.retries.map_or(0, |times| i64::try_from(times).unwrap_or(i64::MAX)),
        start_period: time(early(check.start_period, interval)),
        start_interval: time(early(check.start_interval, HEALTH_START_INTERVAL)),
    }
}

/// Formats `extra_hosts` as `/etc/hosts` lines (`address name`).
fn hosts(service: &Service) -> Vec<String> {
    let lines = service.extra_hosts.0.iter();
    lines.flat_map(|(name, all)| all.iter().map(move |address| format!("{address} {name}"))).collect()
}

fn dns(service: &Service) -> Option<DnsConfig> {
    let config = DnsConfig {
        nameservers: service.dns.clone(),
        search: service.dns_search.clone(),
        options: service.dns_opt.clone(),
    };
    (config != DnsConfig::default()).then_some(config)
}

fn ulimit(name: &str, limit: &crate::model::Ulimit) -> Ulimit {
    Ulimit { name: name.to_owned(), soft: limit.soft, hard: limit.hard }
}

/// Returns the pull policy that nodes apply when they start a task. Images are pulled before deployment, so
/// nodes need not contact a registry on every start.
fn pull_policy(service: &Service) -> PullPolicy {
    match service.pull_policy {
        Some(Policy::Never) => PullPolicy::Never,
        _ => PullPolicy::Missing,
    }
}

/// Returns the container name, defaulting to Docker Compose's scheme (`shop-web-1`).
fn container_name(subject: &ServiceContext<'_>, notes: &mut Diagnostics) -> String {
    let name = &subject.service.container_name;
    if name.is_empty() {
        let mode = subject.service.deploy.as_ref().and_then(|deploy| deploy.mode).unwrap_or_default();
        let is_numbered = mode == DeployMode::Replicated;
        let numbered = || format!("{}-{}-{{{{.Task.Slot}}}}", subject.project.name, subject.key);
        return if is_numbered { numbered() } else { String::new() };
    }
    if !name.is_empty() && subject.service.replicas() > 1 {
        let reason = format!(
            "multiple containers cannot share the name {name:?}. Either remove container_name or scale the \
             service to 1 replica"
        );
        notes.refuse(subject.path("container_name"), reason);
    }
    name.clone()
}

/// Returns the ports that the readiness check probes. If the service overrides the image's command, the ports
/// that the image exposes are not included.
fn ready_ports(subject: &ServiceContext<'_>, exposed: &[u16]) -> Vec<u16> {
    let service = subject.service;
    let shares = |other: &Service| matches!(&other.network_mode, Some(NetworkMode::Service(name)) if name == subject.key);
    // In a shared network namespace (a VPN sidecar, for example), the ports belong to services that start
    // later. A one-shot service such as a migration may inherit ports that it never listens on.
    if subject.project.services.values().any(shares) || subject.is_awaited() {
        return Vec::new();
    }
    let published = service.ports.iter().filter(|port| port.protocol.unwrap_or_default() == Protocol::Tcp);
    let mut ports: Vec<u16> = published.map(|port| port.target).collect();
    ports.extend(service.expose.iter().filter_map(|text| text.trim_end_matches("/tcp").parse::<u16>().ok()));
    let runs_image = |command: &Command| command.0.as_ref().is_none_or(Vec::is_empty);
    if ports.is_empty()
        && runs_image(&service.command)
        && runs_image(&service.entrypoint)
        && exposed.len() == 1
    {
        ports.extend(exposed);
    }
    ports.sort_unstable();
    ports.dedup();
    ports
}

fn hooks(subject: &ServiceContext<'_>) -> Option<Hooks> {
    let service = subject.service;
    let init_container = |init: &crate::model::InitContainer| InitContainer {
        // Pin the image so that all nodes run the same one and a retag triggers an update.
        image: match subject.facts.mounted.get(&init.image) {
            _ if init.image == service.image => String::new(),
            Some(image) if image.id.is_empty() => image.reference.clone(),
            Some(image) => image.id.clone(),
            None => init.image.clone(),
        },
        command: init.command.0.clone().unwrap_or_default(),
        user: init.user.clone(),
        privileged: init.privileged,
        working_dir: init.working_dir.clone(),
        env: environment(&init.environment),
        per_replica: init.per_replica,
    };
    let program = |hook: &Hook| Program {
        command: hook.command.0.clone().unwrap_or_default(),
        user: hook.user.clone(),
        privileged: hook.privileged,
        working_dir: hook.working_dir.clone(),
        env: environment(&hook.environment),
    };
    let hooks = Hooks {
        pre_start: service.pre_start.iter().map(init_container).collect(),
        post_start: service.post_start.iter().map(program).collect(),
        pre_stop: service.pre_stop.iter().map(program).collect(),
    };
    (hooks != Hooks::default()).then_some(hooks)
}
