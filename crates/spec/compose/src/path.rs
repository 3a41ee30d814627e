//! Path operations that work on the text of a path and never access the file system. A path in a Compose file
//! refers to the client's machine or to a container, so the path may not exist on this machine.

/// Resolves `.`, `..` and repeated slashes without accessing the file system.
pub fn clean(path: &str) -> String {
    if path.is_empty() {
        return String::new();
    }
    let rooted = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            ".." if rooted => {}
            part => parts.push(part),
        }
    }
    match (rooted, parts.join("/")) {
        (true, rest) => format!("/{rest}"),
        (false, rest) if rest.is_empty() => ".".to_owned(),
        (false, rest) => rest,
    }
}

/// Resolves `path` against `dir`.
pub fn join(dir: &str, path: &str) -> String {
    if path.starts_with('/') { clean(path) } else { clean(&format!("{dir}/{path}")) }
}

/// Returns the parent directory.
pub fn parent(path: &str) -> String {
    match path.rsplit_once('/') {
        Some(("", _)) => "/".to_owned(),
        Some((dir, _)) => clean(dir),
        None => ".".to_owned(),
    }
}

/// Returns the last path component.
pub fn name(path: &str) -> &str {
    path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

/// Returns `path` relative to `dir`. Both must be absolute.
pub fn relative(dir: &str, path: &str) -> String {
    let (dir, path) = (clean(dir), clean(path));
    let parts =
        |path: &str| path.split('/').filter(|part| !part.is_empty()).map(str::to_owned).collect::<Vec<_>>();
    let (from, to) = (parts(&dir), parts(&path));
    let common = from.iter().zip(&to).take_while(|(a, b)| a == b).count();
    let up = std::iter::repeat_n("..".to_owned(), from.len() - common);
    let way: Vec<String> = up.chain(to[common..].iter().cloned()).collect();
    if way.is_empty() { ".".to_owned() } else { way.join("/") }
}

/// Returns whether `path` is an absolute Windows drive or UNC path.
pub fn is_windows(path: &str) -> bool {
    let mut chars = path.chars();
    let drive = chars.next().is_some_and(|c| c.is_ascii_alphabetic()) && chars.next() == Some(':');
    path.starts_with(r"\\") || drive && matches!(chars.next(), Some('/' | '\\'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_joined_and_cleaned() {
        for (dir, path, result) in [
            ("/a", "b", "/a/b"),
            ("/a", "./b/../c", "/a/c"),
            ("/a", "/b/", "/b"),
            ("/", "b", "/b"),
            ("..", "../b", "../../b"),
            (".", "b", "b"),
            ("/a", "../..", "/"),
        ] {
            assert_eq!(join(dir, path), result);
        }
        assert_eq!(relative("/a/b", "/a/c/d"), "../c/d");
        assert_eq!(relative("/a", "/a"), ".");
        assert_eq!(parent("/a/b"), "/a");
        assert_eq!(parent("b"), ".");
    }
}
