//! Alerts for services that the reverse proxy cannot serve because of invalid route labels.

use super::{Alert, Severity};
use gantry_model::http_ingress::{self, HttpIngressService};
use gantry_model::ingress_config::IngressConfig;
use gantry_model::shared::Shared;
use gantry_planner::State;
use gantry_planner::assignment::ingress_config;
use gantry_router::labels::{self, NamedMiddlewares};

/// The delay before the alert fires, in seconds. A deployment may create a route before it creates the
/// middleware that the route uses. The route is then invalid for a short time.
const PENDING_SECS: u64 = 30;

/// A cache of alerts about invalid route labels. Labels are reparsed only when they change, because parsing
/// compiles regular expressions.
#[derive(Debug, Default)]
pub struct InvalidRoutes {
    services: Vec<HttpIngressService>,
    config: Shared<IngressConfig>,
    alerts: Vec<Alert>,
}

impl InvalidRoutes {
    pub fn evaluate(&mut self, state: &State) -> Vec<Alert> {
        let specs = state.persistent_services().map(|service| &service.spec);
        let routed =
            specs.filter(|spec| http_ingress::uses_http_ingress(spec) || http_ingress::is_scaled(spec));
        let services: Vec<_> = routed.map(HttpIngressService::from_labels).collect();
        let config = ingress_config(state).unwrap_or_default();
        if services != self.services || config != self.config {
            let named = NamedMiddlewares::new(&config, services.iter());
            self.alerts = services.iter().filter_map(|service| alert(service, &named)).collect();
            (self.services, self.config) = (services, config);
        }
        self.alerts.clone()
    }
}

fn alert(service: &HttpIngressService, named: &NamedMiddlewares) -> Option<Alert> {
    let parsed = labels::read(service, named);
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
    use gantry_model::id::ServiceId;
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
        let mut alerts = InvalidRoutes::default().evaluate(&state);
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
        let mut routes = InvalidRoutes::default();
        for _ in 0..2 {
            assert_eq!(routes.evaluate(&with_services(&[("web", &route)])).len(), 1);
        }
        assert_eq!(routes.evaluate(&with_services(&[("web", &route), ("shared", &middleware)])), []);
    }
}
