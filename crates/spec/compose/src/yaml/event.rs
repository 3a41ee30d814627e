//! The events that both YAML parsers produce.

use crate::error::{Cause, Fault};
use crate::position::Mark;
use std::borrow::Cow;
use std::collections::HashMap;

/// One step of a depth-first traversal of a YAML stream. Each document is one node.
pub enum Event<'a> {
    Node(Properties, Content<'a>),
    /// A reference to the node with this anchor ID.
    Alias(usize),
    /// The end of the innermost list or map, or of the stream.
    End,
}

/// The anchor and tag of a node.
pub struct Properties {
    /// An ID that is unique within the stream, even if a name is defined several times.
    pub anchor: Option<usize>,
    /// The expanded tag, such as `!reset` or `tag:yaml.org,2002:str`.
    pub tag: Option<String>,
}

/// A scalar, or the start of a collection.
pub enum Content<'a> {
    /// An unquoted scalar, whose type depends on its text.
    Plain(Cow<'a, str>),
    /// A quoted or block scalar.
    Text(Cow<'a, str>),
    List,
    Map,
}

/// A YAML parser.
pub trait Events<'a> {
    /// Returns the next event and its position, or [`Cause::Syntax`].
    fn next(&mut self) -> Result<(Event<'a>, Mark), Fault>;
}

/// The ID of the latest anchor with each name. As in Go, anchors stay visible in later documents.
#[derive(Default)]
pub struct AnchorIds(pub HashMap<String, usize>);

impl AnchorIds {
    /// Resolves the alias at `at`.
    pub fn alias(&self, name: &str, at: Mark) -> Result<Event<'static>, Fault> {
        let unknown = || Fault::new(at, Cause::Syntax(format!("unknown anchor {name:?}")));
        self.0.get(name).map(|id| Event::Alias(*id)).ok_or_else(unknown)
    }
}
