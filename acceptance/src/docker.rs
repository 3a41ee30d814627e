//! A command line that talks to one node: the stock docker client, or Gantry's own, which takes the same
//! arguments.

use crate::http;
use serde_json::Value;
use std::ffi::OsStr;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};

/// The command line of one node.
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
    /// The client of the daemon at this socket. `config` is its own directory for credentials.
    pub fn new(socket: &Path, config: &Path) -> Self {
        Self {
            program: executable(),
            socket: socket.to_owned(),
            config: config.to_owned(),
            variables: Vec::new(),
        }
    }

    /// The same node, but with another program that takes docker's arguments and environment.
    #[must_use]
    pub fn by(&self, program: PathBuf) -> Self {
        Self { program, ..self.clone() }
    }

    /// The same program for another daemon.
    #[must_use]
    pub fn at(&self, socket: &Path) -> Self {
        Self { socket: socket.to_owned(), ..self.clone() }
    }

    /// The same client with one more variable, which goes before the usual ones.
    #[must_use]
    pub fn with(&self, name: &'static str, value: impl Into<String>) -> Self {
        Self { variables: [self.variables.clone(), vec![(name, value.into())]].concat(), ..self.clone() }
    }

    /// Path of the daemon's socket.
    pub fn socket(&self) -> &Path {
        &self.socket
    }

    /// The command, for callers that run it themselves.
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

    /// Name of the program.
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

    /// Runs a line, split at spaces, and panics unless it succeeds. Returns the trimmed output.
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

    /// Runs a line that must fail, and returns its result.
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

    /// Runs a line with this standard input.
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

    /// Runs a line in a terminal and types the input when the prompt appears. Returns the exit code and the
    /// screen.
    pub fn typed(&self, line: &str, prompt: &str, input: &[u8]) -> (i32, String) {
        crate::terminal::typed_at(&self.command(line.split_whitespace()), prompt, input)
    }

    /// Starts a long-running line with piped output.
    pub fn spawn(&self, line: &str) -> Child {
        self.command(line.split_whitespace())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap_or_else(|e| panic!("start docker {line}: {e}"))
    }

    /// Sends a GET request to the API itself.
    pub fn get(&self, path: &str) -> Result<Value, String> {
        let reply = http::request(&self.socket, "GET", &format!("/v1.45/{path}"), "");
        let good = reply.status == 200;
        if good { Ok(reply.json()) } else { Err(format!("GET {path}: {} {}", reply.status, reply.body)) }
    }

    /// Like [`Docker::get`], for a list.
    pub fn list(&self, path: &str) -> Result<Vec<Value>, String> {
        Ok(self.get(path)?.as_array().cloned().unwrap_or_default())
    }

    /// Sends a request that changes something to the API itself. It is not an error if the object is already
    /// gone.
    pub fn call(&self, method: &str, path: &str, body: &Value) -> Result<(), String> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let reply = http::request(&self.socket, method, &format!("/v1.45/{path}"), &body);
        let gone = method == "DELETE" && reply.status == 404;
        let good = gone || reply.status < 300;
        if good { Ok(()) } else { Err(format!("{method} {path}: {} {}", reply.status, reply.body)) }
    }

    /// `docker inspect` of any object, as JSON.
    pub fn inspect(&self, what: &str) -> Value {
        let text = self.ok_args(&["inspect", what]);
        let mut list: Vec<Value> =
            serde_json::from_str(&text).unwrap_or_else(|e| panic!("docker inspect {what}: {e}\n{text}"));
        list.pop().unwrap_or_default()
    }
}

/// The stock docker client. It does not depend on what the machine has installed.
pub fn executable() -> PathBuf {
    crate::forky::unpacked("docker-cli", &["docker-cli"]).join("usr/bin/docker")
}

/// The result of a finished command.
pub fn answer(output: Output) -> CommandOutput {
    use std::os::unix::process::ExitStatusExt;
    let code = output.status.code().unwrap_or_else(|| 128 + output.status.signal().unwrap_or(0));
    CommandOutput {
        code,
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}
