//! HTTP ingress admission, which prevents a service from capturing another team's traffic or controlling how
//! that traffic is authenticated.

use super::Admission;
use crate::resource::Resource;
use gantry_http_server::ApiError;
use gantry_model::http_ingress::{HttpIngressService, all_labels};
use gantry_model::service::{Service, ServiceSpec, UpdateState};
use gantry_model::team::team_of;
use gantry_planner::{State, find};
use gantry_rbac::{Kind, Operation, Verb};
use gantry_router::labels::{self, Links, NamedMiddlewares, Route, ServiceRoutes};
use std::collections::BTreeSet;

fn ingress_options(spec: &ServiceSpec) -> ServiceRoutes {
    let mut service = HttpIngressService::from_labels(spec);
    if service.labels.is_empty() {
        return ServiceRoutes::default();
    }
    // A hostname is reserved even if its entry point is unknown, since an administrator may add that later.
    for (key, value) in &mut service.labels {
        if key.split('.').nth(4).is_some_and(|option| option.to_ascii_lowercase().starts_with("entrypoints"))
        {
            "websecure".clone_into(value);
        }
    }
    labels::read(&service, &NamedMiddlewares::from_services([&service].into_iter()))
}

/// Returns the server names of the TCP routes, which may start with a wildcard.
fn tcp_names(options: &ServiceRoutes) -> impl Iterator<Item = String> {
    options.tcp.iter().flat_map(|route| &route.names).map(|name| name.to_ascii_lowercase())
}

/// Returns the hostnames in labels that have a mistake. They stay with their service while it is being
/// corrected.
fn mentioned_hosts(spec: &ServiceSpec, options: &ServiceRoutes) -> Vec<String> {
    let labels = all_labels(spec).filter(|_| !options.warnings.is_empty());
    let lists = labels.flat_map(|(key, value)| match key.to_ascii_lowercase() {
        key if key == "gantry.http.host" => vec![value.as_str()],
        key if key.starts_with("traefik.") && key.ends_with(".rule") => {
            let matchers = value.split("Host").skip(1).map(|rest| rest.trim_start_matches("SNI"));
            matchers.filter_map(|rest| rest.strip_prefix('(')?.split(')').next()).collect()
        }
        _ => Vec::new(),
    });
    let words = lists.flat_map(|list| list.split([',', ' ', ';', '`', '"', '\'']));
    let hosts = words.filter_map(|word| word.rsplit("://").next()?.split(['/', ':']).next());
    hosts.filter(|host| !host.is_empty() && !host.contains('*')).map(str::to_ascii_lowercase).collect()
}

/// Returns a service's hostnames. A route without a hostname is represented as `*` followed by its priority
/// and rule. The `tls.domains` labels that such routes use are represented as `*` followed by the label.
fn hosts_of(spec: &ServiceSpec) -> BTreeSet<String> {
    let options = ingress_options(spec);
    let of_route = |route: &Route| match route.rule.hosts() {
        Some(hosts) => hosts.into_iter().map(str::to_ascii_lowercase).collect(),
        None => vec![format!("* {} {}", route.priority, route.text)],
    };
    let mut hosts: BTreeSet<String> = options.routes.iter().flat_map(of_route).collect();
    hosts.extend(tcp_names(&options).chain(mentioned_hosts(spec, &options)));
    if hosts.iter().any(|host| host.contains('*')) {
        // These labels order certificates for any names, including wildcards in other teams' domains.
        let labels = HttpIngressService::from_labels(spec).labels;
        let domains = labels.iter().filter(|(key, _)| key.to_ascii_lowercase().contains(".tls.domains"));
        hosts.extend(domains.map(|(key, names)| format!("* {key}={names}")));
    }
    hosts
}

/// Refuses the hostnames of the dashboard, for which no service gets requests.
pub(super) fn check_not_dashboard(state: &State, spec: &ServiceSpec) -> Result<(), ApiError> {
    let Some(config) = state.ingress_config().filter(|it| it.dashboard.has_names()) else { return Ok(()) };
    match hosts_of(spec).iter().find(|host| config.dashboard.owns(host)) {
        Some(host) if config.dashboard.has(host) => {
            Err(ApiError::conflict(format!("the dashboard has the hostname {host}. Choose another one")))
        }
        Some(host) => Err(ApiError::conflict(format!(
            "the dashboard had the hostname {host}, so browsers may still hold sessions for it. Choose another \
             one, or have an administrator run `gantry ingress update --dashboard-release {host}`"
        ))),
        None => Ok(()),
    }
}

/// Returns the name of a service that has exactly this hostname.
pub fn service_with_hostname<'s>(state: &'s State, host: &str) -> Option<&'s str> {
    state.persistent_services().find(|it| hosts_of(&it.spec).contains(host)).map(|it| it.spec.name.as_str())
}

/// Returns whether one of a service's routes names `host`, either exactly or with a wildcard. Catch-all
/// routes are ignored, because they only receive traffic for hosts that no other route names.
fn has(options: &ServiceRoutes, host: &str) -> bool {
    let is_below =
        |own: &str| own.strip_prefix('*').is_some_and(|end| !end.is_empty() && host.ends_with(end));
    options.routes.iter().any(|route| route.rule.names(host))
        || tcp_names(options).any(|own| own == host || is_below(&own))
}

/// Checks the hostnames and middleware names that are in `spec` but not in `old`.
///
/// # Errors
///
/// Returns 409 if they overlap with a service of a team that does not share them. Returns 403 if they overlap
/// with a service that the principal may not update, or if it may not use a wildcard hostname or have the
/// proxy call an external URL.
pub(super) fn admit(
    host: Admission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    admit_hosts(host, state, spec, old)?;
    admit_links(host, state, spec, old)
}

/// Admits the use of a hostname, middleware or `forwardauth` server with this `name`, which `other` has too.
fn admit_overlap(host: Admission<'_>, other: &Service, name: &str, reason: &str) -> Result<(), ApiError> {
    let (principal, labels) = (host.principal, &other.spec.labels);
    if team_of(labels) == host.team() {
        return principal.require(&Resource::service(other).operation(Verb::Update)).map_err(
            |mut refusal| {
                refusal.message += &format!(". That service {reason}");
                refusal
            },
        );
    }
    // The team that shares a name can go on using it.
    let may_use = |user, owner| {
        principal.policy.team_may(team_of(user), &Operation::new(Verb::Use, Kind::Route, name, owner))
    };
    if may_use(host.labels, labels) || may_use(labels, host.labels) {
        return host.defer(principal.require(&Operation::new(Verb::Use, Kind::Route, name, host.labels)));
    }
    let (team, owner) = (host.team(), team_of(labels));
    Err(ApiError::conflict(match principal.may(&Resource::service(other).operation(Verb::Read)) {
        true => format!(
            "service {} of team {owner} {reason}. Choose another name, or share it: gantry team update {team} \
             --allow-add use,kind=route,team={owner},name={name}",
            other.spec.name
        ),
        false => format!(
            "a service of another team {reason}. Choose another name, or have it shared. {} can do that: gantry \
             team update {team} --allow-add use,kind=route,team=OWNER,name={name}",
            principal.administrators()
        ),
    }))
}

fn admit_links(
    host: Admission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let (now, before) = (
        Links::from_service(&HttpIngressService::from_labels(spec)),
        old.map(|old| Links::from_service(&HttpIngressService::from_labels(old))).unwrap_or_default(),
    );
    if !now.called.is_subset(&before.called) {
        host.part(Kind::HostNetwork, "download")?;
    }
    if old.is_none()
        && state.ingress_config().is_some_and(|config| Links::from_config(&config).asked.contains(&spec.name))
    {
        host.principal.require(&Operation::on_all(Verb::Update, Kind::Setting)).map_err(|mut refusal| {
            refusal.message +=
                &format!(". A shared middleware would send forwardauth requests to {}", spec.name);
            refusal
        })?;
    }
    let (own, previous) =
        (with_network_ids(state, spec), old.map(|old| with_network_ids(state, old)).unwrap_or_default());
    let (defined, asked) = (&now.defined - &before.defined, &now.asked - &before.asked);
    let used = &(&now.used - &before.used) - &now.defined;
    if old.is_some() && now == before && own.aliases == previous.aliases {
        return Ok(());
    }
    for (other, labelled) in others(state, spec) {
        let peer = with_network_ids(state, labelled);
        let theirs = Links::from_service(&peer);
        let is_foreign = team_of(&other.spec.labels) != host.team();
        let defines =
            defined.iter().filter(|name| theirs.defined.contains(*name) || theirs.used.contains(*name));
        for name in defines.chain(used.intersection(&theirs.defined).filter(|_| is_foreign)) {
            admit_overlap(host, other, name, &format!("has the middleware {name}"))?;
        }
        let (server, reason) = if asked.contains(&other.spec.name) {
            (&other.spec.name, "would receive forwardauth requests".to_owned())
        } else if old.is_none() && theirs.asked.contains(&spec.name) {
            (&spec.name, format!("would send forwardauth requests to {}", spec.name))
        } else if asks_alias(&own, &now, &peer) && !asks_alias(&previous, &before, &peer) {
            (&other.spec.name, "would receive forwardauth requests through its network alias".to_owned())
        } else if asks_alias(&peer, &theirs, &own) && !asks_alias(&peer, &theirs, &previous) {
            (&spec.name, format!("would send forwardauth requests to a network alias of {}", spec.name))
        } else {
            continue;
        };
        admit_overlap(host, other, server, &reason)?;
    }
    Ok(())
}

/// Returns the routing view of a spec, whose networks may be given by name, with network IDs.
fn with_network_ids(state: &State, spec: &ServiceSpec) -> HttpIngressService {
    let mut service = HttpIngressService::from_labels(spec);
    for (target, aliases) in std::mem::take(&mut service.aliases) {
        let id = find::network(state, &target).map(|found| found.network.id.to_string());
        service.aliases.entry(id.unwrap_or(target)).or_default().extend(aliases);
    }
    service
}

/// Returns whether a `forwardauth` address in `links`, which are those of `client`, is an alias of `server`.
fn asks_alias(client: &HttpIngressService, links: &Links, server: &HttpIngressService) -> bool {
    links.asked.iter().any(|name| server.has_alias(name, client))
}

/// Iterates over the services other than the one that `spec` describes. Yields each service with its current
/// spec. If a service is being updated, yields the service again with its previous spec, because a rollback
/// could restore that spec.
fn others<'s>(
    state: &'s State,
    spec: &'s ServiceSpec,
) -> impl Iterator<Item = (&'s Service, &'s ServiceSpec)> {
    state.persistent_services().filter(|other| other.spec.name != spec.name).flat_map(|other| {
        let is_updating =
            other.update_status.as_ref().is_some_and(|status| status.state == UpdateState::Updating);
        let previous =
            other.previous_spec.as_deref().filter(|_| is_updating || other.staged_update.is_some());
        [&other.spec].into_iter().chain(previous).map(move |spec| (&**other, spec))
    })
}

fn admit_hosts(
    admission: Admission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let (principal, new) = (admission.principal, &hosts_of(spec) - &old.map(hosts_of).unwrap_or_default());
    if new.iter().any(|host| host.contains('*')) {
        // A wildcard can capture any team's traffic, so the permission must cover all teams.
        let operation = Operation::on_all(Verb::Update, Kind::Service);
        let refusal = |_| {
            principal.lacks(
                "use a wildcard hostname",
                &operation.to_string(),
                principal.permissions.scope_refuses(&operation),
            )
        };
        principal.require(&operation).map_err(refusal)?;
    }
    for (other, labelled) in others(state, spec).take_while(|_| !new.is_empty()) {
        let theirs = ingress_options(labelled);
        let mentioned = mentioned_hosts(labelled, &theirs);
        for host in new.iter().filter(|host| has(&theirs, host) || mentioned.contains(host)) {
            admit_overlap(admission, other, host, &format!("has the hostname {host}"))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_in_a_label_does_not_release_its_hostnames() {
        for (key, value) in [
            ("gantry.http.host", "site.test,https://www.site.test/a"),
            ("gantry.http.host", "Site.test www.site.test:80"),
            ("traefik.http.routers.a.rule", "Host(`site.test`) | Host(`www.site.test`) && Path(`/a`)"),
            ("traefik.tcp.routers.a.rule", "HostSNI('site.test', 'www.site.test'"),
        ] {
            let spec =
                ServiceSpec { labels: [(key.to_owned(), value.to_owned())].into(), ..ServiceSpec::default() };
            assert_eq!(Vec::from_iter(hosts_of(&spec)), ["site.test", "www.site.test"], "{value}");
        }
    }
}
