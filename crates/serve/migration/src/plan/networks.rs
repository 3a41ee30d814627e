//! What becomes of Docker's local networks. They keep their ids, subnets and the names of their bridges.

use super::{Obstacle, Planner};
use gantry_api::migration::Kind;
use gantry_model::container::NetworkMode;
use gantry_model::network::{Ipam, Network, NetworkSpec};
use gantry_model::overlay::{IpFamily, Subnet};
use gantry_network::options::{HOST_IP, ICC};

/// Docker makes these for itself.
const PREDEFINED: [&str; 4] = ["bridge", "host", "none", "docker_gwbridge"];

/// Options of the default network that keep others out: each with its usual value, and the daemon's setting for it.
const ISOLATION_OPTIONS: [(&str, &str, &str); 2] = [(HOST_IP, "0.0.0.0", "ip"), (ICC, "true", "icc")];

fn subnets(spec: &NetworkSpec) -> impl Iterator<Item = Subnet> {
    spec.subnets().map(|(subnet, _)| subnet)
}

/// The first of these networks that has addresses in common with another.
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

/// A specification as a client would have sent it. A network that follows a template shows the template's settings.
pub(super) fn asked(network: &Network) -> NetworkSpec {
    let mut spec = network.spec.clone();
    spec.config_from = spec.config_from.filter(|from| !from.network.is_empty());
    if spec.config_from.is_some() {
        (spec.ipam, spec.options) = (Ipam::default(), Default::default());
    }
    spec
}

/// What the user reads about a network that is taken.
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

    /// People write 172.17.0.1 into their settings, so Gantry's default network gets the addresses of Docker's.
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
                "Docker has a default network, and Gantry has bridge=none: remove that setting".to_owned(),
            );
        }
        for (option, usual, setting) in ISOLATION_OPTIONS {
            let value =
                |spec: &NetworkSpec| spec.options.get(option).cloned().unwrap_or_else(|| usual.to_owned());
            if value(&theirs) != usual && value(&ours) != value(&theirs) {
                self.obstacle(format!(
                    "Docker guards its default network with {setting}={}: give Gantry the same setting",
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
            Some(other) => Some(format!("Gantry's network {other} has these addresses")),
            None => self.here.uses_bridge.then(|| "containers of Gantry run in its own".to_owned()),
        };
        match hindrance {
            Some(reason) => self.note(format!(
                "Containers in the default network get other addresses than {subnet}, because {reason}."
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
