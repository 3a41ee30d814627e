//! One step of a stage: the key by which its result is found again, and the work if it is not.

mod key;

pub(crate) use key::Known;
use key::{Key, Since};

use crate::bases::blocking;
use crate::error::{Cause, Result};
use crate::fetch::{self, Fetched};
use crate::files::copy::{self, Input, Layer};
use crate::files::times::Rewrite;
use crate::files::tree::Tree;
use crate::journal::Entry;
use crate::run;
use crate::work::{Earlier, Work};
use futures_util::future::try_join_all;
use gantry_dockerfile::{Evaluated, Item, MountKind, Operation, Source, Step};
use gantry_images::Draft;
use gantry_images::catalog::{LayerRef, StepRecord};
use gantry_linux::root::FileTime;
use jiff::Timestamp;
use std::collections::BTreeMap;
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;

/// What is below a step, and around it.
#[derive(Clone, Copy)]
pub(crate) struct Below<'a> {
    pub stage: &'a Evaluated,
    /// Name of the stage.
    pub name: &'a str,
    pub layers: &'a [LayerRef],
    pub earlier: &'a Earlier,
}

/// The trees that a step reads.
pub(crate) type Trees = BTreeMap<Source, Arc<Tree>>;

/// The sources from which an operation reads files.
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

/// What tells a step from others with the same title.
pub(crate) fn identity(stage: &Evaluated, step: &Step) -> String {
    format!("{} {:?} {:?}", stage.platform, stage.stage, step.lines)
}

/// Finds the result of a step, or makes it.
pub(crate) async fn perform(work: &Work, below: Below<'_>, step: &Step) -> Result<StepRecord> {
    if let Operation::Run(command) = &step.operation {
        run::check(command, &work.request.surroundings)?;
    }
    // A step begins when all that it needs is there.
    let trees = read(work, below, &step.operation).await?;
    let entry = work.journal.begin(&step.title, &identity(below.stage, step));
    let found = match look_up(work, below, step, trees, &entry).await {
        Ok(found) => found,
        Err(error) => return entry.done(Err(error)),
    };
    let key = found.key.digest;
    let _turn = work.builder.inner.steps.of(&key).lock_owned().await;
    let images = &work.builder.inner.images;
    if !work.request.fresh.has(below.name) {
        let known = match images.step(&key) {
            None => work.foreign_step(&key, below.layers, &step.title, &entry).await,
            known => known,
        };
        if let Some(record) = known {
            entry.cached();
            work.done(key);
            return Ok(record);
        }
    }
    let made = make(work, below, step, found, &entry).await;
    if made.is_ok() {
        work.done(key);
    }
    entry.done(made)
}

/// What a step needs, and the key that follows from it.
struct Found {
    trees: Trees,
    fetched: Vec<Fetched>,
    key: Key,
}

async fn look_up(work: &Work, below: Below<'_>, step: &Step, trees: Trees, entry: &Entry) -> Result<Found> {
    let fetched = fetch::find(work, &step.operation, entry).await?;
    let key = Key::of(work, below, &step.operation, &trees, &fetched).await?;
    Ok(Found { trees, fetched, key })
}

async fn read(work: &Work, below: Below<'_>, operation: &Operation) -> Result<Trees> {
    let mut trees = Trees::new();
    for source in sources(operation) {
        if !trees.contains_key(source) {
            trees.insert(source.clone(), work.tree(source, &below.stage.platform, below.earlier).await?);
        }
    }
    Ok(trees)
}

async fn make(work: &Work, below: Below<'_>, step: &Step, found: Found, entry: &Entry) -> Result<StepRecord> {
    let Found { trees, fetched, key } = found;
    let images = Arc::clone(&work.builder.inner.images);
    let folders = images.folders_of(below.layers);
    let (draft, operation) = (images.draft()?, step.operation.clone());
    let (rewrite, begun) = (work.rewrite(&operation), Timestamp::now());
    let (draft, key) = match operation {
        Operation::Run(command) => {
            let around = run::Around::of(work, &command, &trees).await?;
            // The command has its own copy of the host's files now, so later changes do not count.
            let key = key.after(key.since(work, &step.operation, &trees).await);
            let ran = run::run(work, &command, &folders, draft, around, entry).await;
            (ran.map_err(|error| run::explain(error, &below.stage.platform))?, key)
        }
        other => {
            let whole = fetched.into_iter().map(|fetched| fetched.whole(work));
            let (fetched, sources) = (try_join_all(whole).await?, trees.clone());
            let has_own_files = matches!(rewrite, Rewrite::Later(_));
            let write = move || write(&other, (&sources, &fetched), &folders, draft, has_own_files);
            let draft = blocking("copying files", write).await?;
            match key.since(work, &step.operation, &trees).await {
                Since::Changed => return Err(Cause::Changed.into()),
                since => (draft, key.after(since)),
            }
        }
    };
    let (layers, title) = (below.layers.to_vec(), step.title.clone());
    let keep = move || {
        rewrite.apply(&draft.upper(), begun)?;
        Ok(images.keep_draft(draft, &layers, key, title)?)
    };
    blocking("keeping a layer", keep).await
}

/// Does what needs no process.
fn write(
    operation: &Operation,
    (trees, fetched): (&Trees, &[Fetched]),
    folders: &[PathBuf],
    draft: Draft,
    has_own_files: bool,
) -> Result<Draft> {
    let upper = draft.upper();
    let layer = Layer { upper: &upper, below: folders, has_own_files };
    match operation {
        Operation::Copy(command) => {
            let sources =
                command.items.iter().zip(fetched).map(|(item, fetched)| Ready::of(item, trees, fetched));
            let sources = sources.collect::<Result<Vec<_>>>()?;
            let inputs: Vec<Input<'_>> = sources.iter().map(Ready::input).collect();
            copy::copy(command, &inputs, &layer)?;
        }
        Operation::MakeFolder { path, owner } => copy::make_folder(path, owner.as_deref(), &layer)?,
        Operation::Configure | Operation::Run(_) => {}
    }
    Ok(draft)
}

/// The source of an item, open for reading.
enum Ready {
    Tree(Arc<Tree>),
    File(File, Option<FileTime>),
    Nothing,
}

impl Ready {
    fn of(item: &Item, trees: &Trees, fetched: &Fetched) -> Result<Ready> {
        Ok(match (item, fetched) {
            (Item::Files { from, .. }, _) => trees.get(from).cloned().map_or(Ready::Nothing, Ready::Tree),
            (_, Fetched::File(file)) => Ready::File(file.open()?, file.modified),
            (_, Fetched::Files(context)) => Ready::Tree(context.tree()),
            _ => Ready::Nothing,
        })
    }

    fn input(&self) -> Input<'_> {
        match self {
            Ready::Tree(tree) => Input::Tree(tree),
            Ready::File(file, modified) => Input::File(file, *modified),
            Ready::Nothing => Input::Nothing,
        }
    }
}
