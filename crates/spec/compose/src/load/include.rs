//! Implements `include`, which imports other projects into this one.

use super::{Group, Loader};
use crate::dotenv::Variables;
use crate::error::{Cause, Fault, Limit, ReadError, Within};
use crate::path;
use crate::position::Step;
use crate::project_env::{local, merge, read_env_files};
use crate::resolve::{self, Base};
use crate::tree::{Map, Node, Value};
use crate::yaml::Document;

/// Maximum nesting depth of includes.
const MAX_DEPTH: usize = 30;

const SECTIONS: [&str; 6] = ["services", "volumes", "networks", "secrets", "configs", "models"];

impl Loader<'_> {
    /// Imports the included projects into `root` and removes the `include` key.
    pub fn include(&self, root: &mut Node, file: &str, group: &Group) -> Result<(), Fault> {
        let Some(include) = root.map_mut().and_then(|map| map.remove("include")) else { return Ok(()) };
        let wrong = || {
            let cause = Cause::Type { expected: "a list".to_owned(), found: include.value.kind().to_owned() };
            include.fault(cause).under("include")
        };
        if include.is_null() {
            return Ok(());
        }
        let includers = [group.includers, &[file.to_owned()]].concat();
        for (index, item) in include.list().ok_or_else(wrong)?.iter().enumerate() {
            let group = Group { includers: &includers, ..*group };
            let place = |fault: Fault| {
                Fault { at: fault.at.or(Some(item.at)), ..fault }.under(index).under("include")
            };
            let included = self.open(item, &group).map_err(place)?;
            import(self.included(included, &group)?, root)?;
        }
        Ok(())
    }

    /// Reads the Compose and environment files of one `include` entry.
    fn open(&self, item: &Node, group: &Group) -> Result<IncludeEntry, Fault> {
        let files = texts(item.get("path").unwrap_or(item)).map(|file| local(self.host, group.dir, file));
        let files: Vec<String> = files.collect::<Result<_, _>>().map_err(|cause| item.fault(cause))?;
        let first = files.first().ok_or_else(|| item.fault(Cause::Missing("path".to_owned())))?;
        if let Some(start) = group.includers.iter().position(|includer| includer == first) {
            let names = group.includers[start..].iter().chain([first]).cloned().collect();
            return Err(item.fault(Cause::Loop(names)));
        }
        if group.includers.len() > MAX_DEPTH {
            return Err(item.fault(Limit::Depth));
        }
        let dir = match item.get("project_directory").and_then(Node::text).filter(|text| !text.is_empty()) {
            Some(dir) => path::join(group.dir, dir),
            None => path::parent(first),
        };
        let env_files = self.env_files(item, &dir, group);
        let mut variables = group.variables.clone();
        merge(
            &mut variables,
            read_env_files(&env_files, group.variables, self.host, &self.budget, &self.unset)?,
        );
        let documents = files.into_iter().map(|file| self.parse(&file).map(|documents| (file, documents)));
        Ok(IncludeEntry { documents: documents.collect::<Result<_, _>>()?, dir, variables })
    }

    /// Loads an included project and rebases its paths onto the group's directory.
    fn included(&self, included: IncludeEntry, group: &Group) -> Result<Node, Fault> {
        let IncludeEntry { documents, dir, variables } = included;
        let inner = Group { dir: &dir, variables: &variables, includers: group.includers };
        let mut model = self.group(documents, &inner)?;
        let base = Base { dir: &path::relative(group.dir, &dir), home: self.home.as_deref() };
        resolve::paths(&mut model, &base)?;
        resolve::variables(&mut model, &variables, &self.budget)?;
        Ok(model)
    }

    fn env_files(&self, item: &Node, dir: &str, group: &Group) -> Vec<String> {
        let given = item.get("env_file").into_iter().flat_map(texts);
        let given: Vec<String> = given.map(|file| path::join(group.dir, file)).collect();
        if !given.is_empty() {
            return given;
        }
        let default = path::join(dir, ".env");
        match self.host.read(&default) {
            Err(ReadError::Missing | ReadError::Dir) => Vec::new(),
            _ => vec![default],
        }
    }
}

/// Parsed files, project directory and variables of one `include` entry.
struct IncludeEntry {
    documents: Vec<(String, Vec<Document>)>,
    dir: String,
    variables: Variables,
}

fn texts(node: &Node) -> impl Iterator<Item = &str> {
    let list = node.list().map_or_else(|| std::slice::from_ref(node), Vec::as_slice);
    list.iter().filter_map(Node::text)
}

/// Moves the resources of `source` into `target`, failing on conflicting definitions.
fn import(mut source: Node, target: &mut Node) -> Result<(), Fault> {
    for section in SECTIONS {
        let Some(from) = source.get_mut(section) else { continue };
        target.fill(section, Value::Map(Map::new()));
        let Some(to) = target.get_mut(section) else { continue };
        if to.is_null() {
            to.value = Value::Map(Map::new());
        }
        for (step, resource) in from.children_mut() {
            let (Step::Key(name), Some(map)) = (step, to.map_mut()) else { continue };
            match map.get(&name) {
                None => drop(map.insert(name, std::mem::take(resource))),
                Some(existing) if existing == resource => {}
                Some(existing) => return Err(existing.fault(Cause::Conflict)).within(name).within(section),
            }
        }
    }
    Ok(())
}
