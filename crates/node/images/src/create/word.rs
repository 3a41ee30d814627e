//! A word of a Dockerfile: quotes are removed, and `$NAME` and `${NAME…}` are replaced by their values in the
//! environment.
//!
//! The rules are those of Dockerfiles, which differ from a shell's in places. There are no commands and no
//! arithmetic. A backslash within double quotes stays unless it precedes `"`, `$` or itself.

use std::iter::Peekable;
use std::str::Chars;

type Result<T> = std::result::Result<T, String>;

/// The value of a variable, if it is set.
pub(super) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Expands a word. The result stays one word.
pub(super) fn expand(word: &str, environment: Environment<'_>) -> Result<String> {
    let mut reader = Reader { rest: word.chars().peekable(), environment, depth: 0 };
    let pieces = reader.until(None, Escapes::Resolve)?;
    Ok(pieces.into_iter().map(|piece| piece.text).collect())
}

/// Expands a word. White space from variables outside quotes splits it (`EXPOSE $PORTS`).
pub(super) fn expand_and_split(word: &str, environment: Environment<'_>) -> Result<Vec<String>> {
    let mut reader = Reader { rest: word.chars().peekable(), environment, depth: 0 };
    let mut words = vec![String::new()];
    for piece in reader.until(None, Escapes::Resolve)? {
        for c in piece.text.chars() {
            match words.last_mut() {
                Some(last) if !piece.splits || !c.is_whitespace() => last.push(c),
                _ => words.push(String::new()),
            }
        }
    }
    words.retain(|word| !word.is_empty());
    Ok(words)
}

/// Text that came out of one part of a word.
struct Fragment {
    text: String,
    /// Whether white space in it parts words.
    splits: bool,
}

/// How backslashes outside quotes are treated.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Escapes {
    /// They are removed, and the next character stands for itself.
    Resolve,
    /// They stay, because the text is a pattern.
    Keep,
}

/// `${A:-${B:-…}}` nests. No honest Dockerfile nests deeper than this.
const MAX_DEPTH: u32 = 50;

struct Reader<'a> {
    rest: Peekable<Chars<'a>>,
    environment: Environment<'a>,
    depth: u32,
}

impl Reader<'_> {
    /// Reads up to and including `end`, or to the end of the text if there is none.
    fn until(&mut self, end: Option<char>, escapes: Escapes) -> Result<Vec<Fragment>> {
        let mut pieces = Vec::new();
        let mut piece = |text: String, splits| pieces.push(Fragment { text, splits });
        loop {
            match self.rest.next() {
                None if end.is_none() => return Ok(pieces),
                None => return Err(format!("{:?} is missing", end.unwrap_or_default())),
                Some(c) if Some(c) == end => return Ok(pieces),
                Some('\'') => piece(self.single_quoted()?, false),
                Some('"') => piece(self.double_quoted()?, false),
                Some('$') => piece(self.variable()?, true),
                Some('\\') => {
                    let mut text = String::new();
                    if escapes == Escapes::Keep {
                        text.push('\\');
                    }
                    text.extend(self.rest.next());
                    piece(text, false);
                }
                Some(c) => piece(c.to_string(), true),
            }
        }
    }

    fn text_until(&mut self, end: char, escapes: Escapes) -> Result<String> {
        Ok(self.until(Some(end), escapes)?.into_iter().map(|piece| piece.text).collect())
    }

    fn single_quoted(&mut self) -> Result<String> {
        let mut text = String::new();
        loop {
            match self.rest.next().ok_or("a single quote is not closed")? {
                '\'' => return Ok(text),
                c => text.push(c),
            }
        }
    }

    fn double_quoted(&mut self) -> Result<String> {
        let mut text = String::new();
        loop {
            match self.rest.next().ok_or("a double quote is not closed")? {
                '"' => return Ok(text),
                '$' => text.push_str(&self.variable()?),
                '\\' => match self.rest.next_if(|c| matches!(c, '"' | '$' | '\\')) {
                    Some(c) => text.push(c),
                    None if self.rest.peek().is_none() => {}
                    None => text.push('\\'),
                },
                c => text.push(c),
            }
        }
    }

    /// What stands behind a `$`.
    fn variable(&mut self) -> Result<String> {
        if self.rest.next_if_eq(&'{').is_none() {
            let name = self.name();
            return Ok(if name.is_empty() { "$".to_owned() } else { self.value(&name).unwrap_or_default() });
        }
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err("substitutions are nested too deep".to_owned());
        }
        let text = self.in_braces();
        self.depth -= 1;
        text
    }

    fn value(&self, name: &str) -> Option<String> {
        (self.environment)(name)
    }

    /// Letters, digits and `_`; digits alone if it begins with one; or one of the shell's special names.
    fn name(&mut self) -> String {
        let mut name = String::new();
        match self.rest.peek() {
            Some(c) if c.is_ascii_digit() => {
                name.extend(std::iter::from_fn(|| self.rest.next_if(char::is_ascii_digit)));
            }
            Some('@' | '*' | '#' | '?' | '-' | '$' | '!') => name.extend(self.rest.next()),
            _ => name.extend(std::iter::from_fn(|| self.rest.next_if(|c| c.is_alphanumeric() || *c == '_'))),
        }
        name
    }

    /// `NAME}` or `NAME` with a modifier. The opening brace was already read.
    fn in_braces(&mut self) -> Result<String> {
        let name = match self.rest.peek() {
            None => return Err("'}' is missing".to_owned()),
            Some('{' | '}' | ':') => String::new(),
            Some(_) => self.name(),
        };
        if name.is_empty() {
            return Err("bad substitution: a name is missing".to_owned());
        }
        let value = self.value(&name);
        let modifier = self.rest.next().ok_or("'}' is missing")?;
        match modifier {
            '}' => Ok(value.unwrap_or_default()),
            ':' => match self.rest.next() {
                Some(modifier @ ('-' | '+' | '?')) => {
                    // With the colon, an empty value counts as missing.
                    self.choose(&name, value.filter(|value| !value.is_empty()), modifier, "empty")
                }
                other => Err(unsupported(&format!(":{}", other.map(String::from).unwrap_or_default()))),
            },
            '-' | '+' | '?' => self.choose(&name, value, modifier, "unset"),
            '#' | '%' => {
                let longest = self.rest.next_if_eq(&modifier).is_some();
                let pattern = Pattern::parse(&self.text_until('}', Escapes::Keep)?);
                let value: Vec<char> = value.unwrap_or_default().chars().collect();
                let kept = match modifier {
                    '#' => &value[pattern.prefix(&value, longest).unwrap_or(0)..],
                    _ => &value[..pattern.suffix(&value, longest).unwrap_or(value.len())],
                };
                Ok(kept.iter().collect())
            }
            '/' => {
                let all = self.rest.next_if_eq(&'/').is_some();
                let pattern = Pattern::parse(&self.text_until('/', Escapes::Keep)?);
                let replacement = self.text_until('}', Escapes::Resolve)?;
                Ok(pattern.replace(&value.unwrap_or_default(), &replacement, all))
            }
            other => Err(unsupported(&other.to_string())),
        }
    }

    fn choose(&mut self, name: &str, value: Option<String>, modifier: char, lack: &str) -> Result<String> {
        let word = self.text_until('}', Escapes::Resolve)?;
        match (modifier, value) {
            ('-', value) => Ok(value.unwrap_or(word)),
            ('+', value) => Ok(value.map(|_| word).unwrap_or_default()),
            (_, Some(value)) => Ok(value),
            (_, None) if word.is_empty() => Err(format!("{name}: is not allowed to be {lack}")),
            (_, None) => Err(format!("{name}: {word}")),
        }
    }
}

fn unsupported(modifier: &str) -> String {
    format!("unsupported modifier ({modifier}) in substitution")
}

/// A pattern of `*`, `?` and characters that stand for themselves.
struct Pattern(Vec<Part>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Part {
    Any,
    One,
    This(char),
}

impl Pattern {
    fn parse(text: &str) -> Pattern {
        let mut parts = Vec::new();
        let mut chars = text.chars();
        while let Some(c) = chars.next() {
            parts.push(match c {
                '*' => Part::Any,
                '?' => Part::One,
                '\\' => Part::This(chars.next().unwrap_or('\\')),
                c => Part::This(c),
            });
        }
        Pattern(parts)
    }

    /// For each length, whether the pattern matches that many characters at the start of `text`: one row of
    /// the usual table.
    fn fitting(&self, text: &[char]) -> Vec<bool> {
        let mut fits = vec![false; text.len() + 1];
        fits[0] = true;
        for part in &self.0 {
            let mut next = vec![false; text.len() + 1];
            for length in 0..=text.len() {
                next[length] = match part {
                    Part::Any => fits[length] || length > 0 && next[length - 1],
                    Part::One => length > 0 && fits[length - 1],
                    Part::This(c) => length > 0 && fits[length - 1] && text[length - 1] == *c,
                };
            }
            fits = next;
        }
        fits
    }

    /// The length of the shortest or longest matching start.
    fn prefix(&self, text: &[char], longest: bool) -> Option<usize> {
        let fits = self.fitting(text);
        if longest { fits.iter().rposition(|fits| *fits) } else { fits.iter().position(|fits| *fits) }
    }

    /// Where the shortest or longest matching end begins.
    fn suffix(&self, text: &[char], longest: bool) -> Option<usize> {
        let reversed = Pattern(self.0.iter().rev().copied().collect());
        let text: Vec<char> = text.iter().rev().copied().collect();
        reversed.prefix(&text, longest).map(|length| text.len() - length)
    }

    /// Replaces the first match, or all of them. Each is as long as possible.
    fn replace(&self, text: &str, replacement: &str, all: bool) -> String {
        let text: Vec<char> = text.chars().collect();
        let (mut out, mut at, mut open) = (String::new(), 0, !self.0.is_empty());
        while at < text.len() {
            let fitting =
                if open { self.prefix(&text[at..], true).filter(|length| *length > 0) } else { None };
            match fitting {
                Some(length) => {
                    out.push_str(replacement);
                    at += length;
                    open = all;
                }
                None => {
                    out.push(text[at]);
                    at += 1;
                }
            }
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(name: &str) -> Option<String> {
        let value = match name {
            "PATH" => "/usr/bin:/bin",
            "EMPTY" => "",
            "FILE" => "/a/b.tar.gz",
            "PORTS" => "80 443/udp",
            _ => return None,
        };
        Some(value.to_owned())
    }

    #[test]
    fn words_become_what_the_environment_says() {
        for (word, expected) in [
            ("/x:$PATH", "/x:/usr/bin:/bin"),
            ("${PATH}x$NONE.", "/usr/bin:/binx."),
            ("\"a $EMPTY b\"", "a  b"),
            ("'$PATH'", "$PATH"),
            ("\\$PATH", "$PATH"),
            ("\"\\$PATH \\n \\\\ \\\"\"", "$PATH \\n \\ \""),
            ("a\\ b$", "a b$"),
            ("${NONE:-y}${NONE-y}${EMPTY:-y}[${EMPTY-y}]", "yyy[]"),
            ("${PATH:+y}${PATH+y}${EMPTY:+y}${EMPTY+y}${NONE+y}", "yyy"),
            ("${NONE:-${NONE:-\"a }\"}}", "a }"),
            ("${PATH:?needed}", "/usr/bin:/bin"),
            ("${FILE#*/}|${FILE##*/}|${FILE%.*}|${FILE%%.*}", "a/b.tar.gz|b.tar.gz|/a/b.tar|/a/b"),
            ("${FILE/a/X}|${FILE//a/X}|${FILE/\\//}", "/X/b.tar.gz|/X/b.tXr.gz|a/b.tar.gz"),
            ("$1x", "x"),
        ] {
            assert_eq!(expand(word, &environment).as_deref(), Ok(expected), "{word}");
        }
    }

    #[test]
    fn bad_substitutions_say_what_is_wrong() {
        for (word, reason) in [
            ("${NONE:?is needed}", "NONE: is needed"),
            ("${EMPTY:?}", "EMPTY: is not allowed to be empty"),
            ("${NONE?}", "NONE: is not allowed to be unset"),
            ("${PATH", "'}' is missing"),
            ("${}", "bad substitution"),
            ("${PATH^^}", "unsupported modifier (^)"),
            ("\"open", "double quote"),
            (&"${A:-".repeat(10_000), "too deep"),
        ] {
            let error = expand(word, &environment).expect_err(word);
            assert!(error.contains(reason), "{word}: {error}");
        }
    }

    #[test]
    fn only_variables_outside_of_quotes_part_words() {
        let split = |word: &str| expand_and_split(word, &environment).expect("words");
        assert_eq!(split("$PORTS"), ["80", "443/udp"]);
        assert_eq!(split("\"$PORTS\""), ["80 443/udp"]);
        assert_eq!(split("$NONE"), [""; 0]);
    }
}
