//! HTTP ingress admission, which prevents a service from capturing another team's traffic or controlling how
//! that traffic is authenticated.

use super::host::HostAdmission;
use crate::Principal;
use crate::resource::Resource;
use gantry_http_server::ApiError;
use gantry_model::http_ingress::{HttpIngressService, application};
use gantry_model::service::{Service, ServiceSpec, UpdateState};
use gantry_planner::application::ownership;
use gantry_planner::assignment::ingress_config;
use gantry_planner::{State, find};
use gantry_rbac::{Kind, Operation, Verb};
use gantry_resources::application::is_part_of;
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

/// Returns a service's hostnames. A route without a hostname is represented as `*` followed by its priority
/// and rule. The `tls.domains` labels that such routes use are represented as `*` followed by the label.
fn hosts_of(spec: &ServiceSpec) -> BTreeSet<String> {
    let options = ingress_options(spec);
    let of_route = |route: &Route| match route.rule.hosts() {
        Some(hosts) => hosts.into_iter().map(str::to_ascii_lowercase).collect(),
        None => vec![format!("* {} {}", route.priority, route.text)],
    };
    let mut hosts: BTreeSet<String> = options.routes.iter().flat_map(of_route).collect();
    hosts.extend(tcp_names(&options));
    if hosts.iter().any(|host| host.contains('*')) {
        // These labels order certificates for any names, including wildcards in other teams' domains.
        let labels = HttpIngressService::from_labels(spec).labels;
        let domains = labels.iter().filter(|(key, _)| key.to_ascii_lowercase().contains(".tls.domains"));
        hosts.extend(domains.map(|(key, names)| format!("* {key}={names}")));
    }
    hosts
}

/// Returns whether one of a service's routes names `host`, either exactly or with a wildcard. Catch-all
/// routes are ignored, because they only receive traffic for hosts that no other route names.
fn has(options: &ServiceRoutes, host: &str) -> bool {
    let is_below =
        |own: &str| own.strip_prefix('*').is_some_and(|end| !end.is_empty() && host.ends_with(end));
    options.routes.iter().any(|route| route.rule.names(host))
        || tcp_names(options).any(|own| own == host || is_below(&own))
}

/// Checks that the principal may use the hostnames and middleware names that are in `spec` but not in `old`.
///
/// # Errors
///
/// Returns 403 if they overlap with a service that the principal may not update, or if the principal may not
/// use a wildcard hostname or have the proxy call an external URL.
pub fn admit(
    host: HostAdmission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let on_overlap = |other: &Service, reason: &str| require_service(host.principal, other, reason);
    admit_hosts(host.principal, state, spec, old, on_overlap)?;
    admit_links(host, state, spec, old, on_overlap)
}

/// Checks the hostnames and middleware names that a rollback would restore.
///
/// If a name overlaps with another owner's service, the rollback is rejected. This applies even if the user
/// who requested the rollback may update both services, because that user did not write the restored spec.
///
/// # Errors
///
/// Returns 409 on an overlap with another owner's service. Returns 403 if the principal may not use a
/// wildcard hostname or may not have the proxy call an external URL.
pub fn admit_rollback(
    host: HostAdmission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let owner = ownership::selected(state, &spec.labels);
    let on_overlap = |other: &Service, reason: &str| {
        if ownership::owns(&owner, &other.spec.labels) {
            return Ok(());
        }
        Err(ApiError::conflict(format!(
            "cannot roll back: service {}, which belongs to another owner, {reason}. Run `gantry up` instead",
            other.spec.name
        )))
    };
    admit_hosts(host.principal, state, spec, old, on_overlap)?;
    admit_links(host, state, spec, old, on_overlap)
}

/// Checks that a write connects no router to a Traefik service that has another owner.
///
/// This applies to administrators too. The router's owner chooses its middlewares, and may have added the
/// route before the Traefik service existed.
///
/// # Errors
///
/// Returns 409 if `spec` creates such a route and `old` did not.
pub fn check_backend_owners(
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let application = application(&spec.labels);
    for (_, other) in others(state, spec).filter(|(_, other)| is_part_of(&other.labels, application)) {
        let crossing = |own| &foreign_backends(state, own, other) | &foreign_backends(state, other, own);
        if let Some(route) = (&crossing(spec) - &old.map(crossing).unwrap_or_default()).first() {
            return Err(ApiError::conflict(format!(
                "{route}, which has another owner. Remove the route, rename the Traefik service, or give \
                 both services the same access labels"
            )));
        }
    }
    Ok(())
}

/// Describes the routes from `router` to `backend`, unless the router's owner owns both.
fn foreign_backends(state: &State, router: &ServiceSpec, backend: &ServiceSpec) -> BTreeSet<String> {
    let (from, to) = (HttpIngressService::from_labels(router), HttpIngressService::from_labels(backend));
    let (used, defined) = (Links::from_service(&from).external_backends, Links::from_service(&to).backends);
    let is_foreign = || {
        to.belongs_to(&from.application)
            && !ownership::owns(&ownership::selected(state, &router.labels), &backend.labels)
    };
    let describe =
        |name| format!("service {} cannot route to the Traefik service {name} of {}", from.name, to.name);
    used.intersection(&defined).filter(|_| is_foreign()).map(describe).collect()
}

fn admit_links(
    host: HostAdmission<'_>,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
    on_overlap: impl Fn(&Service, &str) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let (now, before) = (
        Links::from_service(&HttpIngressService::from_labels(spec)),
        old.map(|old| Links::from_service(&HttpIngressService::from_labels(old))).unwrap_or_default(),
    );
    if !now.called.is_subset(&before.called) {
        host.part(Kind::HostNetwork, "download")?;
    }
    if old.is_none()
        && ingress_config(state).is_some_and(|config| Links::from_config(&config).asked.contains(&spec.name))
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
    if old.is_some()
        && now == before
        && own.aliases == previous.aliases
        && own.application == previous.application
    {
        return Ok(());
    }
    for (other, labelled) in others(state, spec) {
        let peer = with_network_ids(state, labelled);
        let theirs = Links::from_service(&peer);
        // An application may contain the services of several teams.
        let is_new_backend = |name: &String, known: &BTreeSet<String>| {
            peer.belongs_to(&own.application)
                && (own.application != previous.application || !known.contains(name))
        };
        let mut used = now.external_backends.intersection(&theirs.backends);
        if let Some(name) = used.find(|name| is_new_backend(name, &before.external_backends)) {
            on_overlap(other, &format!("defines the Traefik service {name}"))?;
        }
        let mut provided = now.backends.intersection(&theirs.external_backends);
        if let Some(name) = provided.find(|name| is_new_backend(name, &before.backends)) {
            on_overlap(other, &format!("routes to the Traefik service {name}"))?;
        }
        let reason =
            match defined.iter().find(|name| theirs.defined.contains(*name) || theirs.used.contains(*name)) {
                Some(name) => format!("has the middleware {name}"),
                None if asked.contains(&other.spec.name) => "would receive forwardauth requests".to_owned(),
                None if old.is_none() && theirs.asked.contains(&spec.name) => {
                    format!("would send forwardauth requests to {}", spec.name)
                }
                None if asks_alias(&own, &now, &peer) && !asks_alias(&previous, &before, &peer) => {
                    "would receive forwardauth requests through its network alias".to_owned()
                }
                None if asks_alias(&peer, &theirs, &own) && !asks_alias(&peer, &theirs, &previous) => {
                    format!("would send forwardauth requests to a network alias of {}", spec.name)
                }
                None => continue,
            };
        on_overlap(other, &reason)?;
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

fn require_service(principal: &Principal, other: &Service, reason: &str) -> Result<(), ApiError> {
    principal.require(&Resource::service(other).operation(Verb::Update)).map_err(|mut refusal| {
        refusal.message += &format!(". That service {reason}");
        refusal
    })
}

fn admit_hosts(
    principal: &Principal,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
    on_overlap: impl Fn(&Service, &str) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let new = &hosts_of(spec) - &old.map(hosts_of).unwrap_or_default();
    if new.iter().any(|host| host.contains('*')) {
        // A wildcard can capture any team's traffic, so the permission must not be limited to a label.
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
        if let Some(host) = new.iter().find(|host| has(&theirs, host)) {
            on_overlap(other, &format!("has the hostname {host}"))?;
        }
    }
    Ok(())
}
