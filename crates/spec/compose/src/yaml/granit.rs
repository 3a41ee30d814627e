//! Events from granit-parser, which reads YAML 1.2 with relaxed indentation.

use super::event::{AnchorIds, Content, Event, Events, Properties};
use crate::error::{Cause, Fault};
use crate::position::Mark;
use granit_parser::{Event as Raw, Marker, ScalarStyle, StrInput};

/// A parser for one file.
pub struct Parser<'a> {
    inner: granit_parser::Parser<'a, StrInput<'a>>,
    file: u32,
    anchors: AnchorIds,
}

impl<'a> Parser<'a> {
    pub fn new(text: &'a str, file: u32) -> Parser<'a> {
        let options = granit_parser::options! {
            // Go's parser inherits both behaviors from libyaml.
            block_scalar_eof_without_line_feed: true,
            bom_inside_document_as_content: true,
            // Needed to resolve aliases to the anchors of earlier documents.
            emit_anchor_events: true,
            emit_unresolved_aliases: true,
        };
        let inner = granit_parser::Parser::new_from_str_with_options(text, options);
        Parser { inner, file, anchors: AnchorIds::default() }
    }

    fn mark(&self, marker: &Marker) -> Mark {
        let number = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Mark { file: self.file, line: number(marker.line()), column: number(marker.col()).saturating_add(1) }
    }
}

impl<'a> Events<'a> for Parser<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Mark), Fault> {
        while let Some(result) = self.inner.next_event() {
            let (raw, span) =
                result.map_err(|error| Fault::new(self.mark(error.marker()), Cause::Syntax(error.info())))?;
            let at = self.mark(&span.start);
            let tag =
                raw.tag().map(granit_parser::Tag::parts).map(|(prefix, suffix)| [prefix, suffix].concat());
            let properties = Properties { anchor: raw.anchor_id(), tag };
            let event = match raw {
                Raw::Scalar { value, style: ScalarStyle::Plain { .. }, .. } => {
                    Event::Node(properties, Content::Plain(value))
                }
                Raw::Scalar { value, .. } => Event::Node(properties, Content::Text(value)),
                Raw::SequenceStart { .. } => Event::Node(properties, Content::List),
                Raw::MappingStart { .. } => Event::Node(properties, Content::Map),
                Raw::SequenceEnd { .. } | Raw::MappingEnd { .. } => Event::End,
                Raw::Alias { anchor_id, .. } => Event::Alias(anchor_id),
                Raw::UnresolvedAlias { name, .. } => self.anchors.alias(&name, at)?,
                Raw::Anchor { anchor_id, name, .. } => {
                    self.anchors.0.insert(name.into_owned(), anchor_id);
                    continue;
                }
                _ => continue,
            };
            return Ok((event, at));
        }
        Ok((Event::End, Mark::default()))
    }
}
