//! A member of the team `shop` and an administrator do the same random work in two clusters. In one of them,
//! the team `evil` works too, with the same names, hostnames and ports.
//!
//! A write that is refused there because its name is in use is left out of the other cluster. All others must
//! have the same result in both, and leave the same tasks with the same data, peers and routes.

use super::Cluster;
use gantry_http_server::ApiError;
use gantry_model::service::{LABEL_STACK, ServiceSpec};
use gantry_model::task::TaskState;
use gantry_model::team::team_of;
use gantry_planner::assignment::{assignment, http_ingress_services};
use gantry_planner::{Change, ObjectRef, State};
use gantry_rbac::{Kind, Labels};
use gantry_router::labels::{self, NamedMiddlewares};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// None of these can be the prefix of an ID.
const NAMES: [&str; 4] = ["n-a", "n-b", "n-c", "n-d"];

struct Rng(u64);

impl Rng {
    fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        all[usize::try_from(self.0 >> 33).unwrap() % all.len()]
    }

    fn one_in(&mut self, count: usize) -> bool {
        self.pick(&Vec::from_iter(0..count)) == 0
    }
}

#[derive(Debug)]
enum Write {
    Create(Kind, &'static str, Labels),
    Service(Box<ServiceSpec>),
    Remove(&'static str),
}

fn random_service(rng: &mut Rng, is_evil: bool) -> ServiceSpec {
    let mut spec = json!({
        "Name": rng.pick(&NAMES), "Labels": {}, "Mode": {"Replicated": {"Replicas": rng.pick(&[1, 2])}},
        "TaskTemplate": {"ContainerSpec": {"Image": "web"}},
    });
    let mut maybe = |odds: usize, place: &str, key: &str, value: &str| {
        let (name, port) = (rng.pick(&NAMES), rng.pick(&["80", "81", "82"]));
        let value: Value = serde_json::from_str(&value.replace("NAME", name).replace("PORT", port)).unwrap();
        if rng.one_in(odds) {
            spec.pointer_mut(place).unwrap()[key.replace("NAME", name)] = value;
        }
    };
    let container = "/TaskTemplate/ContainerSpec";
    maybe(4, container, "Secrets", r#"[{"SecretName": "NAME", "File": {"Name": "s"}}]"#);
    maybe(4, container, "Configs", r#"[{"ConfigName": "NAME", "File": {"Name": "c"}}]"#);
    maybe(3, "/TaskTemplate", "Networks", r#"[{"Target": "NAME", "Aliases": ["login"]}]"#);
    maybe(5, "", "EndpointSpec", r#"{"Ports": [{"TargetPort": 80, "PublishedPort": 80PORT}]}"#);
    maybe(4, "/Labels", LABEL_STACK, r#""NAME""#);
    maybe(3, "/Labels", "gantry.http.host", r#""NAME.test""#);
    maybe(4, "/Labels", "traefik.http.routers.r.rule", r#""Host(`NAME.test`) && PathPrefix(`/api`)""#);
    maybe(6, "/Labels", "traefik.http.routers.r.middlewares", r#""NAME""#);
    maybe(6, "/Labels", "traefik.http.middlewares.NAME.stripprefix.prefixes", r#""/api""#);
    if is_evil {
        maybe(3, "", "Mode", r#"{"Global": {}}"#);
        maybe(2, "/Labels", "gantry.anti-affinity", r#""NAME""#);
        maybe(4, "/Labels", "gantry.http.host", r#""NAME.test/login,https://typo""#);
        maybe(4, "/Labels", "gantry.http.host", r#""NAME.TEST/login""#);
        maybe(8, "/Labels", "gantry.http.host", r#""*.test""#);
        maybe(8, "/Labels", "traefik.http.routers.r.rule", r#""Host(`evil.test`) || PathPrefix(`/NAME`)""#);
        maybe(8, "/Labels", "traefik.tcp.routers.t.rule", r#""HostSNI(`NAME.test`)""#);
        maybe(8, "/Labels", "gantry.team", r#""shop""#);
    }
    serde_json::from_value(spec).unwrap()
}

fn random_write(rng: &mut Rng, is_evil: bool) -> Write {
    match rng.pick(&[0, 0, 1, 1, 1, 1, 1, 2]) {
        0 => {
            let stack = rng.one_in(3).then(|| (LABEL_STACK.to_owned(), rng.pick(&NAMES).to_owned()));
            Write::Create(
                rng.pick(&[Kind::Secret, Kind::Config, Kind::Network]),
                rng.pick(&NAMES),
                stack.into_iter().collect(),
            )
        }
        1 => Write::Service(Box::new(random_service(rng, is_evil))),
        _ => Write::Remove(rng.pick(&NAMES)),
    }
}

fn carry_out(cluster: &mut Cluster, user: &str, write: &Write) -> Result<(), ApiError> {
    let principal = cluster.user(user);
    match write {
        Write::Create(kind, name, labels) => cluster.create(&principal, *kind, name, labels.clone())?,
        Write::Service(spec) => cluster.write_service(&principal, ServiceSpec::clone(spec))?,
        Write::Remove(name) => {
            let team = if user == "admin" { "default" } else { user };
            let own = cluster.state.service_named(name).filter(|it| team_of(&it.spec.labels) == team);
            cluster.apply(&Vec::from_iter(own.map(|it| Change::delete(ObjectRef::Service(it.id.clone())))));
        }
    }
    cluster.settle();
    Ok(())
}

/// Returns whether a write has failed because another team has one of its names, hostnames or ports.
fn is_name_in_use(state: &State, write: &Write, error: &ApiError) -> bool {
    let is_taken = |spec: &ServiceSpec| {
        state.service_named(&spec.name).is_some_and(|it| team_of(&it.spec.labels) == "evil")
    };
    error.status == http::StatusCode::CONFLICT
        || error.message.contains("is already in use")
        || matches!(write, Write::Service(spec) if is_taken(spec))
}

/// Describes the running tasks of each service outside the team `evil`, what they can read and reach, and who
/// else has a route for their hostnames.
fn observe(state: &State) -> BTreeMap<String, Value> {
    let routed = http_ingress_services(state);
    let named = NamedMiddlewares::from_services(routed.iter().map(|it| &**it));
    let routes = Vec::from_iter(routed.iter().map(|it| (&it.name, labels::read(it, &named))));
    let victims = state.services().iter().filter(|it| team_of(&it.spec.labels) != "evil");
    let describe = |service: &std::sync::Arc<gantry_model::service::Service>| {
        let running = Vec::from_iter(
            state.tasks_of_service(&service.id).filter(|it| it.status.state == TaskState::Running),
        );
        let (mut data, mut peers) = (BTreeSet::new(), BTreeSet::new());
        for task in &running {
            let (assigned, container) =
                (assignment(state, &task.node_id), task.spec.container_spec.as_ref().unwrap());
            let secrets = assigned
                .secrets
                .iter()
                .filter(|it| container.secrets.iter().any(|own| own.secret_id == it.id));
            let configs = assigned
                .configs
                .iter()
                .filter(|it| container.configs.iter().any(|own| own.config_id == it.id));
            data.extend(secrets.map(|it| it.spec.data.clone()).chain(configs.map(|it| it.spec.data.clone())));
            let networks = assigned.overlay_networks.iter().filter(|it| !it.ingress);
            let joined =
                networks.filter(|it| task.networks_attachments.iter().any(|own| own.network_id == it.id));
            peers.extend(joined.flat_map(|it| &it.services).map(|it| it.name.clone()));
        }
        let own =
            routes.iter().filter(|(name, _)| **name == service.spec.name).flat_map(|(_, it)| &it.routes);
        let own = own.map(|route| {
            let host = route.rule.hosts().unwrap()[0];
            let rivals = routes.iter().filter(|(_, other)| {
                other.routes.iter().any(|it| it.rule.names(host) || it.rule.hosts().is_none())
                    || other.tcp.iter().any(|it| it.names.iter().any(|name| name == host))
            });
            json!([
                route.text,
                route.closed,
                route.middlewares.len(),
                BTreeSet::from_iter(rivals.map(|(name, _)| name))
            ])
        });
        (service.spec.name.clone(), json!([running.len(), data, peers, Vec::from_iter(own)]))
    };
    victims.map(describe).collect()
}

#[test]
fn a_team_has_no_effect_on_the_work_of_others() {
    let seeds = std::env::var("GANTRY_SEQUENCES").map_or(100, |count| count.parse().unwrap());
    let (mut attacks, mut writes) = (0, 0);
    for seed in 0..seeds {
        let (mut rng, mut attacked, mut quiet, mut log) =
            (Rng(seed), Cluster::new(), Cluster::new(), String::new());
        for _ in 0..40 {
            let user = rng.pick(&["evil", "evil", "shop", "admin"]);
            let write = random_write(&mut rng, user == "evil");
            let result = carry_out(&mut attacked, user, &write);
            let shown = if let Write::Service(spec) = &write {
                json!(spec).to_string()
            } else {
                format!("{write:?}")
            };
            log += &format!("{user}: {shown}: {:?}\n", result.as_ref().map_err(|it| &it.message));
            if user == "evil" {
                attacks += u64::from(result.is_ok());
            } else if !result.as_ref().is_err_and(|error| is_name_in_use(&attacked.state, &write, error)) {
                assert_eq!(
                    carry_out(&mut quiet, user, &write).is_ok(),
                    result.is_ok(),
                    "seed {seed}:\n{log}"
                );
                writes += u64::from(result.is_ok());
            }
            assert_eq!(observe(&attacked.state), observe(&quiet.state), "seed {seed}:\n{log}");
        }
    }
    assert!(
        attacks > 5 * seeds && writes > 5 * seeds,
        "too few writes were accepted: {attacks} and {writes}"
    );
}
