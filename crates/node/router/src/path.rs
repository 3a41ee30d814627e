//! Path normalization. A backend may treat `//admin`, `/%61dmin` and `/x/../admin` as `/admin`. The proxy
//! normalizes these paths too, so that clients cannot use them to bypass a rule that protects `/admin`.

use std::borrow::Cow;

/// Normalizes a path for forwarding by decoding unreserved characters and removing dot segments (RFC 3986,
/// section 6.2.2). Returns `None` if a segment hides a `..` that only some backends would resolve, as in
/// `a%2F..`, `a\..` or `..;`.
pub fn normal(path: &str) -> Option<Cow<'_, str>> {
    if !path.contains(['%', '\\']) && !path.contains("/.") && !path.starts_with("//") {
        return Some(Cow::Borrowed(path));
    }
    let text =
        decoded(path, |byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~'));
    let mut parts: Vec<&str> = Vec::new();
    let mut is_dir = true;
    for part in text.split('/') {
        is_dir = matches!(part, "" | "." | "..");
        match part {
            "." => {}
            ".." => drop(parts.pop()),
            "" if parts.is_empty() => {}
            part if lenient_segments(&decoded(part, |_| true)).any(|segment| segment == "..") => return None,
            part => parts.push(part),
        }
    }
    if parts.last() == Some(&"") {
        parts.pop();
    }
    let end = if is_dir && !parts.is_empty() { "/" } else { "" };
    Some(Cow::Owned(format!("/{}{end}", parts.join("/"))))
}

/// Returns the path used for rule matching: fully decoded, with repeated slashes collapsed.
pub fn plain(normal: &str) -> Cow<'_, str> {
    if !normal.contains('%') && !normal.contains("//") {
        return Cow::Borrowed(normal);
    }
    Cow::Owned(collapse_slashes(&decoded(normal, |_| true)))
}

fn collapse_slashes(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    for c in text.chars() {
        if c != '/' || !plain.ends_with('/') {
            plain.push(c);
        }
    }
    plain
}

/// Returns the way in which a lenient backend reads a [`plain`] path, if that may differ. Servlet containers
/// ignore `;parameters`, WHATWG URL parsers treat `\` as `/`, and some servers resolve `.` after decoding.
pub fn lenient(plain: &str) -> Option<String> {
    if !plain.contains([';', '\\']) && !plain.contains("/.") {
        return None;
    }
    let segments: Vec<&str> =
        lenient_segments(plain).map(|part| if part == "." { "" } else { part }).collect();
    Some(collapse_slashes(&segments.join("/")))
}

fn lenient_segments(path: &str) -> impl Iterator<Item = &str> {
    path.split(['/', '\\']).map(|segment| segment.split_once(';').map_or(segment, |(name, _)| name))
}

/// Decodes the percent-encoded bytes accepted by `is_meant`.
fn decoded(text: &str, is_meant: impl Fn(u8) -> bool) -> String {
    let bytes = text.as_bytes();
    let mut out = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        let code = bytes.get(at + 1..at + 3).and_then(|digits| std::str::from_utf8(digits).ok());
        let code = code.filter(|digits| digits.bytes().all(|b| b.is_ascii_hexdigit()));
        let code = code.and_then(|digits| u8::from_str_radix(digits, 16).ok());
        match code.filter(|code| *byte == b'%' && is_meant(*code)) {
            Some(code) => {
                out.push(code);
                at += 3;
            }
            None => {
                out.push(*byte);
                at += 1;
            }
        }
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_directory_has_one_spelling() {
        for (path, forwarded, seen) in [
            ("/admin/x", "/admin/x", "/admin/x"),
            ("//admin/x", "/admin/x", "/admin/x"),
            ("/%61dmin/x", "/admin/x", "/admin/x"),
            ("/x/../admin/", "/admin/", "/admin/"),
            ("/x/%2e%2E/admin", "/admin", "/admin"),
            ("/./admin", "/admin", "/admin"),
            ("/a/b/..", "/a/", "/a/"),
            ("/../../admin", "/admin", "/admin"),
            ("/a//admin", "/a//admin", "/a/admin"),
            ("/proxy/http://b.example/", "/proxy/http://b.example/", "/proxy/http:/b.example/"),
            ("/a%20b%2Fc", "/a%20b%2Fc", "/a b/c"),
            ("/main...feature%2Fx", "/main...feature%2Fx", "/main...feature/x"),
            ("/%zz%4", "/%zz%4", "/%zz%4"),
            ("/.well-known/x", "/.well-known/x", "/.well-known/x"),
            ("/", "/", "/"),
            ("//", "/", "/"),
            ("/..", "/", "/"),
        ] {
            let normal = normal(path).unwrap_or_else(|| panic!("{path} is refused"));
            assert_eq!((normal.as_ref(), plain(&normal).as_ref()), (forwarded, seen), "{path}");
        }
        for path in [
            "/x%2f..%2fadmin",
            "/admin%2F..%2fpub",
            "/x%5c..%5cadmin",
            "/x\\..\\admin",
            "/x/..;/admin",
            "/x/%%32e%%32e/admin",
        ] {
            assert_eq!(normal(path), None, "{path}");
        }
    }
}
