//! The benchmark's workload: applications as `gantry up` submits them, and users who log in.

use crate::{Outcome, lab};
use gantry_cluster::Cluster;
use gantry_model::container::Mount;
use gantry_model::id::{NetworkId, SecretId};
use gantry_model::network::{Network, NetworkSpec};
use gantry_model::secret::{DataSpec, Secret};
use gantry_model::service::{
    FileTarget, NetworkAttachmentConfig, SecretReference, ServiceSpec, UpdateConfig,
};
use gantry_planner::application::Submission;
use gantry_planner::application::objects::Claim;
use gantry_planner::{ClusterNetwork, Object};
use gantry_rbac::edit;
use gantry_rbac::record::{Token, User};
use gantry_resources::application::{Application, Component, LABEL_STACK};
use gantry_resources::release::Release;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// The engine label of the agents that the benchmark kills. They get no volumes.
pub const DOOMED_LABEL: &str = "doomed";
const LOGIN_INTERVAL: Duration = Duration::from_secs(1);

/// Deploys an application with a network and two secrets. One of its tasks has a volume, and the others are
/// behind a route.
pub async fn deploy(cluster: &Cluster, name: &str, tasks: u32) -> Outcome {
    let labels = BTreeMap::from([(LABEL_STACK.to_owned(), name.to_owned())]);
    let spec =
        NetworkSpec { name: format!("{name}_default"), labels: labels.clone(), ..NetworkSpec::default() };
    let network = Network { id: NetworkId::from_random(random()?), created: String::new(), spec };
    let secret = |key| -> Outcome<Secret> {
        let (name, data) = (format!("{name}_{key}"), DataSpec::encoded(&random()?));
        let spec = DataSpec { name, labels: labels.clone(), data, ..DataSpec::default() };
        Ok(Secret { id: SecretId::from_random(random()?), spec, ..Secret::default() })
    };
    let secrets = [secret("password")?, secret("key")?];
    let service = |key: &str, replicas: u32| {
        let mut spec = lab::service(&format!("{name}_{key}"), "first", replicas.into());
        spec.labels.clone_from(&labels);
        let parallelism = u64::from(replicas.div_ceil(10));
        spec.update_config = Some(UpdateConfig { parallelism, monitor: 1, ..UpdateConfig::default() });
        let (target, aliases) = (network.id.to_string(), vec![key.to_owned()]);
        spec.task_template.networks = vec![NetworkAttachmentConfig { target, aliases, ..Default::default() }];
        spec.task_template.container_spec.get_or_insert_default().secrets =
            secrets.iter().map(reference).collect();
        spec
    };
    let (mut web, mut db) = (service("web", tasks - 1), service("db", 1));
    web.labels.insert("gantry.http.host".into(), format!("{name}.example.com"));
    let (source, target) = (format!("{name}_data"), "/data".into());
    db.task_template.container_spec.get_or_insert_default().mounts =
        vec![Mount { r#type: "volume".into(), source, target, ..Mount::default() }];
    db.task_template.placement.constraints = vec![format!("engine.labels.{DOOMED_LABEL}!=true")];

    let specs: BTreeMap<String, ServiceSpec> = [("web".into(), web), ("db".into(), db)].into();
    let services = specs.iter().map(|(key, spec)| (key.clone(), Component::from(spec.clone()))).collect();
    let network = Object::Network(Box::new(ClusterNetwork { network, ..ClusterNetwork::default() }));
    let objects = secrets.map(Box::new).map(Object::Secret).into_iter().chain([network]);
    let submission = Submission {
        name: name.into(),
        labels,
        objects: objects.map(Claim::Create).collect(),
        spec: Application { services, prune: true, ..Application::default() },
        release: Some(Release { services: specs, ..Release::default() }),
        ..Submission::default()
    };
    Ok(cluster.deploy(submission).await?)
}

fn reference(secret: &Secret) -> SecretReference {
    let file = FileTarget { name: secret.spec.name.clone(), uid: "0".into(), gid: "0".into(), mode: 0o444 };
    SecretReference { secret_id: secret.id.clone(), secret_name: secret.spec.name.clone(), file: Some(file) }
}

fn random() -> Outcome<[u8; 17]> {
    let mut bytes = [0; 17];
    getrandom::fill(&mut bytes).map_err(|error| error.to_string())?;
    Ok(bytes)
}

/// Logs a new user in each second. Returns only with an error.
pub async fn log_in(cluster: &Cluster) -> Outcome {
    for number in 0.. {
        let grant = if number == 0 { "administrator" } else { "viewer" };
        let user = User { name: format!("user{number}"), grants: vec![grant.parse()?], ..User::default() };
        let token = Token {
            name: format!("session{number}"),
            user: user.name.clone(),
            hash: gantry_model::digest::Digest::from_content(&random()?).hex(),
            expires_at: Timestamp::now() + SignedDuration::from_hours(12),
            session: true,
            ..Token::default()
        };
        cluster.edit_rbac(vec![edit::Step::Create(user.into()), edit::Step::Create(token.into())]).await?;
        tokio::time::sleep(LOGIN_INTERVAL).await;
    }
    Ok(())
}
