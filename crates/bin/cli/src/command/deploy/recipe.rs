//! The Dockerfile of a source: its own, or one that fits its language.

mod languages;

use crate::error::{Error, Result};
use gantry_dockerfile::ignore::Patterns;
use std::path::Path;

/// How a source becomes an image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipe {
    /// What the source is, in a few words.
    pub kind: String,
    /// The Dockerfile.
    pub dockerfile: String,
    /// Whether it is the source's own.
    pub is_own: bool,
    /// The port on which the program listens.
    pub port: u16,
}

/// The port of programs that are told one.
pub const PORT: u16 = 8080;

/// The files of a source, as far as a recipe reads them.
pub struct Tree<'a>(pub &'a Path);

impl Tree<'_> {
    /// Whether there is a file or folder.
    pub fn has(&self, name: &str) -> bool {
        self.0.join(name).exists()
    }

    /// The text of a file; empty if there is none.
    pub fn read(&self, name: &str) -> String {
        std::fs::read(self.0.join(name))
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .unwrap_or_default()
    }

    /// The names in a folder, sorted.
    pub fn list(&self, dir: &str) -> Vec<String> {
        let entries = std::fs::read_dir(self.0.join(dir)).into_iter().flatten().flatten();
        let mut names: Vec<String> =
            entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// The command that a Procfile gives for requests, as Heroku's users write it.
    pub fn procfile(&self) -> Option<String> {
        let text = self.read("Procfile");
        let line = text.lines().find_map(|line| line.trim().strip_prefix("web:"));
        line.map(|command| command.trim().to_owned()).filter(|command| !command.is_empty())
    }
}

impl Recipe {
    /// Finds the recipe of a source.
    pub fn find(dir: &Path) -> Result<Recipe> {
        let tree = Tree(dir);
        for name in ["Dockerfile", "dockerfile"] {
            if tree.has(name) {
                let dockerfile = tree.read(name);
                let port = exposed(&dockerfile).unwrap_or(PORT);
                return Ok(Recipe {
                    kind: "it has its own Dockerfile".to_owned(),
                    dockerfile,
                    is_own: true,
                    port,
                });
            }
        }
        languages::recognise(&tree).ok_or_else(|| Error::Stream(unknown(dir)))
    }

    /// Those of `.env` and `.git` that get into the image, because the source's own Dockerfile copies the whole folder.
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

/// Whether a line of a Dockerfile copies the whole context, and does not leave this name out.
fn copies_with_dir(line: &str, name: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [instruction, sources @ .., _target] = words.as_slice() else { return false };
    let spares =
        |word: &&str| word.starts_with("--from") || (word.starts_with("--exclude") && word.ends_with(name));
    ["COPY", "ADD"].contains(&instruction.to_uppercase().as_str())
        && sources.iter().any(|word| [".", "./", "*"].contains(&word.trim_matches(['[', '"', ','])))
        && !sources.iter().any(spares)
}

/// The port that a Dockerfile exposes last, in its last stage.
fn exposed(dockerfile: &str) -> Option<u16> {
    let mut lines = dockerfile.lines().rev().filter_map(|line| {
        let (word, rest) = line.trim().split_once(char::is_whitespace)?;
        word.eq_ignore_ascii_case("EXPOSE").then_some(rest)
    });
    lines.next()?.split_whitespace().next()?.split('/').next()?.parse().ok()
}

/// Endings of scripts, Debian's packages with their interpreters, and the commands of those.
const SCRIPTS: [(&str, &str, &str); 5] = [
    (".py", "python3", "python3"),
    (".rb", "ruby", "ruby"),
    (".js", "nodejs", "node"),
    (".pl", "perl", "perl"),
    (".sh", "bash", "bash"),
];

/// What was looked for, and ten lines that would do. If the source has a script, they run it.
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
        "nothing in {} says how to build it. Looked for:
  {}
Put these lines into a file named Dockerfile there, and fit them to your program:

  FROM debian:stable-slim
  # The packages that the program needs.
  RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates {package}
  WORKDIR /app
  COPY --exclude=**/.git --exclude=**/.env --chown=nobody . .
  USER nobody
  ENV PORT={PORT}
  EXPOSE {PORT}
  # How it starts. It must stay in the foreground, and listen on 0.0.0.0:$PORT.
  CMD {}",
        dir.display(),
        languages::MARKER_FILES.join("\n  "),
        tree.procfile().unwrap_or(command)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A recipe for these files.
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
                "static pages that Node builds",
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
