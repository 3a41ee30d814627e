//! The probe as an OCI hook: it writes one line about itself and about what the runtime told it.

use serde_json::{Value, json};
use std::fs::OpenOptions;
use std::io::{self, Read, Write};

/// Appends the line to a file.
pub fn record(name: &str, file: &str) -> io::Result<()> {
    let mut input = String::new();
    io::stdin().read_to_string(&mut input)?;
    let state: Value = serde_json::from_str(&input).unwrap_or(Value::Null);
    let cwd = std::env::current_dir().map(|path| path.to_string_lossy().into_owned()).ok();
    let line = json!({
        "name": name,
        "args": std::env::args().collect::<Vec<_>>(),
        "env": std::env::vars().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>(),
        "cwd": cwd,
        "pid": std::process::id(),
        "namespaces": crate::introspect::namespaces(),
        "root": crate::files::list("/"),
        "hostname": crate::introspect::hostname(),
        "state": state,
    });
    // The file is open for appending and the line is written at once, so the lines of several hooks keep
    // their order.
    OpenOptions::new().create(true).append(true).open(file)?.write_all(format!("{line}\n").as_bytes())
}
