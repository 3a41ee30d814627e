//! Host UID and GID ranges for containers that have a user namespace (see subuid(5)).
//!
//! The ranges need no host account. Containers access engine-managed files through ID-mapped mounts, so those
//! files never have these IDs on disk.
//!
//! In contrast, a file that a container creates in a bind-mounted host directory is owned by one of these
//! IDs. A container therefore keeps the same range until the container is removed.

use crate::error::{Error, Result, io, parameter};
pub use gantry_linux::userns::IdMap;
use gantry_linux::userns::{stacked, subordinate};
use std::collections::BTreeSet;

const IDS_PER_CONTAINER: u32 = 1 << 16;
/// IDs that neither useradd nor systemd allocates (see systemd's UIDS-GIDS.md).
const UNASSIGNED_IDS: std::ops::Range<u32> = 0x7000_0000..0x7ffe_0000;
/// The account that dockerd creates for `--userns-remap=default`.
const DOCKER_REMAP_USER: &str = "dockremap";

/// Reads an account file, treating a missing file as empty.
fn read(path: &str) -> Result<String> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        other => other.map_err(io("read", path)),
    }
}

/// Returns an account's subordinate ID ranges as `(first, count)` pairs. Accounts match by name or numeric
/// ID. Pass [`USER_FILES`] or [`GROUP_FILES`] as the second argument.
///
/// # Errors
///
/// Fails if a file cannot be read or the account has no ranges.
pub fn ranges_of(account: &str, (accounts, ranges): (&str, &str)) -> Result<Vec<(u32, u32)>> {
    let accounts = read(accounts)?;
    let mut known = accounts.lines().filter_map(|line| {
        let mut fields = line.split(':');
        Some([fields.next()?, fields.nth(1)?])
    });
    let names = known.find(|names| names.contains(&account)).unwrap_or([account; 2]);
    let found = subordinate(&read(ranges)?, |owner| names.contains(&owner));
    if found.is_empty() {
        let name = names[0];
        return Err(parameter(format!(
            "no subordinate IDs for {name}. Add an entry such as {name}:100000:65536 to {ranges}"
        )));
    }
    Ok(found)
}

/// Paths of the user database and the subordinate UID file.
pub const USER_FILES: (&str, &str) = ("/etc/passwd", "/etc/subuid");
/// Paths of the group database and the subordinate GID file.
pub const GROUP_FILES: (&str, &str) = ("/etc/group", "/etc/subgid");

/// Resolves a `userns-remap` setting (`default`, `user` or `user:group`) to an ID mapping.
///
/// # Errors
///
/// Fails if the account files cannot be read, the user or group has no subordinate IDs, or no free range is
/// left for `default`.
pub fn remap(setting: &str) -> Result<IdMap> {
    if setting == "default" {
        return remap(DOCKER_REMAP_USER)
            .or_else(|_| spare(&given()?).next().map(block).ok_or_else(none_left));
    }
    let (user, group) = setting.split_once(':').unzip();
    let groups = group.map_or((USER_FILES.0, GROUP_FILES.1), |_| GROUP_FILES);
    let uids = stacked(ranges_of(user.unwrap_or(setting), USER_FILES)?);
    Ok(IdMap { uids, gids: stacked(ranges_of(group.unwrap_or(setting), groups)?) })
}

/// Picks a free block of host IDs for a container and returns the block's first ID. A block is free if it is
/// neither assigned to an account nor listed in `taken`.
///
/// The block that `userns-remap=default` would use is never picked, because that setting may be enabled
/// later. The container ID determines which free block is picked, so a new container is unlikely to get the
/// block of a container that was just removed.
pub(crate) fn unused(container: &str, taken: &BTreeSet<u32>) -> Result<u32> {
    let given = given()?;
    let free: Vec<u32> = spare(&given).skip(1).filter(|first| !taken.contains(first)).collect();
    let drawn = container.get(..7).and_then(|digits| usize::from_str_radix(digits, 16).ok()).unwrap_or(0);
    drawn.checked_rem(free.len()).map(|place| free[place]).ok_or_else(none_left)
}

/// Returns the mapping for the block that starts at `first`.
pub(crate) fn block(first: u32) -> IdMap {
    IdMap { uids: vec![(0, first, IDS_PER_CONTAINER)], gids: vec![(0, first, IDS_PER_CONTAINER)] }
}

fn none_left() -> Error {
    parameter("no free ID range is left for a user namespace")
}

/// Returns the subordinate ID ranges of all accounts.
fn given() -> Result<Vec<(u32, u32)>> {
    Ok(subordinate(&[read(USER_FILES.1)?, read(GROUP_FILES.1)?].join("\n"), |_| true))
}

/// Returns the first ID of each block that is not assigned to an account.
fn spare(given: &[(u32, u32)]) -> impl Iterator<Item = u32> {
    let is_given = |block: u32| {
        given.iter().any(|(first, count)| *first < block + IDS_PER_CONTAINER && block < first + count)
    };
    UNASSIGNED_IDS.step_by(IDS_PER_CONTAINER as usize).filter(move |block| !is_given(*block))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_shares_no_id_with_an_account_or_a_container() {
        let block = |number: u32| UNASSIGNED_IDS.start + number * IDS_PER_CONTAINER;
        assert_eq!(spare(&[(100_000, IDS_PER_CONTAINER)]).next(), Some(block(0)));
        assert_eq!(spare(&[(block(2) - 1, 2)]).nth(1), Some(block(3)));
        assert_eq!(spare(&[(1, u32::MAX - 1)]).next(), None);
        let mut taken: BTreeSet<u32> = spare(&given().unwrap()).skip(1).collect();
        assert!(unused("0123abc", &taken).is_err(), "the first block is for userns-remap");
        let last = taken.pop_last().unwrap();
        assert_eq!(unused("0123abc", &taken).unwrap(), last);
    }
}
