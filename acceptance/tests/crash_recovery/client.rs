//! A client that mutates its own objects sequentially and tracks which changes the daemon acknowledged.

use acceptance::http::{Response, try_request};
use acceptance::image;
use acceptance::nodes::{IMAGE, Nodes};
use acceptance::random::Random;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The size of the file `/content` in images. It is large enough for a crash to interrupt the copy.
const CONTENT_BYTES: usize = 200_000;
/// The comment of images from `docker commit`, which lack that file.
const COMMITTED: &str = "committed";

/// Whether the client expects an object to exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    There,
    Gone,
    /// The last change was never acknowledged.
    Unsure,
}

#[derive(Debug, Clone, Default)]
struct Volume {
    fact: Option<Presence>,
    /// Contents of the volume's only file. `None` means unknown, and `Some(None)` means that there is no
    /// file.
    token: Option<Option<String>>,
}

#[derive(Debug, Clone)]
struct Container {
    fact: Presence,
    running: Option<bool>,
    volume: String,
    auto_remove: bool,
}

/// A randomized API client and its model of the daemon's state.
pub struct Client {
    number: u64,
    socket: PathBuf,
    /// The directory under which the host sees the node's mounts.
    root: String,
    /// The repository of this client's image in the node's registry.
    pushed: String,
    random: Random,
    containers: BTreeMap<String, Container>,
    volumes: BTreeMap<String, Volume>,
    networks: BTreeMap<String, Presence>,
    images: BTreeMap<String, Presence>,
    count: u64,
    violations: Vec<String>,
}

/// The daemon was killed.
struct DaemonKilled;

type OperationResult<T = ()> = Result<T, DaemonKilled>;

impl Client {
    pub fn new(number: u64, nodes: &Nodes, mut random: Random) -> Self {
        let (containers, volumes, networks, images, violations) = Default::default();
        let (docker, pushed) = (nodes.docker(1), format!("{}/p{number}", nodes.registry()));
        let rootfs = archive(&[("content", &content(&mut random))]);
        assert_eq!(docker.with_input(&format!("import - {pushed}:1"), &rootfs).code, 0);
        docker.ok(&format!("push {pushed}:1"));
        docker.ok(&format!("rmi {pushed}:1"));
        let (socket, root) = (docker.socket().to_owned(), nodes.root(1).display().to_string());
        Self {
            number,
            socket,
            root,
            pushed,
            random,
            containers,
            volumes,
            networks,
            images,
            count: 0,
            violations,
        }
    }

    /// Forgets what a power cut may undo: processes, files that nobody has synced, and images that no
    /// container has used.
    pub fn lose_power(&mut self) {
        for container in self.containers.values_mut() {
            container.running = None;
            if container.auto_remove && container.fact == Presence::There {
                container.fact = Presence::Unsure;
            }
        }
        self.volumes.values_mut().for_each(|volume| volume.token = None);
        self.images.values_mut().filter(|it| **it == Presence::There).for_each(|it| *it = Presence::Unsure);
    }

    /// Sends requests until the daemon is killed.
    pub fn work(&mut self) {
        while self.act().is_ok() {}
    }

    /// Returns the number of acknowledged changes since the last call.
    pub fn take_count(&mut self) -> u64 {
        std::mem::take(&mut self.count)
    }

    fn ask(&mut self, method: &str, path: &str, kind: &str, body: &[u8]) -> OperationResult<Response> {
        let reply = try_request(&self.socket, method, path, kind, body).ok_or(DaemonKilled)?;
        self.count += u64::from(reply.status < 300);
        if reply.status >= 500 {
            self.violations.push(format!("{method} {path}: {} {}", reply.status, reply.body.trim()));
        }
        Ok(reply)
    }

    fn post(&mut self, path: &str, body: &Value) -> OperationResult<Response> {
        self.ask("POST", path, "application/json", body.to_string().as_bytes())
    }

    fn name(&mut self, kind: &str, count: u64) -> String {
        format!("{kind}{}-{}", self.number, self.random.below(count))
    }

    fn act(&mut self) -> OperationResult {
        match self.random.below(12) {
            0..=5 => self.container(),
            6 | 7 => self.volume(),
            8 => self.network(),
            9 | 10 => self.image(),
            _ => self.prune(),
        }
    }

    fn container(&mut self) -> OperationResult {
        let name = self.name("c", 3);
        match self.containers.get(&name).cloned() {
            Some(known) if known.fact == Presence::There => self.use_container(&name, &known),
            // The container may still exist, for example an auto-remove one that was stopped before it ran.
            // Creating it again would fail, and the model would then associate the old container with the
            // wrong volume.
            Some(known) if known.fact == Presence::Unsure => self.remove(&name, &[204, 404]),
            _ => self.run(&name),
        }
    }

    fn run(&mut self, name: &str) -> OperationResult {
        let (volume, network) = (self.name("v", 3), self.name("n", 2));
        let on_network = self.networks.get(&network) == Some(&Presence::There) && self.random.below(2) == 0;
        let auto_remove = self.random.below(4) == 0;
        let body = json!({
            "Image": IMAGE,
            "Cmd": ["sleep", "1000"],
            "Labels": {"client": self.number.to_string()},
            "Volumes": {"/anonymous": {}},
            "ExposedPorts": {"80/tcp": {}},
            "HostConfig": {
                "Binds": [format!("{volume}:/data")],
                "NetworkMode": if on_network { network.as_str() } else { "bridge" },
                "AutoRemove": auto_remove,
                "PublishAllPorts": self.random.below(2) == 0,
            },
        });
        let before = self.volumes.get(&volume).cloned().unwrap_or_default();
        if before.fact != Some(Presence::There) {
            self.volumes.insert(volume.clone(), Volume { fact: Some(Presence::Unsure), token: None });
        }
        let container =
            Container { fact: Presence::Unsure, running: None, volume: volume.clone(), auto_remove };
        self.containers.insert(name.to_owned(), container.clone());
        let made = self.post(&format!("/containers/create?name={name}"), &body)?;
        if made.status != 201 {
            return Ok(());
        }
        if before.fact == Some(Presence::Gone) || before.fact.is_none() {
            self.volumes.insert(volume, Volume { fact: Some(Presence::There), token: Some(None) });
        }
        self.containers
            .insert(name.to_owned(), Container { fact: Presence::There, running: Some(false), ..container });
        self.switch(name, "start")
    }

    /// Starts or stops a container.
    fn switch(&mut self, name: &str, operation: &str) -> OperationResult {
        let set = |client: &mut Self, running: Option<bool>| {
            if let Some(container) = client.containers.get_mut(name) {
                container.running = running;
                // Auto-removal is asynchronous, and no response confirms it.
                if container.auto_remove && running != Some(true) {
                    container.fact = Presence::Unsure;
                }
            }
        };
        set(self, None);
        let reply = self.post(&format!("/containers/{name}/{operation}"), &json!({}))?;
        if reply.status < 400 {
            let running = !operation.starts_with("stop") && !operation.starts_with("kill");
            set(self, Some(running));
            if running && let Some(container) = self.containers.get_mut(name) {
                container.fact = Presence::There;
            }
        }
        Ok(())
    }

    fn use_container(&mut self, name: &str, known: &Container) -> OperationResult {
        match self.random.below(12) {
            0 => self.switch(name, "stop?t=0"),
            1 => self.switch(name, "start"),
            2 if !known.auto_remove => self.switch(name, "restart?t=0"),
            3 | 4 => self.copy_into(name, &known.volume),
            5 => self.exec(name),
            6 => self.commit(name),
            7 => self.join(name, "connect"),
            8 => self.join(name, "disconnect"),
            _ => self.remove(name, &[204]),
        }
    }

    /// Removes a container. `gone` lists the status codes that confirm permanent removal.
    fn remove(&mut self, name: &str, gone: &[u16]) -> OperationResult {
        self.set_container(name, Presence::Unsure);
        let reply = self.ask("DELETE", &format!("/containers/{name}?force=1&v=1"), "", b"")?;
        self.set_container(
            name,
            if gone.contains(&reply.status) { Presence::Gone } else { Presence::Unsure },
        );
        Ok(())
    }

    fn set_container(&mut self, name: &str, fact: Presence) {
        if let Some(container) = self.containers.get_mut(name) {
            container.fact = fact;
            container.running = None;
        }
    }

    /// Copies a file into the container's volume with `docker cp`. The copy must outlive the daemon.
    fn copy_into(&mut self, name: &str, volume: &str) -> OperationResult {
        let token = self.random.below(u64::MAX).to_string();
        let known = self.volumes.entry(volume.to_owned()).or_default();
        known.token = None;
        let archive = archive(&[("token", token.as_bytes())]);
        let path = format!("/containers/{name}/archive?path=/data");
        let done = self.ask("PUT", &path, "application/x-tar", &archive)?;
        if done.status == 200
            && let Some(known) = self.volumes.get_mut(volume)
        {
            known.token = Some(Some(token));
        }
        Ok(())
    }

    fn exec(&mut self, name: &str) -> OperationResult {
        let made = self.post(&format!("/containers/{name}/exec"), &json!({"Cmd": ["sleep", "0.2"]}))?;
        if let Some(id) = made.json()["Id"].as_str() {
            self.post(&format!("/exec/{id}/start"), &json!({"Detach": true}))?;
        }
        Ok(())
    }

    fn commit(&mut self, name: &str) -> OperationResult {
        let image = self.name("i", 3);
        self.images.insert(image.clone(), Presence::Unsure);
        let done = self.post(
            &format!("/commit?container={name}&repo={image}&tag=1&pause=0&comment={COMMITTED}"),
            &json!({}),
        )?;
        self.made_image(&image, done.status == 201);
        Ok(())
    }

    fn made_image(&mut self, image: &str, done: bool) {
        self.images.insert(image.to_owned(), if done { Presence::There } else { Presence::Unsure });
    }

    fn join(&mut self, name: &str, operation: &str) -> OperationResult {
        let network = self.name("n", 2);
        if self.networks.get(&network) == Some(&Presence::There) {
            self.post(&format!("/networks/{network}/{operation}"), &json!({"Container": name}))?;
        }
        Ok(())
    }

    fn volume(&mut self) -> OperationResult {
        let name = self.name("v", 3);
        let before = self.volumes.get(&name).cloned().unwrap_or_default();
        self.volumes.insert(name.clone(), Volume { fact: Some(Presence::Unsure), token: None });
        let after = if before.fact == Some(Presence::There) {
            let gone = self.ask("DELETE", &format!("/volumes/{name}"), "", b"")?;
            if gone.status == 204 { Volume { fact: Some(Presence::Gone), token: None } } else { before }
        } else {
            let made = self.post("/volumes/create", &json!({"Name": name}))?;
            let new = before.fact == Some(Presence::Gone) || before.fact.is_none();
            let token = if new { Some(None) } else { None };
            Volume { fact: Some(if made.status == 201 { Presence::There } else { Presence::Unsure }), token }
        };
        self.volumes.insert(name, after);
        Ok(())
    }

    fn network(&mut self) -> OperationResult {
        let name = self.name("n", 2);
        let before = self.networks.insert(name.clone(), Presence::Unsure);
        let after = if before == Some(Presence::There) {
            let gone = self.ask("DELETE", &format!("/networks/{name}"), "", b"")?;
            if gone.status == 204 { Presence::Gone } else { Presence::There }
        } else {
            let made = self.post("/networks/create", &json!({"Name": name, "Labels": {"client": ""}}))?;
            if made.status == 201 { Presence::There } else { Presence::Unsure }
        };
        self.networks.insert(name, after);
        Ok(())
    }

    fn image(&mut self) -> OperationResult {
        let name = if self.random.below(4) == 0 { self.pushed.clone() } else { self.name("i", 3) };
        let before = self.images.insert(name.clone(), Presence::Unsure);
        if before == Some(Presence::There) {
            let gone = self.ask("DELETE", &format!("/images/{name}:1?force=1"), "", b"")?;
            self.images.insert(name, if gone.status == 200 { Presence::Gone } else { Presence::Unsure });
            return Ok(());
        }
        let content = content(&mut self.random);
        let rootfs = archive(&[("content", &content)]);
        let (path, body) = match self.random.below(3) {
            _ if name == self.pushed => (format!("/images/create?fromImage={name}&tag=1"), Vec::new()),
            0 => (format!("/images/create?fromSrc=-&repo={name}&tag=1"), rootfs),
            1 => ("/images/load".to_owned(), image::archive_of(&rootfs, &format!("{name}:1"))),
            _ => {
                let dockerfile = format!("FROM {IMAGE}\nCOPY content /\n");
                let context = archive(&[("Dockerfile", dockerfile.as_bytes()), ("content", &content)]);
                (format!("/build?t={name}:1"), context)
            }
        };
        let done = self.ask("POST", &path, "application/x-tar", &body)?;
        self.made_image(&name, done.status == 200 && !done.body.contains("\"error\""));
        Ok(())
    }

    /// Prunes this client's objects, then checks which ones were removed.
    fn prune(&mut self) -> OperationResult {
        let own = format!("{{\"label\":[\"client={}\"]}}", self.number).replace('"', "%22");
        for container in self.containers.values_mut().filter(|container| container.running != Some(true)) {
            (container.fact, container.running) = (Presence::Unsure, None);
        }
        self.post(&format!("/containers/prune?filters={own}"), &json!({}))?;
        self.post("/volumes/prune", &json!({}))?;
        Ok(())
    }

    /// Returns the acknowledged changes that were lost in a restart, and resynchronizes the model.
    pub fn compare(&mut self) -> Vec<String> {
        let mut wrong = std::mem::take(&mut self.violations);
        let get = |path: &str| match try_request(&self.socket, "GET", path, "", b"") {
            Some(reply) => reply.json(),
            None => panic!("GET {path}: no answer"),
        };
        let containers =
            by_name(&get("/containers/json?all=1"), |c| c["Names"][0].as_str()?.strip_prefix('/'));
        let volumes = by_name(&get("/volumes")["Volumes"], |v| v["Name"].as_str());
        let networks = by_name(&get("/networks"), |n| n["Name"].as_str());
        let images = by_name(&get("/images/json"), |i| i["RepoTags"][0].as_str()?.strip_suffix(":1"));
        let mut check = |kind: &str, name: &str, fact: Presence, found: bool| match fact {
            Presence::There if !found => wrong.push(format!("{kind} {name} was acknowledged and is lost")),
            Presence::Gone if found => wrong.push(format!("{kind} {name} was removed and is back")),
            _ => {}
        };
        let now = |found: bool| if found { Presence::There } else { Presence::Gone };
        for (name, fact) in &mut self.networks {
            check("network", name, *fact, networks.contains_key(name));
            *fact = now(networks.contains_key(name));
        }
        for (name, fact) in &mut self.images {
            check("image", name, *fact, images.contains_key(name));
            *fact = now(images.contains_key(name));
        }
        for (name, known) in &mut self.containers {
            let found = containers.get(name);
            check("container", name, known.fact, found.is_some());
            known.fact = now(found.is_some());
        }
        for (name, known) in &mut self.volumes {
            check("volume", name, known.fact.unwrap_or(Presence::Unsure), volumes.contains_key(name));
            known.fact = Some(now(volumes.contains_key(name)));
        }
        for (name, known) in &mut self.containers {
            let running = containers.get(name).map(|found| found["State"] == "running");
            if let (Some(told), Some(found)) = (known.running, running)
                && told != found
            {
                wrong.push(format!("container {name} was told to be running={told} and is running={found}"));
            }
            known.running = running;
            let mounts = containers.get(name).and_then(|found| found["Mounts"].as_array());
            if mounts.is_some_and(|mounts| !mounts.iter().any(|mount| mount["Name"] == *known.volume)) {
                wrong.push(format!(
                    "container {name} should have volume {}: {:?}",
                    known.volume,
                    containers.get(name)
                ));
            }
        }
        for (name, known) in &mut self.volumes {
            let Some(found) = volumes.get(name) else { continue };
            let file = format!("{}{}/token", self.root, found["Mountpoint"].as_str().unwrap_or_default());
            let token = std::fs::read_to_string(&file).ok();
            if known.token.as_ref().is_some_and(|told| *told != token) {
                wrong.push(format!("volume {name} has {token:?} and should have {:?}", known.token));
            }
            known.token = Some(token);
        }
        for name in self.images.keys().filter(|name| images.contains_key(*name)) {
            let image = get(&format!("/images/{name}:1/json"));
            let layers = image["GraphDriver"]["Data"]["LowerDir"].as_str().expect("the layers");
            let read = |layer| std::fs::read(format!("{}{layer}/content", self.root)).ok();
            let is_committed = image["Comment"] == COMMITTED;
            let content = layers.split(':').find_map(read).unwrap_or_default();
            if !is_committed && (content.len() != CONTENT_BYTES || content.contains(&0)) {
                wrong.push(format!("image {name} is listed, but its file is incomplete"));
            }
        }
        wrong
    }
}

fn by_name(list: &Value, name: impl Fn(&Value) -> Option<&str>) -> BTreeMap<String, Value> {
    let all = list.as_array().into_iter().flatten();
    all.filter_map(|object| Some((name(object)?.to_owned(), object.clone()))).collect()
}

/// Returns random bytes. None is zero, which is what a file that was not synced may read as.
fn content(random: &mut Random) -> Vec<u8> {
    (0..CONTENT_BYTES).map(|_| random.below(255).to_le_bytes()[0] + 1).collect()
}

/// Builds a tar archive from the names and contents of files.
fn archive(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_mode(0o644);
        header.set_size(content.len() as u64);
        archive.append_data(&mut header, name, *content).expect("write to memory");
    }
    archive.into_inner().expect("write to memory")
}
