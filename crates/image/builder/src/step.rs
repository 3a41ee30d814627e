//! Executes one build step, or reuses its cached result.

mod key;

use key::FileChange;
pub(crate) use key::{DigestCache, Key};

use crate::build_state::{BuildState, EarlierStages, FailedStep, Trees};
use crate::error::{Cause, CopyError, Error, Result, TreeError, blocking};
use crate::fetch::{self, Fetched};
use crate::files::copy::{self, Input, Layer};
use crate::files::times::Rewrite;
use crate::files::tree::Tree;
use crate::progress::StepProgress;
use crate::run;
use futures_util::future::try_join_all;
use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{EvaluatedStage, Item, MountKind, Operation, Run, Source, Step};
use gantry_images::Draft;
use gantry_images::catalog::{LayerRef, StepRecord};
use gantry_linux::root::FileTime;
use gantry_model::digest::Digest;
use jiff::Timestamp;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The state that a step builds on: its stage, its parent layers and the earlier stages.
#[derive(Clone, Copy)]
pub(crate) struct StepBase<'a> {
    pub stage: &'a EvaluatedStage,
    pub layers: &'a [LayerRef],
    pub earlier: &'a EarlierStages,
}

/// Returns the sources from which an operation reads files.
pub(crate) fn sources(operation: &Operation) -> impl Iterator<Item = &Source> {
    let (items, mounts) = match operation {
        Operation::Copy(copy) => (copy.items.as_slice(), [].as_slice()),
        Operation::Run(run) => ([].as_slice(), run.mounts.as_slice()),
        _ => ([].as_slice(), [].as_slice()),
    };
    let copied = items.iter().filter_map(|item| match item {
        Item::Files { from, .. } => Some(from),
        _ => None,
    });
    let mounted = mounts.iter().filter_map(|mount| match &mount.kind {
        MountKind::Bind { from, .. } | MountKind::Cache { from, .. } => Some(from),
        _ => None,
    });
    copied.chain(mounted)
}

/// Returns a string that distinguishes steps with the same title in progress events.
pub(crate) fn identity(work: &BuildState, stage: &EvaluatedStage, step: &Step) -> String {
    let again = if work.is_repeated.load(Ordering::Relaxed) { " again" } else { "" };
    format!("{} {:?} {:?}{again}", stage.platform, stage.stage, step.lines)
}

/// Returns a step's cached result, or executes the step on a cache miss.
pub(crate) async fn perform(
    work: &BuildState,
    below: StepBase<'_>,
    step: &Step,
) -> Result<(StepRecord, Key)> {
    check(work, step)?;
    // Report the step as started only once its sources are ready.
    let trees = read(work, below, &step.operation).await?;
    let entry = work.progress.begin(&step.title, &identity(work, below.stage, step));
    let found = match look_up(work, below, step, trees, &entry).await {
        Ok(found) => found,
        Err(error) => return entry.done(Err(error)),
    };
    let _turn = work.builder.inner.steps.get(&found.key.digest).lock_owned().await;
    if let Some(record) = known(work, below, step, &found.key, &entry).await {
        entry.cached();
        return Ok((record, found.key));
    }
    let made = make(work, below, step, found, &entry).await;
    entry.done(made)
}

/// Returns the cached result of a step whose source stages were skipped. `files` is the digest of the files
/// that the step would have read from those stages.
pub(crate) async fn take(
    work: &BuildState,
    below: StepBase<'_>,
    step: &Step,
    files: Digest,
) -> Result<(StepRecord, Key)> {
    let key = Key::with_files(work, below, &step.operation, files);
    let entry = work.progress.begin(&step.title, &identity(work, below.stage, step));
    let _turn = work.builder.inner.steps.get(&key.digest).lock_owned().await;
    let Some(record) = known(work, below, step, &key, &entry).await else {
        entry.output(
            true,
            b"the cached result is unavailable, so the build will now run the stages that it had skipped\n"
                .to_vec(),
        );
        return Err(Cause::NotInCache.into());
    };
    entry.cached();
    Ok((record, key))
}

/// Computes a step's cache key without executing it.
pub(crate) async fn key(
    work: &BuildState,
    below: StepBase<'_>,
    step: &Step,
    entry: &StepProgress,
) -> Result<Key> {
    let trees = read(work, below, &step.operation).await?;
    Ok(look_up(work, below, step, trees, entry).await?.key)
}

/// Rejects a step that lacks a required entitlement, even if its result is cached.
pub(crate) fn check(work: &BuildState, step: &Step) -> Result<()> {
    match &step.operation {
        Operation::Run(command) => run::check(command, &work.request.run_options),
        _ => Ok(()),
    }
}

/// Looks up a step's result in the local cache and then in the remote caches. If caching is disabled for the
/// step's stage, returns `None`.
async fn known(
    work: &BuildState,
    below: StepBase<'_>,
    step: &Step,
    key: &Key,
    entry: &StepProgress,
) -> Option<StepRecord> {
    if work.request.no_cache.has(work.name(below.stage.stage)) {
        return None;
    }
    let record = match work.builder.inner.images.step(&key.digest) {
        None => work.remote_step(&key.digest, below.layers, &step.title, entry).await?,
        Some(record) => record,
    };
    work.done(key.digest);
    Some(record)
}

/// A step's resolved inputs and its cache key.
struct StepInputs {
    trees: Trees,
    fetched: Vec<Fetched>,
    key: Key,
}

async fn look_up(
    work: &BuildState,
    below: StepBase<'_>,
    step: &Step,
    trees: Trees,
    entry: &StepProgress,
) -> Result<StepInputs> {
    let fetched = fetch::find(&work.images, &work.fetched, &step.operation, entry).await?;
    let key = Key::compute(work, below, &step.operation, &trees, &fetched).await;
    let key = key.map_err(|error| explain(error, &step.operation, &work.request.options.ignored))?;
    Ok(StepInputs { trees, fetched, key })
}

/// If `error` says that a path was not found and `.dockerignore` excludes that path, returns an error that
/// names `.dockerignore` as the cause. Any other error is returned unchanged.
fn explain(error: Error, operation: &Operation, ignored: &Patterns) -> Error {
    match error.cause() {
        Cause::Files(CopyError::Tree(TreeError::NotFound(path)))
            if sources(operation).all(|source| matches!(source, Source::Context | Source::Scratch))
                && ignored.matches(path.to_string_lossy().trim_start_matches('/')) =>
        {
            Cause::Ignored(path.clone()).into()
        }
        _ => error,
    }
}

async fn read(work: &BuildState, below: StepBase<'_>, operation: &Operation) -> Result<Trees> {
    let mut trees = Trees::new();
    for source in sources(operation) {
        if !trees.contains_key(source) {
            trees.insert(source.clone(), work.tree(source, &below.stage.platform, below.earlier).await?);
        }
    }
    Ok(trees)
}

async fn make(
    work: &BuildState,
    below: StepBase<'_>,
    step: &Step,
    found: StepInputs,
    entry: &StepProgress,
) -> Result<(StepRecord, Key)> {
    let StepInputs { trees, fetched, key } = found;
    let images = Arc::clone(&work.builder.inner.images);
    let dirs = images.dirs_of(below.layers);
    let (draft, operation) = (images.draft()?, step.operation.clone());
    let (rewrite, begun) = (work.rewrite(&operation), Timestamp::now());
    let (draft, key) = match operation {
        Operation::Run(command) => {
            let around = run::RunMounts::prepare(work, &command, &trees).await?;
            // The host files have been copied by now, so later changes cannot affect the command.
            let since = key.since(work, &step.operation, &trees).await;
            let draft = with_working_dir(&command, &dirs, draft).await?;
            let keep_failed = |draft| {
                let (run, dirs) = (Run::clone(&command), dirs.clone());
                work.failed.lock().push(Arc::new(FailedStep {
                    lines: step.lines,
                    run,
                    trees: trees.clone(),
                    dirs,
                    draft,
                }));
            };
            let ran = run::run(work, &command, &dirs, draft, around, entry, keep_failed).await;
            (ran.map_err(|error| run::explain(error, &below.stage.platform))?, key.after(since))
        }
        other => {
            let whole = fetched.into_iter().map(|fetched| fetched.whole(&work.builder));
            let (fetched, sources) = (try_join_all(whole).await?, trees.clone());
            let has_own_files = matches!(rewrite, Rewrite::Later(_));
            let write = move || write(&other, (&sources, &fetched), &dirs, draft, has_own_files);
            let draft = blocking("copying files", write).await?;
            match key.since(work, &step.operation, &trees).await {
                FileChange::Changed => return Err(Cause::Changed.into()),
                since => (draft, key.after(since)),
            }
        }
    };
    let (layers, title, digest) = (below.layers.to_vec(), step.title.clone(), key.digest);
    let keep = move || {
        rewrite.apply(&draft.upper(), begun)?;
        Ok(images.keep_draft(draft, &layers, digest, title)?)
    };
    let record = blocking("committing a layer", keep).await?;
    work.done(digest);
    Ok((record, key))
}

/// If the command's working directory does not exist, creates the directory with the command's user as its
/// owner. If the runtime created the directory instead, root would own it.
async fn with_working_dir(run: &Run, below: &[PathBuf], draft: Draft) -> Result<Draft> {
    if run.user.is_empty() {
        return Ok(draft);
    }
    let (path, user, below) = (run.working_dir.clone(), run.user.clone(), below.to_vec());
    let make = move || {
        let layer = Layer { upper: &draft.upper(), below: &below, has_own_files: false };
        copy::make_dir(&path, Some(&user), &layer)?;
        Ok(draft)
    };
    blocking("creating the working directory", make).await
}

/// Executes the operations that need no container: `COPY`, `ADD` and `WORKDIR`.
fn write(
    operation: &Operation,
    (trees, fetched): (&Trees, &[Fetched]),
    dirs: &[PathBuf],
    draft: Draft,
    has_own_files: bool,
) -> Result<Draft> {
    let upper = draft.upper();
    let layer = Layer { upper: &upper, below: dirs, has_own_files };
    match operation {
        Operation::Copy(command) => {
            let sources = command
                .items
                .iter()
                .zip(fetched)
                .map(|(item, fetched)| OpenSource::open(item, trees, fetched));
            let sources = sources.collect::<Result<Vec<_>>>()?;
            let inputs: Vec<Input<'_>> = sources.iter().map(OpenSource::input).collect();
            copy::copy(command, &inputs, &layer)?;
        }
        Operation::MakeDir { path, owner } => copy::make_dir(path, owner.as_deref(), &layer)?,
        Operation::Configure | Operation::Run(_) => {}
    }
    Ok(draft)
}

/// An open source of a `COPY` or `ADD` instruction.
enum OpenSource {
    Tree(Arc<Tree>),
    File(File, Option<FileTime>),
    Nothing,
}

impl OpenSource {
    fn open(item: &Item, trees: &Trees, fetched: &Fetched) -> Result<OpenSource> {
        Ok(match (item, fetched) {
            (Item::Files { from, .. }, _) => {
                trees.get(from).cloned().map_or(OpenSource::Nothing, OpenSource::Tree)
            }
            (_, Fetched::File(file)) => OpenSource::File(file.open()?, file.modified),
            (_, Fetched::Files(context)) => OpenSource::Tree(context.tree()),
            _ => OpenSource::Nothing,
        })
    }

    fn input(&self) -> Input<'_> {
        match self {
            OpenSource::Tree(tree) => Input::Tree(tree),
            OpenSource::File(file, modified) => Input::File(file, *modified),
            OpenSource::Nothing => Input::Nothing,
        }
    }
}
