//! Templates from a Git repository and from a registry.

use super::{Fixture, browse_with};
use crate::dashboard::Dashboard;
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::suite::{Case, case, full};
use acceptance::{fixtures, wait};

pub const CASES: &[Case<Fixture>] = &[
    case("a template is installed with a password that survives an update", install),
    case("a template in Dokploy's format gets its passwords, files and domain", dokploy),
    full("a template is installed from a registry", registry),
    full("a limited user installs a template and an add-on in the browser", browser),
];

/// Serves its greeting and its password.
const TEMPLATE: &str = r#"
x-template:
  description: A page with a greeting
  tags: [greeting]
  parameters:
    - {name: GREETING, description: The text of the page}
    - {name: PORT, type: port, default: 8080}
    - {name: HOST, type: hostname, default: ""}
    - {name: MARK, type: choice, options: [".", "!"], default: "."}
    - {name: password, type: password, show: true}
services:
  web:
    image: sample:1
    command: [sh, -c, 'printf %s "$$TEXT $$PASSWORD" > /index.html; exec /bin/busybox httpd -f -p 80 -h /']
    environment: {TEXT: "${GREETING}${MARK}"}
    ports: ["${PORT:-8080}:80"]
    volumes: ["db_data:/data"]
    secrets: [{source: password, target: /run/gantry/env/PASSWORD}]
    healthcheck: {test: "wget -qO- http://127.0.0.1/", interval: 100ms}
    x-gantry: {host: "${HOST}", port: 80}
secrets:
  password: {external: true}
volumes: {db_data: {}}
"#;

fn commit_templates(it: &Fixture) {
    let greedy = TEMPLATE.replace("db_data:/data", "/etc/passwd:/host:ro");
    it.commit(&[
        ("hello/compose.yaml", TEMPLATE),
        ("greedy/compose.yaml", &greedy),
        ("other/compose.yaml", "{"),
    ]);
}

fn install(it: &Fixture) {
    let (cli, dir) = (it.cli(), it.nodes.path("repositories/shop"));
    assert!(cli.ok("catalog ls -q").starts_with("postgres\nmariadb\nvalkey"));
    std::fs::create_dir(dir.join("link")).expect("create a directory");
    std::fs::write(it.nodes.path("private.yaml"), TEMPLATE).expect("write a file");
    std::os::unix::fs::symlink(it.nodes.path("private.yaml"), dir.join("link/compose.yaml"))
        .expect("create a link");
    commit_templates(it);
    let added = cli.try_run(["catalog", "add", "team", &it.url]);
    assert_eq!((added.code, added.out.trim_end()), (0, "team/greedy\nteam/hello"));
    assert!(!added.err.contains("hello"), "{added:?}");
    assert!(cli.ok("catalog show team/hello").contains("(generated)"));
    for (line, expected) in [
        ("team/hello app", "GREETING is required"),
        ("team/hello app -s GREETING=Hi -s PORT=http", "PORT: expected a port"),
        ("team/greedy app -s GREETING=Hi", "permission denied: a template may not use the host"),
    ] {
        let error = cli.fails(&format!("catalog install {line}")).err;
        assert!(error.contains(expected), "{line}: {error}");
    }
    assert_eq!((cli.ok("secret ls -q"), it.services()), Default::default());

    let output = cli.ok("catalog install team/hello app --set GREETING=Hi");
    let password = output
        .lines()
        .find_map(|line| line.strip_prefix("password (shown only once): "))
        .expect("a password");
    assert_eq!(it.page(), format!("Hi. {password}"));
    assert_eq!(cli.ok("volume ls -q"), "app_db-data", "app_db_data is a volume of the application app_db");
    it.commit(&[("hello/compose.yaml", &TEMPLATE.replace("${GREETING}", "${GREETING} again"))]);
    cli.ok("catalog update team");
    let output = cli.ok("catalog install team/hello app --set HOST=hello.test --set MARK=!");
    it.await_page("hello.test", &format!("Hi again! {password}"));
    let visible = [
        output,
        cli.ok("service inspect app_web"),
        cli.get("gantry/resources/release").expect("releases").to_string(),
    ];
    assert!(visible.iter().all(|text| !text.contains(password)));
    assert!(cli.fails("catalog install team/greedy app").err.contains("was not installed from team/greedy"));

    // A new version turns a parameter into a hostname. Its value must not become a route.
    it.commit(&[(
        "hello/compose.yaml",
        &TEMPLATE.replace("{name: GREETING,", "{name: GREETING, type: hostname,"),
    )]);
    cli.ok("catalog update team");
    assert!(cli.fails("catalog install team/hello app").err.contains("GREETING is required"));
    cli.ok("catalog install team/hello app --set GREETING=again");
    it.await_page("hello.test", &format!("again! {password}"));

    let planted = "secret create --label com.docker.stack.namespace=other other_password -";
    assert_eq!(cli.with_input(planted, b"known").code, 0);
    assert!(cli.fails("catalog install team/hello other -s GREETING=Hi").err.contains("not generated"));

    it.user("ada", "--grant administrator");
    let limited = it.user("sue", "--grant viewer --grant create,delete,kind=secret");
    limited.fails("catalog install team/hello denied -s GREETING=Hi");
    assert!(!cli.ok("secret ls").contains("denied"), "a refused installation left its password");

    let greedy = "catalog install team/greedy greedy -s GREETING=Hi -s PORT=8081";
    let allow = "--allow host-mount=/etc/passwd:ro";
    assert!(cli.fails(&format!("{greedy} --allow host-mount=/etc:ro")).err.contains(allow));
    assert!(limited.fails(&format!("{greedy} {allow} --dry-run")).err.contains("only an administrator"));
    cli.ok(&format!("{greedy} {allow}"));
}

const DOKPLOY_TOML: &str = r#"
[variables]
main_domain = "${domain}"
key = "${password:20}"

[config]
env = ["KEY=${key}", "URL=db://${key}@${main_domain}"]
domains = [{serviceName = "web", port = 81, host = "${main_domain}"}]
mounts = [{filePath = "site/text", content = "{{${key}}} ${other}"}]
"#;

/// Serves the password as it arrives in an argument, two variables and a file.
const DOKPLOY_COMPOSE: &str = r#"
services:
  web:
    image: sample:1
    command: [sh, -c, 'printf %s "$$0 $$KEY $$URL $$(cat /site/text)" > /index.html; /bin/busybox httpd -f -p 81 -h /; true', "${KEY}"]
    env_file: .env
    stop_signal: SIGKILL
    volumes: ["../files/site:/site"]
    healthcheck: {test: [CMD, grep, -q, "^${KEY}", /index.html], interval: 100ms}
"#;

fn dokploy(it: &Fixture) {
    let cli = it.cli();
    // Together, these exceed the size of one resource.
    let large = format!("{DOKPLOY_TOML}# {}", "x".repeat(600_000));
    let metadata =
        r#"{"description": "A\u001bpage", "tags": ["Wiki"], "links": {"website": "javascript:1"}}"#;
    it.commit(&[
        ("blueprints/page/template.toml", &large),
        ("blueprints/page/docker-compose.yml", DOKPLOY_COMPOSE),
        ("blueprints/page/meta.json", metadata),
        ("blueprints/old/template.toml", &large),
        ("blueprints/old/docker-compose.yml", DOKPLOY_COMPOSE),
        ("blueprints/broken/template.toml", "["),
        ("blueprints/broken/docker-compose.yml", DOKPLOY_COMPOSE),
    ]);
    let added = cli.try_run(["catalog", "add", "public", &it.url]);
    assert_eq!((added.code, added.out.trim_end()), (0, "public/old\npublic/page"));
    assert!(added.err.contains("\"broken\": template.toml:1"), "{added:?}");
    assert_eq!(
        cli.ok("catalog ls --format {{.Name}}:{{.Description}}:{{.Website}} wiki"),
        "public/page:A page:"
    );

    cli.ok("catalog install --dry-run public/page app --set main_domain=one.test");
    assert_eq!((cli.ok("secret ls -q"), it.services()), Default::default());
    let output = cli.ok("catalog install public/page app --set main_domain=one.test");
    let key = output.lines().find_map(|it| it.strip_prefix("key (shown only once): ")).expect("a password");
    assert_eq!(key.len(), 20);
    let page = |host: &str| format!("{key} {key} db://{key}@{host} {{{{{key}}}}} ${{other}}");
    it.await_page("one.test", &page("one.test"));
    let taken = cli.fails("catalog install public/old other --set main_domain=ONE.test").err;
    assert!(taken.contains("already the address of the service app_web"), "{taken}");
    cli.ok("catalog install public/page app --set main_domain=two.test");
    it.await_page("two.test", &page("two.test"));
    cli.ok("rollback -p app");
    it.await_page("one.test", &page("one.test"));
    let visible = [
        cli.ok("service inspect app_web"),
        cli.ok(&format!("inspect {}", cli.ok("ps -ql"))),
        cli.ok(&format!("config inspect --pretty {}", cli.ok("config ls -q"))),
        cli.get("gantry/resources/release").expect("releases").to_string(),
    ];
    assert!(visible.iter().all(|text| !text.contains(key)));
    assert!(cli.ok("compose -p app top").contains("<redacted>"));
    assert_eq!(
        cli.ok("compose -p app run --rm -T -e KEY=own -e URL=own --entrypoint sh web -c echo${IFS}$KEY$URL"),
        "ownown"
    );

    it.git("rm -rq blueprints/old");
    it.commit(&[]);
    cli.ok("catalog update public");
    assert_eq!(cli.ok("catalog ls -q public/"), "public/page");
    cli.ok("catalog rm public");
    wait::until("the templates are gone", WAIT_TIMEOUT, || {
        let left = cli.ok("catalog ls -q public/");
        wait::that(left.is_empty(), left)
    });
}

fn registry(it: &Fixture) {
    let (cli, name) = (it.cli(), format!("{}/templates/hello:1", it.nodes.registry()));
    commit_templates(it);
    let file = it.nodes.path("repositories/shop/hello/compose.yaml");
    cli.ok(&format!("compose -f {} publish --with-env {name}", file.display()));
    assert_eq!(cli.ok(&format!("catalog add team oci://{name}")), "team/hello");
    cli.ok("catalog install team/hello app --set GREETING=Hi");
    assert!(it.page().starts_with("Hi. "));
}

fn browser(it: &Fixture) {
    commit_templates(it);
    browse_with("catalogs", &Dashboard::by(&it.cli(), "dashboard"), &it.url);
    browse_with("hostAccess", &Dashboard::by(&it.cli(), "dashboard"), "");
    it.cli().ok("down --volumes -p greedy");
    prepare_etcd(it);
    browse_with("templates", &Dashboard::by(&it.limited_user(), "dashboard"), "");
    assert_eq!(it.cli().ok("addon ls -q"), "");
    assert!(it.page().starts_with("Hello! "), "{}", it.page());
    assert_eq!(
        it.cli().ok("service ls --format {{.Name}} -f label=gantry.team=b -f name=hello_web"),
        "hello_web"
    );
}

/// Lets the first node build the image of the etcd add-on.
pub fn prepare_etcd(it: &Fixture) {
    // The nodes cannot reach Debian's mirrors, so the add-on's base image already has its packages.
    it.cli().ok(&format!("import {} etcd:1", fixtures::debian("etcd-server,etcd-client,curl").display()));
    let base = "FROM etcd:1\nRUN ln -sf /bin/true /usr/bin/apt-get\n";
    let built = it.cli().with_input("build -q -t debian:trixie-slim -", base.as_bytes());
    assert_eq!(built.code, 0, "{}", built.err);
}
