//! Lexical operations on paths in an image or build context. `..` cannot escape the root.

/// Normalizes a path lexically by removing `.`, `x/..`, and repeated or trailing slashes.
pub fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/').filter(|part| !matches!(*part, "" | ".")) {
        match parts.last() {
            _ if part != ".." => parts.push(part),
            Some(last) if *last != ".." => drop(parts.pop()),
            _ if is_absolute => {}
            _ => parts.push(part),
        }
    }
    match (is_absolute, parts.is_empty()) {
        (true, _) => format!("/{}", parts.join("/")),
        (false, true) => ".".to_owned(),
        (false, false) => parts.join("/"),
    }
}

/// Resolves `path` against `dir`. Absolute paths are returned unchanged.
pub fn join(dir: &str, path: &str) -> String {
    match path {
        "" => rooted(dir),
        path if path.starts_with('/') => path.to_owned(),
        path => clean(&format!("/{dir}/{path}")),
    }
}

/// Resolves the destination of a `COPY` or `ADD` like [`join`]. If the destination denotes a directory, the
/// result ends with a slash.
pub fn target(dir: &str, path: &str) -> String {
    let mut joined = join(dir, path);
    let is_dir = matches!(path, "" | ".") || path.ends_with('/') || path.ends_with("/.");
    if is_dir && !joined.ends_with('/') {
        joined.push('/');
    }
    joined
}

/// Returns the normalized absolute form of `path`.
pub fn rooted(path: &str) -> String {
    clean(&format!("/{path}"))
}

/// Returns the last path component.
pub fn base(path: &str) -> &str {
    path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

/// Derives a safe file name from user input, falling back to `__unnamed__`.
pub fn file_name(wanted: &str) -> String {
    let path = rooted(wanted);
    if path == "/" { "__unnamed__".to_owned() } else { base(&path).to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_cleaned_without_looking_at_files() {
        for (path, expected) in [
            ("a//b/./c/../d/", "a/b/d"),
            ("/../../a", "/a"),
            ("../a/../..", "../.."),
            ("", "."),
            ("a/..", "."),
            ("/", "/"),
        ] {
            assert_eq!(clean(path), expected, "{path}");
        }
        assert_eq!(rooted("../../d/./../a"), "/a");
    }

    #[test]
    fn the_slash_at_a_targets_end_counts() {
        for (path, expected) in [
            ("b", "/w/b"),
            ("./c/", "/w/c/"),
            (".", "/w/"),
            ("", "/w/"),
            ("/x/", "/x/"),
            ("/", "/"),
            ("../..", "/"),
            ("/x/.", "/x/./"),
        ] {
            assert_eq!(target("/w", path), expected, "{path}");
        }
        assert_eq!(join("", "a"), "/a");
        assert_eq!(join("/a", ""), "/a");
    }
}
