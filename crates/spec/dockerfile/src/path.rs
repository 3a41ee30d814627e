//! A path names a file inside an image or a context; `/` is the root, and nothing leads above it.

/// The shortest path with the same meaning, without looking at files: no `.`, no `x/..`, no `//`, no `/` at the end.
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

/// A path seen from a folder. An absolute path stays as it is written.
pub fn join(dir: &str, path: &str) -> String {
    match path {
        "" => rooted(dir),
        path if path.starts_with('/') => path.to_owned(),
        path => clean(&format!("/{dir}/{path}")),
    }
}

/// As [`join`], for the target of a copy: a slash at the end stays, because it says that the target is a folder.
pub fn target(dir: &str, path: &str) -> String {
    let mut joined = join(dir, path);
    let is_dir = matches!(path, "" | ".") || path.ends_with('/') || path.ends_with("/.");
    if is_dir && !joined.ends_with('/') {
        joined.push('/');
    }
    joined
}

/// The clean path from the root.
pub fn rooted(path: &str) -> String {
    clean(&format!("/{path}"))
}

/// The last part of a path.
pub fn base(path: &str) -> &str {
    path.trim_end_matches('/').rsplit('/').next().unwrap_or_default()
}

/// A name that a file can have, made of what somebody wants to call it.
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
