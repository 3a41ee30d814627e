//! The host's ids for containers with a user namespace (subuid(5)).
//!
//! No file of the engine has such an id on the disk, because mounts shift the owners. So a container may get other ids at
//! each start, and the host needs no account for them.

use crate::error::{Result, io, parameter};
pub use gantry_linux::userns::Shift;
use gantry_linux::userns::{stacked, subordinate};

/// The ids of one container.
const BLOCK: u32 = 1 << 16;
/// Ids that neither useradd nor systemd gives away (systemd's UIDS-GIDS.md).
const SPARE: std::ops::Range<u32> = 0x7000_0000..0x7ffe_0000;
/// The account that dockerd makes for `default`.
const DOCKERS: &str = "dockremap";

/// A file of accounts; empty if the host has none.
fn read(path: &str) -> Result<String> {
    match std::fs::read_to_string(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(String::new()),
        other => other.map_err(io("read", path)),
    }
}

/// The ranges that one of the files gives to an account, which either may name by its number.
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
            "find ids for {name}: {ranges} has no line such as {name}:100000:65536"
        )));
    }
    Ok(found)
}

/// The files for users.
pub const USERS: (&str, &str) = ("/etc/passwd", "/etc/subuid");
/// The files for groups.
pub const GROUPS: (&str, &str) = ("/etc/group", "/etc/subgid");

/// The ids for `userns-remap`: `default`, `user` or `user:group`.
pub fn remap(setting: &str) -> Result<Shift> {
    if setting == "default" {
        return remap(DOCKERS).or_else(|_| block(first_free(&given()?, &[])));
    }
    let (user, group) = setting.split_once(':').unzip();
    let groups = group.map_or((USERS.0, GROUPS.1), |_| GROUPS);
    let uids = stacked(ranges_of(user.unwrap_or(setting), USERS)?);
    Ok(Shift { uids, gids: stacked(ranges_of(group.unwrap_or(setting), groups)?) })
}

/// A block that no account has, and that begins with none of these ids. It is never that of `default`, because that setting
/// may come while the container runs.
pub(crate) fn unused(taken: &[u32]) -> Result<Shift> {
    let given = given()?;
    let taken: Vec<u32> = taken.iter().copied().chain(first_free(&given, &[])).collect();
    block(first_free(&given, &taken))
}

/// The ranges of all accounts.
fn given() -> Result<Vec<(u32, u32)>> {
    Ok(subordinate(&[read(USERS.1)?, read(GROUPS.1)?].join("\n"), |_| true))
}

fn block(first: Option<u32>) -> Result<Shift> {
    let first = first.ok_or_else(|| parameter("find ids for a user namespace: all spare ones are in use"))?;
    Ok(Shift { uids: vec![(0, first, BLOCK)], gids: vec![(0, first, BLOCK)] })
}

fn first_free(given: &[(u32, u32)], taken: &[u32]) -> Option<u32> {
    let is_given =
        |block: u32| given.iter().any(|(first, count)| *first < block + BLOCK && block < first + count);
    SPARE.step_by(BLOCK as usize).find(|block| !taken.contains(block) && !is_given(*block))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_shares_no_id_with_an_account_or_a_container() {
        let block = |number: u32| SPARE.start + number * BLOCK;
        assert_eq!(first_free(&[(100_000, BLOCK)], &[]), Some(block(0)));
        assert_eq!(first_free(&[(block(2) - 1, 2)], &[block(0)]), Some(block(3)));
        assert_eq!(first_free(&[(1, u32::MAX - 1)], &[]), None);
    }
}
