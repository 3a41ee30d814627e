//! Finds a source tree's Dockerfile, or generates one for its language.

mod languages;

use crate::error::{Error, Result};
use gantry_dockerfile::ignore::Patterns;
use std::path::Path;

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

/// A read-only view of a source directory, used for language detection.
pub struct Tree<'a>(pub &'a Path);

impl Tree<'_> {
    /// Returns whether the file or directory exists.
    pub fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    /// Returns a file's contents, or an empty string if it cannot be read.
    pub fn read(&self, name: &str) -> String {
        std::fs::read(self.0.join(name))
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .unwrap_or_default()
    }

    /// Returns the sorted entry names of a directory.
    pub fn list(&self, dir: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.0.join(dir)).into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// Returns the `web` command from a Heroku-style Procfile.
    pub fn procfile(&self) -> Option<String> {
        let text = self.read("Procfile");
        let line = text.lines().find_map(|line| line.trim().strip_prefix("web:"));
        line.map(|command| command.trim().to_owned()).filter(|command| !command.is_empty())
    }
}

impl Recipe {
    /// Determines how to build the source in `dir`.
    pub fn find(dir: &Path) -> Result<Recipe> {
        let tree = Tree(dir);
        for name in ["Dockerfile", "dockerfile"] {
            if tree.has(name) {
                let dockerfile = tree.read(name);
                let port = exposed(&dockerfile).unwrap_or(PORT);
                return Ok(Recipe {
                    kind: "using its own Dockerfile".to_owned(),
                    dockerfile,
                    is_own: true,
                    port,
                });
            }
        }
        languages::recognise(&tree).ok_or_else(|| Error::Stream(unknown(dir)))
    }

    /// Returns the sensitive paths (`.env`, `.git`) that would be copied into the image. A path is copied if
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
        [".env", ".git"].into_iter().filter(is_copied).collect()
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

/// Builds the error message for a source tree whose language was not detected. The message lists the expected
/// marker files and shows a sample Dockerfile. If the tree contains a script, the sample runs that script.
fn unknown(dir: &Path) -> String {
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
        "cannot determine how to build {}. Looked for:
  {}
Create a Dockerfile in that directory from this template and adapt it to your application:

  FROM debian:stable-slim
  # Packages that the application needs.
  RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates {package}
  WORKDIR /app
  COPY --exclude=**/.git --exclude=**/.env --chown=nobody . .
  USER nobody
  ENV PORT={PORT}
  EXPOSE {PORT}
  # Start command. It must stay in the foreground and listen on 0.0.0.0:$PORT.
  CMD {}",
        dir.display(),
        languages::MARKER_FILES.join("\n  "),
        tree.procfile().unwrap_or(command)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Detects the recipe for a directory containing `files`.
    fn found(files: &[(&str, &str)]) -> Result<Recipe> {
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
    fn sources_are_recognised() {
        for (files, kind, lines) in [
            (
                &[
                    (
                        "package.json",
                        r#"{"scripts": {"start": "node a.js", "build": "tsc"}, "engines": {"node": ">=20"}}"#,
                    ),
                    ("package-lock.json", "{}"),
                ][..],
                "Node with npm",
                &["FROM node:20-slim", "npm ci", "npm run build", r#"CMD ["npm", "start"]"#][..],
            ),
            (
                &[
                    (
                        "package.json",
                        r#"{"scripts": {"build": "vite build"}, "devDependencies": {"vite": "5"}}"#,
                    ),
                    ("yarn.lock", ""),
                ],
                "static pages built with Node",
                &["corepack enable", "yarn install --frozen-lockfile", "COPY --from=build /app/dist"],
            ),
            (
                &[("requirements.txt", "Flask==3\n"), ("app.py", "app = Flask()")],
                "Python with Flask",
                &[
                    "pip install -r requirements.txt gunicorn",
                    "CMD exec gunicorn --bind 0.0.0.0:$PORT app:app",
                ],
            ),
            (
                &[("requirements.txt", "fastapi\n"), ("main.py", "")],
                "Python with FastAPI",
                &["exec uvicorn main:app"],
            ),
            (
                &[("manage.py", ""), ("requirements.txt", "django"), ("shop/wsgi.py", "")],
                "Python with Django",
                &["$PORT shop.wsgi"],
            ),
            (
                &[("pyproject.toml", ""), ("server.py", "")],
                "Python",
                &["pip install .", r#"CMD ["python", "server.py"]"#],
            ),
            (
                &[("go.mod", "module x\n\ngo 1.22.1\n"), ("main.go", "")],
                "Go",
                &["FROM golang:1.22 ", "go build -o /app ."],
            ),
            (&[("go.mod", "module x\n"), ("cmd/shop/main.go", "")], "Go", &["go build -o /app ./cmd/shop"]),
            (
                &[("Cargo.toml", "[package]\nname = \"shop\"\n"), ("Cargo.lock", "")],
                "Rust",
                &["cargo build --release --locked", "target/release/shop"],
            ),
            (&[("pom.xml", "")], "Java with Maven", &["mvn", "java"]),
            (&[("build.gradle.kts", "")], "Java with Gradle", &["gradle"]),
            (&[("composer.json", "{}"), ("public/index.php", "")], "PHP", &["composer install", "public"]),
            (
                &[("index.html", "")],
                "static pages",
                &["FROM nginx", "--exclude=**/.git --exclude=**/.env* . /usr"],
            ),
            (&[("requirements.txt", ""), ("bot.py", "")], "Python", &[r#"CMD ["python", "bot.py"]"#]),
            (
                &[("Procfile", "web: python x.py --port $PORT\n"), ("requirements.txt", "")],
                "Python",
                &["CMD python x.py --port $PORT"],
            ),
        ] {
            let recipe = found(files).unwrap_or_else(|e| panic!("{files:?}: {}", e.sentence()));
            assert_eq!(recipe.kind, kind, "{files:?}");
            for line in lines {
                assert!(recipe.dockerfile.contains(line), "{kind} lacks {line:?}:\n{}", recipe.dockerfile);
            }
        }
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
