//! Resolves relative paths and fills in values from the environment.

use crate::budget::Budget;
use crate::dotenv::Variables;
use crate::error::{Cause, Fault, Within};
use crate::path;
use crate::tree::{Node, Value};
use std::sync::Arc;

/// Base directories for path resolution.
pub struct Base<'a> {
    pub dir: &'a str,
    /// Home directory, used to expand `~`.
    pub home: Option<&'a str>,
}

impl Base<'_> {
    fn home(&self, text: &str) -> String {
        match (text.strip_prefix('~'), self.home) {
            (Some(rest), Some(home)) => path::clean(&format!("{home}/{rest}")),
            _ => text.to_owned(),
        }
    }

    fn local(&self, node: Option<&mut Node>) {
        let Some((node, text)) = with_text(node) else { return };
        let expanded = self.home(&text);
        let is_relative = !expanded.is_empty() && !expanded.starts_with('/');
        node.value = Value::text(if is_relative { path::join(self.dir, &expanded) } else { expanded });
    }

    /// Resolves a path like `local`, but also recognizes absolute Windows paths.
    fn any(&self, node: Option<&mut Node>) {
        let Some((node, text)) = with_text(node) else { return };
        let expanded = self.home(&text);
        let is_absolute = expanded.starts_with('/') || path::is_windows(&expanded);
        node.value = Value::text(if is_absolute { expanded } else { path::join(self.dir, &expanded) });
    }

    /// Resolves the path of a build context. Contexts that refer to a service, image, Git repository or URL
    /// are left unchanged.
    fn context(&self, node: Option<&mut Node>) {
        let Some((node, text)) = with_text(node) else { return };
        let remote = ["service:", "https://", "http://", "git://", "ssh://", "github.com/", "git@"];
        if !text.contains("://") && !remote.iter().any(|prefix| text.starts_with(prefix)) {
            self.local(Some(node));
        }
    }
}

/// Returns the node and its value if it is a string.
fn with_text(node: Option<&mut Node>) -> Option<(&mut Node, Arc<str>)> {
    let node = node?;
    let Value::Text(text) = &node.value else { return None };
    let text = text.clone();
    Some((node, text))
}

/// Resolves all host paths in a tree against `base`.
pub fn paths(model: &mut Node, base: &Base) -> Result<(), Fault> {
    for (name, service) in model.get_mut("services").into_iter().flat_map(Node::children_mut) {
        self::service(service, base).within(name).within("services")?;
    }
    for section in ["configs", "secrets"] {
        for (_, node) in model.get_mut(section).into_iter().flat_map(Node::children_mut) {
            base.any(node.get_mut("file"));
        }
    }
    for (_, volume) in model.get_mut("volumes").into_iter().flat_map(Node::children_mut) {
        let is_local = volume.get("driver").and_then(Node::text) == Some("local");
        let Some(options) = volume.get_mut("driver_opts").filter(|_| is_local) else { continue };
        if options.get("o").and_then(Node::text) == Some("bind") {
            base.any(options.get_mut("device"));
        }
    }
    Ok(())
}

fn service(service: &mut Node, base: &Base) -> Result<(), Fault> {
    if let Some(build) = service.get_mut("build") {
        base.context(build.get_mut("context"));
        let contexts = build.get_mut("additional_contexts").into_iter().flat_map(Node::children_mut);
        contexts.for_each(|(_, context)| base.context(Some(context)));
        build
            .get_mut("ssh")
            .into_iter()
            .flat_map(Node::children_mut)
            .for_each(|(_, path)| base.any(Some(path)));
    }
    for (_, file) in service.get_mut("env_file").into_iter().flat_map(Node::children_mut) {
        base.local(file.get_mut("path"));
    }
    service
        .get_mut("label_file")
        .into_iter()
        .flat_map(Node::children_mut)
        .for_each(|(_, path)| base.local(Some(path)));
    base.local(service.get_mut("extends").and_then(|extends| extends.get_mut("file")));
    let watch = service.get_mut("develop").and_then(|develop| develop.get_mut("watch"));
    for (_, rule) in watch.into_iter().flat_map(Node::children_mut) {
        base.local(rule.get_mut("path"));
    }
    for (index, mount) in service.get_mut("volumes").into_iter().flat_map(Node::children_mut) {
        if mount.get("type").and_then(Node::text) != Some("bind") {
            continue;
        }
        let missing = mount.fault(Cause::Missing("source".to_owned()));
        let source = mount.get_mut("source").ok_or(missing).within(index).within("volumes")?;
        base.any(Some(source));
    }
    Ok(())
}

/// Internal key under which a secret's resolved value is passed to the typed model. The `#` prevents
/// collisions with user-defined keys.
pub const SECRET: &str = "x-#value";

/// Looks up values in `variables` for `environment` entries that have only a name. Does the same for secrets
/// and configs that take their content from an environment variable.
pub fn variables(model: &mut Node, variables: &Variables, budget: &Budget) -> Result<(), Fault> {
    for (_, service) in model.get_mut("services").into_iter().flat_map(Node::children_mut) {
        let list = service.get_mut("environment").and_then(Node::list_mut);
        for item in list.into_iter().flatten() {
            let Some(value) = item.text().and_then(|name| variables.get(name)) else { continue };
            budget.write(value).map_err(|limit| item.fault(limit))?;
            item.value = Value::text(format!("{}={value}", item.value));
        }
    }
    for (section, key) in [("secrets", SECRET), ("configs", "content")] {
        for (_, node) in model.get_mut(section).into_iter().flat_map(Node::children_mut) {
            let Some(name) = node.get("environment").cloned() else { continue };
            let Some(value) = name.text().and_then(|name| variables.get(name)) else { continue };
            budget.write(value).map_err(|limit| name.fault(limit))?;
            let value = Node { value: Value::text(value.as_str()), ..name };
            node.map_mut().map(|map| map.insert(key.into(), value));
        }
    }
    Ok(())
}
