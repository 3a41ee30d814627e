//! URL helpers that remove credentials before display and parse label values of the form `http:PORT/PATH`.

/// Strips `user:password@` from every URL in `text`. A bare username is also stripped, because it may be a
/// token.
pub fn without_logins(text: &str) -> String {
    let mut parts = text.split("://");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        let authority =
            rest.split(|letter: char| letter == '/' || letter.is_whitespace()).next().unwrap_or_default();
        // Keep SSH usernames, which are part of the address.
        let login =
            authority.rfind('@').filter(|at| !shown.ends_with("ssh") || authority[..*at].contains(':'));
        shown.extend(["://", &rest[login.map_or(0, |at| at + 1)..]]);
    }
    shown
}

/// Strips the credentials and query string from a URL. The query may contain a signature that is as sensitive
/// as a password.
pub fn without_secrets(address: &str) -> String {
    without_logins(address.split('?').next().unwrap_or_default())
}

/// Parses a trigger such as `http:8080/run` into its port and path.
pub(crate) fn http_call(text: &str) -> Option<(u16, String)> {
    let place = text.strip_prefix("http:")?;
    let (port, path) = place.split_once('/').unwrap_or((place, ""));
    let is_plain = path.bytes().all(|b| b.is_ascii_graphic() && !b"<>\"`#".contains(&b));
    let port = port.parse().ok().filter(|port| *port != 0 && is_plain)?;
    Some((port, format!("/{path}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_logins_go() {
        assert_eq!(
            without_logins("ADD https://me:p@ss@host/a@b http://token@h /x"),
            "ADD https://host/a@b http://h /x"
        );
        for text in ["ssh://git@host:22/a.git", "git@host:a.git", "http://host a@b", "://", ""] {
            assert_eq!(without_logins(text), text);
        }
    }
}
