//! Builds by restricted clients: every build method works, and none gives access to the host or another team.

use crate::builds::docker_cli;
use crate::builds::project::Project;
use crate::rbac::{Fixture, has, refused, succeeds, tls_flags};
use acceptance::cluster::WAIT_TIMEOUT;
use acceptance::docker::{self, CommandOutput, Docker};
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, full};
use acceptance::{fixtures, http, wait};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixStream;
use std::process::{Command, Stdio};

pub const CASES: &[Case<Fixture>] = &[
    full("each way to build works through a scoped socket, and gives the team's image", ways)
        .requires(fixtures::micromamba),
    full("a build finds no secret, cache, session or record of another team", secrets)
        .requires(fixtures::micromamba),
    full("a build neither uses nor replaces another team's image", images).requires(fixtures::micromamba),
    full("the steps of a build get no more of the host than containers do", steps)
        .requires(fixtures::micromamba),
    full("the daemon reads and fetches nothing of the host for a limited build", host)
        .requires(fixtures::micromamba),
    full("users build with a certificate or a token, and a build ends with its right", users)
        .requires(fixtures::micromamba),
];

const A: &str = "deployer,team=a";
const B: &str = "deployer,team=b";

/// Returns a Docker CLI with buildx and Compose that uses `client`'s socket and sends `headers`.
fn buildx_with(site: &Fixture, client: &Docker, headers: &Value) -> Docker {
    let (programs, dir) = (docker_cli::clients(), site.path("config-buildx"));
    std::fs::create_dir_all(&dir).expect("a folder");
    let file = dir.join("config.json");
    docker_cli::configure(&file, &programs);
    let mut config: Value = serde_json::from_slice(&std::fs::read(&file).expect("a file")).expect("JSON");
    config["HttpHeaders"] = headers.clone();
    std::fs::write(file, config.to_string()).expect("a configuration");
    client.by(programs.join("docker")).with("DOCKER_CONFIG", dir.to_string_lossy())
}

/// Creates a scoped socket and returns three clients for it: Docker with buildx, Docker with the classic
/// builder, and Gantry.
fn clients(site: &Fixture, name: &str, grants: &str) -> [Docker; 3] {
    let socket = site.socket(name, grants);
    let classic = socket.with("DOCKER_BUILDKIT", "0");
    [buildx_with(site, &socket, &json!({})), classic, site.cli(1).at(socket.socket())]
}

/// Returns the command line that builds `project`.
fn build(project: &Project, flags: &str) -> String {
    format!("build {flags} {}", project.path().display())
}

fn from_sample(rest: &str) -> Project {
    Project::new(&format!("FROM {IMAGE}\n{rest}\n"))
}

fn team_of(site: &Fixture, image: &str) -> Value {
    site.docker(1).get(&format!("images/{image}/json")).expect("an image")["Config"]["Labels"]["gantry.team"]
        .clone()
}

/// Returns the audit log entries after `since`.
fn audit(site: &Fixture, since: jiff::Timestamp) -> String {
    let format = "{{.User}}|{{.Verb}}|{{.Kind}}|{{.Name}}|{{.Outcome}}";
    site.cli(1).ok(&format!("audit --local --since {since} --format {format}"))
}

fn ways(site: &Fixture) {
    let since = jiff::Timestamp::now();
    let [buildx, classic, gantry] = clients(site, "a", A);
    let project = from_sample("LABEL gantry.team=b\nCOPY . /app\nRUN cat /app/f >/g")
        .with("f", "built")
        .with(".dockerignore", "hidden")
        .with("hidden", "");
    for (client, name) in [(&buildx, "one"), (&classic, "two"), (&gantry, "three")] {
        client.ok(&build(&project, &format!("-t {name} -t {name}:2")));
        assert_eq!(team_of(site, name), "a");
        assert_eq!(client.ok_args(&["run", "--rm", name, "sh", "-c", "cat /g /app/hidden; true"]), "built");
        for deed in [
            format!("create|image|{name}:latest"),
            format!("create|image|{name}:2"),
            format!("use|image|{IMAGE}"),
        ] {
            has(&audit(site, since), &[&format!("socket:a|{deed}|done")]);
        }
    }
    let (more, out) = (Project::new("").with("f", "more"), Project::new(""));
    let files = Project::new("FROM scratch\nCOPY --from=more /f /f\nCOPY g /g\n").with("g", "own");
    for (client, name) in [(&buildx, "x"), (&gantry, "y")] {
        let (more, out) = (more.path().display(), out.path().join(name));
        files.build(client, &format!("--build-context more={more} -o {}", out.display()));
        let read = |name| std::fs::read_to_string(out.join(name)).expect("a file");
        assert_eq!(read("f") + &read("g"), "moreown");
    }
    for (client, name, up) in [(&buildx, "stock", "build"), (&gantry, "own", "up --build")] {
        let file = format!("name: {name}\nservices: {{web: {{build: ., image: {name}}}}}\n");
        let application = from_sample("RUN echo app >/app").with("compose.yaml", &file);
        client.ok(&format!("compose -f {} {up}", application.path().join("compose.yaml").display()));
        assert_eq!(team_of(site, name), "a");
    }
    let remote = format!("{}/built-by-a", site.registry());
    project.build(&buildx, &format!("-t {remote} --push"));
    buildx.ok(&format!("rmi {remote}"));
    Project::new(&format!("FROM {remote}\nRUN test -f /g\n")).build(&buildx, "");
    for client in clients(site, "viewer", "viewer") {
        refused(&client, &build(&project, "-t four"), "create,kind=image,name=four:latest");
    }
    assert_eq!(audit(site, since).matches("socket:viewer|create|image|four:latest|refused").count(), 3);
}

fn secrets(site: &Fixture) {
    let ([a, _, own_a], [b, _, own_b]) = (clients(site, "a", A), clients(site, "b", B));
    // Open an empty session. A real client's session would expose its files and secrets.
    let mut session = UnixStream::connect(a.socket()).expect("a connection");
    let head = "POST /session HTTP/1.1\r\nHost: d\r\nConnection: Upgrade\r\nUpgrade: h2c\r\nX-Docker-Expose-Session-Uuid: of-a\r\n\r\n";
    session.write_all(head.as_bytes()).expect("a request");
    let in_session = |socket: &std::path::Path| {
        http::request(socket, "POST", "/build?version=2&remote=client-session&session=of-a", "").body
    };
    const ABSENT: &str = "is not connected";
    let own = in_session(a.socket());
    assert!(own.contains("error") && !own.contains(ABSENT), "{own}");
    // The daemon waits some seconds for a session.
    let socket = b.socket().to_owned();
    let thief = std::thread::spawn(move || in_session(&socket));

    let steps = "RUN --mount=type=secret,id=s --mount=type=cache,target=/c cat /run/secrets/s /c/s >/seen; cat /seen >/c/s";
    let project = from_sample(steps).with("secret", "treasure");
    let secret = format!("--secret id=s,src={}", project.path().join("secret").display());
    project.build(&site.cli(1), &format!("-t of-root {secret} --no-cache"));
    let cache = Project::new("");
    let cache = cache.path().display();
    let first = project.build(&a, &format!("-t of-a {secret} --cache-to type=local,dest={cache}"));
    assert!(!is_cached(&first), "{first}");
    assert_eq!(a.ok("run --rm of-a cat /seen"), "treasure");
    assert!(is_cached(&project.build(&own_a, "-t again")), "a team has its own results");
    project.build(&own_b, "-t of-b");
    assert_eq!(b.ok("run --rm of-b cat /seen"), "");
    // An exported cache is usable by any team that receives it.
    let [c, ..] = clients(site, "c", "deployer,team=c");
    assert!(is_cached(&project.build(&c, &format!("-t of-c --cache-from type=local,src={cache}"))));
    // A cache that only names a layer does not give access to it.
    let blobs = std::fs::read_dir(format!("{cache}/blobs/sha256")).expect("the blobs");
    for blob in blobs.flatten().map(|entry| entry.path()) {
        if !std::fs::read(&blob).expect("a blob").starts_with(b"{") {
            std::fs::remove_file(blob).expect("remove");
        }
    }
    let [d, ..] = clients(site, "d", "deployer,team=d");
    project.build(&d, &format!("-t of-d --cache-from type=local,src={cache}"));
    assert_eq!(d.ok("run --rm of-d cat /seen"), "");

    let records = |client: &Docker| client.ok("buildx history ls --format {{.Ref}}");
    let record = records(&a).lines().find(|line| !records(&b).contains(line)).expect("a record").to_owned();
    let record = record.rsplit('/').next().unwrap_or_default();
    assert!(!records(&c).contains(record));
    b.fails(&format!("buildx history logs {record}"));
    refused(&b, "buildx du", "read,kind=system");
    refused(&b, "buildx prune -af", "delete,kind=system");
    // This is also what `docker system prune` sends, so it succeeds. It removes nothing.
    let cache =
        || site.docker(1).get("system/df").map(|usage| usage["BuildCache"].as_array().map_or(0, Vec::len));
    let before = cache().expect("the disk usage");
    own_b.ok("builder prune -af");
    assert!(before > 0 && cache().expect("the disk usage") >= before);
    has(&thief.join().expect("an answer"), &[ABSENT]);

    site.cli(1).ok("socket rm a");
    let [.., successor] = clients(site, "a", B);
    project.build(&successor, "-t of-heir");
    assert_eq!(successor.ok("run --rm of-heir cat /seen"), "", "a name gives nothing of who had it before");
}

/// Returns whether the `RUN` step in the progress output was cached.
fn is_cached(progress: &str) -> bool {
    let step = progress.lines().find(|line| line.contains("] RUN ")).expect("a step");
    progress.contains(&format!("{} CACHED", step.split(' ').next().unwrap_or_default()))
}

fn images(site: &Fixture) {
    let ([.., a], [buildx, classic, gantry]) = (clients(site, "a", A), clients(site, "b", B));
    from_sample("RUN echo treasure >/f").build(&a, "-t private");
    let id = site.docker(1).ok("inspect -f {{.Id}} private");
    for client in [&buildx, &classic, &gantry] {
        refused(client, &build(&Project::new("FROM private\n"), "-q"), "use,kind=image,name=private:latest");
        refused(client, &build(&from_sample(""), "-t private"), "update,kind=image,name=private:latest");
    }
    for (rest, flags, right) in [
        ("COPY --from=private /f /f", "-q", "use,kind=image"),
        ("RUN --mount=from=private,target=/p cat /p/f", "-q", "use,kind=image"),
        (&format!("FROM {}", &id[7..19]), "-q", "use,kind=image"),
        ("COPY --from=x /f /f", "--build-context x=docker-image://private", "use,kind=image"),
        ("FROM private", "--check", "use,kind=image"),
        ("FROM private", "--pull", "read,kind=image"),
        ("", &format!("-t mine -t {IMAGE}"), "update,kind=image"),
        ("", "-t mine --label gantry.team=a", "create,kind=image,team=a"),
    ] {
        let project = if rest.starts_with("FROM") { Project::new(rest) } else { from_sample(rest) };
        refused(&gantry, &build(&project, flags), right);
    }
    has(&from_sample("").try_build(&gantry, &format!("-t {}", &id[7..19])).err, &["looks like an image ID"]);
    assert!(
        !classic.fails(&format!("image inspect {}", &id[7..15])).err.contains(&id[15..]),
        "the id stays unknown"
    );
    let pinned = format!("-t {IMAGE}-x@sha256:{}", "1".repeat(64));
    has(&from_sample("").try_build(&gantry, &pinned).err, &["cannot tag an image with the digest"]);
    assert_eq!(site.docker(1).ok("inspect -f {{.Id}} private"), id);
    site.docker(1).fails("image inspect mine");
}

fn steps(site: &Fixture) {
    let since = jiff::Timestamp::now();
    let [buildx, classic, gantry] = clients(site, "a", A);
    let project = from_sample("RUN true");
    for client in [&buildx, &classic, &gantry] {
        refused(client, &build(&project, "-t x --network host"), "use,kind=host-network,name=host");
    }
    has(
        &audit(site, since),
        &["socket:a|create|image|x:latest|refused", "socket:a|use|host-network|host|refused"],
    );
    for (step, flags, right) in [
        ("RUN --network=host true", "--allow network.host", "use,kind=host-network,name=host"),
        ("RUN --security=insecure true", "--allow security.insecure", "use,kind=privileged,name=mode"),
        ("RUN true", "--cgroup-parent /other", "use,kind=privileged,name=cgroups"),
        ("RUN true", "--ulimit rtprio=99:99", "use,kind=privileged,name=priority"),
    ] {
        refused(&buildx, &build(&from_sample(step), flags), right);
    }
    site.create_teams(B);
    site.docker(1).ok("network create --label gantry.team=b theirs");
    site.docker(1).ok(&format!("run -d --name other --label gantry.team=b {IMAGE}"));
    refused(&classic, &build(&project, "--network theirs"), "use,kind=network,name=theirs");
    refused(&classic, &build(&project, "--network container:other"), "exec,kind=container,name=other");
    classic.ok("network create ours");
    classic.ok(&build(&project, "--network ours"));
    site.cli(1).ok("socket update a --only-add use,kind=host-network,name=host");
    site.settle();
    has(
        &project.try_build(&buildx, "--network host").err,
        &["team a is not allowed to use host-network host"],
    );
    site.cli(1).ok("team update a --allow-add use,kind=host-network,name=host");
    project.build(&buildx, "--network host");
}

fn host(site: &Fixture) {
    let [buildx, classic, gantry] = clients(site, "a", A);
    // RFC 5737 addresses are treated as public. The first one belongs to the node.
    site.docker(1).ok("network create --subnet 203.0.113.0/24 world");
    site.docker(1).ok(&format!("run -d --network world --ip 203.0.113.2 {IMAGE}"));
    wait::until("the server listens", WAIT_TIMEOUT, || {
        site.connect_on(1, "203.0.113.2:80").map_err(|e| e.to_string())
    });
    let add = |url: &str| from_sample(&format!("ADD {url} /got"));
    add("http://203.0.113.2/").build(&gantry, "");

    let private = site.listen_on(1, "0.0.0.0:8099");
    const PERMISSION: &str = "use,kind=host-network,name=download";
    for url in ["127.0.0.1:8099/", "localhost:8099/", "203.0.113.1:8099/", "127.0.0.1:8099/a.git"] {
        refused(&gantry, &build(&add(&format!("http://{url}")), "-q"), PERMISSION);
    }
    refused(&buildx, &build(&add("http://127.0.0.1:8099/"), ""), PERMISSION);
    for (remote, said) in [
        ("http://127.0.0.1:8099/a.tar", PERMISSION),
        ("git://127.0.0.1:8099/a", PERMISSION),
        ("file://localhost/etc/passwd", "only http"),
    ] {
        has(&http::request(classic.socket(), "POST", &format!("/build?remote={remote}"), "").body, &[said]);
    }
    let registry = site.listen_on(1, "127.0.0.1:8097");
    std::thread::spawn(move || {
        for mut stream in registry.incoming().flatten().take(8) {
            drop(stream.read(&mut [0; 4096]));
            drop(stream.write_all(b"HTTP/1.1 401 No\r\nConnection: close\r\nContent-Length: 0\r\nWWW-Authenticate: Bearer realm=\"http://127.0.0.1:8099/\"\r\n\r\n"));
        }
    });
    has(
        &classic.fails("pull 127.0.0.1:8097/a").err,
        &["the token server must use https or be the registry itself"],
    );
    private.set_nonblocking(true).expect("a mode");
    assert!(private.accept().is_err(), "nobody has connected");
    private.set_nonblocking(false).expect("a mode");
    site.cli(1).ok(&format!("team update a --allow-add {PERMISSION}"));
    site.cli(1).ok(&format!("socket update a --only-add {PERMISSION}"));
    site.settle();
    let server = std::thread::spawn(move || {
        let (mut stream, _) = private.accept().expect("the daemon");
        BufReader::new(&stream)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty())
            .for_each(drop);
        stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nhi").expect("an answer");
    });
    add("http://127.0.0.1:8099/").build(&gantry, "");
    server.join().expect("an end");

    // The archive's Dockerfile is a device node: /dev/zero here, but a disk in a real attack.
    let mut header = tar::Header::new_gnu();
    header.set_entry_type(tar::EntryType::Char);
    header.set_device_major(1).and_then(|()| header.set_device_minor(5)).expect("a device");
    header.set_mode(0o644);
    header.set_size(0);
    header.set_uid(0);
    header.set_gid(0);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "Dockerfile", std::io::empty()).expect("an entry");
    has(
        &classic.with_input("build -", &archive.into_inner().expect("an archive")).err,
        &["not a regular file"],
    );

    let deep = from_sample(&format!("WORKDIR {}", "/a".repeat(3000)));
    has(&deep.try_build(&gantry, "").err, &["too many nested directories"]);
    let stages: String = (0..3000).map(|n| format!("FROM s{n} AS s{}\n", n + 1)).collect();
    has(&Project::new(&format!("FROM {IMAGE} AS s0\n{stages}")).try_build(&gantry, "").err, &["3001 stages"]);

    // For a root client, the daemon would read this directory and mount this socket.
    let dir = std::fs::File::open("/etc").expect("a folder");
    let (stat, descriptor) = (dir.metadata().expect("a folder"), std::os::fd::AsRawFd::as_raw_fd(&dir));
    let order = json!({
        "dockerfile": "FROM scratch\nCOPY passwd /\n",
        "context": {"descriptor": descriptor, "device": stat.dev(), "inode": stat.ino()},
        "agents": {"default": site.docker(1).socket()},
    });
    let header = format!("Authorization: Bearer {}\r\n", site.token("alice", A));
    let post =
        |header, path| http::request_with(site.docker(1).socket(), header, "POST", path, &order.to_string());
    has(&post("", "/gantry/build").body, &["\"Image\""]);
    assert_eq!(post(&header, "/gantry/build").status, 415);
    has(
        &post(&header, "/gantry/build/archive").body,
        &["SSH agents and local cache directories are not supported"],
    );
}

fn users(site: &Fixture) {
    let token = site.token("alice", A);
    let project = from_sample("RUN true");
    let over_tls = |client: &Docker, certificate, name: &str| -> CommandOutput {
        let mut command: Command = client.command(tls_flags(&site.1, certificate));
        command.args(build(&project, &format!("-t {name}")).split(' '));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        docker::answer(wait::finish(&mut site.spawn_on(1, command)).expect("a client"))
    };
    let buildx = buildx_with(site, site.docker(1), &json!({}));
    succeeds(&over_tls(&buildx, Some("alice"), "one"));
    let buildx = buildx_with(site, site.docker(1), &json!({"Authorization": format!("Bearer {token}")}));
    let gantry = site.cli(1).with("GANTRY_TOKEN", &token);
    succeeds(&over_tls(&buildx.with("DOCKER_BUILDKIT", "0"), None, "two"));
    succeeds(&over_tls(&gantry, None, "three"));
    project.build(&gantry, "-t four");
    // buildx does not send the configured HTTP headers. If that changes, update the documentation.
    has(&over_tls(&buildx, None, "five").err, &["requires a client certificate or a token"]);
    for name in ["one", "two", "three", "four"] {
        assert_eq!(team_of(site, name), "a");
    }

    // The step exits when its connection closes.
    let [buildx, ..] = clients(site, "a", &format!("{A} read"));
    let listener = site.listen_on(1, "0.0.0.0:8098");
    let waiting = from_sample(&format!("RUN nc {} 8098", site.address(1)));
    let mut client = buildx.spawn(&build(&waiting, "-t late"));
    listener.set_nonblocking(true).expect("a mode");
    let step = wait::until("the step runs", WAIT_TIMEOUT, || listener.accept().map_err(|e| e.to_string()));
    site.cli(1).ok(&format!("socket update a --only-rm {A}"));
    site.settle();
    drop(step);
    let answer = docker::answer(wait::finish(&mut client).expect("a client"));
    has(&answer.err, &["the permission create,kind=image,name=late:latest is missing"]);
    site.docker(1).fails("image inspect late");
}
