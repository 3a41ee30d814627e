//! A builder on a node of its own, and a client that has a folder and secrets.

#![allow(dead_code, reason = "the examples use only a part of it")]

// It needs gantry_api and gantry_network.
#[path = "../../../../engine/tests/integration/harness/mod.rs"]
pub mod engine;

use engine::Node;
use gantry_builder::error::Cause;
use gantry_builder::files::contexts::{Context, Contexts, Incoming};
use gantry_builder::files::tree::{End, Tree};
use gantry_builder::{Builder, BuilderConfig, Built, Error, Fresh, Inputs, Journal, Request, Surroundings};
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Demand, Options, parse};
use gantry_engine::BoxFuture;
use gantry_images::{Registries, RegistryAuth};
use gantry_model::build::{Entry, Event, Kind, Step};
use gantry_model::platform::Platform;
use gantry_model::reference::Reference;
use std::collections::BTreeMap;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// A node with a builder.
pub struct Lab {
    pub node: Node,
    pub builder: Builder,
}

/// Runs a test on its own node.
pub fn on_lab<F, W>(test: F)
where
    F: FnOnce(Arc<Lab>) -> W + Send + 'static,
    W: Future<Output = ()>,
{
    engine::on_node(|node| async move {
        let builder = open_builder(&node);
        let lab = Arc::new(Lab { node, builder });
        test(Arc::clone(&lab)).await;
        assert_eq!(lab.leftovers(), Vec::<String>::new());
        Arc::into_inner(lab).expect("the test has ended").node
    });
}

pub fn open_builder(node: &Node) -> Builder {
    let registries = Arc::new(Registries::default());
    let config = BuilderConfig { folder: node.path().join("build"), registries };
    Builder::open(config, node.engine.clone(), Arc::clone(&node.images)).expect("a builder")
}

/// What a client has and asks for.
#[derive(Clone, Default)]
pub struct Client {
    pub folder: PathBuf,
    /// Named contexts.
    pub named: BTreeMap<String, PathBuf>,
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// Runs when a step asks for a secret: its key is made then, and its command has not begun.
    pub before_secret: Option<Arc<dyn Fn() + Send + Sync>>,
    pub agent: Option<PathBuf>,
    pub fresh: Fresh,
    pub cache_from: Vec<gantry_builder::CacheSource>,
    pub surroundings: Surroundings,
    pub arguments: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub target: Option<String>,
    /// Named contexts that are images.
    pub images: BTreeMap<String, Reference>,
    /// Named contexts that are results of other builds.
    pub results: BTreeMap<String, Arc<Built>>,
    /// What the context leaves out, if the builder gets the open folder.
    pub ignored: Option<Patterns>,
}

/// The client's side of a build.
struct Session {
    client: Client,
    contexts: Contexts,
}

fn told(error: std::io::Error) -> Error {
    Cause::Client(gantry_model::error::chain(&error)).into()
}

impl Inputs for Session {
    fn permit(&self) -> &dyn gantry_builder::Permit {
        gantry_builder::Tenant::OWNER
    }

    fn files<'a>(
        &'a self,
        name: Option<&'a str>,
        _: Demand,
        journal: &'a Journal,
    ) -> BoxFuture<'a, Result<Arc<Context>, Error>> {
        Box::pin(async move {
            let entry = journal.begin("[internal] load build context", name.unwrap_or_default());
            let folder = name.map_or(&self.client.folder, |name| &self.client.named[name]);
            if let Some(ignored) = &self.client.ignored {
                let open = std::fs::File::open(folder).map_err(told);
                let ignored = if name.is_none() { ignored.clone() } else { Patterns::default() };
                return entry.done(open.map(|folder| Context::of_host(folder.into(), ignored)));
            }
            let mut incoming = self.contexts.receive(&folder.to_string_lossy());
            let sent = send(folder, &mut incoming).and_then(|_| incoming.done());
            entry.done(sent.map_err(told))
        })
    }

    fn result<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<Arc<Built>>> {
        Box::pin(async move { self.client.results.get(name).cloned() })
    }

    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>, Error>> {
        self.client.before_secret.iter().for_each(|act| act());
        Box::pin(async move { Ok(self.client.secrets.get(id).cloned()) })
    }

    fn agent<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>, Error>> {
        Box::pin(async move { Ok(self.client.agent.clone()) })
    }

    fn credentials<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async { None })
    }
}

/// Sends a folder as a client of BuildKit does. Gives the files whose content was wanted.
pub fn send(folder: &Path, incoming: &mut Incoming) -> std::io::Result<Vec<PathBuf>> {
    let mut wanted = Vec::new();
    let mut ahead = vec![PathBuf::new()];
    let mut names = std::collections::HashMap::new();
    while let Some(path) = ahead.pop() {
        let from = folder.join(&path);
        let meta = from.symlink_metadata()?;
        if !path.as_os_str().is_empty() {
            let first = names.entry(meta.ino()).or_insert_with(|| path.clone()).clone();
            let kind = match () {
                () if meta.is_dir() => Kind::Directory,
                () if meta.is_symlink() => Kind::Symlink(std::fs::read_link(&from)?),
                () if meta.is_file() && first != path => Kind::HardLink(first),
                () if meta.is_file() => Kind::File(meta.len()),
                () => Kind::Fifo,
            };
            let entry = Entry {
                path: path.clone(),
                kind,
                mode: meta.mode() & 0o7777,
                uid: 0,
                gid: 0,
                modified: jiff::Timestamp::new(meta.mtime(), i32::try_from(meta.mtime_nsec()).unwrap())
                    .unwrap(),
                xattrs: BTreeMap::new(),
            };
            if let Some(mut file) = incoming.entry(entry)? {
                let (mut content, is_compared) = (Vec::new(), file.is_compared());
                std::fs::File::open(&from)?.read_to_end(&mut content)?;
                for chunk in content.chunks(32 * 1024) {
                    incoming.write(&mut file, chunk)?;
                }
                incoming.finish(file)?;
                if !is_compared {
                    wanted.push(path.clone());
                }
            }
        }
        if meta.is_dir() {
            let mut below: Vec<_> = std::fs::read_dir(&from)?
                .map(|entry| Ok(path.join(entry?.file_name())))
                .collect::<Result<_, std::io::Error>>()?;
            below.sort_by(|a, b| b.cmp(a));
            ahead.extend(below);
        }
    }
    Ok(wanted)
}

/// A build that is over.
pub struct Outcome {
    pub result: Result<Built, Error>,
    pub events: Vec<Event>,
}

impl Outcome {
    /// The image; fails with the build's error.
    pub fn built(&self) -> &Built {
        match &self.result {
            Ok(built) => built,
            Err(error) => panic!("{}\n{}", error.whole(), self.output()),
        }
    }

    /// The message of a failed build.
    pub fn error(&self) -> String {
        self.result.as_ref().expect_err("a failed build").whole()
    }

    /// The steps as they were in the end, by their names.
    pub fn steps(&self) -> Vec<Step> {
        let mut steps: Vec<Step> = Vec::new();
        for event in &self.events {
            let Event::Step(step) = event else { continue };
            match steps.iter_mut().find(|known| known.digest == step.digest) {
                Some(known) => *known = step.clone(),
                None => steps.push(step.clone()),
            }
        }
        steps
    }

    /// The names of steps of the Dockerfile that ran.
    pub fn ran(&self) -> Vec<String> {
        let steps = self.steps().into_iter();
        let own =
            steps.filter(|step| step.started.is_some() && !step.cached && !step.name.contains("[internal]"));
        own.map(|step| step.name.split_once("] ").map_or(step.name.clone(), |(_, rest)| rest.to_owned()))
            .collect()
    }

    /// What all processes wrote.
    pub fn output(&self) -> String {
        let outputs = self.events.iter().filter_map(|event| match event {
            Event::Output(output) => Some(String::from_utf8_lossy(&output.data).into_owned()),
            _ => None,
        });
        outputs.collect()
    }
}

impl Lab {
    /// A client with an empty folder.
    pub fn client(&self, name: &str) -> Client {
        let folder = self.node.path().join("clients").join(name);
        std::fs::create_dir_all(&folder).expect("a folder");
        Client { folder, ..Client::default() }
    }

    /// Builds a Dockerfile; `BASE` in it is the test image.
    pub async fn build(&self, client: &Client, dockerfile: &str) -> Outcome {
        let events = Arc::new(Mutex::new(Vec::new()));
        let taking = Arc::clone(&events);
        let journal = Journal::new(move |event| taking.lock().unwrap().push(event));
        let result = self.run(client, dockerfile, journal).await;
        let events = events.lock().unwrap().clone();
        Outcome { result, events }
    }

    /// The same with a journal of the caller.
    pub async fn run(&self, client: &Client, dockerfile: &str, journal: Journal) -> Result<Built, Error> {
        let text = dockerfile.replace("BASE", engine::IMAGE);
        let mut options = Options::new(Platform::host());
        options.build_args = client.arguments.clone();
        options.target = client.target.clone();
        options.labels = client.labels.clone();
        let contexts = client.named.keys().chain(client.images.keys()).chain(client.results.keys());
        options.contexts = contexts.cloned().collect();
        let request = Request {
            file: Arc::new(parse(text.as_bytes())?),
            name: "Dockerfile".to_owned(),
            text,
            options,
            images: client
                .images
                .iter()
                .map(|(name, image)| (name.clone(), gantry_builder::NamedImage::Reference(image.clone())))
                .collect(),
            fresh: client.fresh.clone(),
            platform: None,
            cache_from: client.cache_from.clone(),
            has_cache: false,
            exports_all_stages: false,
            rewrites_times: false,
            pull: false,
            surroundings: client.surroundings.clone(),
        };
        self.builder.prepare(request, self.session(client), journal).await?.run().await
    }

    /// The client's side of a build.
    pub fn session(&self, client: &Client) -> Arc<dyn Inputs> {
        Arc::new(Session { client: client.clone(), contexts: self.builder.contexts().clone() })
    }

    /// The files of an image.
    pub fn tree(&self, built: &Built) -> Tree {
        Tree::of_layers(&self.node.images.folders_of(&built.layers)).expect("layers")
    }

    /// The text of a file in an image; none if there is no such file.
    pub fn read(&self, built: &Built, path: &str) -> Option<String> {
        let text = self.tree(built).read(path, 1 << 20).expect("a file");
        text.map(|text| String::from_utf8(text).expect("text"))
    }

    pub fn has(&self, built: &Built, path: &str) -> bool {
        matches!(self.tree(built).find(path).map(|place| place.end), Ok(End::Folder | End::File(_)))
    }

    /// What builds must not leave: mounts, drafts, processes' folders.
    pub fn leftovers(&self) -> Vec<String> {
        let mut left = Vec::new();
        for folder in ["build/mounts", "images/tmp", "run/c"] {
            for entry in std::fs::read_dir(self.node.path().join(folder)).into_iter().flatten().flatten() {
                left.push(entry.path().display().to_string());
            }
        }
        left
    }
}
