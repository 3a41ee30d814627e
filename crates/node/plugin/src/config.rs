//! A managed plugin's `config.json`, required privileges and settings, in the format of the Docker API.
//! Performs no I/O.

use crate::kind::Kind;
use serde::{Deserialize, Serialize};

/// Defines a struct with Docker's JSON field names, where missing fields take their default values.
macro_rules! shape {
    ($(#[$about:meta])* $name:ident { $($(#[$of_field:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub struct $name { $($(#[$of_field])* pub $field: $type,)* }
    };
}

shape! {
    /// An installed plugin.
    Installed {
        /// The plugin ID, as 64 hex digits.
        id: String,
        /// The local name, including a tag.
        name: String,
        /// Whether the plugin is enabled.
        enabled: bool,
        /// The user-configurable settings.
        settings: Settings,
        /// The reference that the plugin was pulled from. Empty if it was created locally.
        #[serde(skip_serializing_if = "String::is_empty")]
        plugin_reference: String,
        /// The plugin's `config.json`.
        config: Config,
    }
}

shape! {
    /// The contents of a plugin's `config.json`.
    Config {
        /// A short description of the plugin.
        description: String,
        /// A link to the plugin's documentation.
        documentation: String,
        /// The interface between the engine and the plugin.
        interface: Interface,
        /// The executable and its arguments.
        entrypoint: Vec<String>,
        /// The working directory of the plugin process.
        work_dir: String,
        /// The user that the plugin runs as.
        user: User,
        /// The plugin's network mode.
        network: Network,
        /// Required Linux capabilities and devices.
        linux: Linux,
        /// A directory in the plugin whose mounts propagate to the host, or empty for none.
        propagated_mount: String,
        /// Whether the plugin uses the host's IPC namespace.
        ipc_host: bool,
        /// Whether the plugin uses the host's PID namespace.
        pid_host: bool,
        /// The mounts that the plugin requires.
        mounts: Vec<Mount>,
        /// The environment variables that the plugin declares.
        env: Vec<Variable>,
        /// Arguments appended to the entrypoint.
        args: Args,
        /// The layers of the plugin's root file system.
        #[serde(rename = "rootfs", skip_serializing_if = "Option::is_none")]
        rootfs: Option<Layers>,
    }
}

shape! {
    /// The interface between the engine and a plugin.
    Interface {
        /// The implemented interface types, such as `docker.volumedriver/1.0`.
        types: Vec<String>,
        /// The socket's file name in `/run/docker/plugins`.
        socket: String,
        /// The protocol used on the socket. Empty for HTTP.
        #[serde(skip_serializing_if = "String::is_empty")]
        protocol_scheme: String,
    }
}

shape! {
    /// The user that a plugin runs as.
    User {
        /// The numeric user ID.
        #[serde(rename = "UID")]
        uid: u32,
        /// The numeric group ID.
        #[serde(rename = "GID")]
        gid: u32,
    }
}

shape! {
    /// A plugin's network mode.
    Network {
        /// `host` for the host network. Any other value means no networking.
        r#type: String,
    }
}

shape! {
    /// A plugin's privileges beyond those of an ordinary container.
    Linux {
        /// Additional capabilities, such as `CAP_SYS_ADMIN`.
        capabilities: Vec<String>,
        /// Whether the plugin may access all devices.
        allow_all_devices: bool,
        /// Host devices exposed to the plugin.
        devices: Vec<Device>,
    }
}

shape! {
    /// A mount in a plugin.
    Mount {
        /// The name that identifies the mount in `plugin set`.
        name: String,
        /// A description of the mount's purpose.
        description: String,
        /// The fields that the user may set. Only `source` is supported.
        settable: Vec<String>,
        /// Path on the host.
        source: Option<String>,
        /// Mount point inside the plugin.
        destination: String,
        /// The file system type, or `bind`.
        r#type: String,
        /// Mount options, as in the OCI runtime spec.
        options: Vec<String>,
    }
}

shape! {
    /// A host device exposed to a plugin.
    Device {
        /// The name that identifies the device in `plugin set`.
        name: String,
        /// A description of the device's purpose.
        description: String,
        /// The fields that the user may set. Only `path` is supported.
        settable: Vec<String>,
        /// The device path, which is the same on the host and in the plugin.
        path: Option<String>,
    }
}

shape! {
    /// An environment variable declared by a plugin.
    Variable {
        /// The variable name.
        name: String,
        /// A description of the variable's purpose.
        description: String,
        /// The fields that the user may set. Only `value` is supported.
        settable: Vec<String>,
        /// The default value, or `None` to leave the variable unset.
        value: Option<String>,
    }
}

shape! {
    /// The arguments appended to a plugin's entrypoint.
    Args {
        /// The name that identifies the arguments in `plugin set`.
        name: String,
        /// A description of the arguments' purpose.
        description: String,
        /// The fields that the user may set. Only `value` is supported.
        settable: Vec<String>,
        /// The default arguments.
        value: Vec<String>,
    }
}

shape! {
    /// The layers of a plugin's root file system.
    Layers {
        /// Always `layers`.
        #[serde(rename = "type")]
        r#type: String,
        /// The layer digests.
        #[serde(rename = "diff_ids")]
        diff_ids: Vec<String>,
    }
}

shape! {
    /// A plugin's effective settings: its defaults plus any user changes.
    Settings {
        /// The mounts, with their current sources.
        mounts: Vec<Mount>,
        /// Environment variables, as `NAME=value`.
        env: Vec<String>,
        /// Arguments appended to the entrypoint.
        args: Vec<String>,
        /// The devices, with their current paths.
        devices: Vec<Device>,
    }
}

shape! {
    /// A host privilege that the user must grant before a plugin is installed.
    Privilege {
        /// The privilege type, such as `network` or `mount`.
        name: String,
        /// A human-readable explanation of the privilege.
        description: String,
        /// The requested resources, such as paths or capability names.
        value: Vec<String>,
    }
}

/// An invalid plugin configuration or setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(String);

impl Config {
    /// Parses and validates a `config.json`.
    ///
    /// # Errors
    ///
    /// Fails if the JSON or an interface type is malformed, the socket is not a plain file name, or a mount
    /// path is not absolute.
    pub fn parse(text: &[u8]) -> Result<Self, Invalid> {
        let invalid = |reason: String| Invalid(format!("invalid plugin configuration: {reason}"));
        let config: Self =
            gantry_model::json::from_slice(text).map_err(|error| invalid(error.to_string()))?;
        let socket = &config.interface.socket;
        if socket.is_empty() || socket.contains('/') {
            return Err(invalid(format!("interface.socket must be a file name, not {socket:?}")));
        }
        if let Some(word) = config.interface.types.iter().find(|word| capability(word).is_none()) {
            return Err(invalid(format!(
                "the interface type {word:?} must have the form docker.volumedriver/1.0"
            )));
        }
        let propagated = Some(&config.propagated_mount).filter(|path| !path.is_empty());
        let mut paths = config.mounts.iter().map(|mount| &mount.destination).chain(propagated);
        match paths.find(|path| !path.starts_with('/')) {
            Some(path) => Err(invalid(format!("mount path {path:?} must be absolute"))),
            None => Ok(config),
        }
    }

    /// Returns the plugin's interface types, omitting any that Gantry does not support.
    pub fn kinds(&self) -> Vec<Kind> {
        self.interface.types.iter().filter_map(|word| Kind::from_capability(capability(word)?)).collect()
    }

    /// Returns whether the plugin has a capability such as `volumedriver`, ignoring case.
    pub fn can(&self, wanted: &str) -> bool {
        self.interface
            .types
            .iter()
            .filter_map(|word| capability(word))
            .any(|it| it.eq_ignore_ascii_case(wanted))
    }

    /// Returns the host privileges that the plugin requires. Clients send this list back to grant the
    /// privileges, so the privilege names match the names that Docker uses.
    pub fn privileges(&self) -> Vec<Privilege> {
        let mut all = Vec::new();
        let mut ask = |is_asked: bool, name: &str, description: &str, value: &[String]| {
            let (name, description) = (name.to_owned(), description.to_owned());
            all.extend(is_asked.then(|| Privilege { name, description, value: value.to_vec() }));
        };
        let (yes, network) = (["true".to_owned()], [self.network.r#type.clone()]);
        let has_network = !matches!(network[0].as_str(), "" | "null" | "bridge");
        ask(has_network, "network", "access this host network", &network);
        ask(self.ipc_host, "host ipc namespace", "share memory with the host's processes", &yes);
        ask(self.pid_host, "host pid namespace", "see the host's processes", &yes);
        for Mount { source, r#type, options, .. } in &self.mounts {
            let Some(source) = source else { continue };
            // Show the options for other file systems, because they can contain host paths, as with overlay.
            let is_bind =
                r#type == "bind" || options.iter().any(|it| matches!(it.as_str(), "bind" | "rbind"));
            let what = if is_bind {
                source.clone()
            } else {
                format!("{source} type {type} ({})", options.join(","))
            };
            ask(true, "mount", "mount this host path", &[what]);
        }
        for device in &self.linux.devices {
            ask(device.path.is_some(), "device", "access this host device", device.path.as_slice());
        }
        ask(self.linux.allow_all_devices, "allow-all-devices", "access all host devices", &yes);
        let capabilities = &self.linux.capabilities;
        ask(!capabilities.is_empty(), "capabilities", "use these additional capabilities", capabilities);
        all
    }

    /// Checks that `granted` covers all privileges that the plugin requires.
    ///
    /// # Errors
    ///
    /// Returns an error that names the first privilege not granted.
    pub fn check_granted(&self, granted: &[Privilege]) -> Result<(), Invalid> {
        let is_granted = |asked: &Privilege| {
            let values = || granted.iter().filter(|it| it.name == asked.name).flat_map(|it| &it.value);
            asked.value.iter().all(|value| values().any(|it| it == value))
        };
        match self.privileges().into_iter().find(|asked| !is_granted(asked)) {
            None => Ok(()),
            Some(Privilege { name, value, .. }) => Err(Invalid(format!(
                "incorrect privileges: the plugin requires {name} [{}], which was not granted",
                value.join(" ")
            ))),
        }
    }
}

/// Extracts the capability from an interface type, such as `volumedriver` from `docker.volumedriver/1.0`.
fn capability(word: &str) -> Option<&str> {
    Some(word.split_once('/')?.0.rsplit_once('.')?.1)
}

impl Settings {
    /// Returns the default settings for `config`.
    pub fn from_config(config: &Config) -> Self {
        let assigned = |it: &Variable| Some(format!("{}={}", it.name, it.value.as_ref()?));
        Self {
            mounts: config.mounts.clone(),
            env: config.env.iter().filter_map(assigned).collect(),
            args: config.args.value.clone(),
            devices: config.linux.devices.clone(),
        }
    }

    /// Applies a `NAME[.FIELD]=VALUE` assignment.
    ///
    /// # Errors
    ///
    /// Fails if the setting does not exist or is not settable. The error never includes the value, which may
    /// be a secret.
    pub fn set(&mut self, config: &Config, assignment: &str) -> Result<(), Invalid> {
        let (key, value) = assignment.split_once('=').unwrap_or((assignment, ""));
        let names = |name: &str, field: &str, settable: &[String]| {
            if name.is_empty() || key != name && key != format!("{name}.{field}") {
                return Ok(false);
            }
            match settable.iter().any(|it| it == field) {
                true => Ok(true),
                false => Err(Invalid(format!("{key:?} is not settable"))),
            }
        };
        for Variable { name, settable, .. } in &config.env {
            if names(name, "value", settable)? {
                let prefix = format!("{name}=");
                match self.env.iter_mut().find(|it| it.starts_with(&prefix)) {
                    Some(place) => *place = prefix + value,
                    None => self.env.push(prefix + value),
                }
                return Ok(());
            }
        }
        let sources = self.mounts.iter_mut().map(|it| (&it.name, "source", &it.settable, &mut it.source));
        let paths = self.devices.iter_mut().map(|it| (&it.name, "path", &it.settable, &mut it.path));
        for (name, field, settable, place) in sources.chain(paths) {
            if names(name, field, settable)? {
                *place = Some(value.to_owned());
                return Ok(());
            }
        }
        if names(&config.args.name, "value", &config.args.settable)? {
            self.args = value.split_whitespace().map(str::to_owned).collect();
            return Ok(());
        }
        Err(Invalid(format!("setting {key:?} not found in the plugin configuration")))
    }

    /// Returns the settings to use after a plugin upgrade. Starts from the new version's defaults and
    /// reapplies each user override that the new version still allows.
    pub fn upgraded(&self, old: &Config, new: &Config) -> Self {
        let defaults = Self::from_config(old).assignments(old);
        let mut settings = Self::from_config(new);
        for changed in self.assignments(old).iter().filter(|it| !defaults.contains(it)) {
            let _gone = settings.set(new, changed);
        }
        settings
    }

    fn assignments(&self, config: &Config) -> Vec<String> {
        let sources =
            self.mounts.iter().filter_map(|it| Some(format!("{}.source={}", it.name, it.source.as_ref()?)));
        let paths =
            self.devices.iter().filter_map(|it| Some(format!("{}.path={}", it.name, it.path.as_ref()?)));
        let args = format!("{}={}", config.args.name, self.args.join(" "));
        self.env.iter().cloned().chain(sources).chain(paths).chain([args]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(debug: &str) -> Config {
        let text = serde_json::json!({
            "interface": {"types": ["docker.volumedriver/1.0", "docker.secretprovider/1.0"], "socket": "p.sock"},
            "network": {"type": "host"},
            "linux": {"capabilities": ["CAP_SYS_ADMIN"], "devices": [{"path": "/dev/fuse"}]},
            "mounts": [{"name": "state", "source": "/a", "destination": "/state", "type": "bind", "settable": ["source"]}],
            "env": [
                {"name": "DEBUG", "value": debug, "settable": ["value"]},
                {"name": "my.key", "settable": ["value"]},
                {"name": "FIXED", "value": "1"},
            ],
            "args": {"name": "args", "settable": ["value"], "value": null},
        });
        Config::parse(text.to_string().as_bytes()).unwrap()
    }

    #[test]
    fn only_what_is_settable_is_set_and_an_upgrade_keeps_it() {
        let old = config("0");
        let mut settings = Settings::from_config(&old);
        for assignment in ["my.key=a=b", "state.source=/b", "args=-v  -x"] {
            settings.set(&old, assignment).unwrap();
        }
        for (assignment, reason) in
            [("FIXED=secret", "not settable"), ("state.path=secret", "not found"), ("=secret", "not found")]
        {
            let refusal = settings.set(&old, assignment).unwrap_err().to_string();
            assert!(refusal.contains(reason) && !refusal.contains("secret"), "{refusal}");
        }
        let upgraded = settings.upgraded(&old, &config("2"));
        assert_eq!(upgraded.env, ["DEBUG=2", "FIXED=1", "my.key=a=b"]);
        assert_eq!(upgraded.args, ["-v", "-x"]);
        assert_eq!(upgraded.mounts[0].source.as_deref(), Some("/b"));
    }

    #[test]
    fn each_privilege_must_be_granted() {
        let config = config("0");
        let asked = config.privileges();
        assert_eq!(
            Vec::from_iter(asked.iter().map(|it| &it.name)),
            ["network", "mount", "device", "capabilities"]
        );
        assert_eq!((config.check_granted(&asked), config.kinds()), (Ok(()), vec![Kind::Volume]));
        let mut other = config.clone();
        (other.mounts[0].r#type, other.mounts[0].options) = ("overlay".into(), vec!["lowerdir=/b:/c".into()]);
        assert!(
            other.check_granted(&asked).unwrap_err().to_string().contains("/a type overlay (lowerdir=/b:/c)")
        );
        for at in 0..asked.len() {
            let mut granted = asked.clone();
            granted[at].value = vec!["other".to_owned()];
            assert!(config.check_granted(&granted).unwrap_err().to_string().contains(&asked[at].name));
        }
    }
}
