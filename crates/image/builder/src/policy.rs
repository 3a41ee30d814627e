//! A permit says what a build may have of this node, and for which tenant its results are kept.

use crate::error::Result;
use gantry_engine::BoxFuture;
use gantry_images::Image;
use gantry_model::container::Spec;
use gantry_model::digest::Digest;
use gantry_model::reference::Reference;
use std::future::ready;

/// What a build may have of this node. Each method refuses with an error. Those that are not implemented allow everything.
pub trait BuildPolicy: Send + Sync {
    /// Whose build it is.
    fn tenant(&self) -> &Tenant;

    /// The build begins with an image of this node, or reads its files. `name` is what the build calls it.
    fn use_image(&self, name: &Reference, image: &Image) -> Result<()> {
        let _ = (name, image);
        Ok(())
    }

    /// The build pulls an image. The name then leads to that.
    fn pull(&self, name: &Reference) -> Result<()> {
        let _ = name;
        Ok(())
    }

    /// The build runs a process. Names in `spec` may be replaced by ids. Its mounts are the builder's own.
    fn run<'a>(&'a self, spec: &'a mut Spec) -> BoxFuture<'a, Result<()>> {
        let _ = spec;
        Box::pin(ready(Ok(())))
    }

    /// The builder fetches for the build from a place that only this host may reach. `what` names it for people.
    fn reach(&self, what: &str) -> Result<()> {
        let _ = what;
        Ok(())
    }
}

/// Clients that trust each other. They share the results of steps, cache mounts, contexts and downloads, and no other tenant
/// finds those. The default is the node's owner, whose keys are as they are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Tenant(Option<String>);

impl Tenant {
    /// The node's owner.
    pub const OWNER: &'static Tenant = &Tenant(None);

    /// Another tenant.
    pub fn named(name: &str) -> Tenant {
        // With the quotes, no name is the beginning of another.
        Tenant(Some(format!("{name:?}")))
    }

    /// Whether it is the node's owner.
    pub fn is_owner(&self) -> bool {
        self.0.is_none()
    }

    /// The key under which something is kept for this tenant.
    pub fn key(&self, key: &str) -> String {
        self.0.as_ref().map_or_else(|| key.to_owned(), |name| format!("{name} {key}"))
    }

    /// Turns a step's key into this tenant's, and back. Caches outside the node have the plain keys, so they serve every tenant.
    /// Whoever wants another tenant's key has to find a text for a given digest.
    pub(crate) fn mask_key(&self, key: Digest) -> Digest {
        let Some(name) = &self.0 else { return key };
        let mask = Digest::from_content(name.as_bytes());
        Digest::from_bytes(std::array::from_fn(|at| key.as_bytes()[at] ^ mask.as_bytes()[at]))
    }
}

/// A tenant alone allows everything.
impl BuildPolicy for Tenant {
    fn tenant(&self) -> &Tenant {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_have_keys_of_their_own_and_the_owner_keeps_the_plain_ones() {
        let (key, a, b) = (Digest::from_content(b"step"), Tenant::named("a"), Tenant::named("a b"));
        assert_eq!((Tenant::OWNER.mask_key(key), Tenant::OWNER.key("k").as_str()), (key, "k"));
        assert!(a.mask_key(key) != key && a.mask_key(key) != b.mask_key(key));
        assert_eq!(a.mask_key(a.mask_key(key)), key);
        assert_ne!(a.key("b k"), b.key("k"));
    }
}
