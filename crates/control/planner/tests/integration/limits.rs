//! The limits that teams have without a quota.

use crate::runs;
use crate::teams::owned;
use crate::world::{World, replicated};
use gantry_model::id::ConfigId;
use gantry_model::network::NetworkSpec;
use gantry_model::secret::{Config, DataSpec};
use gantry_model::service::{ServiceMode, ServiceSpec};
use gantry_planner::{Change, Object, validate};
use gantry_rbac::record::{Entry, RecordType, Team};
use gantry_rbac::{Labels, Limit};

impl World {
    /// Stores a team with these limits.
    pub fn team(&mut self, name: &str, limits: &[(Limit, u64)]) {
        let record =
            Team { name: name.into(), limits: limits.iter().copied().collect(), ..Team::default() }.into();
        let entry = Entry { key: Team::key(name), version: 0, created_at: self.now, record };
        self.apply(&[Change::force(Object::Rbac(Box::new(entry)))]);
    }
}

fn labels(team: &str) -> Labels {
    [("gantry.team".to_owned(), team.to_owned())].into()
}

#[test]
fn a_team_cannot_ask_for_unlimited_tasks_in_any_way() {
    let world = World::new(1);
    let mut scaled = replicated("many", 1);
    scaled.labels.extend(
        [("max", "20000"), ("cpu", "50")].map(|(key, value)| (format!("gantry.scale.{key}"), value.into())),
    );
    let mode = ServiceMode::ReplicatedJob { max_concurrent: 1, total_completions: 20_000 };
    for spec in [
        replicated("many", 10_001),
        scaled,
        ServiceSpec { mode, ..replicated("many", 1) },
        runs::spec("many", "endless", "shards=200|overlap=allow"),
    ] {
        validate::service_spec(&world.state, owned(spec.clone(), "", 1, 1), None).unwrap();
        let error =
            validate::service_spec(&world.state, owned(spec, "a", 1, 1), None).unwrap_err().to_string();
        assert!(
            error.contains("tasks, but its limit is 10000") && error.contains("--limit tasks="),
            "{error}"
        );
    }
}

#[test]
fn a_team_over_its_limit_can_scale_down_and_holds_up_no_other() {
    let mut world = World::new(1);
    let web = world.create(owned(replicated("web", 6), "a", 0, 0));
    ["a", "b"].iter().for_each(|team| world.team(team, &[(Limit::Tasks, 4), (Limit::Objects, 1)]));
    let service = world.service(&web);
    let scale = |replicas| {
        let spec = ServiceSpec { mode: ServiceMode::Replicated { replicas }, ..service.spec.clone() };
        validate::service_spec(&world.state, spec, Some(&service)).is_ok()
    };
    assert_eq!([5, 6, 7].map(scale), [true, true, false]);
    let create = |team, replicas| {
        validate::service_spec(&world.state, owned(replicated("db", replicas), team, 0, 0), None)
    };
    assert!(create("a", 0).unwrap_err().to_string().contains("2 services"));
    create("b", 4).unwrap();
}

#[test]
fn networks_and_the_bytes_of_secrets_and_configs_are_counted_by_team() {
    let mut world = World::new(1);
    ["a", "b"].iter().for_each(|team| world.team(team, &[(Limit::Networks, 1), (Limit::SecretBytes, 10)]));
    let data = |name: &str, team| DataSpec {
        name: name.into(),
        data: "bWFya2Vy".into(),
        labels: labels(team),
        ..DataSpec::default()
    };
    let config = Config { id: ConfigId::parse("c").unwrap(), spec: data("first", "a"), ..Config::default() };
    world.apply(&[Change::create(Object::Config(Box::new(config)))]);
    let network =
        |team| NetworkSpec { name: "second".into(), labels: labels(team), ..NetworkSpec::default() };
    world.create_network("first", network("a"));
    for (team, fits) in [("a", false), ("b", true)] {
        assert_eq!(validate::secret_spec(&world.state, data("second", team), None).is_ok(), fits);
        assert_eq!(validate::network_spec(&world.state, network(team)).is_ok(), fits);
    }
}
