//! Splits a command string into arguments.

/// Quoting context of the splitter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SplitState {
    Nothing,
    /// Inside a string delimited by this quote character.
    Quote(char),
    /// Inside `$(…)`.
    Brackets,
}

/// Arguments collected so far.
#[derive(Default)]
struct Words {
    done: Vec<String>,
    /// Argument in progress, if any. Empty quotes produce an empty argument.
    last: Option<String>,
}

impl Words {
    fn begin(&mut self) -> &mut String {
        self.last.get_or_insert_default()
    }
}

/// Splits a command at unquoted whitespace. Returns `None` if a quote or parenthesis is unbalanced.
///
/// Like Docker's splitter, this discards everything from the first unquoted `;`, `&`, `|`, `<` or `>`.
pub fn split(text: &str) -> Option<Vec<String>> {
    let mut words = Words::default();
    let mut inside = SplitState::Nothing;
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match (c, inside) {
            ('\\', SplitState::Nothing | SplitState::Quote('"' | '`') | SplitState::Brackets) => {
                let next = chars.next()?;
                words.begin().push(match next {
                    't' => '\t',
                    'n' => '\n',
                    other => other,
                });
            }
            (' ' | '\t' | '\r' | '\n', SplitState::Nothing) => words.done.extend(words.last.take()),
            (';' | '&' | '|' | '<', SplitState::Nothing) => break,
            ('>', SplitState::Nothing) => {
                // In `2>`, the digit is a file descriptor rather than an argument.
                words.last = words.last.filter(|word| !word.starts_with(|c: char| c.is_ascii_digit()));
                break;
            }
            _ => inside = step(c, inside, &mut words)?,
        }
    }
    words.done.extend(words.last);
    (inside == SplitState::Nothing).then_some(words.done)
}

/// Consumes a non-separator character and returns the next state, or `None` for a misplaced parenthesis.
fn step(c: char, inside: SplitState, words: &mut Words) -> Option<SplitState> {
    let word = words.begin();
    let next = match (c, inside) {
        ('"' | '\'', SplitState::Nothing) => return Some(SplitState::Quote(c)),
        ('"' | '\'', SplitState::Quote(open)) if open == c => return Some(SplitState::Nothing),
        ('`', SplitState::Nothing) => SplitState::Quote(c),
        ('`', SplitState::Quote('`')) => SplitState::Nothing,
        ('(', SplitState::Nothing) if word.ends_with('$') => SplitState::Brackets,
        ('(', SplitState::Nothing | SplitState::Brackets) => return None,
        (')', SplitState::Nothing) => SplitState::Brackets,
        (')', SplitState::Brackets) => SplitState::Nothing,
        _ => inside,
    };
    word.push(c);
    Some(next)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_words_together() {
        let split = |text| split(text).unwrap_or_default();
        assert_eq!(split(r#"sh -c "echo 'a b'" c\ d ''"#), ["sh", "-c", "echo 'a b'", "c d", ""]);
        assert_eq!(split("echo a; echo b"), ["echo", "a"]);
        assert_eq!(super::split("echo 'a"), None);
    }
}
