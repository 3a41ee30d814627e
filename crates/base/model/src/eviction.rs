//! The order in which the records of many owners give way when they exceed a common budget.

use std::collections::BTreeMap;

/// Each group's total size and members, by name.
type Groups<T> = BTreeMap<String, (u64, T)>;

/// A record that can be evicted.
#[derive(Debug, Clone, Copy)]
pub struct Claim<'a> {
    /// The team that owns it.
    pub team: &'a str,
    /// The service or application within the team.
    pub group: &'a str,
    /// Its size in bytes.
    pub size: u64,
}

/// Yields `records`, which must be sorted oldest first: always the oldest one of the largest group of the
/// largest team. A noisy group therefore loses its own records first, and a team gains nothing from having
/// many groups.
pub fn fair_order<T>(records: Vec<T>, claim: impl Fn(&T) -> Claim<'_>) -> impl Iterator<Item = T> {
    let mut teams: Groups<Groups<Vec<T>>> = BTreeMap::new();
    for record in records.into_iter().rev() {
        let Claim { team, group, size } = claim(&record);
        let team = teams.entry(team.to_owned()).or_default();
        let group = team.1.entry(group.to_owned()).or_default();
        (team.0, group.0) = (team.0 + size, group.0 + size);
        group.1.push(record);
    }
    std::iter::from_fn(move || {
        teams.retain(|_, team| !team.1.is_empty());
        let team = teams.values_mut().max_by_key(|team| team.0)?;
        let group = team.1.values_mut().max_by_key(|group| group.0)?;
        let record = group.1.pop()?;
        let size = claim(&record).size;
        (team.0, group.0) = (team.0 - size, group.0 - size);
        team.1.retain(|_, group| !group.1.is_empty());
        Some(record)
    })
}
