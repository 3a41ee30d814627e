//! Access control and per-tenant cache isolation for builds.

use crate::error::Result;
use gantry_engine::BoxFuture;
use gantry_images::Image;
use gantry_model::container::Spec;
use gantry_model::digest::Digest;
use gantry_model::reference::Reference;
use std::future::ready;

/// Decides what a build may do on the node. A method denies access by returning an error. The default
/// implementations allow everything.
pub trait BuildPolicy: Send + Sync {
    /// Returns the tenant that owns the build.
    fn tenant(&self) -> &Tenant;

    /// Authorizes using a local image, referenced as `name`, as a base image or file source.
    ///
    /// # Errors
    ///
    /// Fails if the client may not read the image.
    fn use_image(&self, name: &Reference, image: &Image) -> Result<()> {
        let _ = (name, image);
        Ok(())
    }

    /// Authorizes pulling an image, which also updates the local reference `name`.
    ///
    /// # Errors
    ///
    /// Fails if the client may not pull `name`.
    fn pull(&self, name: &Reference) -> Result<()> {
        let _ = name;
        Ok(())
    }

    /// Checks whether the build may start the `RUN` process that `spec` describes. The policy may replace
    /// names in `spec` with IDs. The builder itself creates the mounts listed in `spec`.
    fn run<'a>(&'a self, spec: &'a mut Spec) -> BoxFuture<'a, Result<()>> {
        let _ = spec;
        Box::pin(ready(Ok(())))
    }

    /// Authorizes a fetch that may reach the host's private network. `what` describes the destination in
    /// error messages.
    ///
    /// # Errors
    ///
    /// Fails if the client may only access public addresses.
    fn reach(&self, what: &str) -> Result<()> {
        let _ = what;
        Ok(())
    }
}

/// A group of mutually trusting clients.
///
/// Step results, cache mounts, contexts and downloads are shared within a tenant and hidden from other
/// tenants. The default tenant is the node's owner, whose keys are not namespaced.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Tenant(Option<String>);

impl Tenant {
    /// The node's owner.
    pub const OWNER: &'static Tenant = &Tenant(None);

    /// Returns the tenant with the given name. Whatever the name, the result differs from the default tenant,
    /// which represents the node's owner.
    pub fn named(name: &str) -> Tenant {
        // Quoting ensures that no name is a prefix of another.
        Tenant(Some(format!("{name:?}")))
    }

    /// Returns whether this tenant is the node's owner.
    pub fn is_owner(&self) -> bool {
        self.0.is_none()
    }

    /// Returns a string that identifies this tenant, or `None` for the node's owner.
    pub fn id(&self) -> Option<String> {
        self.0.clone()
    }

    /// Prefixes a storage key with this tenant's namespace.
    pub fn key(&self, key: &str) -> String {
        self.0.as_ref().map_or_else(|| key.to_owned(), |name| format!("{name} {key}"))
    }

    /// Converts a cache key to or from this tenant's namespace by XORing the key with a hash of the tenant's
    /// name. Applying the mask twice restores the original key.
    ///
    /// Remote caches store unmasked keys, so any tenant can use a remote cache. To forge another tenant's
    /// key, an attacker would have to find a hash preimage.
    pub(crate) fn mask_key(&self, key: Digest) -> Digest {
        let Some(name) = &self.0 else { return key };
        let mask = Digest::from_content(name.as_bytes());
        Digest::from_bytes(std::array::from_fn(|at| key.as_bytes()[at] ^ mask.as_bytes()[at]))
    }
}

/// A build policy that isolates the tenant's caches from other tenants and imposes no other restrictions.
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
