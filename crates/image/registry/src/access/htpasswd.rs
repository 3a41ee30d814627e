//! Users: a file of names and bcrypt hashes of passwords, as `htpasswd -B` writes it. It is read again when
//! it changes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use gantry_credentials::htpasswd::{self, Entry};
use parking_lot::Mutex;

use crate::stamp::FileStamp;

/// A file of users that can't be used.
#[derive(Debug, thiserror::Error)]
pub enum HtpasswdError {
    /// Not readable.
    #[error("read the registry's users in {}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// A line without a user and a bcrypt hash.
    #[error(
        "line {line} of {}: NAME:HASH with a bcrypt hash is expected, as htpasswd -B makes it",
        path.display()
    )]
    Line {
        /// The file.
        path: PathBuf,
        /// Counted from 1.
        line: usize,
    },
}

/// The users of the registry.
#[derive(Debug)]
pub struct Users {
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    stamp: Option<FileStamp>,
    users: Arc<htpasswd::Users>,
}

impl Users {
    /// Reads the file.
    ///
    /// # Errors
    /// Fails if the file can't be read, or if a line is not a user with a bcrypt hash.
    pub fn open(path: impl Into<PathBuf>) -> Result<Users, HtpasswdError> {
        let path = path.into();
        let failed = |source| HtpasswdError::Read { path: path.clone(), source };
        let stamp = FileStamp::from_path(&path).map_err(failed)?;
        let (users, invalid_lines) = read(&path).map_err(failed)?;
        if let Some(line) = invalid_lines.first().copied() {
            return Err(HtpasswdError::Line { path, line });
        }
        Ok(Users { path, state: Mutex::new(State { stamp: Some(stamp), users: Arc::new(users) }) })
    }

    /// Whether the file has this user now.
    pub fn knows(&self, user: &str) -> bool {
        self.current().contains(user)
    }

    /// Whether this is a user with the right password. Takes equally long for unknown names.
    pub async fn verify(&self, user: &str, password: &str) -> bool {
        let is_correct = self.current().verify(user, password).await;
        if !is_correct {
            tracing::info!(user = %user.escape_debug(), "a login at the registry was refused");
        }
        is_correct
    }

    /// The users that the file has now. An invalid line locks out only its own user. If the file is missing
    /// for a moment, nothing changes.
    fn current(&self) -> Arc<htpasswd::Users> {
        let mut state = self.state.lock();
        let stamp = FileStamp::from_path(&self.path);
        if stamp.as_ref().ok() == state.stamp.as_ref() {
            return Arc::clone(&state.users);
        }
        match stamp.and_then(|stamp| Ok((stamp, read(&self.path)?))) {
            Ok((stamp, (users, invalid_lines))) => {
                for line in invalid_lines {
                    tracing::error!(path = %self.path.display(), line, "no user with a bcrypt hash");
                }
                tracing::info!(path = %self.path.display(), users = users.len(), "the registry's users were read anew");
                *state = State { stamp: Some(stamp), users: Arc::new(users) };
            }
            Err(error) if state.stamp.is_some() => {
                tracing::error!(path = %self.path.display(), %error, "the registry's users can't be read; the former ones stay");
                state.stamp = None;
            }
            Err(_) => {}
        }
        Arc::clone(&state.users)
    }
}

/// Returns the users, and the numbers of the invalid lines.
fn read(path: &Path) -> io::Result<(htpasswd::Users, Vec<usize>)> {
    let text = std::fs::read_to_string(path)?;
    let (mut entries, mut invalid_lines) = (Vec::new(), Vec::new());
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        // Only the cost of the hash slows down guessing here. Docker's registry also accepts only bcrypt.
        match line.parse().ok().filter(Entry::is_bcrypt) {
            Some(entry) => entries.push(entry),
            None => invalid_lines.push(index + 1),
        }
    }
    Ok((entries.into_iter().collect(), invalid_lines))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As `htpasswd -B -C 4` writes it.
    fn line(user: &str, password: &str) -> String {
        let hash = bcrypt::hash_with_salt(password, 4, *b"sixteen bytes...").expect("hash");
        format!("{user}:{}\n", hash.format_for_version(bcrypt::Version::TwoY))
    }

    #[tokio::test]
    async fn passwords_are_verified_and_the_file_is_read_anew() {
        let dir = tempfile::tempdir().expect("folder");
        let path = dir.path().join("users");
        std::fs::write(&path, format!("# users\n\n{}", line("anna", "geheim"))).expect("write");
        let users = Users::open(&path).expect("users");
        assert!(users.verify("anna", "geheim").await);
        assert!(users.verify("anna", "geheim").await, "from memory");
        assert!(!users.verify("anna", "anders").await);
        assert!(!users.verify("bert", "geheim").await);
        assert!(!users.verify("", "").await);
        std::fs::write(&path, format!("{}broken\n{}", line("anna", "anders"), line("bert", "geheim")))
            .expect("write");
        assert!(!users.verify("anna", "geheim").await, "the old password is forgotten");
        assert!(users.verify("anna", "anders").await && users.verify("bert", "geheim").await);
        std::fs::remove_file(&path).expect("remove");
        assert!(users.verify("anna", "anders").await, "replaced in a moment");
        std::fs::write(&path, "").expect("write");
        assert!(!users.verify("anna", "anders").await);
    }

    #[test]
    fn a_file_that_is_wrong_is_refused_by_its_line() {
        let dir = tempfile::tempdir().expect("folder");
        let path = dir.path().join("users");
        for wrong in ["anna:{SHA}0DPiKuNIrrVmD8IUCuw1hQxNqZc=", "anna:plain", "anna", ":$2y$05$x"] {
            std::fs::write(&path, format!("{}{wrong}\n", line("bert", "x"))).expect("write");
            let error = Users::open(&path).expect_err("wrong").to_string();
            assert!(error.starts_with("line 2 of") && error.contains("htpasswd -B"), "{error}");
        }
        assert!(matches!(Users::open(dir.path().join("none")), Err(HtpasswdError::Read { .. })));
    }
}
