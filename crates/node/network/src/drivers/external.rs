//! The driver for plugin networks, whose interfaces are created by the plugin (`crate::plugin`).

use super::{LocalNetwork, NetworkDriver, Wiring};
use crate::error::Result;
use crate::ipam::NULL_IPAM;
use crate::settings::{self, Layout};
use gantry_model::network::NetworkSpec;
use std::sync::Arc;

pub(super) struct Driver;

#[derive(Debug)]
struct External {
    driver: String,
    layouts: Vec<Layout>,
}

impl NetworkDriver for Driver {
    fn options(&self) -> &'static [&'static str] {
        &[]
    }

    fn read(&self, spec: &NetworkSpec, _default_link: &str) -> Result<Arc<dyn LocalNetwork>> {
        let layouts = match spec.ipam.driver.as_str() {
            NULL_IPAM => Vec::new(),
            _ => settings::layouts(spec, |layout| layout.gateway)?,
        };
        Ok(Arc::new(External { driver: spec.driver.clone(), layouts }))
    }

    fn shares_subnets(&self) -> bool {
        true
    }
}

impl LocalNetwork for External {
    fn layouts(&self) -> &[Layout] {
        &self.layouts
    }

    fn wiring(&self, _publishes: bool) -> Result<Wiring> {
        Ok(Wiring::Plugin { driver: self.driver.clone() })
    }
}
