//! Simulates an interactive user by running a command in a script(1) pseudo-terminal and typing into it.

use std::io::{Read, Write};
use std::process::{Command, Stdio};

/// Runs a command in a terminal of 33 rows and 101 columns and types `input` at the shell prompt. Returns the
/// exit code and terminal output.
///
/// The command's arguments must not contain single quotes.
pub fn typed(command: &Command, input: &[u8]) -> (i32, String) {
    typed_at(command, "# ", input)
}

/// Like [`typed`], with a custom prompt. If the prompt is empty, the input is typed immediately.
pub fn typed_at(command: &Command, prompt: &str, input: &[u8]) -> (i32, String) {
    let words: Vec<String> = std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|w| format!("'{}'", w.to_string_lossy()))
        .collect();
    // Guard against sessions that never exit.
    let mut script = Command::new("timeout");
    script.args(["20", "script"]);
    for (key, value) in command.get_envs() {
        match value {
            Some(value) => script.env(key, value),
            None => script.env_remove(key),
        };
    }
    let shell = format!("stty rows 33 cols 101; {}", words.join(" "));
    let mut child = script
        .args(["-q", "-e", "-c", &shell, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap_or_else(|e| panic!("start script: {e}"));
    let mut stdin = child.stdin.take().unwrap_or_else(|| panic!("script has no stdin"));
    let mut stdout = child.stdout.take().unwrap_or_else(|| panic!("script has no stdout"));
    // Wait for the prompt: until the client enables raw mode, the line discipline would interpret the keys.
    let mut seen = Vec::new();
    let mut buffer = [0u8; 4096];
    while !String::from_utf8_lossy(&seen).contains(prompt) {
        match stdout.read(&mut buffer) {
            Ok(0) | Err(_) => break,
            Ok(count) => seen.extend_from_slice(&buffer[..count]),
        }
    }
    stdin.write_all(input).unwrap_or_else(|e| panic!("type: {e}"));
    stdout.read_to_end(&mut seen).unwrap_or_else(|e| panic!("read the terminal: {e}"));
    let status = child.wait().unwrap_or_else(|e| panic!("wait for script: {e}"));
    drop(stdin);
    (status.code().unwrap_or(-1), String::from_utf8_lossy(&seen).into_owned())
}
