//! Generates the reference section of the manual, and checks the commands on its other pages.
//!
//! To update the pages, run `GANTRY_UPDATE_GENERATED=1 cargo xtask test are_current`.

mod cli;
mod commands;
mod http_api;
mod labels;
mod node;

use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// Returns the path and content of each file with the given extension below `dir`.
fn read_files(dir: &Path, extension: &str) -> Vec<(PathBuf, String)> {
    let mut files = Vec::new();
    for path in dir.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() {
            files.extend(read_files(&path, extension));
        } else if path.extension().is_some_and(|found| found == extension) {
            files.push((path.clone(), std::fs::read_to_string(path).unwrap()));
        }
    }
    files
}

/// Renders a Markdown table, or nothing if there are no rows.
fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let cell = |text: String| text.split_whitespace().collect::<Vec<_>>().join(" ").replace('|', "\\|");
    let rows: String = rows.into_iter().map(|row| format!("| {} |\n", row.map(cell).join(" | "))).collect();
    if rows.is_empty() {
        rows
    } else {
        format!("\n| {} |\n|{}\n{rows}", header.join(" | "), "---|".repeat(N))
    }
}

fn code(text: impl std::fmt::Display) -> String {
    format!("`{text}`")
}

/// Converts help text to Markdown: escapes markup outside backticks, and links pages of the manual.
fn markdown(text: &str) -> String {
    let link = |word: &str| match word.split_once("docs/").and_then(|(_, rest)| rest.split_once(".md")) {
        Some((page, _)) => word.replace(&format!("docs/{page}.md"), &format!("[{page}](../{page}.md)")),
        None => word.replace('<', "&lt;").replace('*', "\\*"),
    };
    let parts = text.split('`').enumerate().map(|(index, part)| match index % 2 {
        0 => part.split_inclusive(' ').map(link).collect(),
        _ => code(part),
    });
    parts.collect()
}

#[test]
fn the_reference_pages_are_current() {
    let pages = [
        ("alerts.md", node::alerts()),
        ("cli.md", cli::page()),
        ("daemon.md", cli::daemon()),
        ("http-api.md", http_api::page()),
        ("labels.md", labels::page()),
        ("metrics.md", node::metrics()),
        ("ports.md", node::ports()),
        ("x-gantry.md", labels::extension_page()),
    ];
    let pages = pages.map(|(name, text)| {
        (name, format!("<!-- Generated from the source code. Do not edit. -->\n\n{text}"))
    });
    let mut outdated = Vec::new();
    for (name, text) in
        pages.into_iter().chain([("x-gantry.schema.json", format!("{:#}\n", labels::schema()))])
    {
        let file = root().join("docs/reference").join(name);
        if std::env::var_os("GANTRY_UPDATE_GENERATED").is_some() {
            std::fs::write(&file, &text).unwrap();
        }
        if std::fs::read_to_string(file).ok() != Some(text) {
            outdated.push(name);
        }
    }
    assert!(outdated.is_empty(), "{outdated:?} are outdated: run this test with GANTRY_UPDATE_GENERATED=1");
}
