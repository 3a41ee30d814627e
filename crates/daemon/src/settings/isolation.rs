//! What tasks can reserve on this node, and what keeps containers apart.

use super::{SettingsError, bad};
use gantry_model::service::GenericResource;

/// These settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Isolation {
    /// Generic resources of this node.
    pub resources: Vec<GenericResource>,
    /// Whose subordinate ids containers get: `default`, `user` or `user:group`.
    pub remap: Option<String>,
}

impl Isolation {
    /// Stores one setting. Returns false if the name is unknown here.
    pub(super) fn apply(&mut self, name: &str, value: &str) -> Result<bool, SettingsError> {
        match name {
            "node-generic-resources" => value.split(',').try_for_each(|one| self.offer(name, one))?,
            "userns-remap" => self.remap = (!value.is_empty()).then(|| value.to_owned()),
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn offer(&mut self, name: &str, text: &str) -> Result<(), SettingsError> {
        let new = GenericResource::parse(text).ok_or_else(|| bad(name, text, "kind=number or kind=name"))?;
        let clashes = |old: &GenericResource| {
            old.kind() == new.kind() && (*old == new || old.name().is_none() || new.name().is_none())
        };
        if self.resources.iter().any(clashes) {
            return Err(bad(name, text, "one number or different names for each kind"));
        }
        self.resources.push(new);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kind_has_one_number_or_different_names() {
        let offer = |text| Isolation::default().apply("node-generic-resources", text);
        assert!(offer("gpu=a,gpu=b,seat=2").unwrap());
        for bad in ["gpu", "=1", "gpu=-1", "gpu=a,gpu=a", "gpu=a,gpu=1", "seat=1,seat=2"] {
            assert!(offer(bad).is_err(), "{bad}");
        }
    }
}
