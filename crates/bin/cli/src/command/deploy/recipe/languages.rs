//! Language detection. Each detector looks for the files that identify its language and generates a
//! Dockerfile. The Dockerfile runs slow steps before it copies the source code, so a source change does not
//! invalidate the cached results of those steps.

use super::{PORT, Recipe, Tree};
use serde_json::Value;
use std::fmt::Write as _;

/// Files that identify a project's language, in the order in which they are checked. If no language is
/// detected, the error message shows this list.
pub const MARKER_FILES: [&str; 9] = [
    "Dockerfile",
    "package.json (Node), plus one of these: a start script, a build script, a main file or a Procfile",
    "go.mod (Go)",
    "Cargo.toml (Rust)",
    "pom.xml, build.gradle (Java)",
    "requirements.txt, pyproject.toml, manage.py (Python), plus one of these entry points: app.py, \
     main.py, server.py, a Procfile, or the project's only script",
    "composer.json, index.php (PHP)",
    "index.html, public/index.html (static pages)",
    "a Compose file",
];

/// Returns the recipe for the first matching language.
pub fn recognise(tree: &Tree<'_>) -> Option<Recipe> {
    [node_server, go, rust, java, python, php, node, pages].into_iter().find_map(|language| language(tree))
}

/// Dockerfile instruction that copies the source tree, excluding Git history and `.env` files.
const COPY_SOURCE: &str = "COPY --exclude=**/.git --exclude=**/.env . .";
/// Start of the `COPY` instruction for a static site. It excludes every `.env*` file because the copied files
/// are served publicly.
const COPY_STATIC_SITE: &str = "COPY --exclude=**/.git --exclude=**/.env*";

/// Returns the [`COPY_SOURCE`] instruction with an additional `--exclude` for the generated directory `dir`.
fn source_without(dir: &str) -> String {
    format!("COPY --exclude=**/.git --exclude=**/.env --exclude={dir} . .")
}

fn recipe(kind: &str, port: u16, dockerfile: String) -> Recipe {
    Recipe { kind: kind.to_owned(), dockerfile, is_own: false, port }
}

/// Returns the `ENV`, `EXPOSE` and `CMD` lines that end a generated Dockerfile. If the project has a
/// Procfile, `CMD` runs the Procfile's command instead of `command`.
fn start(tree: &Tree<'_>, command: &[&str]) -> String {
    let command = match tree.procfile() {
        Some(line) => line,
        // Use the shell form so that `$PORT`, which `--publish` can change, is expanded at run time.
        None if command.iter().any(|word| word.contains("$PORT")) => format!("exec {}", command.join(" ")),
        None => serde_json::to_string(command).unwrap_or_default().replace("\",\"", "\", \""),
    };
    format!("ENV PORT={PORT}\nEXPOSE {PORT}\nCMD {command}\n")
}

/// Returns the major version in a string such as `>=20.1` or `v18`.
fn major(text: &str) -> Option<&str> {
    let begin = text.find(|letter: char| letter.is_ascii_digit())?;
    text[begin..].split(|letter: char| !letter.is_ascii_digit()).next()
}

/// Parses the source's `package.json`, if present.
fn package(tree: &Tree<'_>) -> Option<Value> {
    tree.has("package.json").then(|| serde_json::from_str(&tree.read("package.json")).unwrap_or_default())
}

/// Returns whether the package has a `start` script that does not run a development server.
fn has_start(package: &Value) -> bool {
    let tool = package["scripts"]["start"].as_str().and_then(|script| script.split_whitespace().next());
    tool.is_some_and(|tool| !["react-scripts", "vite", "parcel"].contains(&tool))
}

/// Detects a Node.js server. The project's `package.json` must have a `start` script that runs a server. The
/// file's presence is not enough, because projects in other languages often use a `package.json` for frontend
/// assets.
fn node_server(tree: &Tree<'_>) -> Option<Recipe> {
    package(tree).filter(has_start).and_then(|_| node(tree))
}

fn node(tree: &Tree<'_>) -> Option<Recipe> {
    let package = package(tree)?;
    let asked = package["engines"]["node"].as_str().map(str::to_owned).unwrap_or_else(|| tree.read(".nvmrc"));
    let version = major(&asked).unwrap_or("22").to_owned();
    let (manager, lock, install) = if tree.has("pnpm-lock.yaml") {
        ("pnpm", "pnpm-lock.yaml ", "pnpm install --frozen-lockfile")
    } else if tree.has("yarn.lock") {
        ("yarn", "yarn.lock ", "yarn install --frozen-lockfile")
    } else if tree.has("package-lock.json") {
        ("npm", "package-lock.json ", "npm ci")
    } else {
        ("npm", "", "npm install")
    };
    let mut text = format!("FROM node:{version}-slim AS build\nWORKDIR /app\n");
    if manager != "npm" {
        text.push_str("RUN corepack enable\n");
    }
    let scripts = &package["scripts"];
    let install = format!("RUN --mount=type=cache,target=/root/.npm {install}");
    // Local packages may have been built for another platform.
    let source = source_without("**/node_modules");
    let has_hooks =
        ["preinstall", "install", "postinstall", "prepare"].iter().any(|hook| scripts[hook].is_string());
    let has_parts = !package["workspaces"].is_null()
        || tree.has("pnpm-workspace.yaml")
        || tree.read("package.json").contains("\"file:");
    if has_hooks || has_parts {
        // Lifecycle scripts and local packages need the source at install time.
        let _ = writeln!(text, "{source}\n{install}");
    } else {
        let settings = if tree.has(".npmrc") { ".npmrc " } else { "" };
        let _ = writeln!(text, "COPY package.json {lock}{settings}./\n{install}\n{source}");
    }
    if scripts["build"].is_string() {
        let _ = writeln!(text, "RUN {manager} run build");
    }
    let main = package["main"].as_str().filter(|main| tree.has(main));
    let main = main.or_else(|| ["server.js", "index.js", "app.js"].into_iter().find(|name| tree.has(name)));
    if has_start(&package) || tree.procfile().is_some() {
        text.push_str(&start(tree, &[manager, "start"]));
    } else if let Some(main) = main {
        text.push_str(&start(tree, &["node", main]));
    } else if scripts["build"].is_string() {
        // Create React App writes to `build`; other tools write to `dist`.
        let has = |name: &str| {
            ["dependencies", "devDependencies"].iter().any(|list| !package[list][name].is_null())
        };
        let output = if has("react-scripts") { "build" } else { "dist" };
        let _ = write!(text, "\nFROM nginx:alpine\nCOPY --from=build /app/{output} /usr/share/nginx/html\n");
        return Some(recipe("static pages built with Node", 80, text));
    } else {
        return None;
    }
    Some(recipe(&format!("Node with {manager}"), PORT, text))
}

fn go(tree: &Tree<'_>) -> Option<Recipe> {
    if !tree.has("go.mod") {
        return None;
    }
    let module = tree.read("go.mod");
    let version = module.lines().find_map(|line| line.trim().strip_prefix("go ")).unwrap_or("1").trim();
    let version: Vec<&str> = version.split('.').take(2).collect();
    let commands = tree.list("cmd");
    let has_main = tree.list(".").iter().any(|name| name.ends_with(".go"));
    let package = match commands.first() {
        Some(command) if !has_main => format!("./cmd/{command}"),
        _ => ".".to_owned(),
    };
    let text = format!(
        "FROM golang:{} AS build
WORKDIR /src
COPY go.* ./
RUN --mount=type=cache,target=/go/pkg/mod go mod download
{COPY_SOURCE}
RUN --mount=type=cache,target=/go/pkg/mod --mount=type=cache,target=/root/.cache/go-build \\
    CGO_ENABLED=0 go build -o /app {package}

FROM alpine
COPY --from=build /app /app
{}",
        version.join("."),
        start(tree, &["/app"])
    );
    Some(recipe("Go", PORT, text))
}

fn rust(tree: &Tree<'_>) -> Option<Recipe> {
    if !tree.has("Cargo.toml") {
        return None;
    }
    let manifest = tree.read("Cargo.toml");
    let part =
        manifest.split("[[bin]]").nth(1).or_else(|| manifest.split("[package]").nth(1)).unwrap_or_default();
    let name = part.lines().find_map(|line| line.trim().strip_prefix("name")?.trim().strip_prefix('='));
    let name = name?.split(['"', '\'']).nth(1)?;
    let source = source_without("target");
    let locked = if tree.has("Cargo.lock") { " --locked" } else { "" };
    let text = format!(
        "FROM rust:1-slim AS build
WORKDIR /src
{source}
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/src/target \\
    cargo build --release{locked} && cp target/release/{name} /app

FROM debian:stable-slim
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /app /app
{}",
        start(tree, &["/app"])
    );
    Some(recipe("Rust", PORT, text))
}

fn java(tree: &Tree<'_>) -> Option<Recipe> {
    let (kind, image, build, jars) = if tree.has("pom.xml") {
        ("Java with Maven", "maven:3-eclipse-temurin-21", "mvn --quiet package -DskipTests", "target")
    } else if tree.has("build.gradle") || tree.has("build.gradle.kts") {
        ("Java with Gradle", "gradle:jdk21", "gradle --no-daemon build -x test", "build/libs")
    } else {
        return None;
    };
    // Exclude stale JARs, which could be mistaken for the new build.
    let source = source_without(jars);
    let text = format!(
        "FROM {image} AS build
WORKDIR /src
{source}
RUN --mount=type=cache,target=/root/.m2 --mount=type=cache,target=/home/gradle/.gradle {build} \\
    && cp \"$(ls {jars}/*.jar | grep -v -e '-plain' -e '-sources' -e 'original-' | head -n 1)\" /app.jar

FROM eclipse-temurin:21-jre
COPY --from=build /app.jar /app.jar
{}",
        start(tree, &["java", "-jar", "/app.jar"])
    );
    Some(recipe(kind, PORT, text))
}

fn python(tree: &Tree<'_>) -> Option<Recipe> {
    let files = ["requirements.txt", "pyproject.toml", "manage.py"];
    if !files.iter().any(|name| tree.has(name)) {
        return None;
    }
    let wanted = format!("{}{}", tree.read("requirements.txt"), tree.read("pyproject.toml")).to_lowercase();
    let module = ["app", "main", "server", "wsgi"].into_iter().find(|name| tree.has(&format!("{name}.py")));
    // If there is only one script, it is the entry point regardless of its name.
    let programs = tree.list(".").into_iter().filter_map(|name| name.strip_suffix(".py").map(str::to_owned));
    let programs: Vec<String> =
        programs.filter(|name| !["setup", "conftest", "manage"].contains(&name.as_str())).collect();
    let module = match (module, programs.as_slice()) {
        (Some(module), _) => module,
        (None, [only]) => only,
        _ if tree.procfile().is_some() || tree.has("manage.py") => "app",
        _ => return None,
    };
    let (bind, program) = ("0.0.0.0:$PORT", format!("{module}:app"));
    let site = tree.list(".").into_iter().find(|name| tree.has(&format!("{name}/wsgi.py")));
    let (site, file) = (site.map(|site| format!("{site}.wsgi")), format!("{module}.py"));
    let (kind, server, command) = if let Some(site) = site.as_deref().filter(|_| tree.has("manage.py")) {
        ("Python with Django", " gunicorn", vec!["gunicorn", "--bind", bind, site])
    } else if wanted.contains("fastapi") {
        ("Python with FastAPI", " uvicorn", vec!["uvicorn", &program, "--host", "0.0.0.0", "--port", "$PORT"])
    } else if wanted.contains("flask") {
        ("Python with Flask", " gunicorn", vec!["gunicorn", "--bind", bind, &program])
    } else {
        ("Python", "", vec!["python", &file])
    };
    let source = source_without(".venv");
    let version = tree.read(".python-version");
    let version = if version.trim().is_empty() { "3".to_owned() } else { version.trim().to_owned() };
    // Install dependencies first so that source changes do not invalidate that layer.
    let install = if tree.has("requirements.txt") {
        format!(
            "COPY requirements.txt .\nRUN --mount=type=cache,target=/root/.cache/pip pip install -r \
             requirements.txt{server}\n{source}\n"
        )
    } else if tree.has("pyproject.toml") {
        format!("{source}\nRUN --mount=type=cache,target=/root/.cache/pip pip install .{server}\n")
    } else {
        format!("RUN --mount=type=cache,target=/root/.cache/pip pip install django{server}\n{source}\n")
    };
    let text = format!(
        "FROM python:{version}-slim\nENV PYTHONUNBUFFERED=1\nWORKDIR /app\n{install}{}",
        start(tree, &command)
    );
    Some(recipe(kind, PORT, text))
}

fn php(tree: &Tree<'_>) -> Option<Recipe> {
    let is_public = tree.has("public/index.php");
    if !tree.has("composer.json") && !tree.has("index.php") && !is_public {
        return None;
    }
    // Frameworks route requests to index.php through mod_rewrite and write caches into their own directories.
    let mut text = "FROM php:8-apache\nRUN a2enmod rewrite\nWORKDIR /var/www/html\n".to_owned();
    if tree.has("composer.json") {
        // Composer needs git or unzip, and the PHP image has neither.
        text.push_str("RUN apt-get update && apt-get install -y --no-install-recommends git unzip\n");
        text.push_str("COPY --from=composer:2 /usr/bin/composer /usr/bin/composer\n");
    }
    let _ = writeln!(text, "{COPY_STATIC_SITE} --chown=www-data:www-data . .");
    if tree.has("composer.json") {
        text.push_str("RUN composer install --no-dev --no-interaction --optimize-autoloader\n");
    }
    if is_public {
        text.push_str(
            "RUN sed -i 's|/var/www/html|/var/www/html/public|' /etc/apache2/sites-available/*.conf\n",
        );
    }
    text.push_str("EXPOSE 80\n");
    Some(recipe("PHP", 80, text))
}

fn pages(tree: &Tree<'_>) -> Option<Recipe> {
    let dir = ["", "public/", "dist/"].into_iter().find(|dir| tree.has(&format!("{dir}index.html")))?;
    let from = if dir.is_empty() { "." } else { dir };
    let text = format!("FROM nginx:alpine\n{COPY_STATIC_SITE} {from} /usr/share/nginx/html\n");
    Some(recipe("static pages", 80, text))
}
