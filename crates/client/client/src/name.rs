//! Tracks the name under which the executable was invoked. When run through a symlink named `docker`, the
//! executable acts as the Docker CLI.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::OnceLock;

pub use gantry_api::version::DOCKER_VERSION;

/// The name under which the executable was invoked. Stored in a global because the name never changes and can
/// appear in any message.
static NAME: OnceLock<Name> = OnceLock::new();

/// The Buildx release that the built-in `buildx` command is compatible with.
pub const BUILDX_VERSION: &str = "0.34.1";

/// A name under which the executable can be invoked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Name {
    /// `gantry`, or any unrecognized name.
    Gantry,
    /// `docker`, which enables Docker CLI compatibility.
    Docker,
}

/// Records the invocation name. Only the first call has an effect.
pub fn set(name: Name) {
    NAME.get_or_init(|| name);
}

/// Returns the invocation name.
pub fn get() -> Name {
    NAME.get().copied().unwrap_or(Name::Gantry)
}

impl Name {
    /// Determines the name from `argv[0]`.
    pub fn from_argv0(program: &OsStr) -> Name {
        if Path::new(program).file_name().is_some_and(|name| name == "docker") {
            Name::Docker
        } else {
            Name::Gantry
        }
    }

    /// Returns the command name as users type it.
    pub fn word(self) -> &'static str {
        match self {
            Name::Gantry => "gantry",
            Name::Docker => "docker",
        }
    }

    /// Replaces `gantry` with the invocation name (such as `docker`) in the example commands of a help text
    /// or hint. `gantry daemon` is left unchanged.
    pub fn substitute(self, text: &str) -> String {
        let word = self.word();
        let text = text
            .replace("Usage: gantry ", &format!("Usage: {word} "))
            .replace("\n  gantry ", &format!("\n  {word} "))
            .replace("'gantry COMMAND", &format!("'{word} COMMAND"))
            .replace("$(gantry ", &format!("$({word} "))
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
