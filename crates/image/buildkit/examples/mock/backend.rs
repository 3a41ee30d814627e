//! A mock backend that receives the context, reports each Dockerfile line as a step, and exports the context
//! unchanged.

use super::step;
use bytes::Bytes;
use futures_util::stream;
use gantry_buildkit::options::{Context, Subrequest};
use gantry_buildkit::session::{Entry, Kind, Receiver, Selection, Tree};
use gantry_buildkit::{
    Backend, Build, Exported, Failure, Image, Prune, Record, Request, SolveOutput, SolveTarget, Target,
    Usage, Worker,
};
use gantry_model::build::{Event, Report, Step, Transfer};
use gantry_model::digest::Digest;
use gantry_model::platform::Platform;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use tokio::io::AsyncReadExt as _;

/// A directory in memory.
#[derive(Debug, Clone, Default)]
pub struct Files(pub BTreeMap<Vec<Vec<u8>>, (Entry, Vec<u8>)>);

impl Receiver for Files {
    type File = (Vec<Vec<u8>>, Vec<u8>);

    async fn entry(&mut self, entry: Entry) -> io::Result<Option<Self::File>> {
        let key = key(&entry);
        let wanted = matches!(entry.kind, Kind::File(_)).then(|| (key.clone(), Vec::new()));
        self.0.insert(key, (entry, Vec::new()));
        Ok(wanted)
    }

    async fn write(&mut self, file: &mut Self::File, data: Bytes) -> io::Result<()> {
        file.1.extend_from_slice(&data);
        Ok(())
    }

    async fn finish(&mut self, (key, content): Self::File) -> io::Result<()> {
        self.0.get_mut(&key).expect("a file is listed before its contents arrive").1 = content;
        Ok(())
    }
}

/// Returns a key that sorts paths by component, matching the order in which clients send them.
fn key(entry: &Entry) -> Vec<Vec<u8>> {
    let parts = entry.path.components().map(|part| part.as_os_str().as_encoded_bytes().to_vec());
    parts.collect()
}

impl Files {
    /// Returns the content of a top-level file.
    pub fn text(&self, name: &str) -> Option<String> {
        let content = &self.0.get(&vec![name.as_bytes().to_vec()])?.1;
        Some(String::from_utf8_lossy(content).into_owned())
    }

    fn size(&self) -> usize {
        self.0.values().map(|(_, content)| content.len()).sum()
    }
}

struct FileSender(std::vec::IntoIter<(Entry, Vec<u8>)>);

impl Tree for FileSender {
    type File = Vec<u8>;
    type Content = io::Cursor<Vec<u8>>;

    async fn next(&mut self) -> io::Result<Option<(Entry, Option<Vec<u8>>)>> {
        Ok(self.0.next().map(|(entry, content)| (entry, Some(content))))
    }

    async fn open(&mut self, file: Vec<u8>) -> io::Result<io::Cursor<Vec<u8>>> {
        Ok(io::Cursor::new(file))
    }
}

/// The output of a solve: the Dockerfile and the received context.
pub struct Plan {
    pub dockerfile: String,
    pub text: String,
    pub files: Files,
    pub inputs: Vec<String>,
}

/// The mock backend.
#[derive(Default)]
pub struct Mock {
    records: Mutex<Vec<Record>>,
    news: Arc<Mutex<BTreeMap<String, Vec<Event>>>>,
}

/// Runs `work` as a step, reporting its start and completion.
pub async fn told<T>(
    build: &Build,
    name: &str,
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let digest = Digest::from_content(format!("{}{name}", build.id()).as_bytes());
    let mut step = Step {
        digest,
        name: name.to_owned(),
        inputs: Vec::new(),
        started: Some(Timestamp::now()),
        completed: None,
        cached: false,
        error: None,
    };
    build.progress().send(Event::Step(step.clone()));
    let result = tokio::select! {
        result = work => result,
        () = build.stopped().cancelled() => Err(Failure::canceled()),
    };
    step.completed = Some(Timestamp::now());
    step.error = result.as_ref().err().map(|failure| failure.message().to_owned());
    build.progress().send(Event::Step(step));
    result.map_err(|failure| failure.with_step(&digest))
}

async fn directory(
    build: &Build,
    request: &Request<Plan>,
    name: &str,
    follow: &[&str],
) -> Result<Files, Failure> {
    let session =
        build.session_with(name, &request.options).await.map_err(|error| Failure::from_error(&error))?;
    let selection = Selection {
        directory: name.to_owned(),
        follow: follow.iter().map(|path| (*path).to_owned()).collect(),
        ..Selection::default()
    };
    let started = Timestamp::now();
    let mut files = Files::default();
    session.receive(&selection, &mut files).await.map_err(|error| Failure::from_error(&error))?;
    let step =
        if name == "dockerfile" { "load build definition from Dockerfile" } else { "load build context" };
    build.progress().send(Event::Transfer(Transfer {
        step: Digest::from_content(format!("{}[internal] {step}", build.id()).as_bytes()),
        id: format!("transferring {name}:"),
        current: files.size() as u64,
        total: 0,
        started,
        completed: Some(Timestamp::now()),
    }));
    Ok(files)
}

async fn plan(build: &Build, request: &Request<Plan>) -> Result<Plan, Failure> {
    if let SolveTarget::Source(_) = &request.subject {
        return Err(Failure::unsupported("the mock fetches nothing"));
    }
    let dockerfile = request.options.dockerfile.clone();
    let mut files = Files::default();
    let text = match &request.options.context {
        Context::Upload(id) => {
            let session = build.session().await.map_err(|error| Failure::from_error(&error))?;
            let mut archive = session.upload(id).await.map_err(|error| Failure::from_error(&error))?;
            let mut bytes = Vec::new();
            archive.read_to_end(&mut bytes).await.map_err(|error| Failure::from_error(&error))?;
            format!("FROM scratch\nRUN archive of {} bytes\n", bytes.len())
        }
        _ => {
            let name = "[internal] load build definition from Dockerfile";
            let found = told(build, name, directory(build, request, "dockerfile", &[&dockerfile])).await?;
            let missing = || {
                Failure::new(format!(
                    "failed to read dockerfile: open {dockerfile}: no such file or directory"
                ))
            };
            found.text(&dockerfile).ok_or_else(missing)?
        }
    };
    if let (Context::Directory(name), true) = (&request.options.context, text.contains("COPY")) {
        files = told(build, "[internal] load build context", directory(build, request, name, &[])).await?;
    }
    let inputs = request
        .inputs
        .iter()
        .map(|(name, image)| format!("{name}: {}", image.output.text.replace('\n', "; ")));
    Ok(Plan { dockerfile, text, files, inputs: inputs.collect() })
}

impl Backend for Mock {
    type Output = Plan;

    fn worker(&self) -> Worker {
        Worker {
            id: "mock".to_owned(),
            version: "0.1.0".to_owned(),
            platforms: vec![Platform::host(), Platform::new("linux", "arm64", None)],
            host_gateway: None,
        }
    }

    async fn solve(&self, build: &Build, request: Request<Plan>) -> Result<SolveOutput<Plan>, Failure> {
        if let Some(mut watcher) = build.progress().watch() {
            let (news, id) = (Arc::clone(&self.news), build.id().to_owned());
            tokio::spawn(async move {
                while let Some(mut events) = watcher.next().await {
                    news.lock().unwrap().entry(id.clone()).or_default().append(&mut events);
                }
            });
        }
        let text = plan(build, &request).await?;
        if let Some(question) = request.options.question {
            return Ok(SolveOutput::Report(step::answer(question, &text)));
        }
        step::check(&text)?;
        if request.options.platforms.len() < 2 {
            let config = br#"{"architecture":"amd64","os":"linux"}"#.to_vec();
            return Ok(SolveOutput::Images(vec![Image {
                platform: None,
                config,
                base_config: None,
                output: text,
            }]));
        }
        let mut images = Vec::new();
        for platform in &request.options.platforms {
            let output = plan(build, &request).await?;
            let config = serde_json::to_vec(platform).unwrap();
            images.push(Image { platform: Some(platform.clone()), config, base_config: None, output });
        }
        Ok(SolveOutput::Images(images))
    }

    async fn evaluate(&self, build: &Build, image: &Image<Plan>) -> Result<(), Failure> {
        step::run(build, image).await
    }

    async fn export(&self, build: &Build, images: Vec<Arc<Image<Plan>>>) -> Result<Exported, Failure> {
        for image in &images {
            step::run(build, image).await?;
        }
        let mut exported = Exported {
            digest: Some(Digest::from_content(images[0].output.text.as_bytes())),
            ..Exported::default()
        };
        for exporter in &build.request().exporters {
            let session = build.session().await.map_err(|error| Failure::from_error(&error))?;
            let files = images[0].output.files.0.values().cloned().collect::<Vec<_>>();
            let name = format!(
                "exporting to {}",
                match &exporter.target {
                    Target::Images { names, .. } => {
                        exported.names.clone_from(names);
                        "image"
                    }
                    Target::Directory => "client directory",
                    Target::Archive => "client tarball",
                    Target::Image { .. } | Target::Blobs { .. } => "oci image format",
                }
            );
            told(build, &name, async {
                let sent = match exporter.target {
                    Target::Images { .. } => Ok(()),
                    Target::Directory => {
                        session.send_directory(exporter.number, &mut FileSender(files.into_iter())).await
                    }
                    _ => {
                        let breaks = images[0].output.text.contains("break the output");
                        let end =
                            breaks.then(|| Err(io::Error::other("the mock was told to abort the build")));
                        let chunks =
                            (0..3_000_000_u32).step_by(100_000).map(|_| Ok(Bytes::from(vec![b'x'; 100_000])));
                        session.send_file(exporter.number, stream::iter(chunks.chain(end))).await
                    }
                };
                sent.map_err(|error| Failure::from_error(&error))
            })
            .await?;
        }
        Ok(exported)
    }

    async fn usage(&self, _: &[String]) -> Result<Vec<Usage>, Failure> {
        Ok(vec![Usage {
            id: "abc".to_owned(),
            parents: Vec::new(),
            kind: "regular".to_owned(),
            description: "a step of the mock".to_owned(),
            size: 1234,
            mutable: true,
            in_use: false,
            shared: false,
            uses: 2,
            created: Timestamp::now(),
            last_used: None,
        }])
    }

    async fn prune(&self, _: Prune) -> Result<Vec<Usage>, Failure> {
        self.usage(&[]).await
    }

    fn record(&self, record: Record, _: Vec<Event>) {
        let mut records = self.records.lock().unwrap();
        records.retain(|earlier| earlier.build != record.build);
        records.insert(0, record);
    }

    async fn replay(&self, build: &str) -> Option<Vec<Event>> {
        self.news.lock().unwrap().get(build).cloned()
    }

    async fn history(&self, query: gantry_buildkit::Query) -> Result<Vec<Record>, Failure> {
        let records = self.records.lock().unwrap();
        Ok(records.iter().filter(|r| query.build.as_ref().is_none_or(|id| *id == r.build)).cloned().collect())
    }
}

/// Wraps JSON in a minimal subrequest report.
pub fn report(question: Subrequest, json: serde_json::Value) -> Report {
    Report {
        json: json.to_string(),
        text: format!("{question:?}\n"),
        status: u8::from(question == Subrequest::Lint),
    }
}
