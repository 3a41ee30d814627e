//! Networks without addresses: `host`, `none`, and templates for other networks.

use super::{LocalNetwork, NetworkDriver, Wiring};
use crate::error::{NetworkError, Result};
use gantry_model::network::NetworkSpec;
use std::sync::Arc;

/// Networks of which there is one for the whole node.
#[derive(Debug, Clone, Copy)]
pub(super) enum SpecialNetwork {
    /// Containers use the node's own namespace.
    Host,
    /// Containers have no connection.
    Null,
}

impl NetworkDriver for SpecialNetwork {
    fn options(&self) -> &'static [&'static str] {
        &[]
    }

    fn read(&self, _spec: &NetworkSpec, _default_link: &str) -> Result<Arc<dyn LocalNetwork>> {
        Ok(Arc::new(*self))
    }

    fn has_addresses(&self) -> bool {
        false
    }
}

impl LocalNetwork for SpecialNetwork {
    fn wiring(&self, _publishes: bool) -> Result<Wiring> {
        match self {
            Self::Null => Ok(Wiring::Nothing),
            Self::Host => Err(NetworkError::Refused(
                "container cannot be connected to host network by a sandbox of its own".into(),
            )),
        }
    }
}

/// No container joins it. It is only a template for other networks.
#[derive(Debug)]
pub(super) struct Template {
    pub name: String,
}

impl LocalNetwork for Template {
    fn wiring(&self, _publishes: bool) -> Result<Wiring> {
        let name = &self.name;
        Err(NetworkError::Refused(format!("network {name} is configuration-only and can't be joined")))
    }
}
