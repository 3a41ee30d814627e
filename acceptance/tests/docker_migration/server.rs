//! A realistic server: PostgreSQL with data, a five-service Compose project behind nginx, a private registry,
//! a host-network container and a container with a static IP.

use crate::docker_migration::machine::{self, Machine};
use acceptance::docker::Docker;
use acceptance::{fixtures, image, wait};
use std::path::PathBuf;
use std::process::Command;

const PROJECT: &str = r#"
name: shop
x-common: &common {image: 'servers:1', restart: unless-stopped, stop_signal: SIGKILL}
services:
  proxy:
    <<: *common
    command: [nginx, -c, /nginx.conf]
    volumes: ['./nginx.conf:/nginx.conf:ro']
    ports: ['8080:80']
    depends_on: [web, api]
  web: {<<: *common, hostname: web}
  api: {<<: *common, hostname: api, networks: [default, back], depends_on: {store: {condition: service_healthy}}}
  store:
    <<: *common
    networks: [back]
    volumes: ['files:/files']
    healthcheck: {test: [CMD, /sample-server, get, 'http://127.0.0.1/'], interval: 300ms, retries: 100}
  worker: {<<: *common, networks: [back], command: [sleep, '1000']}
networks: {back: {internal: true}}
volumes: {files: {}}
"#;
const NGINX: &str = "daemon off; user root; pid /tmp/pid; error_log stderr; events {}
http { access_log off; server { location / { proxy_pass http://web; } location /api { proxy_pass http://api; } } }";
const REGISTRY: &str =
    "{version: 0.1, storage: {filesystem: {rootdirectory: /images}}, http: {addr: ':5000'}}";
const POSTGRES: &str =
    "[ -s /data/db/PG_VERSION ] || initdb --no-sync -D /data/db; exec postgres -D /data/db -k /tmp";

/// Downloads Debian's server packages and their libraries.
const FETCH_PACKAGES: &str = r#"set -e; mkdir -p "$0/tree" "$0/packages"; cd "$0/packages"
apt-get -qq -o APT::Sandbox::User=root download nginx docker-registry
for package in *.deb; do dpkg -x "$package" .; done
cd ../tree; mkdir -p usr/local/bin var/lib/nginx var/log/nginx data; chown 70:70 data
cp ../packages/usr/sbin/nginx ../packages/usr/bin/docker-registry usr/local/bin
pg=/usr/lib/postgresql/15; files="$pg/bin/postgres $pg/bin/initdb $pg/bin/psql $pg/lib/plpgsql.so $pg/lib/dict_snowball.so"
cp -rL --parents $files /usr/share/postgresql/15 /usr/share/zoneinfo/UTC .
ldd $files usr/local/bin/* | grep -o '[ 	]/[^ ]*' | sort -u | xargs cp -L --parents -t .
tar cf ../servers.tar *"#;

fn servers() -> PathBuf {
    let gather = |path: &std::path::Path| {
        let mut command = Command::new("sh");
        command.args(["-c", FETCH_PACKAGES]).arg(path);
        command
    };
    fixtures::built_by("switching", gather).join("servers.tar")
}

pub struct Server<'m> {
    machine: &'m Machine,
    docker: Docker,
    /// Digest of the small image pushed to the registry.
    pushed: String,
    /// Container IDs, names and addresses.
    containers: String,
}

impl<'m> Server<'m> {
    pub fn set_up(machine: &'m Machine) -> Self {
        let docker = machine.docker();
        let file = |name: &str, text: &[u8]| {
            std::fs::write(machine.nodes.path(name), text).expect("a file");
            machine.nodes.path(name).display().to_string()
        };
        file("compose.yaml", PROJECT.as_bytes());
        file("nginx.conf", NGINX.as_bytes());
        machine.import_sample();
        docker.ok("create --name base sample:1");
        let servers = std::fs::read(servers()).expect("the servers");
        assert_eq!(docker.with_input("cp - base:/", &servers).code, 0);
        docker.ok_args(&[
            "commit",
            "-c",
            "ENV PATH=/usr/lib/postgresql/15/bin:/usr/local/bin:/bin",
            "base",
            "servers:1",
        ]);
        docker.ok("rm base");
        let always = "run -d --restart always --stop-signal KILL";
        docker.ok_args(&[
            "run",
            "-d",
            "--name=pg",
            "--restart=always",
            "--stop-signal=INT",
            "-u70",
            "-vpgdata:/data",
            "servers:1",
            "sh",
            "-c",
            POSTGRES,
        ]);
        let settings = file("registry.yml", REGISTRY.as_bytes());
        docker.ok(&format!("{always} --name registry -p 5001:5000 -v /images -v {settings}:/r.yml servers:1 docker-registry serve /r.yml"));
        docker.ok(&format!("{always} --name host --network host servers:1 /sample-server serve 8081"));
        docker.ok("network create --subnet 10.77.0.0/24 fixed");
        docker.ok(&format!("{always} --name pinned --network fixed --ip 10.77.0.99 servers:1"));
        let mut server = Self { machine, docker, pushed: String::new(), containers: String::new() };
        server.compose("up -d");
        machine.answers("http://NODE1:5001/v2/");
        image::Image::new(&image::server_rootfs()).import(&server.docker, "localhost:5001/small:1");
        server.docker.ok("push localhost:5001/small:1");
        server.pushed = server
            .docker
            .ok("inspect --format {{.RepoDigests}} localhost:5001/small:1")
            .trim_matches(['[', ']'])
            .to_owned();
        server.sql("create table notes (id serial, engine text)");
        server.write("docker");
        server.containers = server.list();
        server
    }

    fn compose(&self, line: &str) {
        let compose = self.docker.by(machine::newest().join("usr/libexec/docker/cli-plugins/docker-compose"));
        compose.ok(&format!("-f {} {line}", self.machine.nodes.path("compose.yaml").display()));
    }

    /// Recreates the project's containers and networks.
    pub fn renew_project(&self) {
        self.compose("down");
        self.compose("up -d");
    }

    fn sql(&self, text: &str) -> String {
        self.machine.until("PostgreSQL answers", || {
            let answer = self.docker.try_run(["exec", "pg", "psql", "-h/tmp", "-At", "-c", text]);
            if answer.code == 0 {
                Ok(answer.out)
            } else {
                Err(answer.err + &self.docker.try_run(["logs", "pg"]).err)
            }
        })
    }

    /// Writes a row into the database.
    pub fn write(&self, word: &str) {
        self.sql(&format!("insert into notes (engine) values ('{word}')"));
    }

    fn list(&self) -> String {
        let names = "pg registry host pinned shop-proxy-1 shop-web-1 shop-api-1 shop-store-1 shop-worker-1";
        self.docker.ok(&format!("inspect --format {{{{.Id}}}},{{{{.State.Status}}}},{{{{.HostConfig.RestartPolicy.Name}}}} {names}"))
    }

    /// Asserts that `engine` serves Docker's socket, all workloads work and the database contains `rows`.
    pub fn works_under(&self, engine: &str, rows: &[&str]) {
        let machine = self.machine;
        assert_eq!(machine.engine(), engine);
        assert_eq!(self.sql("select engine from notes order by id").lines().collect::<Vec<_>>(), rows);
        for (path, host) in [("", "web"), ("api", "api")] {
            let answer = machine.answers(&format!("http://NODE1:8080/{path}"));
            assert!(answer.contains(&format!("host={host}")), "{answer}");
        }
        machine.answers("http://NODE1:8081/");
        machine.nodes.on_node(1, "http://10.77.0.99:80/");
        self.docker.ok("exec shop-worker-1 /sample-server get http://store/");
        // Check outbound connectivity.
        let outside = std::net::TcpListener::bind((machine.nodes.outside_address(), 0)).expect("a port");
        let address = outside.local_addr().expect("its address");
        std::thread::spawn(move || outside.accept().map(drop));
        self.docker.ok(&format!("exec pinned /sample-server connects {address} 1"));
        assert!(machine.answers("http://NODE1:5001/v2/small/tags/list").contains(r#"["1"]"#));
        self.docker.ok(&format!("image inspect {}", self.pushed));
        self.docker.ok(&format!("pull {}", self.pushed));
        // Docker Compose recognizes the project as up to date.
        self.compose("up -d");
        machine.until("all containers run", || wait::that(self.list() == self.containers, self.list()));
    }
}
