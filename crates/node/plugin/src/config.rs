//! What a managed plug-in says about itself (its `config.json`), what it asks of the host, and its settings. The shapes
//! are those of Docker's API. Pure.

use crate::kind::Kind;
use serde::{Deserialize, Serialize};

/// Defines a structure in Docker's shape. What is missing is empty.
macro_rules! shape {
    ($(#[$about:meta])* $name:ident { $($(#[$of_field:meta])* $field:ident: $type:ty,)* }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub struct $name { $($(#[$of_field])* pub $field: $type,)* }
    };
}

shape! {
    /// An installed plug-in.
    Installed {
        /// 64 hex digits.
        id: String,
        /// Its name here, with a tag.
        name: String,
        /// Whether it is to run.
        enabled: bool,
        /// What the user may change.
        settings: Settings,
        /// Where it came from; empty if it was created here.
        #[serde(skip_serializing_if = "String::is_empty")]
        plugin_reference: String,
        /// What it says about itself.
        config: Config,
    }
}

shape! {
    /// The `config.json` of a plug-in.
    Config {
        /// What it is.
        description: String,
        /// Where to read on.
        documentation: String,
        /// How it is called.
        interface: Interface,
        /// Its program, with arguments.
        entrypoint: Vec<String>,
        /// Its working folder.
        work_dir: String,
        /// Its user.
        user: User,
        /// Its network.
        network: Network,
        /// Its capabilities and devices.
        linux: Linux,
        /// A folder inside whose mounts reach the host.
        propagated_mount: String,
        /// Whether it has the host's IPC namespace.
        ipc_host: bool,
        /// Whether it sees the host's processes.
        pid_host: bool,
        /// Its mounts.
        mounts: Vec<Mount>,
        /// Its variables.
        env: Vec<Variable>,
        /// More arguments.
        args: Args,
        /// Its layers.
        #[serde(rename = "rootfs", skip_serializing_if = "Option::is_none")]
        rootfs: Option<Layers>,
    }
}

shape! {
    /// How a plug-in is called.
    Interface {
        /// Its kinds, each as `docker.volumedriver/1.0`.
        types: Vec<String>,
        /// The name of its socket in `/run/docker/plugins`.
        socket: String,
        /// Empty for HTTP.
        #[serde(skip_serializing_if = "String::is_empty")]
        protocol_scheme: String,
    }
}

shape! {
    /// The user of a plug-in.
    User {
        /// User id.
        #[serde(rename = "UID")]
        uid: u32,
        /// Group id.
        #[serde(rename = "GID")]
        gid: u32,
    }
}

shape! {
    /// The network of a plug-in.
    Network {
        /// `host`, or else it has none.
        r#type: String,
    }
}

shape! {
    /// What a plug-in may do beyond a container.
    Linux {
        /// More capabilities, as `CAP_SYS_ADMIN`.
        capabilities: Vec<String>,
        /// Whether it may use every device.
        allow_all_devices: bool,
        /// Devices that it gets.
        devices: Vec<Device>,
    }
}

shape! {
    /// A mount of a plug-in.
    Mount {
        /// Its name in settings.
        name: String,
        /// What it is for.
        description: String,
        /// `source`, if the user may set that.
        settable: Vec<String>,
        /// Path on the host.
        source: Option<String>,
        /// Path inside.
        destination: String,
        /// Kind of file system, or `bind`.
        r#type: String,
        /// Options as in an OCI configuration.
        options: Vec<String>,
    }
}

shape! {
    /// A device of a plug-in.
    Device {
        /// Its name in settings.
        name: String,
        /// What it is for.
        description: String,
        /// `path`, if the user may set that.
        settable: Vec<String>,
        /// Its path, on the host and inside.
        path: Option<String>,
    }
}

shape! {
    /// A variable of a plug-in.
    Variable {
        /// Its name.
        name: String,
        /// What it is for.
        description: String,
        /// `value`, if the user may set that.
        settable: Vec<String>,
        /// Its default.
        value: Option<String>,
    }
}

shape! {
    /// The arguments after the entry point.
    Args {
        /// Their name in settings.
        name: String,
        /// What they are for.
        description: String,
        /// `value`, if the user may set that.
        settable: Vec<String>,
        /// Their default.
        value: Vec<String>,
    }
}

shape! {
    /// The layers of a plug-in.
    Layers {
        /// Always `layers`.
        #[serde(rename = "type")]
        r#type: String,
        /// Their digests.
        #[serde(rename = "diff_ids")]
        diff_ids: Vec<String>,
    }
}

shape! {
    /// What a plug-in runs with.
    Settings {
        /// Its mounts.
        mounts: Vec<Mount>,
        /// Its variables, as `NAME=value`.
        env: Vec<String>,
        /// The arguments after its entry point.
        args: Vec<String>,
        /// Its devices.
        devices: Vec<Device>,
    }
}

shape! {
    /// Something that a plug-in asks of the host. The user grants it before the plug-in is installed.
    Privilege {
        /// Its kind.
        name: String,
        /// What it means.
        description: String,
        /// What exactly.
        value: Vec<String>,
    }
}

/// A configuration or a setting that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Invalid(String);

impl Config {
    /// Reads a `config.json`, and refuses what could never run.
    pub fn parse(text: &[u8]) -> Result<Self, Invalid> {
        let invalid = |reason: String| Invalid(format!("invalid plugin configuration: {reason}"));
        let config: Self =
            gantry_model::json::from_slice(text).map_err(|error| invalid(error.to_string()))?;
        let socket = &config.interface.socket;
        if socket.is_empty() || socket.contains('/') {
            return Err(invalid(format!("interface.socket must be the name of a file, not {socket:?}")));
        }
        if let Some(word) = config.interface.types.iter().find(|word| capability(word).is_none()) {
            return Err(invalid(format!("the type {word:?} must have the form docker.volumedriver/1.0")));
        }
        let propagated = Some(&config.propagated_mount).filter(|path| !path.is_empty());
        let mut paths = config.mounts.iter().map(|mount| &mount.destination).chain(propagated);
        match paths.find(|path| !path.starts_with('/')) {
            Some(path) => Err(invalid(format!("the path {path:?} of a mount must be absolute"))),
            None => Ok(config),
        }
    }

    /// What it does, as far as Gantry knows such plug-ins.
    pub fn kinds(&self) -> Vec<Kind> {
        self.interface.types.iter().filter_map(|word| Kind::from_capability(capability(word)?)).collect()
    }

    /// Whether one of its types has this capability, such as `volumedriver`.
    pub fn can(&self, wanted: &str) -> bool {
        self.interface
            .types
            .iter()
            .filter_map(|word| capability(word))
            .any(|it| it.eq_ignore_ascii_case(wanted))
    }

    /// What it asks of the host. Clients send the names back, so they are Docker's.
    pub fn privileges(&self) -> Vec<Privilege> {
        let mut all = Vec::new();
        let mut ask = |is_asked: bool, name: &str, description: &str, value: &[String]| {
            let (name, description) = (name.to_owned(), description.to_owned());
            all.extend(is_asked.then(|| Privilege { name, description, value: value.to_vec() }));
        };
        let (yes, network) = (["true".to_owned()], [self.network.r#type.clone()]);
        let has_network = !matches!(network[0].as_str(), "" | "null" | "bridge");
        ask(has_network, "network", "use this network of the host", &network);
        ask(self.ipc_host, "host ipc namespace", "share memory with the host's processes", &yes);
        ask(self.pid_host, "host pid namespace", "see the host's processes", &yes);
        for Mount { source, r#type, options, .. } in &self.mounts {
            let Some(source) = source else { continue };
            // Other file systems may take paths of the host from their options, as overlay does.
            let is_bind =
                r#type == "bind" || options.iter().any(|it| matches!(it.as_str(), "bind" | "rbind"));
            let what = if is_bind {
                source.clone()
            } else {
                format!("{source} type {type} ({})", options.join(","))
            };
            ask(true, "mount", "use this path of the host", &[what]);
        }
        for device in &self.linux.devices {
            ask(device.path.is_some(), "device", "use this device of the host", device.path.as_slice());
        }
        ask(self.linux.allow_all_devices, "allow-all-devices", "use every device of the host", &yes);
        let capabilities = &self.linux.capabilities;
        ask(!capabilities.is_empty(), "capabilities", "have these capabilities", capabilities);
        all
    }

    /// Refuses a plug-in that asks for more than the user has granted.
    pub fn check_granted(&self, granted: &[Privilege]) -> Result<(), Invalid> {
        let is_granted = |asked: &Privilege| {
            let values = || granted.iter().filter(|it| it.name == asked.name).flat_map(|it| &it.value);
            asked.value.iter().all(|value| values().any(|it| it == value))
        };
        match self.privileges().into_iter().find(|asked| !is_granted(asked)) {
            None => Ok(()),
            Some(Privilege { name, value, .. }) => Err(Invalid(format!(
                "incorrect privileges: the plugin asks for {name} [{}], which was not granted",
                value.join(" ")
            ))),
        }
    }
}

/// The middle of `docker.volumedriver/1.0`.
fn capability(word: &str) -> Option<&str> {
    Some(word.split_once('/')?.0.rsplit_once('.')?.1)
}

impl Settings {
    /// The defaults of a plug-in.
    pub fn from_config(config: &Config) -> Self {
        let assigned = |it: &Variable| Some(format!("{}={}", it.name, it.value.as_ref()?));
        Self {
            mounts: config.mounts.clone(),
            env: config.env.iter().filter_map(assigned).collect(),
            args: config.args.value.clone(),
            devices: config.linux.devices.clone(),
        }
    }

    /// Applies `NAME[.FIELD]=VALUE`. Errors never show the value, which may be a secret.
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

    /// The settings for a new version: its defaults, with what the user had changed, as far as that can still be set.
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
            "interface": {"types": ["docker.volumedriver/1.0", "docker.csinode/1.0"], "socket": "p.sock"},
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
