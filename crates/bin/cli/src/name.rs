//! The name by which the program was called. Through a link named `docker` it stands in for Docker's client.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::OnceLock;

/// The release of Docker whose API version the client speaks.
pub const DOCKER_VERSION: &str = "28.5.2";

/// A process has one name for its whole life, and any message may need it.
static NAME: OnceLock<Name> = OnceLock::new();

/// A name of the program.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Name {
    /// Its own, or any that means nothing.
    Gantry,
    /// `docker`.
    Docker,
}

/// Notes the name of this process. Only the first call counts.
pub fn set(name: Name) {
    NAME.get_or_init(|| name);
}

/// The name of this process.
pub fn get() -> Name {
    NAME.get().copied().unwrap_or(Name::Gantry)
}

impl Name {
    /// The name in the first word of a command line.
    pub fn from_argv0(program: &OsStr) -> Name {
        if Path::new(program).file_name().is_some_and(|name| name == "docker") {
            Name::Docker
        } else {
            Name::Gantry
        }
    }

    /// The word that users type.
    pub fn word(self) -> &'static str {
        match self {
            Name::Gantry => "gantry",
            Name::Docker => "docker",
        }
    }

    /// Puts this name into the command lines of a help text or a hint. The servers keep their own.
    pub fn substitute(self, text: &str) -> String {
        let word = self.word();
        let text = text
            .replace("Usage: gantry ", &format!("Usage: {word} "))
            .replace("`gantry ", &format!("`{word} "));
        text.replace(&format!("`{word} daemon"), "`gantry daemon")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_name_the_program_as_it_was_called() {
        let hint = "`gantry ps` asks /run/gantry.sock, where `gantry daemon` listens";
        assert_eq!(Name::from_argv0("/docker/gantry".as_ref()).substitute(hint), hint);
        assert_eq!(
            Name::from_argv0("/usr/bin/docker".as_ref()).substitute(hint),
            "`docker ps` asks /run/gantry.sock, where `gantry daemon` listens"
        );
    }
}
