//! Source line ranges and excerpts for diagnostics.

use std::fmt::Write;

/// An inclusive range of 1-based line numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Lines {
    /// The first line.
    pub first: u32,
    /// The last line.
    pub last: u32,
}

impl Lines {
    /// Creates a range that covers a single line.
    pub fn one(line: u32) -> Lines {
        Lines { first: line, last: line }
    }
}

/// Renders `lines` with surrounding context in BuildKit's format, marking them with `>>>`.
pub fn excerpt(file: &str, text: &str, lines: Lines) -> String {
    let all = text.split('\n').count() as u32;
    let (first, last) = (lines.first, lines.last.clamp(lines.first, all.max(lines.first)));
    if first == 0 || first > all {
        return String::new();
    }
    let (from, to) = with_neighbours(first, last, all);
    let rule = "--------------------\n";
    let mut shown = format!("{file}:{first}\n{rule}");
    let wanted = text.split('\n').skip(from as usize - 1).take((to - from + 1) as usize);
    for (number, line) in (from..).zip(wanted) {
        let mark = if (first..=last).contains(&number) { ">>>" } else { "   " };
        let _ = writeln!(shown, " {number:3} | {mark} {}", line.trim_end_matches('\r'));
    }
    shown + rule
}

/// Extends the line range of an error so that the excerpt also shows the surrounding lines. If the range is a
/// single line, more surrounding lines are added than for a longer range.
fn with_neighbours(first: u32, last: u32, all: u32) -> (u32, u32) {
    let wanted = if first == last { 4 } else { 2 };
    let (mut from, mut to, mut added) = (first, last, 0);
    while added < wanted {
        if from > 1 {
            from -= 1;
            added += 1;
        }
        if to < all {
            to += 1;
            added += 1;
        }
        added += 1;
    }
    (from, to)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_excerpt_marks_the_lines_and_shows_their_neighbours() {
        let text = "FROM a\nRUN b\nFOO c\nRUN d\r\nRUN e\nRUN f";
        let rule = "--------------------";
        assert_eq!(
            excerpt("Dockerfile", text, Lines::one(3)),
            format!(
                "Dockerfile:3\n{rule}\n   1 |     FROM a\n   2 |     RUN b\n   3 | >>> FOO c\n   4 |     RUN d\n   5 |     RUN e\n{rule}\n"
            )
        );
        assert_eq!(
            excerpt("D", "a\nb\nc", Lines { first: 2, last: 9 }),
            format!("D:2\n{rule}\n   1 |     a\n   2 | >>> b\n   3 | >>> c\n{rule}\n")
        );
        assert_eq!(excerpt("D", "a", Lines::one(7)), "");
    }
}
