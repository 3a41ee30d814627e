//! Runs the Docker CLI, or Gantry's compatible CLI, against one node.

use crate::{fixtures, forky, http};
use serde_json::Value;
use std::ffi::OsStr;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// Pinned, because new client versions may change the protocol and need review.
const PACKAGES: &[&str] = &["docker-cli=29.5.2", "docker-buildx=0.34.1", "docker-compose=5.5.1"];

/// A CLI client bound to one daemon.
#[derive(Debug, Clone)]
pub struct Docker {
    program: PathBuf,
    socket: PathBuf,
    config: PathBuf,
    variables: Vec<(&'static str, String)>,
}

/// The result of a command.
#[derive(Debug, Clone)]
pub struct CommandOutput {
    /// Exit code, or 128 + signal if a signal killed the command.
    pub code: i32,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl Docker {
    /// Creates a client for the daemon at `socket` that stores credentials in the `config` directory.
    pub fn new(socket: &Path, config: &Path) -> Self {
        Self {
            program: executable(),
            socket: socket.to_owned(),
            config: config.to_owned(),
            variables: Vec::new(),
        }
    }

    /// Returns a copy that runs a different Docker-compatible executable.
    #[must_use]
    pub fn by(&self, program: PathBuf) -> Self {
        Self { program, ..self.clone() }
    }

    /// Returns a copy that connects to a different daemon.
    #[must_use]
    pub fn at(&self, socket: &Path) -> Self {
        Self { socket: socket.to_owned(), ..self.clone() }
    }

    /// Returns a copy with an extra environment variable, which overrides the defaults.
    #[must_use]
    pub fn with(&self, name: &'static str, value: impl Into<String>) -> Self {
        Self { variables: [self.variables.clone(), vec![(name, value.into())]].concat(), ..self.clone() }
    }

    /// Returns the daemon's socket path.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// Builds the command without running it.
    pub fn command<I: IntoIterator<Item = S>, S: AsRef<OsStr>>(&self, args: I) -> Command {
        let mut command = Command::new(&self.program);
        command
            .env("DOCKER_HOST", format!("unix://{}", self.socket.display()))
            .env("DOCKER_CONFIG", &self.config)
            .env("DOCKER_CLI_HINTS", "false")
            .env_remove("DOCKER_CONTEXT")
            .envs(self.variables.iter().cloned())
            .args(args)
            .stdin(Stdio::null());
        command
    }

    fn name(&self) -> String {
        self.program.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Runs the command and returns its result, whether it succeeds or fails.
    pub fn try_run<I: IntoIterator<Item = S>, S: AsRef<OsStr>>(&self, args: I) -> CommandOutput {
        answer(
            crate::wait::output(&mut self.command(args))
                .unwrap_or_else(|e| panic!("run {}: {e}", self.program.display())),
        )
    }

    /// Runs a whitespace-separated command line and returns its trimmed stdout. Panics on failure.
    pub fn ok(&self, line: &str) -> String {
        self.ok_args(&line.split_whitespace().collect::<Vec<_>>())
    }

    /// Like [`Docker::ok`], for arguments that contain spaces.
    pub fn ok_args(&self, args: &[&str]) -> String {
        let answer = self.try_run(args);
        assert_eq!(
            answer.code,
            0,
            "{} {}\nout: {}\nerr: {}",
            self.name(),
            args.join(" "),
            answer.out,
            answer.err
        );
        answer.out.trim_end().to_owned()
    }

    /// Runs a command line and returns its output. Panics if it succeeds.
    pub fn fails(&self, line: &str) -> CommandOutput {
        let answer = self.try_run(line.split_whitespace());
        assert_ne!(
            answer.code,
            0,
            "{} {line} succeeded\nout: {}\nerr: {}",
            self.name(),
            answer.out,
            answer.err
        );
        answer
    }

    /// Runs a command line with `input` on stdin.
    pub fn with_input(&self, line: &str, input: &[u8]) -> CommandOutput {
        let mut child = self
            .command(line.split_whitespace())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|e| panic!("start docker {line}: {e}"));
        let mut stdin = child.stdin.take().unwrap_or_else(|| panic!("docker {line} has no stdin"));
        let bytes = input.to_owned();
        let writer = std::thread::spawn(move || stdin.write_all(&bytes));
        let output =
            crate::wait::finish(&mut child).unwrap_or_else(|e| panic!("wait for docker {line}: {e}"));
        // Writing fails if the client exits early. Its exit code and output then show why.
        let _early = writer.join();
        answer(output)
    }

    /// Runs a command line in a terminal and types `input` when `prompt` appears. Returns the exit code and
    /// terminal output.
    pub fn typed(&self, line: &str, prompt: &str, input: &[u8]) -> (i32, String) {
        crate::terminal::typed_at(&self.command(line.split_whitespace()), prompt, input)
    }

    /// Spawns a long-running command with piped stdio.
    pub fn spawn(&self, line: &str) -> Child {
        self.command(line.split_whitespace())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|e| panic!("start docker {line}: {e}"))
    }

    /// Sends a GET request directly to the API.
    pub fn get(&self, path: &str) -> Result<Value, String> {
        let reply = http::request(&self.socket, "GET", &format!("/v1.45/{path}"), "");
        let good = reply.status == 200;
        if good { Ok(reply.json()) } else { Err(format!("GET {path}: {} {}", reply.status, reply.body)) }
    }

    /// Like [`Docker::get`], for endpoints that return an array.
    pub fn list(&self, path: &str) -> Result<Vec<Value>, String> {
        Ok(self.get(path)?.as_array().cloned().unwrap_or_default())
    }

    /// Sends a mutating request directly to the API. A missing object is not an error.
    pub fn call(&self, method: &str, path: &str, body: &Value) -> Result<(), String> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let reply = http::request(&self.socket, method, &format!("/v1.45/{path}"), &body);
        let gone = method == "DELETE" && reply.status == 404;
        let good = gone || reply.status < 300;
        if good { Ok(()) } else { Err(format!("{method} {path}: {} {}", reply.status, reply.body)) }
    }

    /// Returns the parsed `docker inspect` output for an object.
    pub fn inspect(&self, what: &str) -> Value {
        let text = self.ok_args(&["inspect", what]);
        let mut list: Vec<Value> =
            serde_json::from_str(&text).unwrap_or_else(|e| panic!("docker inspect {what}: {e}\n{text}"));
        list.pop().unwrap_or_default()
    }
}

/// Returns the directory with the reference clients. Callers must require [`fixtures::micromamba`].
pub fn reference_clients() -> PathBuf {
    fixtures::conda(PACKAGES).join("bin")
}

/// Returns the path of the reference Docker CLI, or of the older one on a machine without micromamba.
pub fn executable() -> PathBuf {
    if fixtures::micromamba().is_ok() { reference_clients().join("docker") } else { older_executable() }
}

/// Like [`executable`], for Docker Compose.
pub fn compose() -> PathBuf {
    if fixtures::micromamba().is_ok() { reference_clients().join("docker-compose") } else { older_compose() }
}

/// Returns the path of Debian forky's Docker CLI.
pub fn older_executable() -> PathBuf {
    forky::unpacked("docker-cli", &["docker-cli"]).join("usr/bin/docker")
}

/// Returns the path of Debian forky's Docker Compose.
pub fn older_compose() -> PathBuf {
    forky::docker().join("usr/libexec/docker/cli-plugins/docker-compose")
}

/// Converts a finished process's output to a [`CommandOutput`].
pub fn answer(output: Output) -> CommandOutput {
    use std::os::unix::process::ExitStatusExt;
    let code = output.status.code().unwrap_or_else(|| 128 + output.status.signal().unwrap_or(0));
    CommandOutput {
        code,
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
