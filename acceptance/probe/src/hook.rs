//! OCI hook mode: records one line describing the hook process and the state passed by the runtime.

use serde_json::{Value, json};
use std::fs::OpenOptions;
use std::io::{self, Read, Write};

/// Appends the record for the hook `name` to `file`.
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
    // A single write in append mode keeps the lines of multiple hooks in order.
    OpenOptions::new().create(true).append(true).open(file)?.write_all(format!("{line}\n").as_bytes())
}
