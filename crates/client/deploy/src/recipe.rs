//! Finds a source tree's Dockerfile, or generates one for its language.
//!
//! A project that is not understood is rejected, because a guess would fail later and less clearly. The
//! project's files are untrusted: their values reach a Dockerfile only as a numeric version, through
//! `dockerfile::word`, or as the JSON-encoded start command.

mod dockerfile;
mod java;
mod languages;
mod native;
mod node;
mod php;
mod python;
mod ruby;
mod tree;
mod version;

use crate::error::{Error, Result};
use dockerfile::COPY_PRIVATE;
use gantry_dockerfile::ignore::Patterns;
use std::path::Path;
use tree::Tree;

/// Instructions for building an image from a source tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipe {
    /// Short description of the detected project type.
    pub kind: String,
    /// Contents of the Dockerfile.
    pub dockerfile: String,
    /// Whether the Dockerfile came from the source tree instead of being generated.
    pub is_own: bool,
    /// Port that the application listens on.
    pub port: u16,
}

/// Default value of the `PORT` environment variable.
pub const PORT: u16 = 8080;

/// The reason that no Dockerfile can be generated.
#[derive(Debug, thiserror::Error)]
enum Unsupported {
    #[error("found no Dockerfile, no Compose file and none of these files:\n  {}", languages::marker_files())]
    Unknown,
    #[error("it contains projects in several languages ({}). Select one with a web command in a Procfile", .0.join(", "))]
    Ambiguous(Vec<&'static str>),
    #[error("{file} is invalid: {reason}")]
    Invalid { file: String, reason: String },
    #[error("no known version of {tool} matches {requirement:?}")]
    Version { tool: &'static str, requirement: String },
    #[error("{0}. Add a Procfile with the line \"web: COMMAND\"")]
    NoCommand(&'static str),
    #[error("the web command of a Procfile must select one of these executables: {0:?}")]
    Executable(Vec<String>),
    #[error("the start command names several ports: {0:?}. Replace the one to publish with $PORT")]
    Ports(Vec<u16>),
    #[error("generated Dockerfiles do not support {0}")]
    Feature(String),
}

/// Returns whether `dir` contains a project, even one that cannot be built at present.
pub fn is_project(dir: &Path) -> bool {
    let tree = Tree(dir);
    tree.first(&DOCKERFILES).is_some() || languages::has_marker(&tree)
}

const DOCKERFILES: [&str; 2] = ["Dockerfile", "dockerfile"];

impl Recipe {
    fn generated(kind: &str, port: u16, dockerfile: String) -> Recipe {
        Recipe { kind: kind.to_owned(), dockerfile, is_own: false, port }
    }

    /// Determines how to build the source in `dir`.
    pub fn find(dir: &Path) -> Result<Recipe> {
        let tree = Tree(dir);
        for name in DOCKERFILES {
            if tree.has(name) {
                // Unlike the other files, a Dockerfile may be a link to one that several projects share.
                let bytes = std::fs::read(dir.join(name)).unwrap_or_default();
                let dockerfile = String::from_utf8_lossy(&bytes).into_owned();
                let port = exposed(&dockerfile).unwrap_or(PORT);
                return Ok(Recipe {
                    kind: "using its own Dockerfile".to_owned(),
                    dockerfile,
                    is_own: true,
                    port,
                });
            }
        }
        languages::generate(&tree).map_err(|reason| Error::Stream(rejection(dir, &reason)))
    }

    /// Returns the process types in the Procfile that a generated Dockerfile does not run.
    pub fn ignored_processes(&self, dir: &Path) -> Vec<String> {
        Tree(dir).processes().into_keys().filter(|name| !self.is_own && name != "web").collect()
    }

    /// Returns the sensitive paths, such as `.env`, that would be copied into the image. A path is copied if
    /// the project's own Dockerfile copies the whole build context and `.dockerignore` does not exclude the
    /// path.
    pub fn copied_secrets(&self, dir: &Path) -> Vec<&'static str> {
        let tree = Tree(dir);
        let list = ["Dockerfile.dockerignore", ".dockerignore"].into_iter().find(|name| tree.has(name));
        let ignored = list.and_then(|name| Patterns::read(tree.read(name).as_bytes()).ok());
        let is_copied = |name: &&str| {
            self.is_own
                && tree.has(name)
                && !ignored.as_ref().is_some_and(|ignored| ignored.matches(name))
                && self.dockerfile.lines().any(|line| copies_with_dir(line, name))
        };
        [".env", ".env.local", ".git"].into_iter().filter(is_copied).collect()
    }
}

/// Returns whether a Dockerfile line copies the whole context without excluding `name`.
fn copies_with_dir(line: &str, name: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [instruction, sources @ .., _target] = words.as_slice() else { return false };
    let spares =
        |word: &&str| word.starts_with("--from") || (word.starts_with("--exclude") && word.ends_with(name));
    ["COPY", "ADD"].contains(&instruction.to_uppercase().as_str())
        && sources.iter().any(|word| [".", "./", "*"].contains(&word.trim_matches(['[', '"', ','])))
        && !sources.iter().any(spares)
}

/// Returns the first port of the last `EXPOSE` instruction.
fn exposed(dockerfile: &str) -> Option<u16> {
    let mut lines = dockerfile.lines().rev().filter_map(|line| {
        let (word, rest) = line.trim().split_once(char::is_whitespace)?;
        word.eq_ignore_ascii_case("EXPOSE").then_some(rest)
    });
    lines.next()?.split_whitespace().next()?.split('/').next()?.parse().ok()
}

/// File extension, Debian package and interpreter command for each scripting language.
const SCRIPTS: [(&str, &str, &str); 5] = [
    (".py", "python3", "python3"),
    (".rb", "ruby", "ruby"),
    (".js", "nodejs", "node"),
    (".pl", "perl", "perl"),
    (".sh", "bash", "bash"),
];

/// Builds the error message for an unsupported source tree: the reason, the alternatives and a sample
/// Dockerfile. If the tree contains a script, the sample runs that script.
fn rejection(dir: &Path, reason: &Unsupported) -> String {
    let tree = Tree(dir);
    let files = tree.list(".");
    let script = SCRIPTS.iter().find_map(|(ending, package, program)| {
        let scripts = || files.iter().filter(|name| name.ends_with(ending));
        let is_usual =
            |name: &&String| ["app", "main", "server", "start"].contains(&name.trim_end_matches(ending));
        Some((*package, format!("exec {program} {}", scripts().find(is_usual).or(scripts().next())?)))
    });
    let (package, command) = script.unwrap_or(("bash", "exec ./YOUR-PROGRAM".to_owned()));
    format!(
        "cannot determine how to build {}: {reason}

You can build an image with Cloud Native Buildpacks (https://buildpacks.io) or Railpack
(https://railpack.com) and name it in a Compose file. Or add a Dockerfile, starting from this template:

  FROM debian:stable-slim
  # Packages that the application needs.
  RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates {package}
  WORKDIR /app
  {COPY_PRIVATE} --chown=nobody . .
  USER nobody
  ENV PORT={PORT}
  EXPOSE {PORT}
  # Start command. It must stay in the foreground and listen on 0.0.0.0:$PORT.
  CMD {}",
        dir.display(),
        tree.web_command().unwrap_or(command).replace(char::is_control, " ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Detects the recipe for a directory containing `files`.
    pub(super) fn found(files: &[(&str, &str)]) -> Result<Recipe> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        Recipe::find(dir.path())
    }

    #[test]
    fn secrets_that_a_dockerfile_copies_are_found() {
        for (line, ignored, copied) in [
            ("COPY . .", "", &[".env"][..]),
            (r#"add --chown=1 [".", "/app"]"#, "other", &[".env"]),
            ("COPY . .", ".e*", &[]),
            ("COPY --exclude=**/.env . .", "", &[]),
            ("COPY --from=build . .", "", &[]),
            ("COPY page .", "", &[]),
        ] {
            let dir = tempfile::tempdir().unwrap();
            for (name, text) in [("Dockerfile", line), (".dockerignore", ignored), (".env", "A=1")] {
                std::fs::write(dir.path().join(name), text).unwrap();
            }
            assert_eq!(Recipe::find(dir.path()).unwrap().copied_secrets(dir.path()), copied, "{line}");
        }
        let dir = tempfile::tempdir().unwrap();
        ["index.php", ".env"].iter().for_each(|name| std::fs::write(dir.path().join(name), "").unwrap());
        assert!(Recipe::find(dir.path()).unwrap().copied_secrets(dir.path()).is_empty(), "ours leave it out");
    }

    #[test]
    fn an_own_dockerfile_goes_first() {
        let own = found(&[("Dockerfile", "FROM x\nEXPOSE 3000/tcp 9\n"), ("package.json", "{}")]).unwrap();
        assert_eq!((own.is_own, own.port), (true, 3000));
    }

    #[test]
    fn who_is_not_understood_gets_a_dockerfile() {
        let sentence = found(&[("notes.txt", "")]).unwrap_err().sentence();
        assert!(sentence.contains("package.json") && sentence.contains("FROM debian"), "{sentence}");
    }
}
