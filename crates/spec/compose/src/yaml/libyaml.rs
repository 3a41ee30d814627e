//! Events from libyaml-safer. Like Go's parser, it is a port of libyaml and tolerates some invalid YAML.
//!
//! The scanner of version 0.3 panics on some input, so fuzz any change to what this module passes to it.

use super::event::{AnchorIds, Content, Event, Events, Properties};
use crate::error::{Cause, Fault};
use crate::position::Mark;
use libyaml_safer::{Encoding, EventData, ScalarStyle};
use std::io::{Chain, Read};

/// The line break that ends the stream. Unlike a line feed, it keeps its identity in a scalar, so it can be
/// removed from the value.
const TERMINATOR: &str = "\u{2028}";

/// A parser for one file.
pub struct Parser<'a> {
    inner: libyaml_safer::Parser<Chain<&'a [u8], &'a [u8]>>,
    text: &'a str,
    file: u32,
    anchors: AnchorIds,
}

/// Returns whether `text` may use tags in a way that only the YAML 1.2 parser supports.
fn has_unsupported_tag(text: &str) -> bool {
    let ends_tag = |c: char| !c.is_ascii_graphic() || c == '"';
    text.split(',').rev().skip(1).filter_map(|part| part.rsplit(ends_tag).next()).any(|word| {
        word.match_indices('!')
            .any(|(index, _)| !word[..index].ends_with(|c: char| c.is_alphanumeric() || c == '!'))
    })
}

impl<'a> Parser<'a> {
    /// Returns `None` if the library cannot handle `text`.
    pub fn new(text: &'a str, file: u32) -> Option<Parser<'a>> {
        if has_unsupported_tag(text) {
            return None;
        }
        let mut inner = libyaml_safer::Parser::new();
        inner.set_encoding(Encoding::Utf8);
        inner.set_input(text.as_bytes().chain(TERMINATOR.as_bytes()));
        Some(Parser { inner, text, file, anchors: AnchorIds::default() })
    }

    fn mark(&self, mark: libyaml_safer::Mark) -> Mark {
        let number = |number: u64| u32::try_from(number + 1).unwrap_or(u32::MAX);
        Mark { file: self.file, line: number(mark.line), column: number(mark.column) }
    }

    fn syntax(&self, error: &libyaml_safer::Error) -> Fault {
        let context = error.context().zip(error.context_mark());
        let context = context.map(|(text, start)| format!(" {text} that starts on line {}", start.line + 1));
        let at = error.problem_mark().map(|mark| self.mark(mark)).unwrap_or_default();
        Fault::new(at, Cause::Syntax(format!("{}{}", error.problem(), context.unwrap_or_default())))
    }
}

impl<'a> Events<'a> for Parser<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Mark), Fault> {
        loop {
            let raw = self.inner.parse().map_err(|error| self.syntax(&error))?;
            let at = self.mark(raw.start_mark);
            let [start, end] =
                [raw.start_mark, raw.end_mark].map(|mark| usize::try_from(mark.index).unwrap_or(usize::MAX));
            let (anchor, tag, content) = match raw.data {
                EventData::Scalar { anchor, tag, value, style: ScalarStyle::Plain, .. } => {
                    (anchor, tag, Content::Plain(value.into()))
                }
                EventData::Scalar { anchor, tag, mut value, .. } => {
                    if end > self.text.len() && value.ends_with(TERMINATOR) {
                        value.pop();
                    }
                    (anchor, tag, Content::Text(value.into()))
                }
                EventData::SequenceStart { anchor, tag, .. } => (anchor, tag, Content::List),
                EventData::MappingStart { anchor, tag, .. } => (anchor, tag, Content::Map),
                EventData::SequenceEnd | EventData::MappingEnd | EventData::StreamEnd => {
                    return Ok((Event::End, at));
                }
                EventData::Alias { anchor } => return Ok((self.anchors.alias(&anchor, at)?, at)),
                _ => continue,
            };
            // libyaml reads `[?a]` as a map with an explicit key, but Go reads it as a string.
            if start < end && self.text.get(..start).is_some_and(|before| before.ends_with('?')) {
                return Err(Fault::new(
                    at,
                    Cause::Syntax("a value that starts with ? needs quotes".to_owned()),
                ));
            }
            // An anchored node's byte offset serves as its ID.
            let anchor = anchor.map(|name| {
                self.anchors.0.insert(name, start);
                start
            });
            return Ok((Event::Node(Properties { anchor, tag }, content), at));
        }
    }
}
