//! The files of a tree that a `COPY` means: what its sources match, and what `--exclude` and `--parents` leave of that.

use super::tree::{End, Entry, Folder, Tree, TreeError};
use gantry_dockerfile::Selection;
use gantry_dockerfile::glob::{Wildcard, has_wildcards, unescaped};
use gantry_dockerfile::ignore::{self, Patterns};
use rustix::fs::FileType;
use std::ffi::{OsStr, OsString};
use std::path::Path;

type Result<T> = std::result::Result<T, TreeError>;

/// Something that a source matches.
#[derive(Debug)]
pub struct Match {
    /// The last part of its path, as the source names it: a link may lead to another name.
    pub name: OsString,
    /// What it is. Links are followed.
    pub what: Object,
}

/// A folder or something else.
#[derive(Debug)]
pub enum Object {
    /// A folder.
    Folder(Folder),
    /// Something else, in this folder.
    File(Folder, Entry),
}

/// All that a selection matches, in order.
///
/// # Errors
/// A source without wildcards must exist, and so must the folder in which wildcards begin.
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
        Err(TreeError::NotAFolder(_)) => return Err(missing()),
        other => other?,
    };
    let folder = place.folders.pop().ok_or_else(missing)?;
    let what = match place.end {
        End::Folder => Object::Folder(folder),
        End::File(entry) => Object::File(folder, entry),
        End::Missing(_) => return Err(missing()),
    };
    Ok(Match { name: path.file_name().unwrap_or_default().to_owned(), what })
}

fn matching(tree: &Tree, wildcard: &Wildcard) -> Result<Vec<Match>> {
    let mut matches = Vec::new();
    if let Object::Folder(folder) = found(tree, Path::new(&wildcard.folder))?.what {
        look_for(tree, wildcard, &folder, "", 1, &mut matches)?;
    }
    Ok(matches)
}

/// Looks for matches in a folder whose entries are `depth` parts below the one where the pattern begins.
fn look_for(
    tree: &Tree,
    wildcard: &Wildcard,
    folder: &Folder,
    above: &str,
    depth: usize,
    matches: &mut Vec<Match>,
) -> Result<()> {
    for entry in folder.list()? {
        let path = format!("{above}{}", entry.name.to_string_lossy());
        if depth < wildcard.depth {
            // Only links at the end are followed.
            if entry.kind == FileType::Directory {
                let below = folder.enter(&entry)?;
                look_for(tree, wildcard, &below, &format!("{path}/"), depth + 1, matches)?;
            }
        } else if wildcard.pattern.matches(&path) {
            matches.push(match entry.kind {
                FileType::Symlink => found(tree, &folder.path_of(&entry.name))?,
                FileType::Directory => {
                    Match { name: entry.name.clone(), what: Object::Folder(folder.enter(&entry)?) }
                }
                _ => Match { name: entry.name.clone(), what: Object::File(folder.clone(), entry) },
            });
        }
    }
    Ok(())
}

/// What is taken of a folder that a selection matches.
#[derive(Debug)]
pub struct Sieve<'a> {
    include: Option<Include<'a>>,
    exclude: &'a Patterns,
}

#[derive(Debug)]
struct Include<'a> {
    patterns: &'a Patterns,
    /// The names that lead to all matches. Other folders need no look.
    way: Vec<String>,
}

/// A folder that is sieved.
#[derive(Debug, Default)]
pub struct Scope {
    path: String,
    included: ignore::Folder,
    excluded: ignore::Folder,
}

/// What happens with something in a folder.
#[derive(Debug)]
pub enum Verdict {
    /// It is taken. If it is a folder, its content is sieved too.
    Take(Scope),
    /// It is taken only if something in it is.
    Enter(Scope),
    /// It is left out with all that is in it.
    Leave,
}

impl<'a> Sieve<'a> {
    /// The sieve of a `COPY` with these exclusions.
    pub fn new(selection: &'a Selection, exclude: &'a Patterns) -> Sieve<'a> {
        let Selection::Tree { include, .. } = selection else { return Sieve { include: None, exclude } };
        let text = include.patterns().next().unwrap_or_default();
        let way = text.split('/').take_while(|name| !has_wildcards(name)).map(unescaped).collect();
        Sieve { include: Some(Include { patterns: include, way }), exclude }
    }

    /// Lets everything through.
    pub fn open(none: &'a Patterns) -> Sieve<'a> {
        Sieve { include: None, exclude: none }
    }

    /// Whether nothing is left out.
    pub fn is_open(&self) -> bool {
        self.include.is_none() && self.exclude.is_empty()
    }

    /// Decides about something in a folder.
    pub fn judge(&self, scope: &Scope, name: &OsStr, is_folder: bool) -> Verdict {
        if self.is_open() {
            return Verdict::Take(Scope::default());
        }
        let name = name.to_string_lossy();
        let path = if scope.path.is_empty() { name.into_owned() } else { format!("{}/{name}", scope.path) };
        let included = self.include.as_ref().map(|include| include.patterns.folder(&scope.included, &path));
        let excluded = self.exclude.folder(&scope.excluded, &path);
        let is_included = included.as_ref().is_none_or(|folder| folder.is_matched);
        let is_taken = is_included && !excluded.is_matched;
        let may_hold = is_folder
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
    /// Whether matches may be in this folder, which does not match itself.
    fn leads_through(&self, path: &str) -> bool {
        path.split('/').zip(&self.way).all(|(name, wanted)| name == wanted)
    }
}
