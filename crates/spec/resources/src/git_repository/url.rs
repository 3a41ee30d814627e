//! The URLs of Git repositories (git-clone(1), "GIT URLS").

use super::consists_of;

/// The URL of a remote repository. It has no password, query, escapes or parent directories, so Git, curl and
/// OpenSSH agree on its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GitUrl<'u> {
    /// `https`, `http`, `git` or `ssh`.
    pub scheme: &'u str,
    /// The user of an SSH URL, or empty.
    pub user: &'u str,
    /// The hostname or address. An IPv6 address has brackets.
    pub host: &'u str,
    /// The port, or the scheme's default.
    pub port: u16,
    /// Everything before `path`, such as `https://example.org/` or `git@example.org:`.
    pub prefix: &'u str,
    /// The path on the server.
    pub path: &'u str,
}

impl<'u> GitUrl<'u> {
    /// Parses `SCHEME://[USER@]HOST[:PORT]/PATH` or `USER@HOST:PATH`.
    pub fn parse(url: &'u str) -> Option<Self> {
        let (scheme, (authority, path)) = match url.split_once("://") {
            Some((scheme, rest)) => (scheme, rest.split_once('/')?),
            None => ("ssh", url.split_once(':').filter(|(authority, _)| authority.contains('@'))?),
        };
        let default_port = match scheme {
            "https" => 443,
            "http" => 80,
            "git" => 9418,
            "ssh" => 22,
            _ => return None,
        };
        let (user, address) =
            authority.split_once('@').filter(|_| scheme == "ssh").unwrap_or(("", authority));
        let (host, port) = match address.rsplit_once(':').filter(|_| !address.ends_with(']')) {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (address, default_port),
        };
        let is_name = |text: &str| consists_of(text, b"-._") && !text.starts_with('-');
        let ipv6 = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let is_valid = is_name(user)
            && ipv6.map_or(is_name(host) && !host.is_empty(), |it| it.parse::<std::net::Ipv6Addr>().is_ok())
            && consists_of(path, b"-._~/+")
            && !path.contains("..")
            && !path.starts_with('-')
            && !path.trim_matches('/').is_empty();
        let prefix = &url[..url.len() - path.len()];
        is_valid.then_some(Self { scheme, user, host, port, prefix, path })
    }

    /// Returns whether both have the same scheme, host and port.
    pub fn has_origin_of(&self, other: &GitUrl<'_>) -> bool {
        (self.scheme, self.port) == (other.scheme, other.port) && self.host.eq_ignore_ascii_case(other.host)
    }

    /// Resolves a submodule's URL, which is relative if it begins with `./` or `../`.
    pub fn join(&self, url: &str) -> String {
        if !url.starts_with("./") && !url.starts_with("../") {
            return url.to_owned();
        }
        let mut parts = Vec::from_iter(self.path.trim_end_matches('/').split('/'));
        for part in url.split('/').filter(|it| !matches!(*it, "" | ".")) {
            match part {
                ".." if parts.pop().is_some() => {}
                part => parts.push(part),
            }
        }
        format!("{}{}", self.prefix, parts.join("/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_ssh_urls_are_parsed() {
        let parts = |url| GitUrl::parse(url).map(|it| (it.scheme, it.user, it.host, it.port, it.path));
        assert_eq!(parts("git@example.org:a/b.git"), Some(("ssh", "git", "example.org", 22, "a/b.git")));
        assert_eq!(parts("ssh://git@[fd00::1]:2222/a"), Some(("ssh", "git", "[fd00::1]", 2222, "a")));
        assert_eq!(parts("https://example.org/a"), Some(("https", "", "example.org", 443, "a")));
        for url in
            ["ssh://git:word@h/a", "ssh://-h/a", "-u@h:a", "git@h:-a", "h:a", "https://u@h/a", "http://h/"]
        {
            assert_eq!(parts(url), None, "{url}");
        }
    }

    #[test]
    fn a_relative_url_stays_on_its_server() {
        let join = |base, url| GitUrl::parse(base).unwrap().join(url);
        assert_eq!(join("https://h/a/b.git", "../c.git"), "https://h/a/c.git");
        assert_eq!(join("git@h:a/b", "../../c/d"), "git@h:c/d");
        assert_eq!(GitUrl::parse(&join("https://h/a", "../../other/b")), None);
    }
}
