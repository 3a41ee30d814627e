//! Dockerfile parser. Runs in time linear in the input size.

mod command;
mod directive;
mod files;
mod flags;
mod heredoc;
mod json;
mod run;
mod statement;
mod words;

pub(crate) use directive::check_in;
pub use directive::is_built_in;

use crate::error::{Error, InvalidFile, InvalidInstruction};
use crate::instruction::{Command, Dockerfile, Instruction, Stage};
use crate::source::Lines;
use command::Parsed;
use statement::Statements;

const MAX_INSTRUCTIONS: usize = 50_000;

/// Parses a Dockerfile. Invalid UTF-8 is replaced rather than rejected, because it occurs in the comments of
/// old files.
///
/// # Errors
///
/// Returns the first syntax error with its location. Also fails if the file has no stages, has too many
/// instructions or requests an unsupported frontend.
pub fn parse(text: &[u8]) -> Result<Dockerfile, Error> {
    if text.is_empty() {
        return Err(Error::new(InvalidFile::Empty));
    }
    let text = String::from_utf8_lossy(text);
    let text = text.strip_prefix('\u{feff}').unwrap_or(&text);
    let directives = directive::read(text)?;
    let mut file = Dockerfile {
        escape: directives.escape,
        check: directives.check,
        globals: Vec::new(),
        stages: Vec::new(),
        blank_continuations: Vec::new(),
    };
    let mut statements = Statements::new(text, file.escape);
    statements.skip(directives.lines);
    let mut left = MAX_INSTRUCTIONS;
    while let Some(statement) = statements.next()? {
        let too_long = || Error::at(statement.written.lines, InvalidFile::TooLong(MAX_INSTRUCTIONS));
        left = left.checked_sub(1).ok_or_else(too_long)?;
        file.blank_continuations.extend(statement.blank_line.map(Lines::one));
        let written = statement.written;
        let parsed = command::read(&written, statement.heredocs, file.escape)
            .map_err(|problem| Error::at(written.lines, problem))?;
        match (parsed, file.stages.last_mut()) {
            (Parsed::From(from), _) => file.stages.push(Stage { from, written, instructions: Vec::new() }),
            (Parsed::Command(command), Some(stage)) => {
                stage.instructions.push(Instruction { written, command })
            }
            (Parsed::Command(command @ Command::Arg(_)), None) => {
                file.globals.push(Instruction { written, command });
            }
            _ => return Err(Error::at(written.lines, InvalidInstruction::BeforeFrom)),
        }
    }
    match (file.stages.is_empty(), file.globals.is_empty()) {
        (false, _) => Ok(file),
        (true, false) => Err(Error::new(InvalidFile::NoStages)),
        (true, true) => Err(Error::at(Lines::one(statements.last_line()), InvalidFile::NoInstructions)),
    }
}

/// Parses an `ONBUILD` trigger. Errors are reported at `lines`, the location of the `FROM` instruction that
/// activates the trigger.
pub(crate) fn trigger(text: &str, lines: Lines) -> Result<Instruction, Error> {
    let mut statements = Statements::new(text, '\\');
    let (first, second) = (statements.next()?, statements.next());
    let (Some(statement), Ok(None)) = (first, second) else {
        return Err(Error::at(lines, InvalidInstruction::OnBuildNotOne));
    };
    let mut written = statement.written;
    written.lines = lines;
    match command::read(&written, statement.heredocs, '\\') {
        Ok(Parsed::Command(command)) => Ok(Instruction { written, command }),
        Ok(Parsed::From(_)) => Err(Error::at(lines, InvalidInstruction::OnBuildTrigger("FROM".to_owned()))),
        Err(problem) => Err(Error::at(lines, problem)),
    }
}
