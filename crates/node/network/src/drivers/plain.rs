//! Networks without addresses: `host`, `none` and configuration-only networks.

use super::{LocalNetwork, NetworkDriver, Wiring};
use crate::error::{NetworkError, Result};
use gantry_model::network::NetworkSpec;
use std::sync::Arc;

/// A predefined network that exists once per node.
#[derive(Debug, Clone, Copy)]
pub(super) enum SpecialNetwork {
    /// Containers use the node's own namespace.
    Host,
    /// Containers have no network connectivity.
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
                "container cannot be connected to host network because the container already has its own \
                 network sandbox"
                    .into(),
            )),
        }
    }
}

/// A configuration-only network, which is a template for other networks and cannot be joined.
#[derive(Debug)]
pub(super) struct Template {
    pub name: String,
}

impl LocalNetwork for Template {
    fn wiring(&self, _publishes: bool) -> Result<Wiring> {
        let name = &self.name;
        Err(NetworkError::Refused(format!("network {name} is configuration-only and cannot be joined")))
    }
}
