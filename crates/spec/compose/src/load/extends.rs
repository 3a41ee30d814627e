//! Implements the `extends` key. The extending service's settings are merged on top of a base service. The
//! base service can be defined in the same file or in another file.

use super::{Group, Loader};
use crate::error::{Cause, Fault, Limit, Within};
use crate::position::Step;
use crate::project_env::local;
use crate::resolve::{self, paths};
use crate::tree::{Node, Value};
use crate::yaml::Document;
use crate::{jobs, merge, path};
use gantry_model::suggest::nearest;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;

/// Maximum number of services in an `extends` chain.
const MAX_CHAIN_LEN: usize = 100;

/// Resolver for `extends` that caches the referenced files.
pub struct Bases<'a> {
    loader: &'a Loader<'a>,
    group: &'a Group<'a>,
    files: RefCell<HashMap<String, Rc<RefCell<Services>>>>,
}

/// Services of one file, updated in place as their `extends` keys are resolved.
struct Services {
    path: String,
    all: BTreeMap<Arc<str>, Node>,
    forgets: Vec<Vec<Arc<str>>>,
}

type Base = (Rc<RefCell<Services>>, Arc<str>);

/// Stack of `(file, service)` pairs being resolved, used to detect cycles.
type Chain = Vec<(String, Arc<str>)>;

impl<'a> Bases<'a> {
    pub fn new(loader: &'a Loader<'a>, group: &'a Group<'a>) -> Bases<'a> {
        Bases { loader, group, files: RefCell::default() }
    }

    /// Resolves `extends` for all services in a document.
    pub fn extend(&self, document: &mut Document, path: &str) -> Result<(), Fault> {
        let Some(services) = document.root.get_mut("services").and_then(Node::map_mut) else { return Ok(()) };
        let names: Vec<Arc<str>> = services
            .iter()
            .filter(|(_, node)| node.get("extends").is_some())
            .map(|(name, _)| name.clone())
            .collect();
        if names.is_empty() {
            return Ok(());
        }
        let shared = Rc::new(RefCell::new(Services {
            path: path.to_owned(),
            all: std::mem::take(services),
            forgets: document.forgets.clone(),
        }));
        for name in &names {
            self.whole(&shared, name, &mut Vec::new())?;
        }
        *services = std::mem::take(&mut shared.borrow_mut().all);
        Ok(())
    }

    /// Returns a service's definition merged with every service in its `extends` chain.
    fn whole(
        &self,
        services: &Rc<RefCell<Services>>,
        name: &Arc<str>,
        chain: &mut Chain,
    ) -> Result<Node, Fault> {
        let mut node = services.borrow().all.get(name).cloned().unwrap_or_default();
        let Some(extends) = node.map_mut().and_then(|map| map.remove("extends")) else { return Ok(node) };
        let link = (services.borrow().path.clone(), name.clone());
        let here = |fault: Fault| fault.under("extends").under(name).under("services");
        if let Some(start) = chain.iter().position(|earlier| *earlier == link) {
            let names = chain[start..].iter().chain([&link]).map(|(_, name)| name.to_string()).collect();
            return Err(here(extends.fault(Cause::Loop(names))));
        }
        if chain.len() == MAX_CHAIN_LEN {
            return Err(here(extends.fault(Limit::Depth)));
        }
        chain.push(link);
        let (source, base) = self.base(services, &extends).map_err(here)?;
        let mut base = self.whole(&source, &base, chain)?;
        chain.pop();
        let forgotten = services.borrow().forgets.len() as u64;
        self.loader
            .budget
            .spend(base.weight() + forgotten / 64)
            .map_err(|limit| here(extends.fault(limit)))?;
        for forgotten in &services.borrow().forgets {
            if let [section, service, rest @ ..] = forgotten.as_slice()
                && section.as_ref() == "services"
                && service == name
            {
                base.remove(rest);
            }
        }
        let merged =
            if base.is_null() { node } else { merge::service(base, node).within(name).within("services")? };
        services.borrow_mut().all.insert(name.clone(), merged.clone());
        Ok(merged)
    }

    /// Looks up the file and name of the base service.
    fn base(&self, services: &Rc<RefCell<Services>>, extends: &Node) -> Result<Base, Fault> {
        let service = extends.get("service").unwrap_or(extends);
        let Value::Text(name) = &service.value else {
            return Err(extends.fault(Cause::Missing("service".to_owned())));
        };
        let services = match extends.get("file").and_then(Node::text) {
            Some(file) => self.file(file, extends)?,
            None => services.clone(),
        };
        if !services.borrow().all.contains_key(name) {
            let services = services.borrow();
            let hint = nearest(name, services.all.keys().map(AsRef::as_ref));
            return Err(service.fault(Cause::Undefined { kind: "service", name: name.to_string(), hint }));
        }
        Ok((services, name.clone()))
    }

    /// Loads a file that an `extends` key references. Relative paths in that file are rewritten to be
    /// relative to the base directory of the extending file's [`Group`].
    fn file(&self, file: &str, extends: &Node) -> Result<Rc<RefCell<Services>>, Fault> {
        let path = local(self.loader.host, self.group.dir, file).map_err(|cause| extends.fault(cause))?;
        if let Some(known) = self.files.borrow().get(&path) {
            return Ok(known.clone());
        }
        let documents = self.loader.parse(&path).map_err(|mut fault| {
            fault.at = fault.at.or(Some(extends.at));
            fault
        })?;
        let dir = path::relative(self.group.dir, &path::parent(&path));
        let mut found = Services { path: path.clone(), all: BTreeMap::new(), forgets: Vec::new() };
        for mut document in documents {
            jobs::merge_into_services(&mut document, &Node::default())?;
            self.loader.prepare(&mut document.root, self.group.variables)?;
            self.loader.shorten(&mut document.root)?;
            paths(&mut document.root, &resolve::Base { dir: &dir, home: self.loader.home.as_deref() })?;
            found.forgets.append(&mut document.forgets);
            for (step, service) in document.root.get_mut("services").into_iter().flat_map(Node::children_mut)
            {
                if let Step::Key(name) = step {
                    found.all.insert(name, std::mem::take(service));
                }
            }
        }
        let found = Rc::new(RefCell::new(found));
        self.files.borrow_mut().insert(path, found.clone());
        Ok(found)
    }
}
