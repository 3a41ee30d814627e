//! `docker buildx debug`.

use crate::builds::Fixture;
use crate::builds::project::Project;
use acceptance::nodes::IMAGE;
use acceptance::suite::{Case, case, full};
use acceptance::wait;
use std::io::Write;
use std::process::{Child, Stdio};
use std::time::Duration;
use tempfile::NamedTempFile;

/// The tests in this module.
pub const CASES: &[Case<Fixture>] = &[
    case("buildx debug opens a shell in the failed step", failed_step),
    full("buildx debug does not change the image", built_image),
    full("buildx debug leaves no process when the client dies", client_dies),
];

const TIMEOUT: Duration = Duration::from_secs(60);
/// Ctrl-A C switches between the shell and buildx's monitor.
const SWITCH: &str = "\x01c";

/// A debug session in a terminal. Dropping it closes the terminal.
struct Session {
    script: Child,
    output: NamedTempFile,
}

impl Session {
    fn start(fixture: &Fixture, project: &Project, on: &str) -> Self {
        let (docker, context) = (fixture.stock.join("docker"), project.path().display());
        let line = format!(
            "{} buildx debug --invoke args=/bin/sh --on {on} build --progress quiet -t debugged {context}",
            docker.display()
        );
        let output = NamedTempFile::new().expect("create a file");
        let mut command = fixture.docker().by("script".into()).command(["-qefc", &line, "/dev/null"]);
        command
            .env("BUILDX_EXPERIMENTAL", "1")
            .stdin(Stdio::piped())
            .stdout(output.reopen().expect("reopen"));
        let mut session = Self { script: command.spawn().expect("start script"), output };
        session.send("", " # ");
        session
    }

    /// Types `input` and waits for new output that contains `expected`.
    fn send(&mut self, input: &str, expected: &str) {
        let read = || std::fs::read(self.output.path()).expect("read the output");
        let start = if input.is_empty() { 0 } else { read().len() };
        self.script.stdin.as_mut().expect("stdin").write_all(input.as_bytes()).expect("type");
        wait::until(&format!("the terminal shows {expected:?}"), TIMEOUT, || {
            let text = String::from_utf8_lossy(&read()[start..]).into_owned();
            wait::that(text.contains(expected), text)
        });
    }

    /// Leaves the shell and the monitor, and returns whether the build succeeded.
    fn exit(mut self) -> bool {
        self.send("exit\r", "(buildx)");
        self.send("exit\r", "");
        wait::until("buildx exits", TIMEOUT, || self.script.try_wait().expect("wait").ok_or_else(String::new))
            .success()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        let _ = self.script.kill();
        let _ = self.script.wait();
    }
}

fn failed_step(fixture: &Fixture) {
    let project = Project::new(&format!(
        "FROM {IMAGE}\nARG A=arg\nWORKDIR /w\nRUN echo 1 >/f\nRUN --mount=target=/in echo 42 >/f; false\n"
    ))
    .with("file", "mounted");
    let mut session = Session::start(fixture, &project, "error");
    session.send("echo $(cat /f /in/file) $A $PWD; echo 7 >/f\r", "42 mounted arg /w");
    for (command, content) in [("rollback\r", "f=42"), ("rollback --init\r", "f=1")] {
        session.send(SWITCH, "(buildx)");
        session.send(command, " # ");
        session.send("echo f=$(cat /f)\r", content);
    }
    assert!(!session.exit());
}

fn built_image(fixture: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nENV A=env\nRUN echo 42 >/f\n"));
    let mut session = Session::start(fixture, &project, "always");
    session.send("echo 7 >>/f; echo $(cat /f) $A\r", "42 7 env");
    assert!(session.exit());
    assert_eq!(fixture.docker().ok("run --rm debugged cat /f"), "42");
}

fn client_dies(fixture: &Fixture) {
    let project = Project::new(&format!("FROM {IMAGE}\nRUN false\n"));
    let mut session = Session::start(fixture, &project, "error");
    session.send("sleep 74219\r", "");
    wait::until("the process runs", TIMEOUT, || wait::that(wait::is_sleeping("74219"), "not yet"));
    drop(session);
    wait::until("the process is killed", TIMEOUT, || wait::that(!wait::is_sleeping("74219"), "it runs"));
}
