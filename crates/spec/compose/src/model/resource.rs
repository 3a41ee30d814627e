//! Resources that services share: networks, volumes, secrets, configs, language models.

use crate::model::field::{Unprinted, record};
use std::collections::BTreeMap;

record! {
    /// A top-level network definition.
    Network {
        /// Network name in the engine.
        name: String = "name",
        /// Network driver. Empty selects the engine's default.
        driver: String = "driver",
        /// The driver's options.
        driver_opts: BTreeMap<String, String> = "driver_opts",
        /// IP address management settings.
        ipam: Ipam = "ipam",
        /// Whether the network is managed outside the project.
        external: bool = "external",
        /// Whether the network is isolated from external traffic.
        internal: bool = "internal",
        /// Whether standalone containers can attach to the network. They can unless this is false.
        attachable: Option<bool> = "attachable",
        /// Labels to set on the network.
        labels: BTreeMap<String, String> = "labels",
        /// Whether IPv4 is enabled.
        enable_ipv4: Option<bool> = "enable_ipv4",
        /// Whether IPv6 is enabled.
        enable_ipv6: Option<bool> = "enable_ipv6",
    }
}

record! {
    /// IP address management (IPAM) settings of a network.
    Ipam {
        /// IPAM driver name.
        driver: String = "driver",
        /// Address pools.
        config: Vec<Pool> = "config",
        /// IPAM driver options, which Docker Compose accepts but ignores.
        options: Unprinted<BTreeMap<String, String>> = "options",
    }
}

record! {
    /// An IPAM address pool.
    Pool {
        /// Subnet in CIDR notation, such as `10.1.0.0/16`.
        subnet: String = "subnet",
        /// Gateway address.
        gateway: String = "gateway",
        /// Range within the subnet from which container addresses are allocated.
        ip_range: String = "ip_range",
        /// Reserved auxiliary addresses, by hostname.
        aux_addresses: BTreeMap<String, String> = "aux_addresses",
    }
}

record! {
    /// A top-level volume definition.
    Volume {
        /// Volume name in the engine.
        name: String = "name",
        /// Volume driver. Empty means `local`.
        driver: String = "driver",
        /// The driver's options.
        driver_opts: BTreeMap<String, String> = "driver_opts",
        /// Whether the volume is managed outside the project.
        external: bool = "external",
        /// Labels to set on the volume.
        labels: BTreeMap<String, String> = "labels",
    }
}

record! {
    /// A top-level secret definition.
    Secret {
        /// Secret name in the engine.
        name: String = "name",
        /// Path of the file that contains the secret.
        file: String = "file",
        /// Name of the environment variable that contains the secret.
        environment: String = "environment",
        /// Resolved value of `environment`. Never included in the output.
        value: Unprinted<Option<String>> = "x-#value",
        /// Whether the secret is managed outside the project.
        external: bool = "external",
        /// Labels to set on the secret.
        labels: BTreeMap<String, String> = "labels",
        /// Secret driver that supplies the value.
        driver: String = "driver",
        /// The driver's options.
        driver_opts: BTreeMap<String, String> = "driver_opts",
        /// Templating driver used to render the secret.
        template_driver: String = "template_driver",
    }
}

record! {
    /// A top-level config definition.
    Config {
        /// Config name in the engine.
        name: String = "name",
        /// Path of the file that contains the config.
        file: String = "file",
        /// Name of the environment variable that contains the config.
        environment: String = "environment",
        /// Inline content, or the resolved value of `environment`.
        content: String = "content",
        /// Whether the config is managed outside the project.
        external: bool = "external",
        /// Labels to set on the config.
        labels: BTreeMap<String, String> = "labels",
        /// Templating driver used to render the config.
        template_driver: String = "template_driver",
    }
}

record! {
    /// A language model.
    Model {
        /// Custom model name.
        name: String = "name",
        /// Registry reference of the model.
        model: String = "model",
        /// Maximum context size in tokens.
        context_size: i64 = "context_size",
        /// Command-line flags for the inference engine.
        runtime_flags: Vec<String> = "runtime_flags",
    }
}
