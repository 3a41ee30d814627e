//! Build contexts other than a local directory.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::docker::{CommandOutput, answer};
use acceptance::nodes::{IMAGE, Nodes, Setup};
use acceptance::suite::{Case, case, full};
use acceptance::{certificates, http, wait};
use serde_json::Value;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    full("a_context_is_a_repository_a_url_or_the_input", a_context_is_a_repository_a_url_or_the_input),
    case("bake_reads_a_remote_definition", bake_reads_a_remote_definition),
    full("debians_client_names_a_repository_or_a_url", debians_client_names_a_repository_or_a_url),
    full(
        "debians_client_uploads_a_context_beside_its_secrets",
        debians_client_uploads_a_context_beside_its_secrets,
    ),
    full(
        "a_request_without_a_session_gets_buildkits_messages",
        a_request_without_a_session_gets_buildkits_messages,
    ),
    full("gantry_has_all_its_flags_over_tls", gantry_has_all_its_flags_over_tls),
    full(
        "gantry_has_all_its_flags_with_an_archive_as_input",
        gantry_has_all_its_flags_with_an_archive_as_input,
    ),
    full("gantry_has_all_its_flags_with_a_url", gantry_has_all_its_flags_with_a_url),
];

const GIT: &str = "git://127.0.0.1:9419/shop.git";
const WEB: &str = "http://127.0.0.1:8419";

/// A project served to the node as a Git repository, an archive and individual files.
struct RemoteProject {
    files: Project,
    servers: [Child; 2],
}

impl RemoteProject {
    fn start(bench: &Fixture) -> RemoteProject {
        let copies = format!("FROM {IMAGE}\nCOPY f /f\n");
        let bake = r#"{"target":{"default":{"tags":["remote"]},"deep":{"context":"deep","tags":["remote"]},
            "both":{"dockerfile":"Both","contexts":{"more":"deep"},"tags":["remote"]}}}"#;
        let inline = format!(
            r#"{{"target":{{"default":{{"dockerfile-inline":"FROM {IMAGE}\nRUN echo inline >/f","tags":["remote"]}}}}}}"#
        );
        let files = Project::new(&format!("FROM {IMAGE}\nRUN echo alone >/f\n")).with("bake.json", &inline);
        let files =
            files.with("shop/Dockerfile", &copies).with("shop/f", "top").with("shop/docker-bake.json", bake);
        let files = files.with("shop/deep/Dockerfile", &copies).with("shop/deep/f", "deep");
        let files = files.with("shop/Both", &format!("FROM {IMAGE}\nCOPY --from=more f /f\n"));
        let files = files.with("shop/needy/Dockerfile", &needy()).with("shop/needy/f", "own ");
        let script = "cd shop && tar czf ../shop.tgz . && tar czf ../needy.tgz -C needy . && \
                      git init -qb main && git add . && \
                      git -c user.name=a -c user.email=a@example.org commit -qm first && git clone -q --bare . ../shop.git";
        let made = wait::output(Command::new("sh").args(["-c", script]).current_dir(files.path()));
        assert!(made.as_ref().is_ok_and(|made| made.status.success()), "{made:?}");
        let exec_path = wait::output(Command::new("git").arg("--exec-path")).expect("git").stdout;
        // `git daemon` would run this as a child process, which would survive the kill.
        let mut git = Command::new(format!("{}/git-daemon", String::from_utf8_lossy(&exec_path).trim()));
        git.args(["--listen=127.0.0.1", "--port=9419", "--reuseaddr", "--export-all"]);
        git.arg(format!("--base-path={}", files.path().display())).stderr(Stdio::null());
        let mut web = Command::new(acceptance::image::busybox());
        web.args(["httpd", "-f", "-p", "127.0.0.1:8419", "-h"]).arg(files.path());
        let served =
            RemoteProject { servers: [git, web].map(|server| bench.nodes.spawn_on(1, server)), files };
        for address in ["127.0.0.1:9419", "127.0.0.1:8419"] {
            let connect = || bench.nodes.connect_on(1, address).map_err(|error| error.to_string());
            wait::until(address, Duration::from_secs(10), connect);
        }
        served
    }
}

impl Drop for RemoteProject {
    fn drop(&mut self) {
        for server in &mut self.servers {
            let _ended = server.kill().and_then(|()| server.wait());
        }
    }
}

fn a_context_is_a_repository_a_url_or_the_input(bench: &Fixture) {
    let served = RemoteProject::start(bench);
    let archive = std::fs::read(served.files.path().join("shop.tgz")).expect("the archive");
    let own = format!("FROM {IMAGE}\nCOPY deep/f /f\n");
    let named = format!("FROM {IMAGE}\nCOPY --from=more f /f\n");
    let alone = format!("FROM {IMAGE}\nRUN echo typed >/f\n");
    let cases = [
        (GIT.to_owned(), &[][..], "top"),
        (format!("{GIT}#main:deep"), &[], "deep"),
        (format!("{WEB}/shop.tgz"), &[], "top"),
        (format!("{WEB}/Dockerfile"), &[], "alone"),
        ("-".to_owned(), &archive, "top"),
        ("-".to_owned(), alone.as_bytes(), "typed"),
        (format!("-f - {GIT}"), own.as_bytes(), "deep"),
        (format!("-f - --build-context more={GIT}#main:deep {WEB}/shop.tgz"), named.as_bytes(), "deep"),
    ];
    for docker in [bench.docker(), bench.gantry()] {
        for (arguments, input, expected) in &cases {
            let answer = docker.with_input(&format!("build -t remote {arguments}"), input);
            assert_eq!(answer.code, 0, "{arguments}: {}", answer.err);
            assert_eq!(bench.gantry().ok("run --rm remote cat /f"), *expected, "{arguments}");
            bench.gantry().ok("rmi remote");
        }
        let answer = docker.fails(&format!("build {GIT}#none"));
        assert!(answer.err.contains("does not contain ref none"), "{}", answer.err);
    }
}

fn bake_reads_a_remote_definition(bench: &Fixture) {
    let (_served, docker) = (RemoteProject::start(bench), bench.docker());
    let (deep, both, file) = (format!("{GIT} deep"), format!("{GIT} both"), format!("{WEB}/bake.json"));
    let empty = tempfile::tempdir().expect("a folder");
    for (arguments, expected) in [(GIT, "top"), (&deep, "deep"), (&both, "deep"), (&file, "inline")] {
        let mut bake = docker.command(["buildx", "bake"].into_iter().chain(arguments.split(' ')));
        let baked = wait::output(bake.current_dir(empty.path())).expect("docker");
        assert!(baked.status.success(), "{arguments}: {}", String::from_utf8_lossy(&baked.stderr));
        assert_eq!(docker.ok("run --rm remote cat /f"), expected, "{arguments}");
        docker.ok("rmi remote");
    }
}

fn debians_client_names_a_repository_or_a_url(bench: &Fixture) {
    let (_served, docker) = (RemoteProject::start(bench), bench.debians());
    for (context, expected) in [(format!("{GIT}#main:deep"), "deep"), (format!("{WEB}/shop.tgz"), "top")] {
        let answer = docker.try_run(["build", "--progress=plain", "-t", "remote", &context]);
        // The client shows numbered steps only for BuildKit's messages.
        assert!(answer.code == 0 && answer.err.contains("#1 "), "{context}: {answer:?}");
        assert_eq!(docker.ok("run --rm remote cat /f"), expected, "{context}");
    }
}

/// The archive comes in a second request (`remote=upload-request`), and the secret through the session.
fn debians_client_uploads_a_context_beside_its_secrets(bench: &Fixture) {
    let text =
        format!("FROM {IMAGE}\nCOPY f /f\nRUN --mount=type=secret,id=word wc -c </run/secrets/word >>/f\n");
    let (docker, archive) = (bench.debians(), archive(&Project::new(&text).with("f", "length ")));
    let word = bench.nodes.path("word");
    std::fs::write(&word, "seven77").expect("the secret");
    let line = format!("build -t uploaded --secret id=word,src={} -", word.display());
    let answer = docker.with_input(&line, &archive);
    assert_eq!(answer.code, 0, "{answer:?}");
    assert_eq!(docker.ok("run --rm uploaded cat /f"), "length 7");
}

fn a_request_without_a_session_gets_buildkits_messages(bench: &Fixture) {
    let (_served, docker) = (RemoteProject::start(bench), bench.gantry());
    let ask = |query: &str, body: &[u8]| {
        let path = format!("/v1.41/build?version=2&t=raw&{query}");
        http::try_request(docker.socket(), "POST", &path, "application/x-tar", body)
            .expect("a whole answer")
            .body
    };
    // Both the download and the mount request secrets, which only a session can provide.
    let text =
        format!("FROM {IMAGE}\nCOPY f /f\nADD {WEB}/shop.tgz /\nRUN --mount=type=secret,id=none true\n");
    let sent = archive(&Project::new(&text).with("f", "raw"));
    for (body, expected) in [(ask("", &sent), "raw"), (ask(&format!("remote={WEB}/shop.tgz"), &[]), "top")] {
        let lines: Vec<Value> = body.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
        let aux = |id: &str| &lines.iter().find(|line| line["id"] == id).expect(&body)["aux"];
        assert!(aux("moby.buildkit.trace").is_string(), "{body}");
        let image = aux("moby.image.id")["ID"].as_str().expect("an id");
        assert_eq!(docker.ok(&format!("run --rm {image} cat /f")), expected);
    }
    // This client writes its whole request, larger than the socket buffer, before reading.
    let large = [sent, vec![0; 8 << 20]].concat();
    let unknown = ask("outputs=%5B%7B%22Type%22:%22paper%22%7D%5D", &large);
    assert!(unknown.contains(r#"unknown output type \"paper\""#), "{unknown}");
    assert!(ask("networkmode=inner", &[]).contains("version 2 supports only default, host and none"));
    assert!(ask("buildid=upload-request:none", &[]).contains("is waiting for a context upload"));
}

/// Returns a Dockerfile that needs its main context, the context `more` and the secret `word`. The lowercase
/// `as` triggers a lint warning.
fn needy() -> String {
    format!(
        "FROM {IMAGE} as needy\nCOPY f /own\nCOPY --from=more f /more\n\
         RUN --mount=type=secret,id=word,required=true cat /own /more >/f; wc -c </run/secrets/word >>/f\n"
    )
}

/// Checks and builds [`needy`]. `build` runs `gantry build` for it with the given flags.
fn has_all_its_flags(nodes: &Nodes, build: impl Fn(&str) -> CommandOutput) {
    let (docker, more, secrets) = (nodes.cli(1), Project::new("").with("f", "more "), Project::new(""));
    let secrets = secrets.with("word", "seven77");
    let flags = format!(
        "-t needy --no-cache --build-context more={} --secret id=word,src={}/word",
        more.path().display(),
        secrets.path().display()
    );
    let checked = build(&format!("--check {flags}"));
    assert!(checked.code == 1 && checked.out.contains("FromAsCasing"), "{checked:?}");
    assert_eq!(docker.ok("images -q needy"), "", "a check builds nothing");
    let built = build(&flags);
    assert_eq!(built.code, 0, "{built:?}");
    assert_eq!(docker.ok("run --rm needy cat /f"), "own more 7");
    docker.ok("rmi needy");
}

fn gantry_has_all_its_flags_over_tls(_: &Fixture) {
    let keys = tempfile::tempdir().expect("a folder");
    certificates::write(keys.path(), &["server", "admin"]).expect("certificates");
    let tls = |name: &str| {
        let keys = keys.path().display();
        format!(
            "--host=tcp://127.0.0.1:2376 --tlsverify --tlscacert={keys}/ca.crt \
             --tlscert={keys}/{name}.crt --tlskey={keys}/{name}.key"
        )
    };
    let nodes = Setup::new(1).flags(&tls("server").split(' ').collect::<Vec<_>>()).up();
    nodes.import_sample(1);
    let project = Project::new(&needy()).with("f", "own ");
    has_all_its_flags(&nodes, |flags| {
        let line = format!("{} build {flags} {}", tls("admin"), project.path().display());
        let mut client = nodes.cli(1).command(line.split(' '));
        client.env_remove("DOCKER_HOST").stdout(Stdio::piped()).stderr(Stdio::piped());
        answer(wait::finish(&mut nodes.spawn_on(1, client)).expect("gantry"))
    });
}

fn gantry_has_all_its_flags_with_an_archive_as_input(bench: &Fixture) {
    let archive = archive(&Project::new(&needy()).with("f", "own "));
    has_all_its_flags(&bench.nodes, |flags| bench.gantry().with_input(&format!("build {flags} -"), &archive));
}

fn gantry_has_all_its_flags_with_a_url(bench: &Fixture) {
    let _served = RemoteProject::start(bench);
    for url in [format!("{GIT}#main:needy"), format!("{WEB}/needy.tgz")] {
        has_all_its_flags(&bench.nodes, |flags| {
            bench.gantry().try_run(format!("build {flags} {url}").split(' '))
        });
    }
}

/// Packs a project into a tar archive.
pub fn archive(project: &Project) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_dir_all(".", project.path()).and_then(|()| archive.into_inner()).expect("an archive")
}
