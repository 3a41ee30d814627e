//! The words of a command that is written as one text.

/// What the splitter is inside of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SplitState {
    Nothing,
    /// This quote, which ends it.
    Quote(char),
    /// `$(`.
    Brackets,
}

/// The words so far.
#[derive(Default)]
struct Words {
    done: Vec<String>,
    /// The last word, if it has begun. A pair of quotes begins one without a character.
    last: Option<String>,
}

impl Words {
    fn begin(&mut self) -> &mut String {
        self.last.get_or_insert_default()
    }
}

/// Splits a text at spaces outside quotes. None if a quote or a bracket is open at the end.
///
/// Docker's splitter stops at the first `;`, `&`, `|`, `<` or `>` outside quotes, and drops the rest. So do we.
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
                // `2>` names a stream, not an argument.
                words.last = words.last.filter(|word| !word.starts_with(|c: char| c.is_ascii_digit()));
                break;
            }
            _ => inside = step(c, inside, &mut words)?,
        }
    }
    words.done.extend(words.last);
    (inside == SplitState::Nothing).then_some(words.done)
}

/// Adds a character that ends no word. None if it is a bracket in a wrong place.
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
