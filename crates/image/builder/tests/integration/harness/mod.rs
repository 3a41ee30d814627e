//! Test harness: a builder on a dedicated node, and a fake client with a context directory and secrets.

#![allow(dead_code, reason = "the examples use only a part of it")]

// The engine's harness depends on gantry_api and gantry_network.
#[path = "../../../../../node/engine/tests/integration/harness/mod.rs"]
pub mod engine;

use engine::Node;
use gantry_builder::error::Cause;
use gantry_builder::files::contexts::{Context, Contexts, Incoming};
use gantry_builder::files::tree::{PathEnd, Tree};
use gantry_builder::{
    Builder, BuilderConfig, BuiltImage, Error, Inputs, NoCache, ProgressWriter, Request, RunOptions,
};
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Options, RequiredPaths, parse};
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
pub struct TestNode {
    pub node: Node,
    pub builder: Builder,
}

/// Runs a test on its own node.
pub fn on_lab<F, W>(test: F)
where
    F: FnOnce(Arc<TestNode>) -> W + Send + 'static,
    W: Future<Output = ()>,
{
    engine::on_node(|node| async move {
        let builder = open_builder(&node);
        let lab = Arc::new(TestNode { node, builder });
        test(Arc::clone(&lab)).await;
        assert_eq!(lab.leftovers(), Vec::<String>::new());
        Arc::into_inner(lab).expect("the test has ended").node
    });
}

pub fn open_builder(node: &Node) -> Builder {
    let registries = Arc::new(Registries::default());
    let config = BuilderConfig { dir: node.path().join("build"), registries };
    Builder::open(config, node.engine.clone(), Arc::clone(&node.images)).expect("a builder")
}

/// A fake client's inputs and build options.
#[derive(Clone, Default)]
pub struct Client {
    pub dir: PathBuf,
    /// Named contexts.
    pub named: BTreeMap<String, PathBuf>,
    pub secrets: BTreeMap<String, Vec<u8>>,
    /// Hook called when a step requests a secret: after its cache key is computed and before its command
    /// starts.
    pub before_secret: Option<Arc<dyn Fn() + Send + Sync>>,
    pub agent: Option<PathBuf>,
    pub fresh: NoCache,
    pub cache_from: Vec<gantry_builder::CacheSource>,
    pub run_options: RunOptions,
    pub arguments: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    pub target: Option<String>,
    /// Named contexts that are images.
    pub images: BTreeMap<String, Reference>,
    /// Named contexts that are results of other builds.
    pub results: BTreeMap<String, Arc<BuiltImage>>,
    /// If set, the builder reads the directory in place with these ignore patterns.
    pub ignored: Option<Patterns>,
}

/// The client's side of a build.
struct Session {
    client: Client,
    contexts: Contexts,
}

fn client_error(error: std::io::Error) -> Error {
    Cause::Client(gantry_model::error::chain(&error)).into()
}

impl Inputs for Session {
    fn policy(&self) -> &dyn gantry_builder::BuildPolicy {
        gantry_builder::Tenant::OWNER
    }

    fn files<'a>(
        &'a self,
        name: Option<&'a str>,
        _: RequiredPaths,
        progress: &'a ProgressWriter,
    ) -> BoxFuture<'a, Result<Arc<Context>, Error>> {
        Box::pin(async move {
            let entry = progress.begin("[internal] load build context", name.unwrap_or_default());
            let dir = name.map_or(&self.client.dir, |name| &self.client.named[name]);
            if let Some(ignored) = &self.client.ignored {
                let open = std::fs::File::open(dir).map_err(client_error);
                let ignored = if name.is_none() { ignored.clone() } else { Patterns::default() };
                return entry.done(open.map(|dir| Context::of_host(dir.into(), ignored)));
            }
            let mut incoming = self.contexts.receive(&dir.to_string_lossy());
            let sent = send(dir, &mut incoming).and_then(|_| incoming.done());
            entry.done(sent.map_err(client_error))
        })
    }

    fn result<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<Arc<BuiltImage>>> {
        Box::pin(async move { self.client.results.get(name).cloned() })
    }

    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>, Error>> {
        self.client.before_secret.iter().for_each(|operation| operation());
        Box::pin(async move { Ok(self.client.secrets.get(id).cloned()) })
    }

    fn agent<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>, Error>> {
        Box::pin(async move { Ok(self.client.agent.clone()) })
    }

    fn credentials<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async { None })
    }
}

/// Sends a directory like a BuildKit client and returns the files whose content was requested.
pub fn send(dir: &Path, incoming: &mut Incoming) -> std::io::Result<Vec<PathBuf>> {
    let mut wanted = Vec::new();
    let mut ahead = vec![PathBuf::new()];
    let mut names = std::collections::HashMap::new();
    while let Some(path) = ahead.pop() {
        let from = dir.join(&path);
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

/// The result and progress events of a finished build.
pub struct Outcome {
    pub result: Result<BuiltImage, Error>,
    pub events: Vec<Event>,
}

impl Outcome {
    /// Returns the image, panicking if the build failed.
    pub fn built(&self) -> &BuiltImage {
        match &self.result {
            Ok(built) => built,
            Err(error) => panic!("{}\n{}", error.whole(), self.output()),
        }
    }

    /// Returns the error message of a failed build.
    pub fn error(&self) -> String {
        self.result.as_ref().expect_err("a failed build").whole()
    }

    /// Returns the final state of each step.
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

    /// Returns the names of the Dockerfile steps that were not cached.
    pub fn ran(&self) -> Vec<String> {
        let steps = self.steps().into_iter();
        let own =
            steps.filter(|step| step.started.is_some() && !step.cached && !step.name.contains("[internal]"));
        own.map(|step| step.name.split_once("] ").map_or(step.name.clone(), |(_, rest)| rest.to_owned()))
            .collect()
    }

    /// Returns the combined output of all steps.
    pub fn output(&self) -> String {
        let outputs = self.events.iter().filter_map(|event| match event {
            Event::Output(output) => Some(String::from_utf8_lossy(&output.data).into_owned()),
            _ => None,
        });
        outputs.collect()
    }
}

impl TestNode {
    /// Creates a client with an empty context directory.
    pub fn client(&self, name: &str) -> Client {
        let dir = self.node.path().join("clients").join(name);
        std::fs::create_dir_all(&dir).expect("a folder");
        Client { dir, ..Client::default() }
    }

    /// Builds a Dockerfile, replacing `BASE` with the test image.
    pub async fn build(&self, client: &Client, dockerfile: &str) -> Outcome {
        let events = Arc::new(Mutex::new(Vec::new()));
        let taking = Arc::clone(&events);
        let progress = ProgressWriter::new(move |event| taking.lock().unwrap().push(event));
        let result = self.run(client, dockerfile, progress).await;
        let events = events.lock().unwrap().clone();
        Outcome { result, events }
    }

    /// Builds a Dockerfile, reporting to the caller's progress writer.
    pub async fn run(
        &self,
        client: &Client,
        dockerfile: &str,
        progress: ProgressWriter,
    ) -> Result<BuiltImage, Error> {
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
            no_cache: client.fresh.clone(),
            platform: None,
            cache_from: client.cache_from.clone(),
            has_cache: false,
            exports_all_stages: false,
            rewrites_times: false,
            pull: false,
            run_options: client.run_options.clone(),
        };
        self.builder.prepare(request, self.session(client), progress).await?.run().await
    }

    /// Returns the build inputs that `client` provides.
    pub fn session(&self, client: &Client) -> Arc<dyn Inputs> {
        Arc::new(Session { client: client.clone(), contexts: self.builder.contexts().clone() })
    }

    /// Returns the file tree of an image.
    pub fn tree(&self, built: &BuiltImage) -> Tree {
        Tree::of_layers(&self.node.images.dirs_of(&built.layers)).expect("layers")
    }

    /// Reads a text file from an image, or returns `None` if it is missing.
    pub fn read(&self, built: &BuiltImage, path: &str) -> Option<String> {
        let text = self.tree(built).read(path, 1 << 20).expect("a file");
        text.map(|text| String::from_utf8(text).expect("text"))
    }

    pub fn has(&self, built: &BuiltImage, path: &str) -> bool {
        matches!(self.tree(built).find(path).map(|place| place.end), Ok(PathEnd::Dir | PathEnd::File(_)))
    }

    /// Lists leaked mounts, draft layers and container directories.
    pub fn leftovers(&self) -> Vec<String> {
        let mut left = Vec::new();
        for dir in ["build/mounts", "images/tmp", "run/c"] {
            for entry in std::fs::read_dir(self.node.path().join(dir)).into_iter().flatten().flatten() {
                left.push(entry.path().display().to_string());
            }
        }
        left
    }
}
