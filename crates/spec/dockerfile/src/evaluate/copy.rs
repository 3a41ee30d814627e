//! Evaluates `COPY`, `ADD` and `WORKDIR`.

use super::{Evaluator, fail};
use crate::error::{Error, InvalidStep, shown};
use crate::expand::Style;
use crate::git::{self, Git};
use crate::ignore::Patterns;
use crate::instruction::{Add, Copy, Files, SourceText};
use crate::lint::Rule;
use crate::mode::Mode;
use crate::path;
use crate::step::{self, History, Item, Operation, Selection, Source};
use gantry_model::digest::Digest;
use gantry_model::url::without_logins;

/// Options specific to `COPY` or `ADD`.
enum Kind<'a> {
    Copy { from: Source, parents: bool },
    Add(&'a Add),
}

impl Evaluator<'_> {
    pub(super) fn copy(&mut self, copy: &Copy, written: &SourceText) -> Result<(), Error> {
        let from = match &copy.from {
            Some(name) => {
                self.global_scope.source(name, self.stage).map_err(|problem| fail(written, problem))?
            }
            None => Source::Context,
        };
        self.files(&copy.files, &Kind::Copy { from, parents: copy.parents }, written)
    }

    pub(super) fn add(&mut self, add: &Add, written: &SourceText) -> Result<(), Error> {
        self.files(&add.files, &Kind::Add(add), written)
    }

    fn files(&mut self, files: &Files, kind: &Kind, written: &SourceText) -> Result<(), Error> {
        let owner = self.word(&files.owner, written)?;
        let mode = self.word(&files.mode, written)?;
        let sources = self.words(&files.sources, written)?;
        let target = self.word(&files.target, written)?;
        let mut created_by = beginning(kind, &owner, &mode);
        let mut items = self.sources(&sources, kind, written)?;
        sources.iter().for_each(|source| created_by.extend([" ", &without_logins(source)]));
        for heredoc in &files.heredocs {
            let mut content = heredoc.stripped();
            if heredoc.has_variables {
                content = self.expanded(&content, '\\', Style::Text, written)?;
            }
            created_by.extend([" <<", &heredoc.name]);
            items.push(Item::Text { name: path::file_name(&heredoc.name), content });
        }
        created_by.extend([" ", &target, " # buildkit"]);
        let parsed = Some(&mode)
            .filter(|mode| !mode.is_empty())
            .map(|mode| Mode::parse(mode).ok_or_else(|| fail(written, InvalidStep::Mode(shown(mode)))));
        let operation = Operation::Copy(step::Copy {
            items,
            target: path::target(self.state.dir(), &target),
            owner: Some(owner).filter(|owner| !owner.is_empty()),
            mode: parsed.transpose()?,
            link: files.link,
            exclude: Patterns::new(&files.exclude)
                .map_err(|problem| fail(written, InvalidStep::Pattern(problem.0)))?,
        });
        let title = without_logins(&self.title(written)?);
        self.push(operation, Some(History { created_by, empty_layer: false }), title, written)
    }

    fn sources(&mut self, sources: &[String], kind: &Kind, written: &SourceText) -> Result<Vec<Item>, Error> {
        let checksum = match kind {
            Kind::Add(add) => self.word(&add.checksum, written)?,
            Kind::Copy { .. } => String::new(),
        };
        let fail = |problem: InvalidStep| fail(written, problem);
        if !checksum.is_empty() && sources.len() != 1 {
            return Err(fail(InvalidStep::ChecksumSeveral));
        }
        let mut items = Vec::with_capacity(sources.len());
        for source in sources {
            let git = Git::parse(source).map_err(fail)?;
            let is_http = git::is_http(source);
            items.push(match (kind, git) {
                (Kind::Copy { .. }, Some(_)) => return Err(fail(InvalidStep::CopyGit)),
                (Kind::Copy { .. }, None) if is_http => return Err(fail(InvalidStep::CopyUrl)),
                (Kind::Add(add), Some(git)) => Item::Git(merged(git, add, &checksum).map_err(fail)?),
                (Kind::Add(add), None) if is_http => url(source, add, &checksum).map_err(fail)?,
                _ if !checksum.is_empty() => return Err(fail(InvalidStep::ChecksumLocal)),
                _ => self.local(source, kind, written)?,
            });
        }
        Ok(items)
    }

    fn local(&mut self, source: &str, kind: &Kind, written: &SourceText) -> Result<Item, Error> {
        let (from, parents, unpack) = match kind {
            Kind::Copy { from, parents } => (from.clone(), *parents, false),
            Kind::Add(add) => (Source::Context, false, add.unpack.unwrap_or(true)),
        };
        if from == Source::Context {
            self.ignored(source, if matches!(kind, Kind::Add(_)) { "Add" } else { "Copy" }, written);
        }
        let selection = Selection::parse(source, parents);
        let selection = selection.map_err(|problem| fail(written, InvalidStep::Pattern(problem.0)))?;
        Ok(Item::Files { from, selection, unpack })
    }

    /// Warns if `.dockerignore` excludes a `COPY` or `ADD` source. The check is skipped if `.dockerignore`
    /// has `!` patterns, because exclusion then depends on which files exist.
    fn ignored(&mut self, source: &str, operation: &str, written: &SourceText) {
        let ignored = &self.global_scope.options.ignored;
        if ignored.is_empty() || ignored.has_exceptions() {
            return;
        }
        let shown = path::clean(source);
        let path = path::rooted(source).split_off(1);
        let is_ignored = match path.as_str() {
            "" => ignored.patterns().any(|pattern| matches!(pattern.as_str(), "*" | "**" | "**/*")),
            path => ignored.matches(path),
        };
        if is_ignored {
            self.linter.warn(Rule::CopyIgnoredFile, written, || {
                format!("Attempting to {operation} file {shown:?} that is excluded by .dockerignore")
            });
        }
    }

    pub(super) fn work_dir(&mut self, written_path: &str, written: &SourceText) -> Result<(), Error> {
        let path = self.word(written_path, written)?;
        if !self.state.has_work_dir && !path.starts_with('/') {
            self.linter.warn(Rule::WorkdirRelativePath, written, || {
                format!("Relative workdir {path:?} can have unexpected results if the base image changes")
            });
        }
        self.state.has_work_dir = true;
        let path = path::join(self.state.dir(), &path);
        self.state.program.working_dir.clone_from(&path);
        let history = Some(History { created_by: format!("WORKDIR {path}"), empty_layer: path == "/" });
        if path == "/" {
            return self.push(Operation::Configure, history, String::new(), written);
        }
        let owner = Some(self.state.program.user.clone()).filter(|user| !user.is_empty());
        let title = self.title(written)?;
        self.push(Operation::MakeDir { path, owner }, history, title, written)
    }
}

/// Returns the keyword and flags that start the history entry.
fn beginning(kind: &Kind, owner: &str, mode: &str) -> String {
    let text = match kind {
        Kind::Copy { parents: true, .. } => "COPY --parents",
        Kind::Copy { .. } => "COPY",
        Kind::Add(_) => "ADD",
    };
    let mut text = text.to_owned();
    for (flag, value) in [(" --chown=", owner), (" --chmod=", mode)] {
        if !value.is_empty() {
            text.extend([flag, value]);
        }
    }
    text
}

fn url(source: &str, add: &Add, checksum: &str) -> Result<Item, InvalidStep> {
    let invalid = |_| InvalidStep::Checksum(shown(checksum));
    let checksum =
        Some(checksum).filter(|text| !text.is_empty()).map(Digest::parse).transpose().map_err(invalid)?;
    let unpack = add.unpack.unwrap_or(false);
    Ok(Item::Url { url: source.to_owned(), name: git::file_name(source), checksum, unpack })
}

/// Merges `ADD` flags into the options of a Git URL, rejecting conflicts.
fn merged(mut git: Git, add: &Add, checksum: &str) -> Result<Git, InvalidStep> {
    match (git.keeps_git_dir, add.keep_git_dir) {
        (Some(one), Some(other)) if one != other => return Err(InvalidStep::KeepGitDir),
        (one, other) => git.keeps_git_dir = one.or(other),
    }
    match &git.checksum {
        Some(one) if !checksum.is_empty() && one != checksum => {
            return Err(InvalidStep::ChecksumMismatch(shown(checksum), shown(one)));
        }
        None if !checksum.is_empty() => git.checksum = Some(checksum.to_owned()),
        _ => {}
    }
    Ok(git)
}
