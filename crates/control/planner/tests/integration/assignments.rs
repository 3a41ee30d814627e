//! Random changes to everything that assignments depend on. After each step, the world compares the
//! incremental assignments with ones built from scratch, and checks that every affected node is woken.

use crate::simulation::{Rng, seeds};
use crate::world::{World, node, replicated, set_image};
use gantry_model::http_ingress::CERTIFICATE_LABEL;
use gantry_model::id::{NetworkId, SecretId, ServiceId};
use gantry_model::network::NetworkSpec;
use gantry_model::secret::Secret;
use gantry_model::service::{NetworkAttachmentConfig, PortConfig, SecretReference};
use gantry_planner::{Change, Object, ObjectRef, validate};
use gantry_rbac::record::{Entry, RecordType, Token};
use gantry_resources::{RawResource, ResourceKey};
use serde_json::json;

const NODES: u64 = 4;

fn network_id(number: u64) -> NetworkId {
    NetworkId::parse(&format!("net-{number}")).unwrap()
}

fn secret_id(number: u64) -> SecretId {
    SecretId::parse(&format!("secret{number}")).unwrap()
}

fn change_service(world: &mut World, rng: &mut Rng) {
    let number = rng.roll(5);
    let id = ServiceId::parse(&format!("s-web{number}")).unwrap();
    let mut spec = replicated(&format!("web{number}"), rng.roll(4));
    set_image(&mut spec, &format!("image{}", rng.roll(2)));
    let networks = (0..3).map(network_id).filter(|id| world.state.network(id).is_some() && rng.roll(2) == 0);
    spec.task_template.networks =
        networks.map(|id| NetworkAttachmentConfig { target: id.to_string(), ..Default::default() }).collect();
    if let Some(secret) = world.state.secret(&secret_id(rng.roll(3))) {
        spec.task_template.container_spec.as_mut().unwrap().secrets =
            vec![SecretReference { secret_name: secret.spec.name.clone(), ..Default::default() }];
    }
    if rng.roll(2) == 0 {
        spec.labels.insert("gantry.http.host".into(), format!("web{number}.test"));
    }
    if rng.roll(2) == 0 {
        let port = PortConfig { published_port: 8000 + number as u16, target_port: 80, ..Default::default() };
        spec.endpoint_spec.get_or_insert_default().ports = vec![port];
    }
    match world.state.service(&id) {
        None => drop(world.create(spec)),
        Some(_) if rng.roll(4) == 0 => world.remove(&id),
        Some(_) => world.update(&id, |old| *old = spec),
    }
}

fn change_node(world: &mut World, rng: &mut Rng) {
    let number = 2 + rng.roll(NODES - 1) as usize;
    match rng.roll(6) {
        _ if world.state.node(&node(number)).is_none() => world.add_node(number),
        0 => world.lose(number),
        1 | 2 => world.regain(number),
        3 => world.change_node(number, |it| it.data_path_addr = format!("192.0.2.{}", 1 + rng.roll(200))),
        4 => world.change_node(number, |it| {
            it.description.engine.wireguard_key = format!("key{}", rng.roll(100));
            it.spec.labels.insert("ingress".into(), rng.roll(2).to_string());
        }),
        _ => {
            world.agents.remove(&node(number));
            world.apply(&[Change::delete(ObjectRef::Node(node(number)))]);
        }
    }
}

fn change_network(world: &mut World, rng: &mut Rng) {
    let number = rng.roll(3);
    match world.state.network(&network_id(number)) {
        Some(network) if validate::network_remove(&world.state, network).is_ok() => {
            world.apply(&[Change::delete(ObjectRef::Network(network_id(number)))]);
        }
        Some(_) => {}
        None => {
            let options = [("encrypted".into(), (rng.roll(3) == 0).to_string())].into();
            let spec = NetworkSpec { internal: rng.roll(3) == 0, options, ..NetworkSpec::default() };
            world.create_network(&number.to_string(), spec);
        }
    }
}

/// Writes or removes a secret, a token or the ingress configuration.
fn change_other(world: &mut World, rng: &mut Rng) {
    let (number, is_removal) = (rng.roll(3), rng.roll(3) == 0);
    let (object, reference) = match rng.roll(3) {
        0 => {
            let mut secret = Secret { id: secret_id(number), ..Secret::default() };
            secret.spec.name = format!("secret{number}");
            secret
                .spec
                .labels
                .extend((rng.roll(2) == 0).then(|| (CERTIFICATE_LABEL.into(), "a.test".into())));
            return world.apply(&[Change::force(Object::Secret(Box::new(secret)))]);
        }
        1 => {
            let token = Token { name: format!("token{number}"), ..Token::default() };
            let entry = Entry {
                key: Token::key(&token.name),
                version: 0,
                created_at: world.now,
                record: token.into(),
            };
            (Object::Rbac(Box::new(entry.clone())), ObjectRef::Rbac(entry.key))
        }
        _ => {
            let spec = json!({"Constraints": [format!("node.labels.ingress=={}", number % 2)]});
            let key = ResourceKey::new("ingress-config", "default");
            (RawResource::new(&key.kind, &key.name, &spec).into(), ObjectRef::Resource(key))
        }
    };
    world.apply(&[if is_removal { Change::delete(reference) } else { Change::force(object) }]);
}

#[test]
fn incremental_assignments_equal_those_built_from_scratch() {
    for seed in 0..seeds().div_ceil(3) {
        println!("seed {seed}");
        let (mut world, mut rng) = (World::new(NODES as usize), Rng(seed));
        for _ in 0..100 {
            let change = [change_service, change_node, change_network, change_other][rng.roll(4) as usize];
            change(&mut world, &mut rng);
            world.check_assignments();
            world.step();
        }
    }
}
