//! Alerts for services that the reverse proxy cannot serve, because their route labels are invalid or their
//! containers refuse connections.

use super::{Alert, Severity};
use gantry_model::http_ingress::{self, HttpIngressService};
use gantry_model::id::ServiceId;
use gantry_model::ingress_config::IngressConfig;
use gantry_model::shared::Shared;
use gantry_planner::State;
use gantry_planner::assignment::{Unreachable, unreachable};
use gantry_planner::history::previews;
use gantry_router::labels::{self, NamedMiddlewares};
use jiff::Timestamp;
use std::collections::BTreeSet;

/// The delay before the alert fires, in seconds. A deployment may create a route before it creates the
/// middleware that the route uses. The route is then invalid for a short time.
const PENDING_SECS: u64 = 30;
/// A server that restarts inside its container closes its port for a moment.
const UNREACHABLE_PENDING_SECS: u64 = 10;

/// The rules about routes, with a cache. Labels are reparsed only when they change, because parsing
/// compiles regular expressions.
#[derive(Debug, Default)]
pub struct RouteRules {
    services: Vec<HttpIngressService>,
    config: Shared<IngressConfig>,
    alerts: Vec<Alert>,
    /// The service and port to which each working route forwards.
    targets: BTreeSet<(ServiceId, Option<u16>)>,
}

impl RouteRules {
    pub fn evaluate(&mut self, state: &State) -> Vec<Alert> {
        let routed = state.persistent_services().filter(|service| {
            http_ingress::uses_http_ingress(&service.spec) || http_ingress::is_scaled(&service.spec)
        });
        let services =
            Vec::from_iter(routed.map(|it| HttpIngressService {
                id: it.id.clone(),
                ..HttpIngressService::from_labels(&it.spec)
            }));
        let config = state.ingress_config().unwrap_or_default();
        if services != self.services || config != self.config {
            let named = NamedMiddlewares::new(&config, services.iter());
            (self.alerts, self.targets) = Default::default();
            for service in &services {
                let parsed = labels::read(service, &named);
                let http = parsed.routes.iter().filter(|route| route.closed.is_none());
                let http =
                    http.map(|route| (route.backend.as_ref().unwrap_or(&service.id), route.target.port));
                let all = http.chain(parsed.tcp.iter().map(|route| (&service.id, route.target.port)));
                self.targets.extend(all.map(|(id, port)| (id.clone(), port)));
                self.alerts.extend(alert(service, parsed));
            }
            (self.services, self.config) = (services, config);
        }
        self.alerts.clone()
    }

    /// Returns an alert for each service that is running, but refuses the connections of one of the routes
    /// that [`Self::evaluate`] has seen last.
    pub fn unreachable(&self, state: &State, now: Timestamp) -> Vec<Alert> {
        let previews = previews(state);
        let alert = |(id, port): &(ServiceId, Option<u16>)| {
            let service = state.service(id)?;
            let Unreachable { reason, start_period, is_candidate } = unreachable(state, service, *port, now)?;
            let (name, application) = (&service.spec.name, http_ingress::application(&service.spec.labels));
            (start_period.is_zero() && !is_candidate && !previews.contains(application)).then(|| {
                Alert::new("RouteUnreachable", Severity::Critical, name)
                    .summary(format!("Service {name} is running, but {reason}."))
                    .advice(format!(
                        "Compare `gantry service hosts` with `gantry service logs --tail 50 {name}`"
                    ))
                    .after(UNREACHABLE_PENDING_SECS)
            })
        };
        let mut alerts = Vec::from_iter(self.targets.iter().filter_map(alert));
        alerts.dedup_by(|a, b| a.about == b.about);
        alerts
    }
}

fn alert(service: &HttpIngressService, parsed: labels::ServiceRoutes) -> Option<Alert> {
    let reason = if parsed.routes.is_empty() && parsed.tcp.is_empty() {
        parsed.warnings.into_iter().next()?
    } else {
        parsed.routes.into_iter().find_map(|route| route.closed.or(route.unresolved))?
    };
    let name = &service.name;
    let summary = format!("The reverse proxy has disabled a route of service {name}: {reason}.");
    let advice = format!("Fix the service's labels. To view them, run `gantry service inspect {name}`");
    Some(
        Alert::new("InvalidRoute", Severity::Critical, name)
            .summary(summary)
            .advice(advice)
            .after(PENDING_SECS),
    )
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use gantry_model::service::ServiceSpec;
    use gantry_planner::{Change, Object, edit};

    type Labels<'a> = &'a [(&'a str, &'a str)];

    /// Returns a state with services that were stored without validation.
    pub fn with_services(services: &[(&str, Labels<'_>)]) -> State {
        let create = |(number, (name, labels)): (u8, &(&str, Labels<'_>))| {
            let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
            let spec = ServiceSpec { name: (*name).to_owned(), labels, ..ServiceSpec::default() };
            let service = edit::service_created(ServiceId::from_random([number; 17]), spec);
            Change::create(Object::Service(Box::new(service)))
        };
        let changes: Vec<Change> = (1..).zip(services).map(create).collect();
        State::default().preview(jiff::Timestamp::UNIX_EPOCH, &changes).unwrap()
    }

    #[test]
    fn a_route_that_is_closed_or_does_not_parse_raises_an_alert() {
        let state = with_services(&[
            ("good", &[("gantry.http.host", "good.example")]),
            ("misspelt", &[("gantry.http.host", "shop.example"), ("gantry.http.alow", "10.0.0.0/8")]),
            ("no-rule", &[("traefik.http.routers.web.rule", "Host(")]),
            ("plain", &[]),
        ]);
        let mut alerts = RouteRules::default().evaluate(&state);
        alerts.sort_by(|a, b| a.about.cmp(&b.about));
        assert_eq!(Vec::from_iter(alerts.iter().map(|alert| alert.about.as_str())), ["misspelt", "no-rule"]);
        assert!(alerts[0].summary.contains("gantry.http.alow"), "{}", alerts[0].summary);
    }

    #[test]
    fn the_alert_ends_when_another_service_defines_the_middleware() {
        let route = [
            ("traefik.http.routers.web.rule", "Host(`a.example`)"),
            ("traefik.http.routers.web.middlewares", "strip"),
        ];
        let middleware = [("traefik.http.middlewares.strip.stripprefix.prefixes", "/a")];
        let mut routes = RouteRules::default();
        for _ in 0..2 {
            assert_eq!(routes.evaluate(&with_services(&[("web", &route)])).len(), 1);
        }
        assert_eq!(routes.evaluate(&with_services(&[("web", &route), ("shared", &middleware)])), []);
    }
}
