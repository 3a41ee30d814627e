//! Gantry's CLI installed as `docker`, alongside the real Docker CLI and the plugins from Debian's latest
//! suite.

use acceptance::docker::{CommandOutput, answer};
use acceptance::nodes::{IMAGE, Nodes, client};
use acceptance::private_registry::{PASSWORD, PrivateRegistry};
use acceptance::suite::{Case, case, full};
use acceptance::{forky, wait};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// The tests in this module.
pub const CASES: &[Case<Nodes>] = &[
    case("as_docker_it_says_that_name", as_docker_it_says_that_name),
    full(
        "as_docker_it_shares_contexts_with_the_stock_client",
        as_docker_it_shares_contexts_with_the_stock_client,
    ),
    full("as_docker_it_is_both_ends_of_ssh", as_docker_it_is_both_ends_of_ssh),
    full("as_docker_it_keeps_credentials_with_a_helper", as_docker_it_keeps_credentials_with_a_helper),
    full("as_docker_it_runs_compose_and_buildx", as_docker_it_runs_compose_and_buildx),
    full("as_docker_it_passes_stacks_to_the_stock_client", as_docker_it_passes_stacks_to_the_stock_client),
];

/// A user's home directory. On its `PATH`, `docker` and `gantry` are Gantry, and `stock` is the Docker CLI.
/// `$NODE` is the first node's address.
pub struct Home {
    pub dir: TempDir,
    node: String,
}

impl Home {
    pub fn new(nodes: &Nodes) -> Self {
        let tree = forky::docker();
        let node = format!("unix://{}", nodes.docker(1).socket().display());
        let home = Self { dir: tempfile::tempdir().expect("a folder"), node };
        home.ok("mkdir .docker");
        for (name, target) in [
            ("docker", client()),
            ("gantry", client()),
            ("stock", tree.join("usr/bin/docker")),
            (".docker/cli-plugins", tree.join("usr/libexec/docker/cli-plugins")),
        ] {
            symlink(target, home.dir.path().join(name)).expect("a link");
        }
        home
    }

    pub fn write(&self, name: &str, text: &str) {
        let path = self.dir.path().join(name);
        fs::write(&path, text)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o700)))
            .expect(name);
    }

    pub fn try_run(&self, script: &str) -> CommandOutput {
        let home = self.dir.path();
        let mut command = Command::new("/bin/sh");
        command.args(["-ec", script]).current_dir(home).stdin(Stdio::null()).env_clear();
        command
            .env("HOME", home)
            .env("PATH", format!("{}:/usr/bin:/bin", home.display()))
            .env("NODE", &self.node);
        answer(wait::output(&mut command).expect("a shell"))
    }

    pub fn ok(&self, script: &str) -> String {
        let CommandOutput { code, out, err } = self.try_run(script);
        assert_eq!(code, 0, "{script}\nout: {out}\nerr: {err}");
        out.trim_end().to_owned()
    }

    fn json(&self, script: &str) -> Vec<Value> {
        serde_json::Deserializer::from_str(&self.ok(script))
            .into_iter()
            .collect::<Result<_, _>>()
            .expect(script)
    }
}

fn as_docker_it_says_that_name(nodes: &Nodes) {
    let home = Home::new(nodes);
    for (line, code, wanted) in [
        ("--version", 0, "Docker version 29."),
        ("--help", 0, "Usage: docker [OPTIONS]"),
        ("--help", 0, "buildx"),
        ("help run", 0, "Usage: docker run [OPTIONS] IMAGE"),
        ("run --frobnicate x", 125, "Usage: docker run [OPTIONS] IMAGE"),
        ("frobnicate", 1, "Run 'docker --help'"),
        ("-H $NODE stop nothing", 1, "`docker ps -a`"),
        ("-H unix:///nowhere run x", 125, "docker: Cannot connect to the Docker daemon at unix:///nowhere"),
        ("completion bash", 0, "-F _clap_complete_docker docker"),
    ] {
        let told = home.try_run(&format!("docker {line} 2>&1"));
        assert!(told.code == code && told.out.contains(wanted), "{line}: {told:?}");
    }
}

fn as_docker_it_shares_contexts_with_the_stock_client(nodes: &Nodes) {
    let home = Home::new(nodes);
    let made = rcgen::generate_simple_self_signed(Vec::new()).expect("a certificate");
    home.write("c.pem", &made.cert.pem());
    home.write("k.pem", &made.signing_key.serialize_pem());
    for (one, other) in [("docker", "stock"), ("stock", "docker")] {
        home.ok(&format!(
            "{one} context create near --docker host=$NODE
             {one} context create far --description Far --docker host=tcp://far:2376,ca=c.pem,cert=c.pem,key=k.pem
             {one} context export far - | {other} context import copy -
             {one} context create plain --from far
             {one} context update plain --docker host=tcp://far:1,skip-tls-verify=true
             {one} context use near"
        ));
        let same = |line: &str| {
            assert_eq!(home.json(&format!("{one} {line}")), home.json(&format!("{other} {line}")))
        };
        same("context inspect near far copy plain");
        same("context ls --format json | grep -v default");
        let found = &home.json(&format!("{other} context inspect copy plain"))[0];
        assert_eq!(found[0]["TLSMaterial"], json!({"docker": ["ca.pem", "cert.pem", "key.pem"]}));
        assert_eq!(found[1]["TLSMaterial"], json!({}));
        assert_eq!(found[1]["Metadata"]["Description"], "Far");
        assert_eq!(home.ok("find .docker/contexts/tls -type f -printf '%m\\n' | sort -u"), "600");
        assert_eq!(home.ok(&format!("{other} info --format '{{{{.Name}}}}'")), nodes.hostname(1));
        let shown = format!(
            "{other} context show; export DOCKER_CONTEXT=far; {other} context show
             export DOCKER_HOST=$NODE; {other} context show; {other} -c copy context show"
        );
        assert_eq!(home.ok(&shown), "near\nfar\ndefault\ncopy");
        for refused in
            ["context rm near", "context create far", "context create x", "context use none", "-c none ps"]
        {
            assert_eq!(home.try_run(&format!("{other} {refused}")).code, 1, "{other} {refused}");
        }
        home.ok(&format!("{other} context rm --force near far copy plain"));
        assert_eq!(home.ok(&format!("{one} context ls -q; find .docker/contexts -type f")), "default");
    }
}

fn as_docker_it_is_both_ends_of_ssh(nodes: &Nodes) {
    let home = Home::new(nodes);
    // Like sshd, this fake passes the arguments after the host to a shell.
    home.write("ssh", "#!/bin/sh\necho \"$*\" >called\nwhile [ \"$1\" != -- ]; do shift; done\nshift 2\nexec sh -c \"$*\"\n");
    home.ok("docker context create far --docker host=ssh://anna@far:2222${NODE#unix://}");
    for client in ["docker", "stock"] {
        let sum = home.ok(&format!("seq 100000 | {client} --context far run --rm -i {IMAGE} cat | cksum"));
        assert_eq!(sum, home.ok("seq 100000 | cksum"), "{client}");
        assert!(home.ok("cat called").contains("-l anna -p 2222"), "{client}");
    }
}

fn as_docker_it_keeps_credentials_with_a_helper(nodes: &Nodes) {
    const HELPER: &str = r#"#!/bin/sh
[ "$1" = store ] && exec cat >"$HOME/vault"
[ "$1" = list ] && exec echo {}
cat >/dev/null
[ -e "$HOME/vault" ] || { echo "credentials not found in native keychain"; exit 1; }
[ "$1" = get ] && exec cat "$HOME/vault"
rm "$HOME/vault"
"#;
    let (home, registry) = (Home::new(nodes), PrivateRegistry::start(nodes, 5447));
    registry.trust();
    home.write("docker-credential-vault", HELPER);
    let (host, image) = (&registry.host, registry.image("kept:1"));
    home.ok(&format!("docker -H $NODE tag {IMAGE} {image}"));
    for (config, one, other) in [
        (json!({"credsStore": "vault"}), "docker", "stock"),
        (json!({"credHelpers": {host: "vault"}}), "stock", "docker"),
    ] {
        home.write(".docker/config.json", &config.to_string());
        home.ok(&format!("echo {PASSWORD} | {one} -H $NODE login -u anna --password-stdin {host}"));
        assert_eq!(home.json("cat .docker/config.json")[0]["auths"], json!({host: {}}));
        home.ok(&format!("{other} -H $NODE push {image}; {other} -H $NODE logout {host}; test ! -e vault"));
        assert_ne!(home.try_run(&format!("{one} -H $NODE push {image}")).code, 0);
    }
}

fn as_docker_it_runs_compose_and_buildx(nodes: &Nodes) {
    let home = Home::new(nodes);
    home.write("Dockerfile", &format!("FROM {IMAGE}\nRUN echo built >/note\n"));
    home.write("compose.yaml", "name: plugged\nservices:\n  web:\n    build: .\n    command: sleep 1000\n");
    assert_eq!(
        home.ok("docker compose version; docker buildx version"),
        home.ok("stock compose version; stock buildx version")
    );
    // The plugins do not read `GANTRY_HOST`.
    home.ok("export GANTRY_HOST=$NODE; docker buildx build -t plugged .; docker compose up -d --build");
    home.ok("docker context create near --docker host=$NODE");
    assert_eq!(home.ok("docker --context near compose exec -T web cat /note"), "built");
    assert_eq!(home.try_run("docker -H $NODE compose exec -T web sh -c 'exit 7'").code, 7);
    // Force the plugin to reach the daemon through the CLI's `dial-stdio`.
    home.ok("export DOCKER_CLI_PLUGIN_USE_DIAL_STDIO=1; docker context use near; docker compose down");
    assert_eq!(home.ok("docker ps -aq --filter label=com.docker.compose.project=plugged"), "");
    let plugins = home.ok("docker info --format '{{range .ClientInfo.Plugins}}{{.Name}} {{end}}'");
    assert_eq!(plugins, "buildx compose");
    home.ok("rm .docker/cli-plugins");
    assert!(home.ok("docker compose --help").contains("applications defined in Compose files"));
}

fn as_docker_it_passes_stacks_to_the_stock_client(nodes: &Nodes) {
    let home = Home::new(nodes);
    home.write("stack.yaml", "services: {web: {image: web, command: serve}}\n");
    let alone = home.try_run("PATH=$HOME docker stack ls");
    assert!(alone.code != 0 && alone.err.contains("Install the package docker-cli"), "{alone:?}");
    home.ok("ln -s stock docker.distrib");
    assert_eq!(home.ok("docker stack config -c stack.yaml"), home.ok("stock stack config -c stack.yaml"));
    // Both clients query the same daemon.
    let (passed, stock) =
        (home.try_run("GANTRY_HOST=$NODE docker stack ls"), home.try_run("stock -H $NODE stack ls"));
    assert_eq!((passed.code, passed.out, passed.err), (stock.code, stock.out, stock.err));
}
