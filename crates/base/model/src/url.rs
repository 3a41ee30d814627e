//! URLs: removing credentials before display, and parsing the `http:PORT/PATH` form of labels.

/// A text whose web addresses have no `user:password@`. A user alone goes too, because it may be a token.
pub fn without_logins(text: &str) -> String {
    let mut parts = text.split("://");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for rest in parts {
        let authority =
            rest.split(|letter: char| letter == '/' || letter.is_whitespace()).next().unwrap_or_default();
        // The user of SSH is part of the address.
        let login =
            authority.rfind('@').filter(|at| !shown.ends_with("ssh") || authority[..*at].contains(':'));
        shown.extend(["://", &rest[login.map_or(0, |at| at + 1)..]]);
    }
    shown
}

/// An address without its login, and without its query, which may carry a signature that is as secret as a password.
pub fn without_secrets(address: &str) -> String {
    without_logins(address.split('?').next().unwrap_or_default())
}

/// Port and path of `http:8080/run`.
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
