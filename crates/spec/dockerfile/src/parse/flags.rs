//! Parses the `--name[=value]` flags between an instruction's keyword and its arguments.

use crate::error::{InvalidFlag, shown};
use gantry_model::suggest;

/// Flags of an instruction that have not been consumed yet.
#[derive(Debug)]
pub(super) struct Flags {
    given: Vec<(String, Option<String>)>,
    known: Vec<&'static str>,
}

/// Splits the leading flags off `text`, resolving their quotes and escapes.
pub(super) fn split(text: &str, escape: char) -> (Flags, &str) {
    let mut flags = Flags { given: Vec::new(), known: Vec::new() };
    let mut rest = text.trim_start();
    while rest.starts_with("--") {
        let (word, after) = word(rest, escape);
        rest = after;
        let Some(flag) = word.strip_prefix("--").filter(|flag| !flag.is_empty()) else { break };
        let (name, value) = flag.split_once('=').map_or((flag, None), |(name, value)| (name, Some(value)));
        flags.given.push((name.to_owned(), value.map(str::to_owned)));
    }
    (flags, rest.trim())
}

fn word(text: &str, escape: char) -> (String, &str) {
    let mut word = String::new();
    let mut quote = None;
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (None, c) if c.is_whitespace() => return (word, text[at..].trim_start()),
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), c) if c == open => quote = None,
            (_, c) if c == escape => word.extend(chars.next().map(|(_, c)| c)),
            _ => word.push(c),
        }
    }
    (word, "")
}

impl Flags {
    /// Consumes all values of a repeatable flag.
    pub fn texts(&mut self, name: &'static str) -> Result<Vec<String>, InvalidFlag> {
        self.take(name)
            .into_iter()
            .map(|value| value.ok_or_else(|| InvalidFlag::NoValue(name.to_owned())))
            .collect()
    }

    /// Consumes a flag that takes a single value.
    pub fn text(&mut self, name: &'static str) -> Result<Option<String>, InvalidFlag> {
        let mut values = self.texts(name)?;
        if values.len() > 1 { Err(InvalidFlag::Repeated(name.to_owned())) } else { Ok(values.pop()) }
    }

    /// Consumes a boolean flag, returning `None` if it is absent.
    pub fn switch(&mut self, name: &'static str) -> Result<Option<bool>, InvalidFlag> {
        let mut values = self.take(name);
        if values.len() > 1 {
            return Err(InvalidFlag::Repeated(name.to_owned()));
        }
        match values.pop() {
            None => Ok(None),
            Some(None) => Ok(Some(true)),
            Some(Some(value)) => match value.to_ascii_lowercase().as_str() {
                "true" => Ok(Some(true)),
                "false" => Ok(Some(false)),
                "" => Err(InvalidFlag::NoValue(name.to_owned())),
                _ => Err(InvalidFlag::NotBoolean { name: name.to_owned(), value: shown(&value) }),
            },
        }
    }

    /// Rejects any unconsumed flag as unknown.
    pub fn finish(self) -> Result<(), InvalidFlag> {
        let Some((name, _)) = self.given.first() else { return Ok(()) };
        let hint = suggest::like_buildkit(name, self.known);
        Err(InvalidFlag::Unknown { name: shown(name), hint })
    }

    fn take(&mut self, name: &'static str) -> Vec<Option<String>> {
        self.known.push(name);
        self.given.extract_if(.., |(given, _)| given == name).map(|(_, value)| value).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_end_at_the_first_other_word() {
        let (mut flags, rest) = split(r#"--a=1 --b  --a="x y"z --c='d'\ e -- --f g"#, '\\');
        assert_eq!(rest, "--f g");
        assert_eq!(flags.texts("a").unwrap(), ["1", "x yz"]);
        assert_eq!(flags.switch("b"), Ok(Some(true)));
        assert_eq!(flags.text("c"), Ok(Some("d e".into())));
        assert_eq!(flags.text("f"), Ok(None));
        assert_eq!(flags.finish(), Ok(()));
        assert_eq!(split("-x --a", '\\').1, "-x --a");
    }

    #[test]
    fn a_misspelt_flag_is_refused_with_a_hint() {
        let refused = |text: &str| {
            let mut flags = split(text, '\\').0;
            flags
                .switch("link")
                .and(flags.text("chown"))
                .and_then(|_| flags.finish())
                .unwrap_err()
                .to_string()
        };
        assert_eq!(refused("--chwon=1"), "unknown flag: --chwon (did you mean chown?)");
        assert_eq!(refused("--link --link"), "duplicate flag specified: --link");
        assert_eq!(refused("--link="), "missing a value on flag: --link");
        assert_eq!(refused("--link=2"), "expecting boolean value for flag --link, not: 2");
        assert_eq!(refused("--chown"), "missing a value on flag: --chown");
    }
}
