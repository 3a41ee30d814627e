//! Tests for behavior common to all resource kinds.

use crate::world::{World, replicated};
use gantry_model::qos_class;
use gantry_planner::Change;
use gantry_planner::kinds::{self, PutMode};
use gantry_planner::validate::ValidationError;
use gantry_resources::certificate::Certificate;
use gantry_resources::{RawResource, ResourceKey};
use serde_json::json;

impl World {
    pub fn collect_garbage(&mut self) {
        loop {
            let changes = self.collector.plan(&self.state, self.now);
            if changes.is_empty() {
                return;
            }
            self.write(changes);
        }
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

#[test]
fn an_unreadable_ingress_configuration_is_not_ignored() {
    let mut world = World::new(1);
    let mut resource = RawResource::new("ingress-config", "default", &json!({"Unknown": 1}));
    resource.metadata.id = world.ids.resource();
    world.write(vec![Change::create(resource.into())]);
    let config = world.state.ingress_config().unwrap();
    for entry_point in [&config.http, &config.https] {
        assert!(!config.middlewares.contains_key(&entry_point.middlewares[0]));
    }
}

#[test]
fn only_ingress_nodes_get_private_keys_and_routing_labels() {
    let mut world = World::new(2);
    let mut secret = gantry_model::secret::Secret {
        id: gantry_model::id::SecretId::parse("key").unwrap(),
        ..Default::default()
    };
    secret.spec.labels.insert("gantry.http.certificate".into(), "marker".into());
    world.apply(&[Change::create(gantry_planner::Object::Secret(Box::new(secret)))]);
    let mut spec = replicated("web", 0);
    spec.labels.extend(
        [("host", "a.test"), ("users", "marker"), ("port", "81")]
            .map(|(key, value)| (format!("gantry.http.{key}"), value.into())),
    );
    world.create(spec);
    let put = |world: &mut World, constraint: &str| {
        let spec =
            json!({"Constraints": [constraint], "Middlewares": {"login": {"basicauth.users": "marker"}}});
        let mut resource = RawResource::new("ingress-config", "default", &spec);
        resource.metadata.id = world.ids.resource();
        kinds::put(&world.state, &resource, PutMode::Apply, world.now).map(|changes| world.write(changes))
    };
    let markers = |world: &mut World| {
        world.step();
        [1, 2].map(|number| {
            let assignment =
                gantry_planner::assignment::assignment(&world.state, &crate::world::node(number));
            let routed = &assignment.shared.http_ingress[0];
            assert!(routed.has_routes() || routed.relayed_ports == [81]);
            json!(assignment).to_string().matches("marker").count()
        })
    };
    assert_eq!(markers(&mut world), [2, 2]);
    assert!(put(&mut world, "engine.labels.ingress==true").unwrap_err().to_string().contains("cannot forge"));
    put(&mut world, "node.labels.ingress==true").unwrap();
    assert_eq!(markers(&mut world), [0, 0]);
    world.change_node(2, |node| drop(node.spec.labels.insert("ingress".into(), "true".into())));
    assert_eq!(markers(&mut world), [0, 3]);
}

#[test]
fn no_node_is_assigned_the_private_key_of_the_dashboard() {
    let mut world = World::new(1);
    for name in ["dashboard", "web"] {
        let id = gantry_model::id::SecretId::parse(name).unwrap();
        let mut secret = gantry_model::secret::Secret { id, ..Default::default() };
        secret.spec.name = name.into();
        secret.spec.labels.insert("gantry.http.certificate".into(), format!("{name}.test"));
        world.apply(&[Change::create(gantry_planner::Object::Secret(Box::new(secret)))]);
    }
    let mut spec = replicated("web", 0);
    spec.labels.insert("gantry.http.host".into(), "web.test".into());
    world.create(spec);
    let spec = json!({"Dashboard": {"Hostnames": ["dashboard.test"]}});
    let mut resource = RawResource::new("ingress-config", "default", &spec);
    resource.metadata.id = world.ids.resource();
    let changes = kinds::put(&world.state, &resource, PutMode::Apply, world.now).unwrap();
    world.write(changes);
    world.step();
    let assignment = gantry_planner::assignment::assignment(&world.state, &crate::world::node(1));
    assert_eq!(Vec::from_iter(assignment.shared.certificates.iter().map(|it| &it.spec.name)), ["web"]);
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
    let mut quota = RawResource::new("quota", "a", &json!({"cpu": "many"}));
    quota.metadata.id = world.ids.resource();
    world.write(vec![Change::create(quota.into())]);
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
    world.certificate("held", |it| {
        it.metadata.owner = owner;
        it.metadata.set_finalizer("test", true);
    });
    world.collect_garbage();
    assert!(world.resource("certificate", "plain").is_some());
    world.remove_resource("quota", "a").unwrap();
    world.collect_garbage();
    assert_eq!(world.resource("certificate", "plain"), None);
    let mut held = world.resource("certificate", "held").unwrap().clone();
    assert!(held.metadata.deleted_at.is_some());
    held.metadata.set_finalizer("test", false);
    world.write(vec![Change::replace(held.into())]);
    world.collect_garbage();
    assert_eq!(world.resource("certificate", "held"), None);
}
