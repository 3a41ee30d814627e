//! Resources that services share: networks, volumes, secrets, configs, language models.

use crate::model::field::{Unprinted, record};
use std::collections::BTreeMap;

record! {
    /// A network.
    Network {
        /// Its name in the engine.
        name: String = "name",
        /// Its driver; the engine's choice if empty.
        driver: String = "driver",
        /// The driver's options.
        driver_opts: BTreeMap<String, String> = "driver_opts",
        /// Its addresses.
        ipam: Ipam = "ipam",
        /// Whether it exists outside the project.
        external: bool = "external",
        /// Whether it leads nowhere else.
        internal: bool = "internal",
        /// Whether containers outside services may join it.
        attachable: bool = "attachable",
        /// Its labels.
        labels: BTreeMap<String, String> = "labels",
        /// Whether it has IPv4 addresses.
        enable_ipv4: Option<bool> = "enable_ipv4",
        /// Whether it has IPv6 addresses.
        enable_ipv6: Option<bool> = "enable_ipv6",
    }
}

record! {
    /// The addresses of a network.
    Ipam {
        /// The driver that chooses them.
        driver: String = "driver",
        /// The subnets.
        config: Vec<Pool> = "config",
        /// The driver's options; Docker reads them and does not pass them on.
        options: Unprinted<BTreeMap<String, String>> = "options",
    }
}

record! {
    /// A subnet.
    Pool {
        /// The subnet: `10.1.0.0/16`.
        subnet: String = "subnet",
        /// The address of its gateway.
        gateway: String = "gateway",
        /// The part from which containers get addresses.
        ip_range: String = "ip_range",
        /// Addresses that others use, by name.
        aux_addresses: BTreeMap<String, String> = "aux_addresses",
    }
}

record! {
    /// A volume.
    Volume {
        /// Its name in the engine.
        name: String = "name",
        /// Its driver; `local` if empty.
        driver: String = "driver",
        /// The driver's options.
        driver_opts: BTreeMap<String, String> = "driver_opts",
        /// Whether it exists outside the project.
        external: bool = "external",
        /// Its labels.
        labels: BTreeMap<String, String> = "labels",
    }
}

record! {
    /// A secret.
    Secret {
        /// Its name in the engine.
        name: String = "name",
        /// The file that holds its value.
        file: String = "file",
        /// The variable that holds its value.
        environment: String = "environment",
        /// The variable's value. It is never printed.
        value: Unprinted<Option<String>> = "x-#value",
        /// Whether it exists outside the project.
        external: bool = "external",
        /// Its labels.
        labels: BTreeMap<String, String> = "labels",
        /// The driver that knows its value.
        driver: String = "driver",
        /// The driver's options.
        driver_opts: BTreeMap<String, String> = "driver_opts",
        /// The driver that fills in its template.
        template_driver: String = "template_driver",
    }
}

record! {
    /// A config.
    Config {
        /// Its name in the engine.
        name: String = "name",
        /// The file that holds it.
        file: String = "file",
        /// The variable that holds it.
        environment: String = "environment",
        /// The content itself, or the variable's value.
        content: String = "content",
        /// Whether it exists outside the project.
        external: bool = "external",
        /// Its labels.
        labels: BTreeMap<String, String> = "labels",
        /// The driver that fills in its template.
        template_driver: String = "template_driver",
    }
}

record! {
    /// A language model.
    Model {
        /// A name for it.
        name: String = "name",
        /// Its reference in a registry.
        model: String = "model",
        /// The most tokens of a context.
        context_size: i64 = "context_size",
        /// Arguments of the program that runs it.
        runtime_flags: Vec<String> = "runtime_flags",
    }
}
