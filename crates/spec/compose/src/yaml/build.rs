//! Builds trees from YAML parser events.

use super::event::{Content, Event, Events};
use super::scalar::{self, Tag};
use crate::budget::Budget;
use crate::error::{Cause, Fault, Limit};
use crate::position::Mark;
use crate::tree::{Map, Node, Value};
use std::collections::HashMap;
use std::sync::Arc;

/// Maximum nesting depth. The Compose schema needs at most ten levels, but extensions can be deeper.
const MAX_DEPTH: usize = 100;

/// The prefix that `!!` stands for.
const STANDARD_TAGS: &str = "tag:yaml.org,2002:";

/// One YAML document.
#[derive(Debug, Default)]
pub struct Document {
    pub root: Node,
    /// Paths tagged `!reset` or `!override`, whose values from earlier files are discarded.
    pub forgets: Vec<Vec<Arc<str>>>,
}

/// An error, and how far the parser got.
pub struct Failure {
    pub fault: Fault,
    /// The number of events before the error.
    pub progress: usize,
}

/// Builds all documents of a stream.
pub fn documents<'a>(events: &mut dyn Events<'a>, budget: &Budget) -> Result<Vec<Document>, Failure> {
    let mut builder = Builder {
        events,
        progress: 0,
        budget,
        path: Vec::new(),
        item: "".into(),
        depth: 0,
        forgets: Vec::new(),
        anchors: HashMap::new(),
    };
    builder.stream().map_err(|fault| Failure { fault, progress: builder.progress })
}

/// The value of a YAML anchor.
#[derive(Clone)]
struct Anchor {
    /// The anchored node, or `None` if it is tagged `!reset`.
    node: Option<Node>,
    /// Paths tagged `!reset` or `!override`, relative to the anchor.
    forgets: Vec<Vec<Arc<str>>>,
}

struct Builder<'a, 'b> {
    events: &'b mut dyn Events<'a>,
    progress: usize,
    budget: &'b Budget,
    path: Vec<Arc<str>>,
    /// Placeholder path segment for list items.
    item: Arc<str>,
    depth: usize,
    forgets: Vec<Vec<Arc<str>>>,
    anchors: HashMap<usize, Anchor>,
}

/// Effect of a node's YAML tag.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TagAction {
    Nothing,
    Reset,
    Override,
    Typed(Tag),
}

fn tag_action(tag: Option<&str>) -> TagAction {
    match tag {
        None => TagAction::Nothing,
        Some("!reset") => TagAction::Reset,
        Some("!override") => TagAction::Override,
        Some(tag) => TagAction::Typed(Tag::standard(tag.strip_prefix(STANDARD_TAGS).unwrap_or_default())),
    }
}

fn is_merge_key(event: &Event<'_>) -> bool {
    let Event::Node(properties, content) = event else { return false };
    match (content, &properties.tag) {
        (Content::Plain(key), None) => key == "<<",
        (_, Some(tag)) => tag.strip_prefix(STANDARD_TAGS) == Some("merge"),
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

impl<'a> Builder<'a, '_> {
    fn next(&mut self) -> Result<(Event<'a>, Mark), Fault> {
        self.events.next().inspect(|_| self.progress += 1)
    }

    fn stream(&mut self) -> Result<Vec<Document>, Fault> {
        let mut documents = Vec::new();
        loop {
            let (event, at) = self.next()?;
            if matches!(event, Event::End) {
                return Ok(documents);
            }
            let root = self.node(event, at)?.unwrap_or_default();
            documents.push(Document { root, forgets: std::mem::take(&mut self.forgets) });
        }
    }

    /// Builds the node that starts with `event`. Returns `None` if it is tagged `!reset`.
    fn node(&mut self, event: Event<'a>, at: Mark) -> Result<Option<Node>, Fault> {
        let (properties, content) = match event {
            Event::Node(properties, content) => (properties, content),
            Event::Alias(id) => return self.alias(id, at),
            Event::End => return Err(Fault::new(at, Cause::Syntax("a value is missing".to_owned()))),
        };
        let tag = tag_action(properties.tag.as_deref());
        let earlier = self.forgets.len();
        let value = match (content, tag) {
            (Content::List, _) => self.inside(Self::list, at)?,
            (Content::Map, _) => self.inside(Self::map, at)?,
            (Content::Plain(text) | Content::Text(text), TagAction::Typed(tag)) => {
                scalar::tagged(&text, tag).map_err(|cause| Fault::new(at, cause))?
            }
            (Content::Plain(text), TagAction::Nothing) => scalar::plain(&text),
            (Content::Plain(text) | Content::Text(text), _) => Value::text(&*text),
        };
        if matches!(tag, TagAction::Reset | TagAction::Override) {
            // Nested tags are redundant because the whole subtree is discarded.
            self.forgets.truncate(earlier);
            self.forgets.push(self.path.clone());
        }
        let node = (tag != TagAction::Reset).then_some(Node { value, at, key: at });
        if let Some(id) = properties.anchor {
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

    fn inside(&mut self, build: fn(&mut Self) -> Result<Value, Fault>, at: Mark) -> Result<Value, Fault> {
        if self.depth == MAX_DEPTH {
            return Err(Fault::new(at, Limit::Depth));
        }
        self.depth += 1;
        let value = build(self);
        self.depth -= 1;
        value
    }

    fn list(&mut self) -> Result<Value, Fault> {
        let mut items = Vec::new();
        // `!reset` paths cannot address list items, so a placeholder segment is enough.
        self.path.push(self.item.clone());
        loop {
            let (event, at) = self.next()?;
            if matches!(event, Event::End) {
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
            if matches!(event, Event::End) {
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
            Event::Node(_, Content::List) => "a list".to_owned(),
            Event::Node(_, Content::Map) => "a map".to_owned(),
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
