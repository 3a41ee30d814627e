//! Labels as a tree: `traefik.http.routers.web.rule` is four branches and a leaf. Letter case does not matter.

use std::collections::BTreeMap;

/// The rest of a key with more dots is one word. Each level takes room on the stack.
const MAX_DEPTH: usize = 16;

/// A part of the labels.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tree {
    value: Option<String>,
    branches: BTreeMap<String, Tree>,
}

impl Tree {
    /// The labels whose keys begin with this word.
    pub fn from_labels(labels: &BTreeMap<String, String>, first: &str) -> Self {
        let mut root = Self::default();
        for (key, value) in labels {
            let mut words = key.splitn(MAX_DEPTH, '.');
            if !words.next().is_some_and(|word| word.eq_ignore_ascii_case(first)) {
                continue;
            }
            let leaf = words
                .fold(&mut root, |tree, word| tree.branches.entry(word.to_ascii_lowercase()).or_default());
            leaf.value = Some(value.trim().to_owned());
        }
        root
    }

    /// A branch; an empty one if there is none.
    pub fn at(&self, path: &str) -> &Self {
        static NONE: Tree = Tree { value: None, branches: BTreeMap::new() };
        path.split('.').fold(self, |tree, word| tree.branches.get(word).unwrap_or(&NONE))
    }

    /// The value of a leaf.
    pub fn text(&self, path: &str) -> Option<&str> {
        self.at(path).value.as_deref()
    }

    /// Its own value.
    pub fn value(&self) -> Option<&str> {
        self.value.as_deref()
    }

    /// Whether a leaf says yes.
    pub fn flag(&self, path: &str) -> bool {
        self.text(path).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    /// The values of a leaf with a list.
    pub fn list(&self, path: &str) -> Vec<&str> {
        let all = self.text(path).unwrap_or_default().split(',').map(str::trim);
        all.filter(|value| !value.is_empty()).collect()
    }

    /// Whether there is nothing.
    pub fn is_empty(&self) -> bool {
        self.value.is_none() && self.branches.is_empty()
    }

    /// The branches with their names.
    pub fn branches(&self) -> impl Iterator<Item = (&str, &Self)> {
        self.branches.iter().map(|(name, tree)| (name.as_str(), tree))
    }

    /// The paths of all leaves.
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
