//! Compares Gantry's output structurally with the recorded output of Docker Compose 2.40.3.

mod case;

use crate::budget::Budget;
use crate::yaml;
use case::{Case, answer, is_list, parse};

fn cases() -> Vec<(String, Case)> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases");
    let entries = std::fs::read_dir(dir).unwrap();
    let files = entries.map(|entry| entry.unwrap().path()).map(|path| {
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        (name, std::fs::read_to_string(path).unwrap())
    });
    let only = std::env::var("CASE").unwrap_or_default();
    files
        .flat_map(|(name, text)| parse(&text).into_iter().map(move |case| (name.clone(), case)))
        .filter(|(_, case)| case.title.contains(&only))
        .collect()
}

fn is_same(case: &Case, expected: &str, found: &str) -> bool {
    if is_list(case) {
        let sorted = |text: &str| {
            let mut lines: Vec<String> =
                text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
            lines.sort();
            lines
        };
        return sorted(expected) == sorted(found);
    }
    let tree = |text: &str| yaml::read(text, 1, &Budget::default()).ok()?.pop().map(|document| document.root);
    let (expected, found) = (tree(expected), tree(found));
    found.is_some() && expected == found
}

/// Describes the mismatch between the expected and actual output, if any.
fn warning(case: &Case) -> Option<String> {
    let found = answer(case).map_err(|error| format!("refused: {error}\n"));
    let docker = case.section("docker").unwrap_or_default();
    let expected = case.section("gantry").filter(|text| !text.is_empty()).unwrap_or(docker);
    let fits = match &found {
        Ok(found) => !expected.starts_with("refused: ") && is_same(case, expected, found),
        Err(found) => found == expected,
    };
    let found = found.unwrap_or_else(|error| error);
    (!fits).then(|| format!("expected:\n{expected}\nfound:\n{found}"))
}

#[test]
fn projects_are_what_docker_compose_makes_of_them() {
    let cases = cases();
    let warnings: Vec<String> = cases
        .iter()
        .filter_map(|(file, case)| Some(format!("=== {file}: {}\n{}", case.title, warning(case)?)))
        .collect();
    let count = warnings.len();
    assert!(warnings.is_empty(), "{}\n{count} of {} cases differ", warnings.join("\n"), cases.len());
}

#[test]
fn a_case_that_differs_from_docker_says_why() {
    for (file, case) in cases() {
        let docker = case.section("docker").unwrap_or_default();
        let Some(gantry) = case.section("gantry") else { continue };
        let both_refuse = docker.starts_with("refused: ") && gantry.starts_with("refused: ");
        assert!(both_refuse || case.section("differs").is_some(), "{file}: {}", case.title);
    }
}

/// Mutates each line of each file by deleting it or changing the type of its value.
#[test]
fn no_broken_file_makes_it_panic() {
    for (_, case) in cases() {
        for (index, (name, text)) in case.sections.iter().enumerate() {
            let is_file = case.files().any(|(file, _)| file == name);
            for line in text.lines().filter(|_| is_file) {
                let key = line.split_inclusive(':').next().unwrap_or_default();
                for other in [String::new(), format!("{key} 5"), format!("{key} [[a], {{b: 1}}]")] {
                    let mut broken = case.clone();
                    broken.sections[index].1 = text.replacen(line, &other, 1);
                    let _ = answer(&broken);
                }
            }
        }
    }
}
