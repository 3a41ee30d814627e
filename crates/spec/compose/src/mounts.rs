//! Parser for the short mount syntax: `data:/var/lib:ro`, `./here:/there`, `/anonymous`.

use crate::error::{Cause, InvalidMount};
use crate::position::Mark;
use crate::tree::{Map, Node, Value};

const PROPAGATIONS: [&str; 6] = ["rprivate", "private", "rshared", "shared", "rslave", "slave"];

/// Components of a `SOURCE:TARGET:OPTIONS` string.
#[derive(Debug, PartialEq, Eq)]
pub struct ShortMount<'t> {
    pub source: &'t str,
    pub target: &'t str,
    pub options: &'t str,
}

/// Splits a short-syntax mount into its source, target and options, which are separated by colons. A colon is
/// not a separator if it is inside `${…}` or follows a Windows drive letter.
pub fn split(text: &str) -> Result<ShortMount<'_>, Cause> {
    let wrong = |reason| Cause::Mount { mount: text.to_owned(), reason };
    if text.is_empty() {
        return Err(wrong(InvalidMount::Empty));
    }
    let parts = if text.len() < 3 { vec![text] } else { parts(text) };
    if parts.contains(&"") {
        return Err(wrong(InvalidMount::Part));
    }
    match parts[..] {
        [target] => Ok(ShortMount { source: "", target, options: "" }),
        [source, target] => Ok(ShortMount { source, target, options: "" }),
        [source, target, options] => Ok(ShortMount { source, target, options }),
        _ => Err(wrong(InvalidMount::Colons)),
    }
}

fn parts(text: &str) -> Vec<&str> {
    let (mut parts, mut start, mut variables) = (Vec::new(), 0, 0_u32);
    for (at, c) in text.char_indices() {
        let is_drive = || is_drive(&text[start..=at]) && at == start + 1;
        match c {
            '$' if text[at + 1..].starts_with('{') => variables += 1,
            '}' if variables > 0 => variables -= 1,
            ':' if variables == 0 && !is_drive() => {
                parts.push(&text[start..at]);
                start = at + 1;
            }
            _ => {}
        }
    }
    parts.push(&text[start..]);
    parts
}

/// Returns whether a path starts with a drive letter, such as `c:`.
fn is_drive(path: &str) -> bool {
    let mut chars = path.chars();
    chars.next().is_some_and(char::is_alphabetic) && chars.next() == Some(':')
}

/// Returns whether a source is a host path rather than a volume name.
fn is_path(source: &str) -> bool {
    source.starts_with(['.', '/', '~']) || source.starts_with(r"\\") || is_drive(source)
}

/// Expands a mount from short to long syntax.
pub fn long(text: &str, at: Mark) -> Result<Node, Cause> {
    let short = split(text)?;
    let node = |value: Value| Node::new(value, at);
    let mut mount = Map::new();
    let (mut bind, mut volume) = (Map::new(), Map::new());
    for option in short.options.split(',') {
        match option {
            "ro" => drop(mount.insert("read_only".into(), node(Value::Bool(true)))),
            "rw" => drop(mount.remove("read_only")),
            "nocopy" => drop(volume.insert("nocopy".into(), node(Value::Bool(true)))),
            "z" | "Z" => drop(bind.insert("selinux".into(), node(Value::text(option)))),
            _ if PROPAGATIONS.contains(&option) => {
                bind.insert("propagation".into(), node(Value::text(option)));
            }
            // Docker ignores unknown options.
            _ => {}
        }
    }
    let is_bind = is_path(short.source);
    if is_bind {
        bind.insert("create_host_path".into(), node(Value::Bool(true)));
    }
    let kind = if is_bind { "bind" } else { "volume" };
    mount.insert("type".into(), node(Value::text(kind)));
    if !short.source.is_empty() {
        mount.insert("source".into(), node(Value::text(short.source)));
    }
    mount.insert("target".into(), node(Value::text(crate::path::clean(short.target))));
    if is_bind || !bind.is_empty() {
        mount.insert("bind".into(), node(Value::Map(bind)));
    }
    // Docker omits the `volume` map for specs of one or two characters.
    if !is_bind && text.len() > 2 || !volume.is_empty() {
        mount.insert("volume".into(), node(Value::Map(volume)));
    }
    Ok(node(Value::Map(mount)))
}
