//! Loads a project's files and merges them into one tree.

mod extends;
mod include;

use crate::budget::Budget;
use crate::canonical::{OnUnresolved, canonical};
use crate::dotenv::Variables;
use crate::error::{Cause, Fault};
use crate::request::Host;
use crate::template::{self, Scope, Unset};
use crate::tree::{Map, Node, Value};
use crate::yaml::{self, Document};
use crate::{dedup, defaults, interpolate, jobs, merge, schema};
use extends::Bases;
use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Amount deducted from the size budget, in YAML nodes, each time a file is reread.
const REREAD_COST: u64 = 500;

/// State shared while loading all files of a project.
pub struct Loader<'a> {
    pub host: &'a dyn Host,
    pub budget: Budget,
    /// Paths of the files read so far. Source positions (`Mark`) refer to entries in this list by number.
    pub sources: RefCell<Vec<String>>,
    /// Whether to interpolate variables.
    pub interpolation: Interpolation,
    /// Variables that were referenced but not set.
    pub unset: Unset,
    pub home: Option<String>,
    /// The names of the jobs read so far.
    pub jobs: RefCell<BTreeSet<Arc<str>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Interpolation {
    Replace,
    Keep,
}

/// Context for a set of files that are merged together: their base directory and variables.
pub struct Group<'a> {
    /// Absolute base directory for relative paths.
    pub dir: &'a str,
    pub variables: &'a Variables,
    /// Chain of files that included this group.
    pub includers: &'a [String],
}

impl Loader<'_> {
    /// Reads the file at `path` and parses its YAML documents.
    pub fn parse(&self, path: &str) -> Result<Vec<Document>, Fault> {
        let unreadable = |reason| Fault::nowhere(Cause::Read { file: path.to_owned(), reason });
        let bytes = self.host.read(path).map_err(unreadable)?;
        let text = yaml::decode(bytes).ok_or_else(|| Fault::nowhere(Cause::Encoding))?;
        let mut sources = self.sources.borrow_mut();
        if sources.iter().any(|source| source == path) {
            // Including a file twice at each level would otherwise take exponential time.
            self.budget.spend(REREAD_COST).and_then(|()| self.budget.write(&text)).map_err(Fault::nowhere)?;
        }
        sources.push(path.to_owned());
        let number = u32::try_from(sources.len()).unwrap_or(u32::MAX);
        drop(sources);
        yaml::read(&text, number, &self.budget)
    }

    /// Merges the files of a group, applies defaults and validates the result.
    pub fn group(&self, files: Vec<(String, Vec<Document>)>, group: &Group) -> Result<Node, Fault> {
        let mut model = Node::new(Value::Map(Map::new()), crate::position::Mark::default());
        for (path, documents) in files {
            let bases = Bases::new(self, group);
            for document in documents {
                model = self.add(model, document, &path, group, &bases)?;
            }
        }
        defaults::defaults(&mut model);
        defaults::check(&mut model)?;
        Ok(model)
    }

    fn add(
        &self,
        mut model: Node,
        mut document: Document,
        path: &str,
        group: &Group,
        bases: &Bases,
    ) -> Result<Node, Fault> {
        // Merging a document traverses the whole accumulated tree.
        self.budget.spend(model.weight() / 4).map_err(|limit| document.root.fault(limit))?;
        let names = jobs::merge_into_services(&mut document, &model)?;
        self.jobs.borrow_mut().extend(names.iter().cloned());
        self.prepare(&mut document.root, group.variables)?;
        bases.extend(&mut document, path)?;
        jobs::remove_inherited(&mut document.root, &names);
        for path in &document.forgets {
            model.remove(path);
        }
        self.include(&mut document.root, path, group)?;
        jobs::check_names(&document.root, &model)?;
        let mut model = merge::files(model, document.root)?;
        dedup::unique(&mut model)?;
        schema::check(&model)?;
        model.map_mut().map(|map| map.remove("version"));
        self.shorten(&mut model)?;
        Ok(model)
    }

    /// Checks that the root is a map and interpolates its variables.
    pub fn prepare(&self, root: &mut Node, variables: &Variables) -> Result<(), Fault> {
        if root.map().is_none() {
            let found = root.value.kind().to_owned();
            return Err(root.fault(Cause::Type { expected: "a map".to_owned(), found }));
        }
        if self.interpolation == Interpolation::Keep {
            return Ok(());
        }
        let lookup = |name: &str| variables.get(name).map(|value| Cow::Borrowed(value.as_str()));
        let scope = Scope { lookup: &lookup, budget: &self.budget, unset: &self.unset };
        interpolate::interpolate(root, &scope)?;
        interpolate::cast(root)
    }

    /// Expands short syntax to long syntax, and then removes list entries that turn out to be duplicates.
    pub fn shorten(&self, model: &mut Node) -> Result<(), Fault> {
        let unread = match self.interpolation {
            Interpolation::Replace => OnUnresolved::Refuse,
            Interpolation::Keep => OnUnresolved::Keep,
        };
        canonical(model, unread, &self.budget)?;
        dedup::unique(model)
    }

    /// Returns the interpolated top-level `name` from the last file that sets one.
    pub fn name(
        &self,
        files: &[(String, Vec<Document>)],
        variables: &Variables,
    ) -> Result<Option<String>, Fault> {
        let roots = files.iter().flat_map(|(_, documents)| documents).map(|document| &document.root);
        let Some(name) = roots.filter_map(|root| root.get("name")).rfind(|name| name.text() != Some(""))
        else {
            return Ok(None);
        };
        let text: Arc<str> = name.value.to_string().into();
        if self.interpolation == Interpolation::Keep {
            return Ok(Some(text.to_string()));
        }
        let lookup = |name: &str| variables.get(name).map(|value| Cow::Borrowed(value.as_str()));
        let scope = Scope { lookup: &lookup, budget: &self.budget, unset: &self.unset };
        template::substitute(&text, &scope).map(Some).map_err(|invalid| name.fault(invalid).under("name"))
    }
}
