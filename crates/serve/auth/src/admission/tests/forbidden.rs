//! One table of settings, each written as a Compose file and as a raw spec, at each level of confinement.

use super::Cluster;
use gantry_compose::application::{Facts, Image, application};
use gantry_compose::{Host, ReadError, Request, Variables};
use gantry_model::service::{LABEL_STACK, ServiceSpec};
use gantry_rbac::confinement::{Confinement, Level};
use gantry_rbac::{Kind, Labels};
use http::StatusCode;
use serde_json::{Value, json};
use std::sync::Arc;

/// Who is refused: `m` a member of a new team, and an administrator who deploys `b` a branch, `f` a fork or
/// `t` a template. Then the Compose keys, and the same setting as a path in the spec and a value.
const SETTINGS: &str = r#"
     | environment: [A=1]                     | C/Env                      ["A=1"]
mbft | privileged: true                       | H/Privileged               true
mbft | pid: host                              | H/PidMode                  "host"
mbft | ipc: host                              | H/IpcMode                  "host"
mbft | uts: host                              | H/UTSMode                  "host"
mbft | userns_mode: host                      | H/UsernsMode               "host"
mbft | cgroup: host                           | H/CgroupnsMode             "host"
mbft | cgroup_parent: marker                  | H/CgroupParent             "marker"
mbft | runtime: marker                        | H/Runtime                  "marker"
mbft | annotations: {a: marker}               | H/Annotations              {"a": "marker"}
mbft | security_opt: [seccomp=unconfined]     | C/Privileges               {"Seccomp": {"Mode": "unconfined"}}
mbft | security_opt: [apparmor=unconfined]    | H/SecurityOpt              ["apparmor=unconfined"]
mbft | devices: [/dev/zero]                   | H/Devices                  [{"PathOnHost": "/dev/zero", "PathInContainer": "/z", "CgroupPermissions": "r"}]
mbft | device_cgroup_rules: ['c 1:5 r']       | H/DeviceCgroupRules        ["c 1:5 r"]
mbft | gpus: all                              | H/DeviceRequests           [{"Count": -1, "Capabilities": [["gpu"]]}]
mbft | oom_score_adj: -1                      | C/OomScoreAdj              -1
mbft | ulimits: {rtprio: 1}                   | C/Ulimits                  [{"Name": "rtprio", "Soft": 1, "Hard": 1}]
mbft | cap_add: [NET_ADMIN]                   | C/CapabilityAdd            ["CAP_NET_ADMIN"]
m ft | cap_add: [IPC_LOCK]                    | C/CapabilityAdd            ["CAP_IPC_LOCK"]
mbft | post_start: [{command: a, privileged: true}] | C/GantryHooks        {"PostStart": [{"Command": ["a"], "Privileged": true}]}
mbft | network_mode: host                     | T/Networks                 [{"Target": "host"}]
 bft | network_mode: bridge                   | T/Networks                 [{"Target": "bridge"}]
mbft | volumes: ['/marker:/m']                | C/Mounts                   [{"Type": "bind", "Source": "/marker", "Target": "/m"}]
m ft | volumes: ['/etc/localtime:/m:ro']      | C/Mounts                   [{"Type": "bind", "Source": "/etc/localtime", "Target": "/m", "ReadOnly": true}]
mbft | volumes: ['bound:/m']                  | C/Mounts                   [{"Type": "volume", "Source": "app_bound", "Target": "/m", "VolumeOptions": {"DriverConfig": {"Options": {"type": "none", "o": "bind", "device": "/marker"}}}}]
 bft | volumes: ['other:/m']                  | C/Mounts                   [{"Type": "volume", "Source": "other", "Target": "/m"}]
mbft | networks: [other]                      | T/Networks                 [{"Target": "other"}]
mbft | secrets: [other]                       | C/Secrets                  [{"SecretName": "other", "File": {"Name": "a"}}]
mbft | configs: [other]                       | C/Configs                  [{"ConfigName": "other", "File": {"Name": "a"}}]
mbft | logging: {driver: syslog, options: {syslog-address: 'udp://192.0.2.1:1'}} | T/LogDriver {"Name": "syslog", "Options": {"syslog-address": "udp://192.0.2.1:1"}}
 bft | container_name: other                  | C/GantryContainerName      "other"
 bf  | ports: ['8080:80']                     | /EndpointSpec              {"Ports": [{"TargetPort": 80, "PublishedPort": 8080}]}
  ft | deploy: {mode: global}                 | /Mode                      {"Global": {}}
  ft | deploy: {placement: {constraints: [node.role==manager]}} | T/Placement {"Constraints": ["node.role==manager"]}
"#;

/// Settings that are labels: who is refused, the `x-gantry` keys, and the same as labels.
const LABELS: &str = "
     | host: app.pr.test                               | gantry.http.host=app.pr.test
 bf  | host: shop.test                                 | gantry.http.host=shop.test
mbf  | host: '*.test'                                  | gantry.http.host=*.test
 bft | stateful: {seeds: [192.0.2.1]}                  | gantry.stateful=true gantry.stateful.seeds=192.0.2.1
mbft | job: {webhook: 'http://192.0.2.1/'}             | gantry.job.webhook=http://192.0.2.1/
mbft | autoscale: {max: 2, metric: 'http://192.0.2.1/', metric-each: 1} | gantry.scale.max=2 gantry.scale.metric=http://192.0.2.1/ gantry.scale.metric-each=1
";

struct File(String);

impl Host for File {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        if path == "/app/compose.yaml" { Ok(self.0.clone().into()) } else { Err(ReadError::Missing) }
    }

    fn variables(&self) -> Variables {
        Variables::default()
    }
}

fn from_compose(keys: &str) -> ServiceSpec {
    let other = "other: {external: true}";
    let file = File(format!(
        "{{name: app, services: {{web: {{image: web, {keys}}}}}, networks: {{{other}}}, secrets: {{{other}}}, configs: {{{other}}},
          volumes: {{{other}, bound: {{driver_opts: {{type: none, o: bind, device: /marker}}}}}}}}"
    ));
    let request =
        Request { dir: "/app".into(), files: vec!["/app/compose.yaml".into()], ..Request::default() };
    let project = gantry_compose::load(&request, &file).expect(keys).project;
    let image = Image { reference: "web".into(), ..Image::default() };
    let facts = Facts { images: [("web".into(), image)].into(), ..Facts::default() };
    application(&project, &facts).expect(keys).services.remove("web").unwrap()
}

fn raw(path: &str, value: Value) -> ServiceSpec {
    let mut spec = json!({"Name": "app_web", "Labels": {LABEL_STACK: "app"}, "TaskTemplate": {"ContainerSpec": {"Image": "web"}}});
    let (parent, key) = path.split_once('/').unwrap();
    let parent = match parent {
        "" => &mut spec,
        "T" => &mut spec["TaskTemplate"],
        "C" => &mut spec["TaskTemplate"]["ContainerSpec"],
        _ => &mut spec["TaskTemplate"]["ContainerSpec"]["GantryHostConfig"],
    };
    parent[key] = value;
    serde_json::from_value(spec).expect(path)
}

/// Returns who is refused a spec, in the form of the tables.
fn refused(spec: &ServiceSpec) -> String {
    let levels = [
        ('m', None),
        ('b', Some(Level::Branch)),
        ('f', Some(Level::Fork)),
        ('t', Some(Level::Template)),
        ('a', None),
    ];
    let is_refused = |(letter, level): &(char, Option<Level>)| {
        let mut cluster = Cluster::new();
        let (admin, principal) =
            (cluster.user("admin"), cluster.user(if *letter == 'm' { "shop" } else { "admin" }));
        for kind in [Kind::Network, Kind::Secret, Kind::Config] {
            cluster.create(&admin, kind, "other", Labels::new()).unwrap();
        }
        cluster
            .create(&principal, Kind::Network, "app_default", [(LABEL_STACK.into(), "app".into())].into())
            .unwrap();
        let confinement = level.map(|level| Confinement {
            addons: Vec::new(),
            level,
            application: "app".into(),
            domain: "pr.test".into(),
            allowed: Vec::new(),
        });
        let result = cluster.admit(&principal.confined(confinement.map(Arc::new)), &mut spec.clone());
        result
            .inspect_err(|error| assert_eq!(error.status, StatusCode::FORBIDDEN, "{}", error.message))
            .is_err()
    };
    levels.iter().filter(|it| is_refused(it)).map(|(letter, _)| letter).collect()
}

fn rows(table: &str) -> impl Iterator<Item = (String, &str, &str)> {
    table.lines().filter(|line| !line.is_empty()).map(|line| {
        let [who, compose, other] = Vec::from_iter(line.split('|').map(str::trim))[..] else {
            panic!("{line}")
        };
        (who.replace(' ', ""), compose, other)
    })
}

#[test]
fn a_setting_is_refused_alike_in_compose_and_in_a_raw_spec() {
    for (who, keys, spec) in rows(SETTINGS) {
        let (path, value) = spec.split_once(' ').unwrap();
        assert_eq!(refused(&from_compose(keys)), who, "{keys}");
        assert_eq!(refused(&raw(path, serde_json::from_str(value).expect(value))), who, "{spec}");
    }
}

#[test]
fn a_label_is_refused_alike_wherever_it_is_written() {
    for (who, keys, labels) in rows(LABELS) {
        let list = json!(Vec::from_iter(labels.split(' ')));
        for keys in [
            format!("x-gantry: {{{keys}}}"),
            format!("labels: {list}"),
            format!("deploy: {{labels: {list}}}"),
        ] {
            assert_eq!(refused(&from_compose(&keys)), who, "{keys}");
        }
        let pairs = labels.split(' ').filter_map(|label| label.split_once('=')).chain([(LABEL_STACK, "app")]);
        let pairs = Value::from_iter(pairs);
        for path in ["/Labels", "C/Labels"] {
            assert_eq!(refused(&raw(path, pairs.clone())), who, "{path} {labels}");
        }
    }
}
