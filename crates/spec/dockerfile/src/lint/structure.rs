//! Lint rules that do not depend on variable values.

use super::{Linter, Rule};
use crate::instruction::{Command, Dockerfile, SourceText, Stage};
use std::collections::HashSet;

/// Lints keywords, stage names and comments.
pub(crate) fn check(file: &Dockerfile, linter: &mut Linter) {
    for lines in &file.blank_continuations {
        linter.warn_at(Rule::NoEmptyContinuation, *lines, &[], || "Empty continuation line".to_owned());
    }
    for instruction in &file.globals {
        description(&instruction.written, &instruction.command, linter);
    }
    let mut names = HashSet::new();
    for stage in &file.stages {
        stage_name(stage, &mut names, linter);
        for instruction in &stage.instructions {
            description(&instruction.written, &instruction.command, linter);
            if let Command::Maintainer(_) = instruction.command {
                let message = || "Maintainer instruction is deprecated in favor of using label".to_owned();
                linter.warn(Rule::MaintainerDeprecated, &instruction.written, message);
            }
        }
    }
    casing(file, linter);
}

fn stage_name(stage: &Stage, names: &mut HashSet<String>, linter: &mut Linter) {
    let (Some((keyword, written_name)), Some(name)) = (&stage.from.name, stage.name()) else { return };
    let from = &stage.written.keyword;
    if *written_name != name {
        let message = || format!("Stage name '{written_name}' should be lowercase");
        linter.warn(Rule::StageNameCasing, &stage.written, message);
    }
    let differs = match case(from) {
        Some(Case::Lower) => case(keyword) != Some(Case::Lower),
        Some(Case::Upper) => case(keyword) != Some(Case::Upper),
        None => false,
    };
    if differs {
        let message = || format!("'{keyword}' and '{from}' keywords' casing do not match");
        linter.warn(Rule::FromAsCasing, &stage.written, message);
    }
    if matches!(name.as_str(), "scratch" | "context") {
        let message = || format!("Stage name should not use the same name as reserved stage {name:?}");
        linter.warn(Rule::ReservedStageName, &stage.written, message);
    }
    describes(&stage.written, "FROM", &[&name], linter);
    if names.contains(&name) {
        let message = || format!("Duplicate stage name {name:?}, stage names should be unique");
        linter.warn(Rule::DuplicateStageName, &stage.written, message);
    }
    names.insert(name);
}

fn description(written: &SourceText, command: &Command, linter: &mut Linter) {
    if let Command::Arg(arguments) = command {
        let names: Vec<&str> = arguments.iter().map(|(name, _)| name.as_str()).collect();
        describes(written, "ARG", &names, linter);
    }
}

/// Checks that the comment directly above a `FROM` or `ARG` starts with the name of that stage or argument.
fn describes(written: &SourceText, keyword: &str, names: &[&str], linter: &mut Linter) {
    let Some(comment) = written.comments.last() else { return };
    let first = comment.split(' ').next().unwrap_or_default();
    if !names.contains(&first) {
        let name = if let [name] = names { name } else { "<arg_key>" };
        let message = || format!("Comment for {keyword} should follow the format: `# {name} <description>`");
        linter.warn(Rule::InvalidDefinitionDescription, written, message);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Lower,
    Upper,
}

fn case(word: &str) -> Option<Case> {
    match (word.bytes().any(|b| b.is_ascii_uppercase()), word.bytes().any(|b| b.is_ascii_lowercase())) {
        (false, _) => Some(Case::Lower),
        (true, false) => Some(Case::Upper),
        (true, true) => None,
    }
}

/// Checks that instruction keywords are either all uppercase or all lowercase. The expected case is the one
/// that most keywords in the file use.
fn casing(file: &Dockerfile, linter: &mut Linter) {
    let keywords = || {
        file.stages.iter().flat_map(|stage| {
            std::iter::once(&stage.written).chain(stage.instructions.iter().map(|one| &one.written))
        })
    };
    let count = |wanted| keywords().filter(|written| case(&written.keyword) == Some(wanted)).count();
    let (wanted, name) = match count(Case::Lower) > count(Case::Upper) {
        true => (Case::Lower, "lowercase"),
        false => (Case::Upper, "uppercase"),
    };
    for written in keywords().filter(|written| case(&written.keyword) != Some(wanted)) {
        let message = || {
            format!("Command '{}' should match the case of the command majority ({name})", written.keyword)
        };
        linter.warn(Rule::ConsistentInstructionCasing, written, message);
    }
}
