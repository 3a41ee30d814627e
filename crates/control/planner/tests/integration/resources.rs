//! Tests for behavior common to all resource kinds, and for their storage across an upgrade.

use crate::world::{World, replicated};
use gantry_model::qos_class;
use gantry_model::secret::{Config, DataSpec};
use gantry_planner::kinds::{self, PutMode};
use gantry_planner::validate::ValidationError;
use gantry_planner::{Change, Object, State, upgrade};
use gantry_resources::certificate::Certificate;
use gantry_resources::{RawResource, ResourceKey};
use serde_json::json;

impl World {
    pub fn collect_garbage(&mut self) {
        loop {
            let changes = kinds::collect_garbage(&self.state, self.now);
            if changes.is_empty() {
                return;
            }
            self.write(changes);
        }
    }

    /// Simulates a cluster created by the previous release.
    pub fn lower_feature_version(&mut self) {
        let mut record = self.state.cluster().expect("a cluster").as_ref().clone();
        record.cluster.feature_version = 0;
        self.apply(&[Change::replace(Object::Cluster(Box::new(record)))]);
    }

    pub fn remove_resource(&mut self, kind: &str, name: &str) -> Result<(), ValidationError> {
        let changes = kinds::remove(&self.state, &ResourceKey::new(kind, name), self.now)?;
        self.write(changes);
        Ok(())
    }

    fn resource(&self, kind: &str, name: &str) -> Option<&RawResource> {
        self.state.resources().raw(&ResourceKey::new(kind, name))
    }

    fn certificate(&mut self, name: &str, change: impl FnOnce(&mut RawResource)) {
        let mut resource = RawResource::new(
            "certificate",
            name,
            &Certificate { server: "https://ca.test".into(), has_dns_provider: false },
        );
        resource.metadata.id = self.ids.resource();
        change(&mut resource);
        self.write(vec![Change::create(resource.into())]);
    }
}

/// Writes a config as the previous release does.
pub fn write_config(world: &mut World, name: &str, labels: &[(&str, &str)], data: &str) {
    let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    let spec = DataSpec {
        name: name.into(),
        labels,
        data: DataSpec::encoded(data.as_bytes()),
        ..DataSpec::default()
    };
    let id = gantry_model::id::ConfigId::parse(world.ids.resource().as_str()).expect("an id");
    world.apply(&[Change::create(Object::Config(Box::new(Config { id, spec, ..Config::default() })))]);
}

#[test]
fn the_ingress_configuration_cannot_be_written_during_an_upgrade() {
    let mut world = World::new(1);
    world.lower_feature_version();
    assert!(matches!(world.put("ingress-config", "default", ""), Err(ValidationError::Precondition(_))));
}

#[test]
fn an_unreadable_ingress_configuration_is_not_ignored() {
    let mut world = World::new(1);
    let mut resource = RawResource::new("ingress-config", "default", &json!({"Unknown": 1}));
    resource.metadata.id = world.ids.resource();
    world.write(vec![Change::create(resource.into())]);
    let config = gantry_planner::assignment::ingress_config(&world.state).unwrap();
    for entry_point in [&config.http, &config.https] {
        assert!(!config.middlewares.contains_key(&entry_point.middlewares[0]));
    }
}

#[test]
fn a_write_with_an_old_version_or_of_a_managed_kind_is_refused() {
    let mut world = World::new(1);
    world.put("quota", "a", "cpu=1").unwrap();
    let stale = world.resource("quota", "a").unwrap().clone();
    world.put("quota", "a", "cpu=2").unwrap();
    let put = |mode| kinds::put(&world.state, &stale, mode, world.now).unwrap_err();
    assert_eq!(put(PutMode::Update), ValidationError::OutOfSequence);
    assert!(matches!(put(PutMode::Create), ValidationError::NameConflict { .. }));
    world.remove_resource("quota", "a").unwrap();
    assert_eq!(
        kinds::put(&world.state, &stale, PutMode::Apply, world.now),
        Err(ValidationError::OutOfSequence)
    );
    let refusal = world.put("certificate", "a.test", "Server=x").unwrap_err().to_string();
    assert!(refusal.contains("Gantry manages this kind"), "{refusal}");
}

#[test]
fn an_identical_write_keeps_the_version() {
    let mut world = World::new(1);
    let mut version_after = |settings: &str| {
        world.put("quota", "a", settings).unwrap();
        world.resource("quota", "a").unwrap().metadata.version
    };
    let first = version_after("cpu=1");
    assert_eq!(version_after("cpu=1"), first);
    assert_ne!(version_after("cpu=2"), first);
}

#[test]
fn removing_a_resource_in_use_names_its_users() {
    let mut world = World::new(1);
    world.put("qos-class", "small", "memory-protection=64m").unwrap();
    let mut spec = replicated("web", 1);
    spec.labels.insert(qos_class::LABEL.into(), "small".into());
    let id = world.create(spec);
    let refusal = world.remove_resource("qos-class", "small").unwrap_err().to_string();
    assert!(refusal.ends_with("in use by the following services: web"), "{refusal}");
    world.remove(&id);
    world.remove_resource("qos-class", "small").unwrap();
    assert_eq!(world.resource("qos-class", "small"), None);
}

#[test]
fn a_stored_value_that_does_not_parse_is_reported_and_kept() {
    let mut world = World::new(1);
    write_config(&mut world, "gantry.quota.a", &[("gantry.quota", "a"), ("gantry.quota.cpu", "many")], "-");
    world.collect_garbage();
    let invalid: Vec<_> =
        kinds::invalid(&world.state).map(|(key, error)| (key.to_string(), error.field)).collect();
    assert_eq!(invalid, [("quota a".to_owned(), "cpu".to_owned())]);
    assert_eq!(world.resource("quota", "a").unwrap().spec, json!({"cpu": "many"}));
    world.remove_resource("quota", "a").unwrap();
    assert_eq!(kinds::invalid(&world.state).count(), 0);
}

#[test]
fn a_silence_is_removed_when_it_expires() {
    let mut world = World::new(1);
    let end = world.now + jiff::SignedDuration::from_hours(1);
    let mut silence = RawResource::new("silence", "s1", &json!({"Matcher": "NodeDown", "EndsAt": end}));
    silence.metadata.id = world.ids.resource();
    assert!(kinds::put(&world.state, &silence, PutMode::Create, end).is_err(), "it has ended by then");
    world.write(kinds::put(&world.state, &silence, PutMode::Create, world.now).unwrap());
    world.collect_garbage();
    assert_eq!(gantry_planner::silence::next_expiry(&world.state), Some(end));
    world.now = end;
    world.collect_garbage();
    assert_eq!(world.resource("silence", "s1"), None);
}

#[test]
fn a_resource_goes_with_its_owner_once_its_finalizers_are_done() {
    let mut world = World::new(1);
    world.put("quota", "a", "cpu=1").unwrap();
    let owner = Some(ResourceKey::new("quota", "a"));
    world.certificate("plain", |it| it.metadata.owner.clone_from(&owner));
    world
        .certificate("held", |it| (it.metadata.owner, it.metadata.finalizers) = (owner, vec!["test".into()]));
    world.collect_garbage();
    assert!(world.resource("certificate", "plain").is_some());
    world.remove_resource("quota", "a").unwrap();
    world.collect_garbage();
    assert_eq!(world.resource("certificate", "plain"), None);
    let mut held = world.resource("certificate", "held").unwrap().clone();
    assert!(held.metadata.deleted_at.is_some());
    held.metadata.finalizers.clear();
    world.write(vec![Change::replace(held.into())]);
    world.collect_garbage();
    assert_eq!(world.resource("certificate", "held"), None);
}

#[test]
fn resources_are_stored_in_the_old_format_until_the_feature_version_is_raised() {
    let mut world = World::new(2);
    world.lower_feature_version();
    world.put("quota", "a", "cpu=2").unwrap();
    world.certificate("a.test", |_| {});
    // The previous release finds its config, and clients of this one see neither carrier.
    let snapshot = serde_json::to_value(&world.state).unwrap();
    let labels = json!({"gantry.quota": "a", "gantry.quota.cpu": "2"});
    assert_eq!((&snapshot["configs"][0]["Spec"]["Labels"], snapshot.get("resources")), (&labels, None));
    assert!(world.state.configs().is_empty() && world.state.secrets().is_empty());
    assert_eq!(serde_json::from_value::<State>(snapshot).unwrap().resources(), world.state.resources());

    world.change_node(2, |node| node.description.engine.engine_version = "0.1.0".into());
    let refusal = upgrade::raise(&world.state).unwrap_err().to_string();
    assert!(refusal.contains("run an older release: host2"), "{refusal}");
    world.change_node(2, |node| upgrade::advertise(&mut node.description.engine));
    world.write(upgrade::raise(&world.state).unwrap());
    world.collect_garbage();

    let snapshot = serde_json::to_value(&world.state).unwrap();
    let count = |key: &str| snapshot[key].as_array().map_or(0, Vec::len);
    assert_eq!((count("configs"), count("secrets"), count("resources")), (0, 0, 2));
    assert_eq!(world.resource("quota", "a").unwrap().spec, json!({"cpu": "2"}));
    assert_eq!(serde_json::from_value::<State>(snapshot).unwrap().resources(), world.state.resources());
}
