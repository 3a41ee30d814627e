//! A case-insensitive tree of labels, built by splitting keys such as `traefik.http.routers.web.rule` at the
//! dots.

use std::collections::BTreeMap;

/// Maximum depth of the label tree, which limits recursion. If a key has more dot-separated segments than
/// this, the extra segments are not split.
const MAX_DEPTH: usize = 16;

/// A node in the label tree.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tree {
    value: Option<String>,
    /// The list elements that were given as `key[N]`. Unlike those in `value`, they may contain commas.
    items: BTreeMap<usize, String>,
    branches: BTreeMap<String, Tree>,
}

impl Tree {
    /// Builds a tree from the labels whose first key segment is `first`.
    pub fn from_labels(labels: &BTreeMap<String, String>, first: &str) -> Self {
        let mut root = Self::from_options(labels);
        root.branches.remove(first).unwrap_or_default()
    }

    /// Builds a tree from dotted keys.
    pub fn from_options(options: &BTreeMap<String, String>) -> Self {
        let mut root = Self::default();
        for (key, value) in options {
            let indexed = key.strip_suffix(']').and_then(|key| key.rsplit_once('['));
            let indexed = indexed.and_then(|(key, index)| Some((key, index.parse::<usize>().ok()?)));
            let words = indexed.map_or(key.as_str(), |(key, _)| key).splitn(MAX_DEPTH, '.');
            let leaf = words
                .fold(&mut root, |tree, word| tree.branches.entry(word.to_ascii_lowercase()).or_default());
            leaf.items.extend(indexed.map(|(_, index)| (index, value.trim().to_owned())));
            leaf.value = Some(value.trim().to_owned());
        }
        root
    }

    /// Returns the subtree at the dotted `path`, or an empty tree if there is none.
    pub fn at(&self, path: &str) -> &Self {
        static NONE: Tree = Tree { value: None, items: BTreeMap::new(), branches: BTreeMap::new() };
        path.split('.').fold(self, |tree, word| tree.branches.get(word).unwrap_or(&NONE))
    }

    /// Returns the value at `path`.
    pub fn text(&self, path: &str) -> Option<&str> {
        self.at(path).value.as_deref()
    }

    /// Returns this node's value.
    pub fn value(&self) -> Option<&str> {
        self.value.as_deref()
    }

    /// Returns whether the value at `path` is `true`, ignoring case.
    pub fn flag(&self, path: &str) -> bool {
        self.text(path).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// Returns the indexed or comma-separated values at `path`.
    pub fn list(&self, path: &str) -> Vec<&str> {
        let items = &self.at(path).items;
        if !items.is_empty() {
            return items.values().map(String::as_str).collect();
        }
        let all = self.text(path).unwrap_or_default().split(',').map(str::trim);
        all.filter(|value| !value.is_empty()).collect()
    }

    /// Returns whether the node has neither a value nor children.
    pub fn is_empty(&self) -> bool {
        self.value.is_none() && self.branches.is_empty()
    }

    /// Iterates over the node's children and their names.
    pub fn branches(&self) -> impl Iterator<Item = (&str, &Self)> {
        self.branches.iter().map(|(name, tree)| (name.as_str(), tree))
    }

    /// Returns the dotted paths of all values in the tree.
    pub fn leaves(&self) -> Vec<String> {
        let own = self.value.iter().map(|_| String::new());
        let below = self.branches.iter().flat_map(|(name, tree)| {
            tree.leaves().into_iter().map(move |path| match path.as_str() {
                "" => name.clone(),
                path => format!("{name}.{path}"),
            })
        });
        own.chain(below).collect()
    }
}
