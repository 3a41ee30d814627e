//! Re-records the test cases: `cargo run -p gantry-compose --example record -- DOCKER_COMPOSE [FILE…]`.
//!
//! `DOCKER_COMPOSE` is `docker-compose` 2.40.3 from Debian forky
//! (usr/libexec/docker/cli-plugins/docker-compose). No daemon is needed. Gantry's output is also recorded if
//! both tools reject a project or if they differ intentionally.

#[path = "../tests/recorded/case.rs"]
mod case;

use case::{Case, HOME, answer, is_list, parse};
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

type Outcome<T> = Result<T, String>;

fn main() -> ExitCode {
    let mut arguments = std::env::args().skip(1);
    let Some(program) = arguments.next() else {
        eprintln!("usage: record DOCKER_COMPOSE [FILE…]");
        return ExitCode::from(2);
    };
    let mut files: Vec<PathBuf> = arguments.map(PathBuf::from).collect();
    if files.is_empty() {
        let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases");
        files = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    }
    for file in files {
        if let Err(error) = record_file(&program, &file) {
            eprintln!("{}: {error}", file.display());
            return ExitCode::FAILURE;
        }
    }
    ExitCode::SUCCESS
}

fn record_file(program: &str, file: &Path) -> Outcome<()> {
    let text = std::fs::read_to_string(file).map_err(|e| e.to_string())?;
    let (head, _) = text.split_once("=== ").unwrap_or((&text, ""));
    let mut result = head.to_owned();
    for mut case in parse(&text) {
        let docker = ask(program, &case)?;
        let own = answer(&case).unwrap_or_else(|error| format!("refused: {error}"));
        let is_own = case.section("differs").is_some()
            || docker.starts_with("refused: ") && own.starts_with("refused: ");
        case.sections.retain(|(name, _)| name != "docker" && name != "gantry");
        case.sections.push(("docker".to_owned(), with_end(docker)));
        case.sections.extend(is_own.then(|| ("gantry".to_owned(), with_end(own))));
        result.push_str(&print(&case));
    }
    std::fs::write(file, result).map_err(|e| e.to_string())
}

fn with_end(text: String) -> String {
    text.trim_end().to_owned() + "\n"
}

fn print(case: &Case) -> String {
    let mut text = format!("=== {}\n", case.title);
    if !case.arguments.is_empty() {
        text.push_str(&format!("$ {}\n", case.arguments.join(" ")));
    }
    for (name, section) in &case.sections {
        text.push_str(&format!("--- {name}\n{section}"));
    }
    text
}

/// Runs Docker Compose on a case in a temporary directory.
fn ask(program: &str, case: &Case) -> Outcome<String> {
    let home = std::env::temp_dir().join(format!("gantry-compose-{}", std::process::id()));
    let project = home.join("project");
    std::fs::create_dir_all(&project).map_err(|e| e.to_string())?;
    for (name, text) in case.files() {
        let path = project.join(name);
        std::fs::create_dir_all(path.parent().unwrap_or(&project)).map_err(|e| e.to_string())?;
        std::fs::write(path, text).map_err(|e| e.to_string())?;
    }
    let mut command = Command::new(program);
    command.current_dir(&project).env_clear().env("HOME", &home).env("PWD", &project);
    command.envs(case.environment());
    let arguments =
        if case.arguments.is_empty() { vec!["config".to_owned()] } else { case.arguments.clone() };
    let output = command.args(arguments).output().map_err(|e| e.to_string())?;
    std::fs::remove_dir_all(&home).map_err(|e| e.to_string())?;
    let shown = |bytes: &[u8]| String::from_utf8_lossy(bytes).replace(&home.display().to_string(), HOME);
    if output.status.success() {
        let told = shown(&output.stdout);
        // Compose prints lists in random order. Sort them to keep recordings stable.
        let mut lines: Vec<&str> = told.lines().collect();
        lines.sort_unstable();
        return Ok(if is_list(case) { lines.join("\n") } else { told });
    }
    let told = shown(&output.stderr);
    if let Some(panic) = told.lines().find(|line| line.starts_with("panic: ")) {
        return Ok(format!("refused: {panic}"));
    }
    let errors = told.lines().filter(|line| !line.starts_with("time="));
    let shown = errors.take(6).collect::<Vec<_>>().join("\n");
    Ok(format!("refused: {}", shown.chars().take(400).collect::<String>()))
}
