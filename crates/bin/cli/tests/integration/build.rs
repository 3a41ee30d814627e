//! Tests the requests, output and exit status of `gantry build` against a mock daemon.

use gantry_api::build::{BuildBody, BuildMessage, BuiltImage};
use gantry_model::build::{Event, Output, Step};
use gantry_model::digest::Digest;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper_util::rt::TokioIo;
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::net::UnixListener;

/// Environment variable that makes the test executable run as `gantry`, with one argument per line.
const ARGUMENTS: &str = "GANTRY_TEST_ARGUMENTS";
const ID: &str = "sha256:4bf5122f344554c53bde2ebb8cd2b7e3d1600ad631c385a5d7cce23c7785459a";

/// Entry point for the CLI subprocess that the other tests spawn. Not a test itself.
#[test]
fn gantry() {
    let Ok(arguments) = std::env::var(ARGUMENTS) else { return };
    let words = ["gantry"].into_iter().chain(arguments.lines());
    let status = gantry_cli::main(words.map(Into::into));
    std::process::exit(if status == std::process::ExitCode::SUCCESS {
        0
    } else if status == 130.into() {
        130
    } else {
        1
    });
}

/// A request received by the mock daemon: its request line, its body and the contents of the context file
/// `name`.
#[derive(Debug, Default, Clone)]
struct RecordedRequest {
    line: String,
    body: Vec<u8>,
    seen: Option<String>,
}

type Answers = BTreeMap<String, Vec<u8>>;
type Body = UnsyncBoxBody<Bytes, Infallible>;

struct Daemon {
    dir: tempfile::TempDir,
    asked: Arc<Mutex<Vec<RecordedRequest>>>,
}

impl Daemon {
    /// Starts a mock daemon that matches on method and path, ignoring the version and query. An unterminated
    /// response keeps the connection open.
    fn start<const N: usize>(answers: [(&str, Vec<u8>); N]) -> Daemon {
        let answers: Answers = answers.into_iter().map(|(line, text)| (line.to_owned(), text)).collect();
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("context")).unwrap();
        let asked = Arc::<Mutex<Vec<RecordedRequest>>>::default();
        let (socket, log) = (dir.path().join("socket"), Arc::clone(&asked));
        let listener = std::os::unix::net::UnixListener::bind(socket).unwrap();
        listener.set_nonblocking(true).unwrap();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                serve(UnixListener::from_std(listener).unwrap(), Arc::new(answers), log).await
            });
        });
        Daemon { dir, asked }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    /// Spawns `gantry build context` in the parent of the `context` directory.
    fn spawn(&self, flags: &[&str]) -> Child {
        let host = format!("unix://{}", self.path("socket").display());
        let words = [&["--config", ".", "-H", &host, "build"][..], flags, &["context"]].concat();
        Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "build::gantry", "--nocapture", "--quiet"])
            .env(ARGUMENTS, words.join("\n"))
            .env_remove("BUILDKIT_PROGRESS")
            .current_dir(self.dir.path())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap()
    }

    /// Runs `gantry build` and returns its exit status, stdout and stderr.
    fn run(&self, flags: &[&str]) -> (i32, String, String) {
        let output = self.spawn(flags).wait_with_output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        // Strip the test harness's banner.
        let stdout = text(output.stdout).replace("\nrunning 1 test\n", "");
        (output.status.code().unwrap(), stdout, text(output.stderr))
    }

    fn asked(&self) -> Vec<RecordedRequest> {
        self.asked.lock().unwrap().clone()
    }
}

async fn serve(listener: UnixListener, answers: Arc<Answers>, log: Arc<Mutex<Vec<RecordedRequest>>>) {
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let process = stream.peer_cred().unwrap().pid().unwrap();
        let (answers, log) = (Arc::clone(&answers), Arc::clone(&log));
        let service =
            hyper::service::service_fn(move |request| answer(request, process, answers.clone(), log.clone()));
        tokio::spawn(
            hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
        );
    }
}

async fn answer(
    request: Request<Incoming>,
    process: i32,
    answers: Arc<Answers>,
    log: Arc<Mutex<Vec<RecordedRequest>>>,
) -> Result<Response<Body>, Infallible> {
    let target = request.uri().to_string();
    let target = target.strip_prefix("/v1.51").unwrap_or(&target).to_owned();
    let key = format!("{} {}", request.method(), target.split('?').next().unwrap());
    let line = format!("{} {target}", request.method());
    let body = request.into_body().collect().await.unwrap().to_bytes().to_vec();
    let order: Option<BuildBody> = serde_json::from_slice(&body).ok();
    let seen = order
        .and_then(|order| order.context)
        .and_then(|dir| std::fs::read_to_string(format!("/proc/{process}/fd/{}/name", dir.descriptor)).ok());
    log.lock().unwrap().push(RecordedRequest { line, body, seen });
    let found = answers.get(&key).cloned();
    let status = if found.is_some() || key.ends_with("_ping") { 200 } else { 404 };
    let text = found.unwrap_or_else(|| br#"{"message":"page not found"}"#.to_vec());
    let body = if text.ends_with(b"...") {
        let begun =
            futures_util::stream::iter([Ok(Frame::data(Bytes::from(text[..text.len() - 3].to_vec())))]);
        StreamBody::new(futures_util::StreamExt::chain(begun, futures_util::stream::pending())).boxed_unsync()
    } else {
        Full::new(Bytes::from(text)).boxed_unsync()
    };
    Ok(Response::builder().status(status).header("Api-Version", "1.51").body(body).unwrap())
}

fn at(seconds: f64) -> Timestamp {
    Timestamp::UNIX_EPOCH + SignedDuration::from_secs_f64(seconds)
}

fn step(number: u8, name: &str, end: Option<f64>) -> Step {
    Step {
        digest: Digest::from_content(&[number]),
        name: name.to_owned(),
        inputs: Vec::new(),
        started: Some(at(0.0)),
        completed: end.map(at),
        cached: false,
        error: None,
    }
}

fn lines(news: &[BuildMessage]) -> Vec<u8> {
    news.iter().flat_map(|news| [serde_json::to_vec(news).unwrap(), b"\n".to_vec()].concat()).collect()
}

fn image() -> BuildMessage {
    BuildMessage::Image(BuiltImage {
        others: Vec::new(),
        id: ID.to_owned(),
        pushed: None,
        caches: Default::default(),
    })
}

#[test]
fn the_daemon_gets_an_order_and_an_open_directory_and_the_user_sees_the_steps() {
    let cached = Step { cached: true, ..step(1, "[1/1] FROM a", Some(0.0)) };
    let daemon =
        Daemon::start([("POST /gantry/build", lines(&[BuildMessage::Event(Event::Step(cached)), image()]))]);
    daemon.write("context/Dockerfile", "FROM a\n");
    daemon.write("context/name", "mine");
    daemon.write("value", "secret");
    let flags = ["-t", "app", "--secret", "id=s,src=value", "--iidfile", "id", "--metadata-file", "metadata"];
    let (status, _, shown) = daemon.run(&flags);
    assert_eq!((status, shown.as_str()), (0, "#1 [1/1] FROM a\n#1 CACHED\n"));
    assert_eq!(std::fs::read_to_string(daemon.path("id")).unwrap(), ID);
    assert!(
        std::fs::read_to_string(daemon.path("metadata")).unwrap().contains("docker.io/library/app:latest")
    );

    let asked = daemon.asked();
    // The build is the only request: there is no version negotiation.
    assert_eq!((asked.len(), asked[0].line.as_str()), (1, "POST /gantry/build"));
    assert_eq!(asked[0].seen.as_deref(), Some("mine"));
    let order: BuildBody = serde_json::from_slice(&asked[0].body).unwrap();
    assert_eq!((order.dockerfile.as_str(), order.options["filename"].as_str()), ("FROM a\n", "Dockerfile"));
    assert_eq!(
        (order.names[0].as_str(), order.secrets["s"].0.as_str()),
        ("docker.io/library/app:latest", "c2VjcmV0")
    );

    let (status, told, shown) = daemon.run(&["-q"]);
    assert_eq!((status, told.trim(), shown.as_str()), (0, ID, ""));
}

#[test]
fn a_failed_build_shows_the_last_output_the_lines_to_blame_and_the_reason() {
    let make = "[2/2] RUN make";
    let output = Output {
        step: Digest::from_content(&[1]),
        is_error: true,
        data: b"no rule\n".to_vec(),
        time: at(0.5),
    };
    let failed = Step { error: Some("exit code: 2".to_owned()), ..step(1, make, Some(1.0)) };
    let failure = BuildMessage::Failure {
        message: "process \"make\" did not complete successfully: exit code: 2".to_owned(),
        excerpt: "Dockerfile:2\n".to_owned(),
        exit_code: Some(2),
    };
    let events = [Event::Step(step(1, make, None)), Event::Output(output), Event::Step(failed)];
    let news: Vec<BuildMessage> = events.into_iter().map(BuildMessage::Event).chain([failure]).collect();
    let daemon = Daemon::start([("POST /gantry/build", lines(&news))]);
    daemon.write("context/Dockerfile", "FROM a\nRUN make\n");
    let tail = "\
------
 > [2/2] RUN make:
0.500 no rule
------
Dockerfile:2
ERROR: failed to solve: process \"make\" did not complete successfully: exit code: 2
";
    let (status, _, shown) = daemon.run(&[]);
    assert_eq!(
        (status, shown),
        (1, format!("#1 [2/2] RUN make\n#1 0.500 no rule\n#1 ERROR: exit code: 2\n{tail}"))
    );
    assert_eq!(daemon.run(&["-q"]), (1, String::new(), tail.to_owned()));
}

#[test]
fn a_daemon_without_the_own_endpoint_is_refused_with_an_alternative() {
    let daemon = Daemon::start([("POST /build", Vec::new())]);
    daemon.write("context/Dockerfile", "FROM a\n");
    let (status, _, shown) = daemon.run(&["-t", "a"]);
    assert!(status == 1 && shown.contains("not Gantry. Use `docker buildx build`"), "{shown}");
}

#[test]
fn an_image_that_is_only_wanted_for_its_files_does_not_stay() {
    let archive = {
        let mut rootfs = tar::Builder::new(Vec::new());
        append(&mut rootfs, "bin/app", b"program");
        rootfs.into_inner().unwrap()
    };
    let daemon = Daemon::start([
        ("POST /gantry/build", lines(&[image()])),
        ("GET /images/json", b"[]".to_vec()),
        ("GET /images/get", archive),
        (&format!("GET /images/{ID}/json"), br#"{"Id": "a", "RepoTags":[]}"#.to_vec()),
        (&format!("DELETE /images/{ID}"), b"[]".to_vec()),
    ]);
    daemon.write("context/Dockerfile", "FROM scratch\nCOPY app /bin/\n");
    let (status, _, shown) = daemon.run(&["-o", "out", "-t", "name"]);
    assert_eq!((status, shown.as_str()), (0, ""));
    assert_eq!(std::fs::read_to_string(daemon.path("out/bin/app")).unwrap(), "program");
    let asked = daemon.asked();
    assert_eq!(asked.last().unwrap().line, format!("DELETE /images/{ID}"));
    let order = asked.iter().find(|asked| asked.line == "POST /gantry/build").unwrap();
    assert!(serde_json::from_slice::<BuildBody>(&order.body).unwrap().names.is_empty());
}

fn append(builder: &mut tar::Builder<Vec<u8>>, name: &str, content: &[u8]) {
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    header.set_mode(0o755);
    header.set_mtime(0);
    builder.append_data(&mut header, Path::new(name), content).unwrap();
}

#[test]
fn an_interrupt_ends_the_command_and_so_the_connection() {
    let begun =
        [lines(&[BuildMessage::Event(Event::Step(step(1, "[1/1] RUN sleep", None)))]), b"...".to_vec()]
            .concat();
    let daemon = Daemon::start([("POST /gantry/build", begun)]);
    daemon.write("context/Dockerfile", "FROM a\n");
    let mut child = daemon.spawn(&[]);
    let begun = Instant::now();
    while daemon.asked().is_empty() && begun.elapsed() < Duration::from_secs(30) {
        std::thread::sleep(Duration::from_millis(10));
    }
    let process = rustix::process::Pid::from_child(&child);
    rustix::process::kill_process(process, rustix::process::Signal::INT).unwrap();
    let status = child.wait().unwrap();
    assert!(status.code() == Some(130) || status.signal() == Some(2), "{status}");
}
