//! Provides build inputs from a BuildKit session: files, secrets, SSH agents and registry credentials.

mod agent;
mod context_receiver;

use crate::BuildEnv;
use crate::dockerfile::{
    self, DOCKERIGNORE, DockerfileSource, MAX_FILE_SIZE, ignored_by, keeps_git, text_of,
};
use crate::failure::{failure, of_session};
use crate::remote_cache::SessionDir;
use crate::running_build::RunningBuild;
use context_receiver::ContextReceiver;
use gantry_auth::admission::build::AdmittedBuild;
use gantry_builder::error::Cause;
use gantry_builder::files::contexts::Context;
use gantry_builder::progress::{Meter, StepProgress};
use gantry_builder::{BuildPolicy, BuiltImage, Inputs, ProgressWriter, Result};
use gantry_buildkit::options::{Context as ContextLocation, Options};
use gantry_buildkit::session::{Selection, Session, Store};
use gantry_buildkit::{Build, Failure};
use gantry_dockerfile::RequiredPaths;
use gantry_engine::BoxFuture;
use gantry_http_server::body;
use gantry_images::{BlobDir, RegistryAuth};
use gantry_model::reference::DEFAULT_DOMAIN;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use tokio::sync::OnceCell;

/// The hostname for requesting Docker Hub credentials from a session.
const DOCKER_HUB_HOST: &str = "registry-1.docker.io";

/// Credentials by registry.
pub type Logins = BTreeMap<String, RegistryAuth>;

/// The inputs that a BuildKit client provides to one build.
pub struct Client {
    build: Build,
    options: Options,
    node: BuildEnv,
    pass: Arc<AdmittedBuild>,
    /// The same client's other builds that this build depends on. The image that each of those builds
    /// produces is available as a named context.
    others: BTreeMap<String, RunningBuild>,
    logins: Logins,
    /// The main context, if it is an upload or a URL.
    archive: OnceCell<Arc<Context>>,
    recipe: OnceLock<Arc<DockerfileSource>>,
    agents: agent::Agents,
}

impl Client {
    /// Creates the inputs for an admitted build.
    pub fn new(
        build: Build,
        options: Options,
        others: BTreeMap<String, RunningBuild>,
        logins: Logins,
        node: BuildEnv,
        pass: Arc<AdmittedBuild>,
    ) -> Client {
        Client {
            build,
            options,
            node,
            pass,
            others,
            logins,
            archive: OnceCell::new(),
            recipe: OnceLock::new(),
            agents: agent::Agents::default(),
        }
    }

    /// Returns the build's frontend options.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Fetches and parses the Dockerfile and its ignore patterns.
    pub(crate) async fn recipe(&self, journal: &ProgressWriter) -> Result<Arc<DockerfileSource>, Failure> {
        let name = &self.options.dockerfile;
        let (text, ignored) = self.definition(journal).await.map_err(|error| Failure::new(error.whole()))?;
        let recipe = DockerfileSource::read(name, &text, ignored.as_deref());
        let recipe = recipe.map_err(|error| failure(&error, name, &dockerfile::shown(&text)))?;
        Ok(Arc::clone(self.recipe.get_or_init(|| Arc::new(recipe))))
    }

    /// Fetches the contents of the Dockerfile and its ignore file.
    async fn definition(&self, journal: &ProgressWriter) -> Result<(Vec<u8>, Option<Vec<u8>>)> {
        let name = &self.options.dockerfile;
        let own = format!("{name}.dockerignore");
        let entry = journal.begin(&format!("[internal] load build definition from {name}"), self.build.id());
        let loaded = match matches!(self.options.context, ContextLocation::Directory(_))
            || self.options.has_own_dockerfile
        {
            true => {
                let files = vec![name.clone(), own.clone(), name.to_lowercase()];
                let directory = self.options.dockerfile_directory.clone();
                let selection = Selection { directory, follow: files, ..Selection::default() };
                self.receive(selection, "transferring dockerfile:", &entry).await
            }
            false => self.archive(journal).await,
        };
        let tree = entry.done(loaded)?.tree();
        let missing = || format!("failed to read dockerfile: open {name}: no such file or directory");
        let text = text_of(&tree, name)?.ok_or_else(|| Cause::Client(missing()))?;
        let ignored = match tree.read(&own, MAX_FILE_SIZE)? {
            Some(text) => Some(text),
            None => self.dockerignore(journal).await?,
        };
        Ok((text, ignored))
    }

    async fn dockerignore(&self, journal: &ProgressWriter) -> Result<Option<Vec<u8>>> {
        let dir = match &self.options.context {
            ContextLocation::Directory(directory) => self.only_dockerignore(directory, None, journal).await?,
            _ => self.archive(journal).await?,
        };
        Ok(dir.tree().read(DOCKERIGNORE, MAX_FILE_SIZE)?)
    }

    /// Receives only the `.dockerignore` of the main context or a named context.
    async fn only_dockerignore(
        &self,
        directory: &str,
        name: Option<&str>,
        journal: &ProgressWriter,
    ) -> Result<Arc<Context>> {
        let whose = name.map_or("internal".to_owned(), |name| format!("context {name}"));
        let entry = journal.begin(&format!("[{whose}] load .dockerignore"), self.build.id());
        let follow = vec![DOCKERIGNORE.to_owned()];
        let selection = Selection { directory: directory.to_owned(), follow, ..Selection::default() };
        let id = format!("transferring {}:", name.unwrap_or("context"));
        let received = self.receive(selection, &id, &entry).await;
        entry.done(received)
    }

    /// Returns an uploaded or remote main context, fetching it on first use.
    async fn archive(&self, journal: &ProgressWriter) -> Result<Arc<Context>> {
        let receive = async || match &self.options.context {
            ContextLocation::Upload(id) => {
                let entry = journal.begin("[internal] load remote build context", self.build.id());
                entry.done(self.unpack(id).await)
            }
            ContextLocation::Remote(url) => self.remote(url, journal).await,
            _ => {
                let text = "the build context must be a directory, an archive or a URL";
                Err(Cause::Unsupported(text.to_owned()).into())
            }
        };
        self.archive.get_or_try_init(receive).await.cloned()
    }

    /// Fetches a remote context.
    async fn remote(&self, url: &str, journal: &ProgressWriter) -> Result<Arc<Context>> {
        self.node.builder.remote_context(url, keeps_git(&self.options), self, journal).await
    }

    async fn unpack(&self, id: &str) -> Result<Arc<Context>> {
        let archive = self.build.upload(id).await.map_err(|error| of_session(&error))?;
        let (builder, reader) = (self.node.builder.clone(), body::blocking(archive));
        let unpacked = gantry_task::spawn_blocking(move || crate::classic::unpack(&builder, reader)).await;
        unpacked.map_err(|_| gantry_builder::Error::from(Cause::Cancelled("unpacking the context")))?
    }

    /// Receives a directory, transferring only the files that are not cached.
    async fn receive(&self, selection: Selection, id: &str, entry: &StepProgress) -> Result<Arc<Context>> {
        let found = self.build.session_with(&selection.directory, &self.options).await;
        let session = found.map_err(|error| of_session(&error))?;
        // Include the selection in the key so that different selections do not evict each other's files.
        let key = self.pass.tenant().key(&format!("{}\0{selection}", session.shared_key()));
        let (contexts, id, reporter) =
            (self.node.builder.contexts().clone(), id.to_owned(), entry.reporter());
        // Write on a blocking thread so that a slow disk does not stall other tasks.
        let runtime = tokio::runtime::Handle::current();
        let receiving = move || loop {
            let mut intake = ContextReceiver::new(contexts.receive(&key), Meter::new(reporter.clone(), &id));
            runtime.block_on(session.receive(&selection, &mut intake)).map_err(|error| of_session(&error))?;
            // If the cached files belong to another project with the same directory name, evict them and
            // transfer everything.
            if let Some(context) = intake.done()? {
                return Ok(context);
            }
        };
        let received = gantry_task::spawn_blocking(receiving).await;
        received.map_err(|_| gantry_builder::Error::from(Cause::Cancelled("receiving a directory")))?
    }

    async fn session(&self) -> Result<Session> {
        self.build.session().await.map_err(|error| of_session(&error))
    }
}

impl Inputs for Client {
    fn policy(&self) -> &dyn BuildPolicy {
        &*self.pass
    }

    fn files<'a>(
        &'a self,
        name: Option<&'a str>,
        demand: RequiredPaths,
        journal: &'a ProgressWriter,
    ) -> BoxFuture<'a, Result<Arc<Context>>> {
        Box::pin(async move {
            let place = match name {
                Some(name) => self.options.contexts.get(name),
                None => Some(&self.options.context),
            };
            let Some(ContextLocation::Directory(directory)) = place else {
                return match (name, place) {
                    (None, _) => self.archive(journal).await,
                    (Some(_), Some(ContextLocation::Remote(url))) => self.remote(url, journal).await,
                    (Some(name), _) => {
                        let text = format!("build context {name:?} is neither a directory nor an image");
                        Err(Cause::Unsupported(text).into())
                    }
                };
            };
            let exclude = match (name, self.recipe.get()) {
                (None, Some(recipe)) => recipe.ignored.patterns().collect(),
                (None, None) => Vec::new(),
                (Some(name), _) => {
                    let files = self.only_dockerignore(directory, Some(name), journal).await?;
                    ignored_by(&files.tree(), name)?.patterns().collect()
                }
            };
            let follow = match demand {
                RequiredPaths::Paths(paths) => paths.into_iter().collect(),
                RequiredPaths::Nothing | RequiredPaths::Everything => Vec::new(),
            };
            let title = match name {
                Some(name) => format!("[context {name}] load from client"),
                None => "[internal] load build context".to_owned(),
            };
            let id = format!("transferring {}:", name.unwrap_or("context"));
            let selection =
                Selection { directory: directory.clone(), exclude, follow, ..Selection::default() };
            let entry = journal.begin(&title, self.build.id());
            let received = self.receive(selection, &id, &entry).await;
            entry.done(received)
        })
    }

    fn result<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<Arc<BuiltImage>>> {
        Box::pin(async move {
            let ContextLocation::Input(id) = self.options.contexts.get(name)? else { return None };
            self.others.get(id)?.image(&self.build).await.ok()
        })
    }

    fn secret<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<Vec<u8>>>> {
        Box::pin(async move {
            if !self.build.has_session() {
                return Ok(None);
            }
            let secret = self.session().await?.secret(id).await.map_err(|error| of_session(&error))?;
            Ok(secret.map(|secret| secret.reveal().to_vec()))
        })
    }

    fn agent<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>>> {
        Box::pin(async move {
            if !self.build.has_session() {
                return Ok(None);
            }
            self.agents.socket(id, &self.session().await?, &self.node.run_root).await
        })
    }

    fn cache_dir<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Arc<dyn BlobDir>>> {
        Box::pin(async move {
            let dir = SessionDir { session: self.session().await?, store: Store::Cache(path.to_owned()) };
            Ok(Arc::new(dir) as _)
        })
    }

    fn layout_dir<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Arc<dyn BlobDir>>> {
        Box::pin(async move {
            let dir = SessionDir { session: self.session().await?, store: Store::Layout(name.to_owned()) };
            Ok(Arc::new(dir) as _)
        })
    }

    fn credentials<'a>(&'a self, registry: &'a str) -> BoxFuture<'a, Option<RegistryAuth>> {
        Box::pin(async move {
            if let Some(login) = self.logins.get(registry) {
                return Some(login.clone());
            }
            let host = if registry == DEFAULT_DOMAIN { DOCKER_HUB_HOST } else { registry };
            // On failure, continue anonymously and let the registry report missing credentials.
            let login = self.session().await.ok()?.credentials(host).await.ok()??;
            let secret = String::from_utf8(login.secret.reveal().to_vec()).ok()?;
            Some(match login.username.is_empty() {
                true => RegistryAuth { identity_token: secret, ..RegistryAuth::default() },
                false => {
                    RegistryAuth { username: login.username, password: secret, ..RegistryAuth::default() }
                }
            })
        })
    }
}
