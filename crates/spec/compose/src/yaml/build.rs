//! Builds trees from YAML parser events.

use super::scalar::{self, Tag};
use crate::budget::Budget;
use crate::error::{Cause, Fault, Limit};
use crate::position::Mark;
use crate::tree::{Map, Node, Value};
use granit_parser::{Event, Marker, Parser, ScalarStyle, ScanError, StrInput};
use std::collections::HashMap;
use std::sync::Arc;

/// Maximum nesting depth. The Compose schema needs at most ten levels, but extensions can be deeper.
const MAX_DEPTH: usize = 100;

/// One YAML document.
#[derive(Debug, Default)]
pub struct Document {
    pub root: Node,
    /// Paths tagged `!reset` or `!override`, whose values from earlier files are discarded.
    pub forgets: Vec<Vec<Arc<str>>>,
}

/// Reads all documents of a file.
pub fn read(text: &str, file: u32, budget: &Budget) -> Result<Vec<Document>, Fault> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let options = granit_parser::options! {
        // Go's parser inherits both behaviors from libyaml.
        block_scalar_eof_without_line_feed: true,
        bom_inside_document_as_content: true,
        // Go's parser also resolves aliases to the anchors of earlier documents.
        emit_anchor_events: true,
        emit_unresolved_aliases: true,
    };
    let mut builder = Builder {
        parser: Parser::new_from_str_with_options(text, options),
        file,
        budget,
        path: Vec::new(),
        item: "".into(),
        depth: 0,
        forgets: Vec::new(),
        anchors: HashMap::new(),
        anchor_ids: HashMap::new(),
    };
    let mut documents = Vec::new();
    loop {
        let (event, mark) = builder.next()?;
        match event {
            Event::StreamEnd { .. } => return Ok(documents),
            Event::DocumentStart { .. } => {
                let (event, mark) = builder.next()?;
                let root = builder.node(event, mark)?.unwrap_or_default();
                documents.push(Document { root, forgets: std::mem::take(&mut builder.forgets) });
            }
            _ if event.is_node() => {
                return Err(Fault::new(mark, Cause::Syntax("content outside a document".to_owned())));
            }
            _ => {}
        }
    }
}

/// The value of a YAML anchor.
#[derive(Clone)]
struct Anchor {
    /// The anchored node, or `None` if it is tagged `!reset`.
    node: Option<Node>,
    /// Paths tagged `!reset` or `!override`, relative to the anchor.
    forgets: Vec<Vec<Arc<str>>>,
}

struct Builder<'a> {
    parser: Parser<'a, StrInput<'a>>,
    file: u32,
    budget: &'a Budget,
    path: Vec<Arc<str>>,
    /// Placeholder path segment for list items.
    item: Arc<str>,
    depth: usize,
    forgets: Vec<Vec<Arc<str>>>,
    anchors: HashMap<usize, Anchor>,
    /// The ID of the latest anchor with each name.
    anchor_ids: HashMap<String, usize>,
}

/// Effect of a node's YAML tag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TagAction {
    Nothing,
    Reset,
    Override,
    Typed(Tag),
}

/// Returns the name of a standard tag, for example `str` for `!!str`.
fn standard_tag(event: &Event<'_>) -> Option<String> {
    event.tag()?.suffix_in_namespace("tag:yaml.org,2002:").map(String::from)
}

fn tag_action(event: &Event<'_>) -> TagAction {
    match event.tag().map(granit_parser::Tag::parts) {
        None => TagAction::Nothing,
        Some(("!", "reset")) => TagAction::Reset,
        Some(("!", "override")) => TagAction::Override,
        Some(_) => TagAction::Typed(Tag::standard(&standard_tag(event).unwrap_or_default())),
    }
}

fn is_merge_key(event: &Event<'_>) -> bool {
    match event.scalar() {
        Some(("<<", ScalarStyle::Plain { .. })) if event.tag().is_none() => true,
        Some(("<<", _)) => standard_tag(event).as_deref() == Some("merge"),
        _ => false,
    }
}

/// Returns the nesting depth of `node`, which is 0 for a scalar.
fn depth(node: &Node) -> usize {
    match &node.value {
        Value::List(list) => 1 + list.iter().map(depth).max().unwrap_or(0),
        Value::Map(map) => 1 + map.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

impl Anchor {
    /// Deducts the cost of a copy at nesting depth `level` from the size budget.
    fn charge(&self, level: usize, budget: &Budget) -> Result<(), Limit> {
        if let Some(node) = &self.node {
            budget.copy(node)?;
            if level + depth(node) > MAX_DEPTH {
                return Err(Limit::Depth);
            }
        }
        self.forgets.iter().try_for_each(|path| budget.spend((1 + level + path.len()) as u64))
    }
}

impl<'a> Builder<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Mark), Fault> {
        loop {
            match self.parser.next_event() {
                Some(Ok((Event::Anchor { anchor_id, name, .. }, _))) => {
                    self.anchor_ids.insert(name.into_owned(), anchor_id);
                }
                Some(Ok((event, span))) => return Ok((event, self.mark(&span.start))),
                Some(Err(error)) => return Err(self.syntax(&error)),
                None => return Ok((Event::stream_end(), Mark::default())),
            }
        }
    }

    fn mark(&self, marker: &Marker) -> Mark {
        let number = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
        Mark { file: self.file, line: number(marker.line()), column: number(marker.col()).saturating_add(1) }
    }

    fn syntax(&self, error: &ScanError) -> Fault {
        Fault::new(self.mark(error.marker()), Cause::Syntax(error.info()))
    }

    /// Builds the node that starts with `event`. Returns `None` if it is tagged `!reset`.
    fn node(&mut self, event: Event<'a>, at: Mark) -> Result<Option<Node>, Fault> {
        let (anchor, tag) = match &event {
            Event::Alias { anchor_id, .. } => return self.alias(*anchor_id, at),
            Event::UnresolvedAlias { name, .. } => {
                let unknown = || Fault::new(at, Cause::Syntax(format!("unknown anchor {name:?}")));
                let id = *self.anchor_ids.get(&**name).ok_or_else(unknown)?;
                return self.alias(id, at);
            }
            _ if event.is_node() => (event.anchor_id(), tag_action(&event)),
            _ => return Err(Fault::new(at, Cause::Syntax("a value is missing".to_owned()))),
        };
        let earlier = self.forgets.len();
        let value = match event {
            Event::Scalar { value, style, .. } => {
                scalar(&value, style, tag).map_err(|e| Fault::new(at, e))?
            }
            _ => self.inside(event, at)?,
        };
        if matches!(tag, TagAction::Reset | TagAction::Override) {
            // Nested tags are redundant because the whole subtree is discarded.
            self.forgets.truncate(earlier);
            self.forgets.push(self.path.clone());
        }
        let node = (tag != TagAction::Reset).then_some(Node { value, at, key: at });
        if let Some(id) = anchor {
            let forgets =
                self.forgets[earlier..].iter().map(|path| path[self.path.len()..].to_vec()).collect();
            let anchor = Anchor { node: node.clone(), forgets };
            anchor.charge(self.depth, self.budget).map_err(|limit| Fault::new(at, limit))?;
            self.anchors.insert(id, anchor);
        }
        Ok(node)
    }

    fn alias(&mut self, id: usize, at: Mark) -> Result<Option<Node>, Fault> {
        let anchor = self.anchors.get(&id).ok_or_else(|| Fault::new(at, Cause::Circle))?;
        anchor.charge(self.depth, self.budget).map_err(|limit| Fault::new(at, limit))?;
        for path in &anchor.forgets {
            self.forgets.push([self.path.as_slice(), path].concat());
        }
        Ok(anchor.node.clone())
    }

    fn inside(&mut self, event: Event<'a>, at: Mark) -> Result<Value, Fault> {
        if self.depth == MAX_DEPTH {
            return Err(Fault::new(at, Limit::Depth));
        }
        self.depth += 1;
        let value = if matches!(event, Event::SequenceStart { .. }) { self.list() } else { self.map() };
        self.depth -= 1;
        value
    }

    fn list(&mut self) -> Result<Value, Fault> {
        let mut items = Vec::new();
        // `!reset` paths cannot address list items, so a placeholder segment is enough.
        self.path.push(self.item.clone());
        loop {
            let (event, at) = self.next()?;
            if matches!(event, Event::SequenceEnd { .. }) {
                self.path.pop();
                return Ok(Value::List(items));
            }
            items.extend(self.node(event, at)?);
        }
    }

    fn map(&mut self) -> Result<Value, Fault> {
        let mut map = Map::new();
        // Line numbers of `<<` and `!reset` keys, which are not stored but still count as duplicates.
        let mut gone: HashMap<Arc<str>, u32> = HashMap::new();
        let mut merged = None;
        loop {
            let (event, at) = self.next()?;
            if matches!(event, Event::MappingEnd { .. }) {
                break;
            }
            let is_merge = is_merge_key(&event);
            let key = self.key(event, at)?;
            if let Some(line) =
                map.get(&key).map(|node: &Node| node.key.line).or_else(|| gone.get(&key).copied())
            {
                return Err(Fault::new(at, Cause::Duplicate { key: key.to_string(), line }));
            }
            let (event, place) = self.next()?;
            if is_merge {
                merged = self.node(event, place)?;
                gone.insert(key, at.line);
                continue;
            }
            self.path.push(key.clone());
            match self.node(event, place)? {
                Some(node) => drop(map.insert(key, Node { key: at, ..node })),
                None => drop(gone.insert(key, at.line)),
            }
            self.path.pop();
        }
        merged.map_or(Ok(()), |node| merge(&mut map, node))?;
        Ok(Value::Map(map))
    }

    fn key(&mut self, event: Event<'a>, at: Mark) -> Result<Arc<str>, Fault> {
        let described = match &event {
            Event::SequenceStart { .. } => "a list".to_owned(),
            Event::MappingStart { .. } => "a map".to_owned(),
            _ => String::new(),
        };
        if !described.is_empty() {
            return Err(Fault::new(at, Cause::Key(described)));
        }
        match self.node(event, at)?.map(|node| node.value) {
            Some(Value::Text(text)) => Ok(text),
            Some(Value::Null) => Err(Fault::new(at, Cause::Key("null".to_owned()))),
            Some(other) => Err(Fault::new(at, Cause::Key(other.to_string()))),
            None => Err(Fault::new(at, Cause::Key("!reset".to_owned()))),
        }
    }
}

fn scalar(text: &str, style: ScalarStyle, wish: TagAction) -> Result<Value, Cause> {
    match wish {
        TagAction::Typed(tag) => scalar::tagged(text, tag),
        TagAction::Nothing if matches!(style, ScalarStyle::Plain { .. }) => Ok(scalar::plain(text)),
        _ => Ok(Value::text(text)),
    }
}

/// Applies a `<<` merge key by copying entries from the referenced maps into `map`. A key that `map` already
/// has is not overwritten. If several referenced maps have the same key, the first map wins.
fn merge(map: &mut Map, node: Node) -> Result<(), Fault> {
    let at = node.at;
    let sources = match node.value {
        Value::Map(source) => vec![source],
        Value::List(list) => list
            .into_iter()
            .map(|item| match item.value {
                Value::Map(source) => Ok(source),
                _ => Err(Fault::new(at, Cause::Merge)),
            })
            .collect::<Result<_, _>>()?,
        _ => return Err(Fault::new(at, Cause::Merge)),
    };
    for (key, value) in sources.into_iter().flatten() {
        map.entry(key).or_insert(value);
    }
    Ok(())
}
