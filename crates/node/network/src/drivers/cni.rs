//! The `cni` driver, whose interfaces and addresses come from CNI plugins (`crate::plugin`).

use super::{LocalNetwork, NetworkDriver, Wiring};
use crate::error::Result;
use crate::ipam::NULL_IPAM;
use crate::options;
use crate::settings::invalid;
use gantry_model::network::{IpamConfig, NetworkSpec};
use std::sync::Arc;

/// The driver's name.
pub(crate) const NAME: &str = "cni";

/// Option that selects the CNI network configuration by its `name` field.
pub(crate) const LIST: &str = "name";

pub(super) struct Driver;

#[derive(Debug)]
struct CniNetwork {
    list: String,
}

impl NetworkDriver for Driver {
    fn options(&self) -> &'static [&'static str] {
        &[LIST, options::INTERFACE_PREFIX]
    }

    fn read(&self, spec: &NetworkSpec, _default_link: &str) -> Result<Arc<dyn LocalNetwork>> {
        if spec.ipam.driver != NULL_IPAM || spec.ipam.config.iter().any(|it| *it != IpamConfig::default()) {
            return Err(invalid(
                "the cni driver does not support --subnet, --gateway, --ip-range or --ipam-driver. Set the \
                 addresses in the ipam section of the CNI configuration",
            ));
        }
        if spec.internal {
            return Err(invalid(
                "the cni driver does not support --internal, because the CNI plugins control external access",
            ));
        }
        Ok(Arc::new(CniNetwork { list: spec.options.get(LIST).cloned().unwrap_or_default() }))
    }
}

impl LocalNetwork for CniNetwork {
    fn wiring(&self, _publishes: bool) -> Result<Wiring> {
        Ok(Wiring::Cni { list: self.list.clone() })
    }
}
