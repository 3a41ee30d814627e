//! Migration planning for local networks. IDs, subnets and bridge names are preserved.

use super::{Obstacle, Planner};
use gantry_api::migration::Kind;
use gantry_model::container::NetworkMode;
use gantry_model::network::{Ipam, Network, NetworkSpec};
use gantry_model::overlay::{IpFamily, Subnet};
use gantry_network::options::{HOST_IP, ICC};

/// Networks that Docker creates automatically.
const PREDEFINED: [&str; 4] = ["bridge", "host", "none", "docker_gwbridge"];

/// Isolation options of the default network, as `(option, default value, daemon setting)`.
const ISOLATION_OPTIONS: [(&str, &str, &str); 2] = [(HOST_IP, "0.0.0.0", "ip"), (ICC, "true", "icc")];

fn subnets(spec: &NetworkSpec) -> impl Iterator<Item = Subnet> {
    spec.subnets().map(|(subnet, _)| subnet)
}

/// Returns the name of the first network in `others` whose subnets overlap those of `spec`.
pub fn overlapping<'n>(
    spec: &NetworkSpec,
    mut others: impl Iterator<Item = &'n NetworkSpec>,
) -> Option<&'n str> {
    let overlaps =
        |other: &NetworkSpec| subnets(other).any(|theirs| subnets(spec).any(|own| own.overlaps(theirs)));
    others
        .find(|other| !other.config_only && !spec.config_only && overlaps(other))
        .map(|other| other.name.as_str())
}

/// Reconstructs the original create request by dropping the settings inherited through `--config-from`.
pub(super) fn asked(network: &Network) -> NetworkSpec {
    let mut spec = network.spec.clone();
    spec.config_from = spec.config_from.filter(|from| !from.network.is_empty());
    if spec.config_from.is_some() {
        (spec.ipam, spec.options) = (Ipam::default(), Default::default());
    }
    spec
}

/// Describes a migrated network for the plan output.
pub(super) fn action(spec: &NetworkSpec) -> String {
    let subnets = subnets(spec).map(|subnet| format!(", {subnet}"));
    format!("{}{}", spec.driver, subnets.collect::<String>())
}

impl Planner<'_> {
    pub(super) fn networks(&mut self) {
        self.default_network();
        let is_own = |network: &&Network| {
            network.spec.scope != "swarm" && !PREDEFINED.contains(&network.spec.name.as_str())
        };
        let mut all: Vec<&Network> = self.docker.networks.iter().filter(is_own).collect();
        all.sort_by_key(|network| !network.spec.config_only);
        for network in all {
            let spec = asked(network);
            let verdict = self.check_network(&spec).map(|()| action(&network.spec));
            if self.list(Kind::Network, &spec.name, None, verdict) {
                self.work.networks.push(Network { spec, ..network.clone() });
            }
        }
    }

    /// Assigns Docker's default subnet to Gantry's default network, because users often hard-code 172.17.0.1.
    fn default_network(&mut self) {
        let find = |all: &[Network]| {
            all.iter()
                .find(|network| network.spec.name == NetworkMode::BRIDGE)
                .map(|network| network.spec.clone())
        };
        let (Some(mut theirs), Some(ours)) = (find(&self.docker.networks), find(&self.here.networks)) else {
            return;
        };
        if ours.driver == "null" {
            return self.obstacle(
                "Docker has a default network, but Gantry's default network is disabled by bridge=none. Remove bridge=none from Gantry's configuration".to_owned(),
            );
        }
        for (option, usual, setting) in ISOLATION_OPTIONS {
            let value =
                |spec: &NetworkSpec| spec.options.get(option).cloned().unwrap_or_else(|| usual.to_owned());
            if value(&theirs) != usual && value(&ours) != value(&theirs) {
                self.obstacle(format!(
                    "Docker restricts its default network with {setting}={}; configure Gantry with the \
                     same setting",
                    value(&theirs)
                ));
            }
        }
        theirs.ipam.config.retain(|config| {
            Subnet::parse(&config.subnet).is_ok_and(|subnet| subnet.family() == IpFamily::V4)
        });
        let Some(subnet) = subnets(&theirs).next().filter(|subnet| !subnets(&ours).any(|own| own == *subnet))
        else {
            return;
        };
        let others =
            self.here.networks.iter().map(|network| &network.spec).filter(|spec| spec.name != ours.name);
        let hindrance = match overlapping(&theirs, others) {
            Some(other) => Some(format!("that subnet overlaps Gantry's network {other}")),
            None => self.here.uses_bridge.then(|| "Gantry's default network is already in use".to_owned()),
        };
        match hindrance {
            Some(reason) => self.note(format!(
                "Containers on the default network will get addresses outside {subnet} because {reason}."
            )),
            None if self.list(Kind::Network, NetworkMode::BRIDGE, None, Ok(action(&theirs))) => {
                self.work.bridge = Some(theirs.ipam.config)
            }
            None => {}
        }
    }

    fn check_network(&self, spec: &NetworkSpec) -> Result<(), Obstacle> {
        if self.here.networks.iter().any(|network| network.spec.name == spec.name) {
            return Err(Obstacle::NameInUse(Kind::Network));
        }
        let stays = |other: &&NetworkSpec| other.name != NetworkMode::BRIDGE || self.work.bridge.is_none();
        if let Some(other) =
            overlapping(spec, self.here.networks.iter().map(|network| &network.spec).filter(stays))
        {
            return Err(Obstacle::SubnetOverlap(other.to_owned()));
        }
        gantry_network::definition::check_imported(spec).map_err(|error| Obstacle::Network(Box::new(error)))
    }
}
