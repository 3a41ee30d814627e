//! Selects the files for a `COPY` by matching its sources and applying `--exclude` and `--parents`.

use super::tree::{Entry, PathEnd, Tree, TreeDir};
use crate::error::TreeError;
use gantry_dockerfile::Selection;
use gantry_dockerfile::glob::{Wildcard, has_wildcards, unescaped};
use gantry_dockerfile::ignore::{self, Patterns};
use rustix::fs::FileType;
use std::ffi::{OsStr, OsString};
use std::path::Path;

type Result<T> = std::result::Result<T, TreeError>;

/// A file or directory that matches a source argument of `COPY`.
#[derive(Debug)]
pub struct Match {
    /// Last component of the source path, before resolving symlinks.
    pub name: OsString,
    /// The matched object, after resolving symlinks.
    pub what: Object,
}

/// A file system object in a tree.
#[derive(Debug)]
pub enum Object {
    /// A directory.
    Dir(TreeDir),
    /// A non-directory, given as its parent directory and entry.
    File(TreeDir, Entry),
}

/// Returns all matches of a selection in sorted order.
///
/// # Errors
///
/// Fails if a literal source or the base directory of a wildcard does not exist, or if the tree cannot be
/// read.
pub fn matches(tree: &Tree, selection: &Selection) -> Result<Vec<Match>> {
    match selection {
        Selection::Path(path) => Ok(vec![found(tree, Path::new(path))?]),
        Selection::Wildcard(wildcard) => matching(tree, wildcard),
        Selection::Tree { root, is_required, .. } => {
            if *is_required {
                found(tree, Path::new(&unescaped(&selection.path())))?;
            }
            match Wildcard::parse(root) {
                Ok(Some(wildcard)) => matching(tree, &wildcard),
                _ => Ok(vec![found(tree, Path::new(&unescaped(root)))?]),
            }
        }
    }
}

fn found(tree: &Tree, path: &Path) -> Result<Match> {
    let missing = || TreeError::NotFound(path.to_owned());
    let mut place = match tree.find(path) {
        Err(TreeError::NotADir(_)) => return Err(missing()),
        other => other?,
    };
    let dir = place.dirs.pop().ok_or_else(missing)?;
    let what = match place.end {
        PathEnd::Dir => Object::Dir(dir),
        PathEnd::File(entry) => Object::File(dir, entry),
        PathEnd::Missing(_) => return Err(missing()),
    };
    Ok(Match { name: path.file_name().unwrap_or_default().to_owned(), what })
}

fn matching(tree: &Tree, wildcard: &Wildcard) -> Result<Vec<Match>> {
    let mut matches = Vec::new();
    if let Object::Dir(dir) = found(tree, Path::new(&wildcard.dir))?.what {
        look_for(tree, wildcard, &dir, "", 1, &mut matches)?;
    }
    Ok(matches)
}

/// Collects wildcard matches in `dir`, whose entries are `depth` levels below the pattern's base directory.
fn look_for(
    tree: &Tree,
    wildcard: &Wildcard,
    dir: &TreeDir,
    above: &str,
    depth: usize,
    matches: &mut Vec<Match>,
) -> Result<()> {
    for entry in dir.list()? {
        let path = format!("{above}{}", entry.name.to_string_lossy());
        if depth < wildcard.depth {
            // Symlinks are followed only in the last component.
            if entry.kind == FileType::Directory {
                let below = dir.enter(&entry)?;
                look_for(tree, wildcard, &below, &format!("{path}/"), depth + 1, matches)?;
            }
        } else if wildcard.pattern.matches(&path) {
            matches.push(match entry.kind {
                FileType::Symlink => found(tree, &dir.path_of(&entry.name))?,
                FileType::Directory => {
                    Match { name: entry.name.clone(), what: Object::Dir(dir.enter(&entry)?) }
                }
                _ => Match { name: entry.name.clone(), what: Object::File(dir.clone(), entry) },
            });
        }
    }
    Ok(())
}

/// A filter for the contents of a matched directory.
#[derive(Debug)]
pub struct SelectionFilter<'a> {
    include: Option<Include<'a>>,
    exclude: &'a Patterns,
}

#[derive(Debug)]
struct Include<'a> {
    patterns: &'a Patterns,
    /// Leading literal components of the pattern. Directories outside this prefix are skipped.
    way: Vec<String>,
}

/// The filter state for one directory.
#[derive(Debug, Default)]
pub struct Scope {
    path: String,
    included: ignore::DirMatch,
    excluded: ignore::DirMatch,
}

/// The filter's decision for a directory entry.
#[derive(Debug)]
pub enum Verdict {
    /// Include the entry. A directory's contents are still filtered.
    Take(Scope),
    /// Include the directory only if one of its descendants is included.
    Enter(Scope),
    /// Skip the entry and its descendants.
    Leave,
}

impl<'a> SelectionFilter<'a> {
    /// Creates the filter for a `COPY` source and its `--exclude` patterns.
    pub fn new(selection: &'a Selection, exclude: &'a Patterns) -> SelectionFilter<'a> {
        let Selection::Tree { include, .. } = selection else {
            return SelectionFilter { include: None, exclude };
        };
        let text = include.patterns().next().unwrap_or_default();
        let way = text.split('/').take_while(|name| !has_wildcards(name)).map(unescaped).collect();
        SelectionFilter { include: Some(Include { patterns: include, way }), exclude }
    }

    /// Creates a filter that includes everything. `none` must be empty.
    pub fn open(none: &'a Patterns) -> SelectionFilter<'a> {
        SelectionFilter { include: None, exclude: none }
    }

    /// Returns whether the filter includes everything.
    pub fn is_open(&self) -> bool {
        self.include.is_none() && self.exclude.is_empty()
    }

    /// Classifies the entry `name` in the directory described by `scope`.
    pub fn classify(&self, scope: &Scope, name: &OsStr, is_dir: bool) -> Verdict {
        if self.is_open() {
            return Verdict::Take(Scope::default());
        }
        let name = name.to_string_lossy();
        let path = if scope.path.is_empty() { name.into_owned() } else { format!("{}/{name}", scope.path) };
        let included = self.include.as_ref().map(|include| include.patterns.dir(&scope.included, &path));
        let excluded = self.exclude.dir(&scope.excluded, &path);
        let is_included = included.as_ref().is_none_or(|dir| dir.is_matched);
        let is_taken = is_included && !excluded.is_matched;
        let may_hold = is_dir
            && !self.exclude.covers(&excluded, &path)
            && (is_included || self.include.as_ref().is_none_or(|include| include.leads_through(&path)));
        let scope = Scope { path, included: included.unwrap_or_default(), excluded };
        match (is_taken, may_hold) {
            (true, _) => Verdict::Take(scope),
            (false, true) => Verdict::Enter(scope),
            (false, false) => Verdict::Leave,
        }
    }
}

impl Include<'_> {
    /// Returns whether a non-matching directory could contain matches.
    fn leads_through(&self, path: &str) -> bool {
        path.split('/').zip(&self.way).all(|(name, wanted)| name == wanted)
    }
}
