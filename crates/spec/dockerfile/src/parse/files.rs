//! Parses the sources, heredocs and destination of `COPY` and `ADD`.

use super::{flags::Flags, heredoc, json, words};
use crate::error::InvalidInstruction;
use crate::instruction::{Add, Copy, Files, Heredoc};

/// Reads the arguments of `COPY`.
pub(super) fn copy(mut flags: Flags, text: &str, heredocs: Vec<Heredoc>) -> Result<Copy, InvalidInstruction> {
    let from = flags.text("from")?.filter(|from| !from.is_empty());
    let parents = flags.switch("parents")?.unwrap_or_default();
    Ok(Copy { files: files("COPY", flags, text, heredocs)?, from, parents })
}

/// Reads the arguments of `ADD`.
pub(super) fn add(mut flags: Flags, text: &str, heredocs: Vec<Heredoc>) -> Result<Add, InvalidInstruction> {
    let checksum = flags.text("checksum")?.unwrap_or_default();
    let keep_git_dir = flags.switch("keep-git-dir")?;
    let unpack = flags.switch("unpack")?;
    Ok(Add { files: files("ADD", flags, text, heredocs)?, checksum, keep_git_dir, unpack })
}

fn files(
    keyword: &'static str,
    mut flags: Flags,
    text: &str,
    heredocs: Vec<Heredoc>,
) -> Result<Files, InvalidInstruction> {
    let mut words = json::list(text)?.unwrap_or_else(|| words::plain(text));
    let target = words.pop().filter(|_| !words.is_empty());
    let target = target.ok_or(InvalidInstruction::NoDestination(keyword))?;
    let mut files = Files {
        target,
        owner: flags.text("chown")?.unwrap_or_default(),
        mode: flags.text("chmod")?.unwrap_or_default(),
        link: flags.switch("link")?.unwrap_or_default(),
        exclude: flags.texts("exclude")?,
        ..Files::default()
    };
    flags.finish()?;
    let mut heredocs = heredocs.into_iter();
    for word in words {
        match heredoc::mark(&word).and_then(|_| heredocs.next()) {
            Some(heredoc) => files.heredocs.push(heredoc),
            None => files.sources.push(word),
        }
    }
    // A leftover heredoc means that its marker was used as the destination.
    match heredocs.next() {
        Some(_) => Err(InvalidInstruction::HeredocDestination(keyword)),
        None => Ok(files),
    }
}
