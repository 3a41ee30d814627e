//! Splits a Dockerfile into statements. Continuation lines are joined into one statement. Comments and blank
//! lines in the middle of a statement are dropped.

use super::heredoc;
use crate::error::{Error, InvalidFile};
use crate::instruction::{Heredoc, SourceText};
use crate::source::Lines;

/// Maximum number of comment lines kept per instruction. The earliest are discarded.
const MAX_COMMENTS: usize = 200;

/// An instruction whose arguments are not yet parsed.
#[derive(Debug)]
pub(super) struct Statement {
    pub written: SourceText,
    pub heredocs: Vec<Heredoc>,
    /// If the statement contains an empty continuation line, the line number where the statement ends.
    pub blank_line: Option<u32>,
}

/// Reader that yields the statements of a Dockerfile.
pub(super) struct Statements<'a> {
    rest: &'a str,
    line: u32,
    escape: char,
    comments: Vec<String>,
}

impl<'a> Statements<'a> {
    pub fn new(text: &'a str, escape: char) -> Statements<'a> {
        Statements { rest: text, line: 0, escape, comments: Vec::new() }
    }

    /// Skips the given number of lines.
    pub fn skip(&mut self, lines: u32) {
        for _ in 0..lines {
            self.line();
        }
    }

    /// Returns the number of the last line read.
    pub fn last_line(&self) -> u32 {
        self.line
    }

    /// Returns the next statement, or `None` at the end of the file.
    pub fn next(&mut self) -> Result<Option<Statement>, Error> {
        while let Some(line) = self.line() {
            let line = line.trim();
            match line.strip_prefix('#').map(str::trim) {
                Some("") => self.comments.clear(),
                Some(comment) => {
                    if self.comments.len() == MAX_COMMENTS {
                        self.comments.drain(..MAX_COMMENTS / 2);
                    }
                    self.comments.push(comment.to_owned());
                }
                None if line.is_empty() => {}
                None => {
                    if let Some(statement) = self.statement(line)? {
                        return Ok(Some(statement));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Reads the next line, including its terminator.
    fn line(&mut self) -> Option<&'a str> {
        if self.rest.is_empty() {
            return None;
        }
        let end = self.rest.find('\n').map_or(self.rest.len(), |newline| newline + 1);
        let (line, rest) = self.rest.split_at(end);
        self.rest = rest;
        self.line = self.line.saturating_add(1);
        Some(line)
    }

    fn statement(&mut self, first: &str) -> Result<Option<Statement>, Error> {
        let begin = self.line;
        let (text, blank_line) = self.joined(first);
        let text = text.trim();
        if text.is_empty() {
            return Ok(None);
        }
        let keyword = text.split(is_blank).next().unwrap_or_default().to_owned();
        let heredocs = self.heredocs(text, begin)?;
        let lines = Lines { first: begin, last: self.line };
        let comments = std::mem::take(&mut self.comments);
        let written = SourceText { lines, keyword, text: text.to_owned(), comments };
        Ok(Some(Statement { written, heredocs, blank_line }))
    }

    /// Joins a line with its continuation lines.
    fn joined(&mut self, first: &str) -> (String, Option<u32>) {
        let mut text = String::new();
        let mut has_blank_line = false;
        let mut goes_on = push(&mut text, first, self.escape);
        while goes_on && let Some(line) = self.line() {
            let line = line.trim_end_matches(['\r', '\n']);
            match line.trim_start() {
                "" => has_blank_line = true,
                comment if comment.starts_with('#') => {}
                _ => goes_on = push(&mut text, line, self.escape),
            }
        }
        (text, has_blank_line.then_some(self.line))
    }

    fn heredocs(&mut self, text: &str, begin: u32) -> Result<Vec<Heredoc>, Error> {
        let mut heredocs = heredoc::marks(text);
        for heredoc in &mut heredocs {
            loop {
                let Some(line) = self.line() else {
                    let lines = Lines { first: begin, last: self.line };
                    return Err(Error::at(lines, InvalidFile::OpenHeredoc));
                };
                let bare = line.trim_end_matches(['\r', '\n']);
                let bare = if heredoc.strips_tabs { bare.trim_start_matches('\t') } else { bare };
                if bare == heredoc.name {
                    break;
                }
                heredoc.content.push_str(line);
            }
        }
        Ok(heredocs)
    }
}

/// Appends `line` to `text`, removing any trailing continuation character. Returns whether the statement
/// continues on the next line. A doubled escape character is not a continuation.
fn push(text: &mut String, line: &str, escape: char) -> bool {
    match line.trim_end_matches([' ', '\t']).strip_suffix(escape) {
        Some(before) if !before.ends_with(escape) => {
            text.push_str(before);
            true
        }
        _ => {
            text.push_str(line);
            false
        }
    }
}

/// Returns whether `c` separates words in an instruction.
pub(super) fn is_blank(c: char) -> bool {
    matches!(c, '\t' | '\x0b' | '\x0c' | '\r' | ' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> Vec<(String, u32, u32)> {
        let mut statements = Statements::new(text, '\\');
        let mut found = Vec::new();
        while let Some(one) = statements.next().unwrap() {
            found.push((one.written.text, one.written.lines.first, one.written.lines.last));
        }
        found
    }

    #[test]
    fn continued_lines_are_one_statement() {
        let text = "\n  RUN a \\\n# gone\n  b \\ \t\n\n  c # kept \nRUN d\\\\\nRUN e\\";
        assert_eq!(
            all(text),
            [("RUN a   b   c # kept".into(), 2, 6), ("RUN d\\\\".into(), 7, 7), ("RUN e".into(), 8, 8)]
        );
        assert_eq!(all("\\\n\\\n"), []);
    }

    #[test]
    fn heredocs_stand_below_their_statement() {
        let text = "RUN a <<A <<-'B' && c\n1\nA\n\tA\n\t B\n\tB\nRUN d";
        let mut statements = Statements::new(text, '\\');
        let one = statements.next().unwrap().unwrap();
        let contents: Vec<_> = one.heredocs.iter().map(|h| (h.content.as_str(), h.has_variables)).collect();
        assert_eq!(contents, [("1\n", true), ("\tA\n\t B\n", false)]);
        assert_eq!(one.heredocs[1].stripped(), "A\n B\n");
        assert_eq!(statements.next().unwrap().unwrap().written.lines, Lines::one(7));

        let error = Statements::new("\nCOPY <<E /\nx", '\\').next().unwrap_err();
        assert_eq!(
            (error.to_string().as_str(), error.lines),
            ("unterminated heredoc", Some(Lines { first: 2, last: 3 }))
        );
    }

    #[test]
    fn comments_belong_to_the_next_statement() {
        let mut statements = Statements::new("# a\n#\n# b\n\n# c\nRUN x\nRUN y", '\\');
        assert_eq!(statements.next().unwrap().unwrap().written.comments, ["b", "c"]);
        assert!(statements.next().unwrap().unwrap().written.comments.is_empty());
    }
}
