//! Checks that every service key takes effect, is rejected or produces a warning.

use super::{Application, Facts, HostFile, Image, application, service_name};
use crate::schema::SERVICE_KEYS;
use crate::{Host, ReadError, Request, Variables, load};
use gantry_model::node::{Node, NodeRole};
use gantry_model::service::{LIFECYCLE_LABEL, PublishMode, RestartCondition, UpdateOrder};
use std::collections::BTreeSet;

/// Expected handling of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// The key changes the generated specs.
    Acts,
    /// The key is ignored with a warning.
    Told,
    /// The key only affects loading or client behavior.
    Client,
}
use Verdict::{Acts, Client, Told};

const KEYS: &[(&str, &str, Verdict)] = &[
    ("annotations", "{a: b}", Acts),
    ("attach", "false", Client),
    ("blkio_config", "{weight: 300}", Acts),
    ("build", ".", Client),
    ("cap_add", "[NET_ADMIN]", Acts),
    ("cap_drop", "[CHOWN]", Acts),
    ("cgroup", "host", Acts),
    ("cgroup_parent", "/x", Acts),
    ("command", "[a]", Acts),
    ("configs", "[c]", Acts),
    ("container_name", "mine", Acts),
    ("cpu_count", "2", Told),
    ("cpu_percent", "50", Told),
    ("cpu_period", "1000", Acts),
    ("cpu_quota", "1000", Acts),
    ("cpu_rt_period", "1000", Acts),
    ("cpu_rt_runtime", "1000", Acts),
    ("cpu_shares", "512", Acts),
    ("cpus", "0.5", Acts),
    ("cpuset", "0-1", Acts),
    ("credential_spec", "{file: x}", Told),
    ("depends_on", "[other]", Client),
    ("deploy", "{replicas: 3}", Acts),
    ("develop", "{watch: [{path: ., action: rebuild}]}", Client),
    ("device_cgroup_rules", "['c 1:3 mr']", Acts),
    ("devices", "[/dev/fuse]", Acts),
    ("dns", "1.1.1.1", Acts),
    ("dns_opt", "[ndots:1]", Acts),
    ("dns_search", "x.test", Acts),
    ("domainname", "x.test", Acts),
    ("entrypoint", "[/bin/sh]", Acts),
    ("env_file", "vars.env", Acts),
    ("environment", "{A: b}", Acts),
    ("expose", "[80]", Client),
    ("extends", "{service: other}", Client),
    ("external_links", "[x]", Acts),
    ("extra_hosts", "['db:10.0.0.9']", Acts),
    ("gpus", "all", Acts),
    ("group_add", "[audio]", Acts),
    ("healthcheck", "{test: 'true'}", Acts),
    ("hostname", "h", Acts),
    ("image", "another", Acts),
    ("init", "true", Acts),
    ("ipc", "host", Acts),
    ("isolation", "hyperv", Told),
    ("label_file", "labels", Acts),
    ("labels", "{a: b}", Acts),
    ("links", "['other:another']", Acts),
    ("logging", "{options: {max-size: 1m}}", Acts),
    ("mac_address", "'02:42:ac:11:00:99'", Told),
    ("mem_limit", "64m", Acts),
    ("mem_reservation", "64m", Acts),
    ("mem_swappiness", "5", Acts),
    ("memswap_limit", "128m", Acts),
    ("models", "[m]", Client),
    ("network_mode", "host", Acts),
    ("networks", "{default: {aliases: [a]}}", Acts),
    ("oom_kill_disable", "true", Acts),
    ("oom_score_adj", "5", Acts),
    ("pid", "host", Acts),
    ("pids_limit", "50", Acts),
    ("platform", "linux/amd64", Acts),
    ("ports", "['8080:80']", Acts),
    ("pre_start", "[{command: 'true'}]", Acts),
    ("post_start", "[{command: 'true'}]", Acts),
    ("pre_stop", "[{command: 'true'}]", Acts),
    ("privileged", "true", Acts),
    ("profiles", "[x]", Client),
    ("provider", "{type: x}", Client),
    ("pull_policy", "never", Acts),
    ("pull_refresh_after", "1h", Client),
    ("read_only", "true", Acts),
    ("restart", "always", Acts),
    ("runtime", "runc", Acts),
    ("scale", "2", Acts),
    ("secrets", "[s]", Acts),
    ("security_opt", "['no-new-privileges:true']", Acts),
    ("shm_size", "64m", Acts),
    ("stdin_open", "true", Acts),
    ("stop_grace_period", "5s", Acts),
    ("stop_signal", "SIGINT", Acts),
    ("storage_opt", "{size: 1g}", Acts),
    ("sysctls", "{net.ipv4.ip_forward: 1}", Acts),
    ("tmpfs", "/t", Acts),
    ("tty", "true", Acts),
    ("ulimits", "{nofile: 10}", Acts),
    ("use_api_socket", "true", Acts),
    ("user", "'5'", Acts),
    ("userns_mode", "host", Acts),
    ("uts", "host", Acts),
    ("volumes", "['vol:/v']", Acts),
    ("volumes_from", "[other]", Acts),
    ("working_dir", "/w", Acts),
];

struct Memory(String);

impl Host for Memory {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        match path {
            "/shop/compose.yaml" => Ok(self.0.clone().into_bytes()),
            "/shop/vars.env" | "/shop/labels" => Ok(b"FROM=file\n".to_vec()),
            _ => Err(ReadError::Missing),
        }
    }

    fn variables(&self) -> Variables {
        Variables::new()
    }
}

/// Converts a project whose `web` service has the given settings.
fn made(web: &str, facts: &Facts) -> Result<Application, String> {
    let image = if web.contains("image:") || web.contains("provider:") { "" } else { "image: web, " };
    let text = format!(
        "services:\n  web: {{{image}{web}}}\n  other: {{image: other}}\n\
         volumes: {{vol: {{}}}}\nconfigs: {{c: {{content: x}}}}\nsecrets: {{s: {{file: /secret}}}}\nmodels: {{m: {{model: x}}}}\n"
    );
    let request = Request { dir: "/shop".to_owned(), ..Request::default() };
    let project = load(&request, &Memory(text)).map_err(|error| error.to_string())?.project;
    application(&project, facts).map_err(|error| error.to_string())
}

fn file(content: &[u8]) -> HostFile {
    HostFile { content: content.to_vec(), uid: 7, gid: 8, mode: 0o400 }
}

fn facts() -> Facts {
    Facts { files: [("/secret".to_owned(), file(b"geheim"))].into(), ..Facts::default() }
}

#[test]
fn a_service_says_its_host_names_in_a_key_of_its_own() {
    let made = |text: &str| made(text, &facts());
    let web =
        made("x-gantry: {host: [a.example, b.example/shop], port: 8080, strip: true, autoscale: {max: 9}}")
            .expect("an application");
    let labels = &web.services["web"].labels;
    let label = |name: &str| labels.get(&format!("gantry.http.{name}")).map(String::as_str);
    assert_eq!(
        (label("host"), label("port"), label("strip")),
        (Some("a.example,b.example/shop"), Some("8080"), Some("true"))
    );
    assert_eq!(labels.get("gantry.scale.max").map(String::as_str), Some("9"));
    let web = made(
        "x-gantry: {function: {form: cgi, timeout: 5s}, autoscale: {max: 9, schedule: ['0 8 1,2 * * for 1h: 4', '0 9 * * * for 1h: 5']}}",
    );
    let labels = &web.expect("an application").services["web"].labels;
    assert_eq!(labels.get("gantry.function").map(String::as_str), Some("cgi"));
    assert_eq!(labels.get("gantry.function.timeout").map(String::as_str), Some("5s"));
    let schedule = "0 8 1,2 * * for 1h: 4;0 9 * * * for 1h: 5";
    assert_eq!(labels.get("gantry.scale.schedule").map(String::as_str), Some(schedule));
    assert!(made("x-gantry: a.example").unwrap_err().contains("expected a map"));
    assert!(made("x-gantry: {host: {a: b}}").unwrap_err().contains("x-gantry.host"));
    for (keys, expected) in [
        ("host: a.example, alow: 10.0.0.0/8", "unknown key (did you mean allow?)"),
        ("autoscal: {max: 3}", "unknown key (did you mean autoscale?)"),
        ("hostname: a.example", "unknown key (did you mean host?)"),
        ("retries: 3", "unknown key (did you mean job.retries?)"),
        ("autoscale.max: 3", "use a nested map"),
        ("port: 80", "requires x-gantry.host"),
    ] {
        let error = made(&format!("x-gantry: {{{keys}}}")).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    assert!(made("x-gantry: {shedule: daily}").unwrap_err().contains("x-gantry.shedule"));
    assert!(made("x-gantry: {job: {retries: many}}").unwrap_err().contains("gantry.job.retries"));
}

#[test]
fn every_key_of_a_service_has_a_meaning() {
    let plain = made("", &facts()).expect("an application");
    for (key, value, verdict) in KEYS {
        let made = made(&format!("{key}: {value}"), &facts());
        match (verdict, made) {
            (Acts, Ok(made)) => assert_ne!(made.services, plain.services, "{key} changes nothing"),
            (Told, Ok(made)) => {
                let is_told = made.ignored.iter().any(|remark| remark.key == format!("services.web.{key}"));
                assert!(is_told, "{key}: {:?}", made.ignored);
            }
            (Client, _) => {}
            (verdict, made) => panic!("{key} is {verdict:?}, but {made:?}"),
        }
    }
    let listed: BTreeSet<&str> = KEYS.iter().map(|(key, ..)| *key).collect();
    let known = SERVICE_KEYS.known.iter().map(|(key, _)| *key);
    let known: BTreeSet<&str> = known.filter(|key| *key != "triggers").collect();
    assert_eq!(listed, known, "each key of the schema has a line here");
}

#[test]
fn a_service_keeps_what_it_needs_when_it_is_replaced() {
    let of = |web: &str| made(web, &facts()).expect(web).services.remove("web").expect("web");
    let order = |web: &str| of(web).update_config.and_then(|update| update.order);
    assert_eq!(order(""), Some(UpdateOrder::StartFirst));
    assert_eq!(order("volumes: ['vol:/v:ro']"), Some(UpdateOrder::StartFirst));
    for alone in [
        "volumes: ['vol:/v']",
        "volumes: ['/var/run/docker.sock:/var/run/docker.sock']",
        "network_mode: host",
        "networks: {default: {ipv4_address: 10.0.0.9}}",
        "devices: [/dev/ttyUSB0]",
        "gpus: all",
    ] {
        assert_eq!(order(alone), Some(UpdateOrder::StopFirst), "{alone}");
    }
    let restart = |web: &str| of(web).task_template.restart_policy.and_then(|policy| policy.condition);
    assert_eq!(restart(""), Some(RestartCondition::Never));
    assert_eq!(restart("restart: 'no'"), Some(RestartCondition::Never));
    assert_eq!(restart("restart: unless-stopped"), Some(RestartCondition::Any));
    assert_eq!(restart("deploy: {restart_policy: {delay: 1s}}"), Some(RestartCondition::Any));
}

#[test]
fn a_service_has_the_lifecycle_of_compose_unless_it_asks_for_another() {
    use RestartCondition::{Any, Never, OnFailure};
    for (web, lifecycle, restart) in [
        ("", Some("compose"), Never),
        ("volumes: ['vol:/v']", Some("compose"), Never),
        ("restart: always, volumes: ['vol:/v']", Some("compose"), Any),
        ("restart: 'no'", Some("one-off"), Never),
        ("restart: 'no', volumes: ['vol:/v:ro']", Some("one-off"), Never),
        ("restart: 'no', volumes: ['vol:/v']", Some("once"), Never),
        ("x-gantry: {singleton: true}", Some("compose"), OnFailure),
        ("x-gantry: {host: a.example, autoscale: {max: 9}}", Some("compose"), OnFailure),
        ("x-gantry: {lifecycle: swarm}", Some("swarm"), OnFailure),
        ("x-gantry: {schedule: '@daily'}", None, OnFailure),
        ("deploy: {mode: replicated-job}", None, OnFailure),
    ] {
        let spec = made(web, &facts()).expect(web).services.remove("web").expect("web");
        assert_eq!(spec.labels.get(LIFECYCLE_LABEL).map(String::as_str), lifecycle, "{web}");
        let condition = spec.task_template.restart_policy.and_then(|policy| policy.condition);
        assert_eq!(condition, Some(restart), "{web}");
    }
    let refusal = made("x-gantry: {lifecycle: other}", &facts()).expect_err("a refusal");
    assert!(refusal.contains("services.web.x-gantry.lifecycle"), "{refusal}");
}

#[test]
fn asking_for_a_rollback_onto_written_data_gives_a_warning() {
    for (more, is_warned) in [
        ("volumes: ['vol:/v']", true),
        ("volumes: ['vol:/v:ro']", false),
        ("volumes: ['vol:/v'], x-gantry: {lifecycle: swarm}", false),
    ] {
        let web = format!("deploy: {{update_config: {{failure_action: rollback}}}}, {more}");
        let made = made(&web, &facts()).expect("an application");
        assert_eq!(warned_keys(&made).contains(&"deploy.update_config.failure_action"), is_warned, "{more}");
    }
}

#[test]
fn a_volume_without_a_name_stays_with_its_slot() {
    let volumes = vec!["/data".to_owned(), "/anon".to_owned()];
    let image = Image { reference: "web".to_owned(), volumes, ..Image::default() };
    let facts = Facts { images: [("web".to_owned(), image)].into(), ..facts() };
    let web = made("volumes: [/anon, 'vol:/data']", &facts).expect("an application").services.remove("web");
    let mounts = web.and_then(|web| web.task_template.container_spec).expect("a container").mounts;
    let sources: Vec<&str> = mounts.iter().map(|mount| mount.source.as_str()).collect();
    assert_eq!(sources.len(), 2, "{sources:?}");
    assert!(sources[0].starts_with("shop_web_") && sources[0].ends_with("{{.Task.Slot}}"), "{sources:?}");
    assert_eq!(sources[1], "shop_vol");
}

#[test]
fn tasks_go_only_to_nodes_that_can_run_their_images() {
    let linux = |architecture: &str| gantry_model::platform::Platform::new("linux", architecture, None);
    let image = |list: &str| Image { platforms: list.split(' ').map(linux).collect(), ..Image::default() };
    for (own, init, has_other_nodes, expected) in [
        ("amd64 arm64 s390x", "arm64 amd64", true, "amd64 arm64"),
        ("amd64 arm64", "arm", true, "arm64"),
        ("amd64", "amd64", false, "amd64"),
        ("arm64", "arm64", false, ""),
    ] {
        let (images, mounted) = ([("web".into(), image(own))].into(), [("init".into(), image(init))].into());
        let facts = Facts { images, mounted, has_other_nodes, platform: Some(linux("x86_64")), ..facts() };
        let made =
            made("image: web, pre_start: [{image: init, command: [a]}]", &facts).expect("an application");
        let platforms = made.services["web"].task_template.placement.platforms.iter();
        assert_eq!(platforms.map(|it| it.architecture.as_str()).collect::<Vec<_>>().join(" "), expected);
    }
}

#[test]
fn published_ports_keep_their_address() {
    let web = made("ports: ['127.0.0.1:8080-8085:80', {target: 81, mode: host}]", &facts());
    let web = web.expect("an application").services.remove("web").and_then(|web| web.endpoint_spec);
    let ports = web.expect("ports").ports;
    assert_eq!((ports[0].published_port, ports[0].last_port), (8080, Some(8085)));
    assert_eq!(ports[0].host_ip, Some([127, 0, 0, 1].into()));
    assert_eq!((ports[1].target_port, ports[1].publish_mode), (81, PublishMode::Host));
}

#[test]
fn what_other_nodes_lack_is_said_before() {
    let facts = Facts { has_other_nodes: true, ..facts() };
    let reason = made("volumes: ['./conf:/conf'], deploy: {mode: global}", &facts).expect_err("a refusal");
    assert!(
        reason.contains("compose.yaml:2:31: services.web.volumes[0]: /shop/conf is on this machine"),
        "{reason}"
    );
    let pinned = "deploy: {placement: {constraints: [node.hostname == one]}}, volumes: ['./conf:/conf']";
    assert!(made(pinned, &facts).is_ok());
    for source in ["./conf", "../shared", "/srv/data"] {
        let pinned = made(&format!("volumes: ['{source}:/d']"), &facts).expect("the managers pin it");
        assert!(pinned.ignored.is_empty(), "{:?}", pinned.ignored);
    }
    let everywhere =
        made("deploy: {mode: global}, volumes: ['/srv/data:/d']", &facts).expect("an application");
    assert!(
        everywhere.ignored.iter().any(|remark| remark.text.contains("/srv/data will be an empty directory"))
    );
    let told = |node: &str| {
        let facts = Facts { this_node: vec![node.to_owned()], ..facts.clone() };
        made(pinned, &facts)
            .expect("an application")
            .ignored
            .iter()
            .any(|remark| remark.text.contains("runs on one"))
    };
    assert!(told("other") && !told("one"));
    assert!(made("volumes: ['/etc/localtime:/etc/localtime:ro']", &facts).is_ok());
}

fn warned_keys(application: &Application) -> Vec<&str> {
    application.ignored.iter().map(|warning| warning.key.trim_start_matches("services.web.")).collect()
}

#[test]
fn a_single_machine_ignores_the_placement_rules_that_it_cannot_meet() {
    let mut node = Node::default();
    node.spec.role = NodeRole::Manager;
    node.description.hostname = "one".to_owned();
    let single = Facts { only_node: Some(node), ..facts() };
    let web = "deploy: {replicas: 2, placement: {max_replicas_per_node: 1, \
               constraints: [node.role == worker, node.hostname == one, malformed]}}";
    let relaxed = made(web, &single).expect("an application");
    let placement = &relaxed.services["web"].task_template.placement;
    assert_eq!(placement.constraints, ["node.hostname == one", "malformed"]);
    assert_eq!(placement.max_replicas, 0);
    assert_eq!(
        warned_keys(&relaxed),
        ["deploy.placement.constraints", "deploy.placement.max_replicas_per_node"]
    );
    let strict = made(web, &Facts { has_other_nodes: true, ..single }).expect("an application");
    let placement = &strict.services["web"].task_template.placement;
    assert_eq!((placement.constraints.len(), placement.max_replicas), (3, 1));
    assert!(strict.ignored.is_empty(), "{:?}", strict.ignored);
}

#[test]
fn a_memory_reservation_is_only_a_soft_limit_on_a_single_machine() {
    let amounts = |application: &Application| {
        let template = &application.services["web"].task_template;
        let host = template.container_spec.as_ref().and_then(|container| container.host.as_ref());
        let reserved = template.resources.reservations.as_ref().map(|reserved| reserved.memory_bytes);
        (reserved, host.map_or(0, |host| host.resources.memory_reservation))
    };
    for (web, key) in [
        ("mem_reservation: 16g", "mem_reservation"),
        ("deploy: {resources: {reservations: {memory: 16g}}}", "deploy.resources.reservations.memory"),
    ] {
        let single = made(web, &facts()).expect("an application");
        assert_eq!(amounts(&single), (None, 16 << 30));
        assert_eq!(warned_keys(&single), [key]);
        let cluster = made(web, &Facts { has_other_nodes: true, ..facts() }).expect("an application");
        assert_eq!(amounts(&cluster), (Some(16 << 30), 0));
    }
    for extension in ["job: {}", "host: a.example, port: 80, autoscale: {max: 9}"] {
        let web = made(&format!("mem_reservation: 16g, x-gantry: {{{extension}}}"), &facts());
        assert_eq!(amounts(&web.expect("an application")), (Some(16 << 30), 0), "{extension}");
    }
}

#[test]
fn a_new_content_is_a_new_secret() {
    let names = |content: &[u8]| {
        let facts = Facts { files: [("/secret".to_owned(), file(content))].into(), ..Facts::default() };
        let made = made("secrets: [s]", &facts).expect("an application");
        let container = made.services["web"].task_template.container_spec.clone().expect("a container");
        assert_eq!(made.secrets[0].name, container.secrets[0].secret_name);
        made.secrets[0].name.clone()
    };
    let first = names(b"one");
    assert!(first.starts_with("shop_s-") && first == names(b"one") && first != names(b"two"), "{first}");
    let missing = made("secrets: [s]", &Facts::default()).expect_err("a refusal");
    assert!(missing.ends_with(": secrets.s: /secret cannot be read"), "{missing}");
}

#[test]
fn a_secret_that_only_a_build_uses_is_neither_read_nor_stored() {
    let (build, facts) = ("build: {context: ., secrets: [s]}", Facts::default());
    assert!(made(build, &facts).expect("an application").secrets.is_empty());
    let facts = Facts { files: [("/secret".to_owned(), file(b"x"))].into(), ..facts };
    assert!(made(build, &facts).expect("an application").secrets.is_empty());
    assert_eq!(made(&format!("secrets: [s], {build}"), &facts).expect("an application").secrets.len(), 1);
}

#[test]
fn a_directory_is_a_secret_for_each_file_and_may_hold_empty_ones() {
    let files = [("/secret/b/c", "x"), ("/secret/a", ""), ("/secret.old", "no")];
    let files = files.map(|(path, content)| (path.to_owned(), file(content.as_bytes())));
    let made =
        made("secrets: [s]", &Facts { files: files.into(), ..Facts::default() }).expect("an application");
    assert_eq!(made.secrets.len(), 2);
    assert!(made.secrets.iter().all(|secret| !secret.data.is_empty()), "managers refuse what is empty");
    let container = made.services["web"].task_template.container_spec.clone().expect("a container");
    let targets: Vec<_> = container.secrets.iter().filter_map(|secret| secret.file.as_ref()).collect();
    let targets: Vec<(&str, u32)> = targets.iter().map(|file| (file.name.as_str(), file.mode)).collect();
    assert_eq!(targets, [("/run/secrets/s/a", 0o400), ("/run/secrets/s/b/c", 0o400)]);
}

#[test]
fn long_names_become_short_ones_that_differ() {
    let long = "a".repeat(60);
    let names = [service_name(&long, "web"), service_name(&long, "web2"), service_name("shop", "web")];
    assert!(names.iter().all(|name| name.len() <= 63) && names[0] != names[1], "{names:?}");
    assert_eq!(names[2], "shop_web");
}

#[test]
fn others_get_addresses_beside_the_fixed_ones() {
    let text = "networks: {default: {ipv4_address: 10.5.0.9}}";
    let facts = facts();
    let plain = made(text, &facts).expect("an application");
    assert!(plain.networks[0].ipam.config.is_empty());
    assert_eq!(plain.services["web"].task_template.networks[0].addresses, ["10.5.0.9"]);
}

#[test]
fn volumes_from_takes_precedence_over_the_volumes_of_the_image() {
    let image = |paths: &[&str]| Image {
        volumes: paths.iter().map(ToString::to_string).collect(),
        ..Image::default()
    };
    let images = [("web".to_owned(), image(&["/data", "/own"])), ("other".to_owned(), image(&["/data/"]))];
    let made = made("volumes_from: [other]", &Facts { images: images.into(), ..facts() }).unwrap();
    assert_eq!(
        Vec::from_iter(made.services["web"].task_template.mounts().iter().map(|it| &it.target)),
        ["/own"]
    );
}

#[test]
fn the_backup_setting_of_a_project_reaches_each_service_that_has_data_of_its_own() {
    let text = "
x-gantry: {backup: {keep-last: 2}}
services:
  assets: {image: x, volumes: ['./uploads:/uploads:ro']}
  cache: {image: x, volumes: [cache:/cache], x-gantry: {backup: false}}
  db: {image: x, volumes: [db:/db], x-gantry: {backup: {command: dump, restore-command: load, keep-last: 9}}}
  migrate: {image: x, volumes: [./uploads:/uploads]}
  monitor: {image: x, volumes: ['/proc:/host/proc', '/srv/other:/other']}
  proxy: {image: x, volumes: ['./proxy.conf:/conf:ro']}
  web: {image: x, volumes: [./uploads:/uploads], depends_on: {migrate: {condition: service_completed_successfully}}}
  worker: {image: x, volumes: [./uploads:/files]}
volumes: {cache: {}, db: {}}
";
    let request = Request { dir: "/shop".to_owned(), ..Request::default() };
    let convert =
        |text: &str| application(&load(&request, &Memory(text.to_owned())).unwrap().project, &facts());
    let services = convert(text).unwrap().services;
    let kept = services
        .iter()
        .filter_map(|(key, it)| Some(format!("{key}={}", it.labels.get("gantry.backup.keep-last")?)));
    assert_eq!(Vec::from_iter(kept), ["db=9", "proxy=2", "web=2"]);
    let refused = convert(&text.replace("{keep-last: 2}", "{command: dump}")).unwrap_err().to_string();
    assert!(refused.contains("x-gantry.backup.command: set this in a service"), "{refused}");
}

fn project(text: &str) -> Result<crate::Project, String> {
    let request = Request { dir: "/shop".to_owned(), ..Request::default() };
    load(&request, &Memory(text.to_owned())).map(|it| it.project).map_err(|error| error.to_string())
}

#[test]
fn a_forward_auth_server_needs_no_labels() {
    let text = "services:
  web: {image: x, labels: {traefik.http.middlewares.m.forwardAuth.address: 'http://sso:9091/verify'}}
  auth: {image: x, container_name: sso}
  db: {image: x}";
    let services = application(&project(text).unwrap(), &facts()).unwrap().services;
    assert_eq!(services["auth"].labels["traefik.http.services.shop_auth.loadbalancer.server.port"], "9091");
    assert!(!gantry_model::http_ingress::uses_http_ingress(&services["db"]));
}

#[test]
fn jobs_become_gantry_jobs_and_are_printed_as_jobs() {
    use gantry_model::job::{JobSpec, Missed, Overlap};
    let text = "services:
  web: {image: x, restart: always}
jobs:
  migrate: {extends: web, triggers: {manual: true}, depends_on: [web]}
  short: {image: x, triggers: {schedule: ['0 3 * * *']}, depends_on: [migrate]}
  long:
    image: x
    x-gantry: {job: {retries: 2}}
    triggers:
      manual: false
      schedule: [{cron: '*/5 * * * *', timezone: Europe/Paris, concurrency: queue, missed_fires: skip}]
---
jobs: {short: {command: [more], triggers: {schedule: !override ['0 4 * * *']}}}";
    let loaded = project(text).unwrap();
    let printed = loaded.to_yaml();
    assert!(
        printed.contains("\njobs:\n  long:") && printed.matches("restart: always").count() == 1,
        "{printed}"
    );
    assert_eq!(project(&printed).unwrap().to_yaml(), printed);
    let services = application(&loaded, &facts()).unwrap().services;
    let job = |key: &str| {
        let job = JobSpec::from_service(&services[key]).unwrap()?;
        Some((job.schedule, job.zone, job.overlap, job.missed, job.manual, job.retries))
    };
    assert_eq!(job("web"), None);
    assert_eq!(job("migrate"), Some(("".into(), "UTC".into(), Overlap::Skip, Missed::Once, true, 0)));
    assert_eq!(job("short"), Some(("0 4 * * *".into(), "UTC".into(), Overlap::Skip, Missed::Once, true, 0)));
    let long = ("*/5 * * * *".into(), "Europe/Paris".into(), Overlap::QueueOne, Missed::Drop, false, 2);
    assert_eq!(job("long"), Some(long));
    let without_jobs = project(&format!("{text}\n---\njobs: !reset {{}}")).unwrap();
    assert_eq!(Vec::from_iter(without_jobs.services.keys()), ["web"]);
}

#[test]
fn invalid_jobs_are_reported_under_their_own_section() {
    let job = |keys: &str| format!("jobs: {{a: {{image: x, {keys}}}}}\n");
    let manual = job("triggers: {manual: true}");
    for (text, expected) in [
        (job(""), "jobs.a.triggers: manual or schedule is required"),
        (job("triggers: {manual: true, schedule: [x]}"), "jobs.a.triggers.manual: triggers.manual and"),
        (job("triggers: {schedule: [x, y]}"), "jobs.a.triggers.schedule[1]: a job can have only one"),
        (job("triggers: {schedule: [{cron: x, concurrency: allow}]}"), "is not one of forbid, queue"),
        (job("restart: always"), "jobs.a.restart: this key applies only to services"),
        (job("comand: x"), "jobs.a: unknown key"),
        (format!("{manual}services: {{a: {{image: x}}}}"), "cannot have the same name"),
        (format!("{manual}---\nservices: {{a: {{image: x}}}}"), "cannot have the same name"),
        (format!("{manual}services: {{b: {{image: x, depends_on: [a]}}}}"), "cannot depend on a job"),
        ("services: {a: {image: x, triggers: {manual: true}}}".to_owned(), "services.a: unknown key"),
        ("jobs: [a]".to_owned(), "jobs: expected a map"),
    ] {
        let error = project(&text).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
