//! The admission of host names at the front door: a service must not take the requests for another team's.

use crate::http::ApiError;
use crate::rights::Actor;
use crate::rights::subject::Thing;
use gantry_model::front::{self, FrontService};
use gantry_model::service::ServiceSpec;
use gantry_planner::State;
use gantry_rights::{Act, Kind, Verb};
use gantry_router::labels::{self, Named, Wishes};
use std::collections::BTreeSet;

/// Stands for a route that takes all hosts.
const ANY: &str = "*";

fn wishes(spec: &ServiceSpec) -> Wishes {
    let service =
        FrontService { name: spec.name.clone(), labels: front::labels(spec), ..FrontService::default() };
    if service.labels.is_empty() {
        return Wishes::default();
    }
    labels::read(&service, &Named::of([&service].into_iter()))
}

/// The names of the routes for TCP. They may begin with a star.
fn tcp_names(wishes: &Wishes) -> impl Iterator<Item = String> {
    wishes.tcp.iter().flat_map(|route| &route.names).map(|name| name.to_ascii_lowercase())
}

/// The host names of a service. A pattern counts as [`ANY`].
fn hosts_of(spec: &ServiceSpec) -> BTreeSet<String> {
    let wishes = wishes(spec);
    let of_http = wishes.routes.iter().flat_map(|route| route.rule.hosts().unwrap_or_else(|| vec![ANY]));
    of_http.map(str::to_ascii_lowercase).chain(tcp_names(&wishes)).collect()
}

/// Whether a service answers for a host now. One that takes all hosts only gets what nobody else wants.
fn has(wishes: &Wishes, host: &str) -> bool {
    let is_below =
        |own: &str| own.strip_prefix('*').is_some_and(|end| !end.is_empty() && host.ends_with(end));
    wishes.routes.iter().any(|route| route.rule.names(host))
        || tcp_names(wishes).any(|own| own == host || is_below(&own))
}

/// Admits the host names that a service did not have before.
pub fn admit(
    actor: &Actor,
    state: &State,
    spec: &ServiceSpec,
    old: Option<&ServiceSpec>,
) -> Result<(), ApiError> {
    let new = &hosts_of(spec) - &old.map(hosts_of).unwrap_or_default();
    if new.iter().any(|host| host.contains('*')) {
        return actor.demand(&Act::on_all(Verb::Update, Kind::Service));
    }
    for other in state.standing_services().filter(|other| !new.is_empty() && other.spec.name != spec.name) {
        let theirs = wishes(&other.spec);
        if let Some(host) = new.iter().find(|host| has(&theirs, host)) {
            actor.demand(&Thing::service(other).act(Verb::Update)).map_err(|mut refusal| {
                refusal.message += &format!(". That service has the host name {host}");
                refusal
            })?;
        }
    }
    Ok(())
}
