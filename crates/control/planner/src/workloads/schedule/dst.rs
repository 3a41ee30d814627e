//! Converts wall-clock patterns to instants across DST transitions.
//!
//! | Wall-clock time | Fixed time | Wildcard |
//! |---|---|---|
//! | Does not exist | Runs at the transition | Is skipped |
//! | Occurs twice | Runs the first time | Runs both times |

use super::pattern::Pattern;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

const TICK: SignedDuration = SignedDuration::from_nanos(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);

/// A change in a time zone's UTC offset.
struct Transition {
    at: Timestamp,
    /// Wall-clock time of the transition under the old offset.
    from: DateTime,
    /// Wall-clock time of the transition under the new offset.
    to: DateTime,
}

impl Transition {
    /// Iterates over the transitions after `moment`.
    fn after(zone: &TimeZone, moment: Timestamp) -> impl Iterator<Item = Self> {
        zone.following(moment).filter_map(|transition| {
            let at = transition.timestamp();
            let before = zone.to_offset(at.checked_sub(SignedDuration::from_secs(1)).ok()?);
            let (from, to) = (before.to_datetime(at), transition.offset().to_datetime(at));
            (from != to).then_some(Self { at, from, to })
        })
    }

    fn repeats(&self, wall: DateTime) -> bool {
        (self.to..self.from).contains(&wall)
    }

    /// Returns the pattern's first match among the wall-clock times that this transition skips.
    fn skips(&self, pattern: &dyn Pattern) -> Option<DateTime> {
        pattern.first(self.from, self.to.year()).filter(|&wall| wall < self.to)
    }
}

/// Returns the instant one day before `moment`. Looking back one day finds every relevant transition, because
/// no time zone has ever set its clocks back by more than a day.
fn day_before(moment: Timestamp) -> Timestamp {
    moment.checked_sub(DAY).unwrap_or(moment)
}

/// Returns the pattern's first occurrence strictly later than `after`.
pub(super) fn next(pattern: &dyn Pattern, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let mut offset = zone.to_offset(after);
    let mut from = offset.to_datetime(after).checked_add(TICK).ok()?;
    let horizon = pattern.horizon(from.year());
    // Start with the first wall-clock match, then adjust it for each transition before it.
    let mut wall = pattern.first(from, horizon);
    for change in Transition::after(zone, day_before(after)) {
        if change.at <= after {
            if pattern.is_fixed() && change.repeats(from) {
                wall = pattern.first(change.from, horizon);
            }
            continue;
        }
        if wall.map_or(from <= change.to, |wall| wall < change.from) {
            break;
        }
        let skipped = wall.is_some_and(|wall| wall < change.to);
        if pattern.is_fixed() && skipped {
            return Some(change.at);
        }
        if !pattern.is_fixed() && (skipped || change.to < from) {
            from = change.to;
            wall = pattern.first(from, horizon);
        }
        offset = zone.to_offset(change.at);
    }
    offset.to_timestamp(wall?).ok()
}

/// Returns a note explaining how a DST transition affected the occurrence at `at`, such as "clocks go back:
/// 02:30 occurs twice and runs once". Ignores times that were skipped before `since`.
pub(super) fn effect(
    pattern: &dyn Pattern,
    zone: &TimeZone,
    since: Timestamp,
    at: Timestamp,
) -> Option<String> {
    let wall = zone.to_datetime(at);
    let mut near =
        Transition::after(zone, day_before(since)).take_while(|change| day_before(change.at) <= at);
    near.find_map(|change| {
        if change.repeats(wall) {
            let pass = match (pattern.is_fixed(), at < change.at) {
                (true, _) => " and runs once",
                (false, true) => ", first pass",
                (false, false) => ", second pass",
            };
            return Some(format!("clocks go back: {} occurs twice{pass}", clock(wall)));
        }
        let lost = change.skips(pattern)?;
        if pattern.is_fixed() {
            let moved = || {
                format!(
                    "clocks go forward, so {} does not exist on this day. The run was moved to this time",
                    clock(lost)
                )
            };
            return (at == change.at).then(moved);
        }
        (next(pattern, zone, change.at.checked_sub(TICK).ok()?) == Some(at)).then(|| {
            let (date, from, to) = (lost.date(), clock(change.from), clock(change.to));
            format!("clocks go forward on {date}: times from {from} until {to} do not exist and are skipped")
        })
    })
}

/// If `at` is the first occurrence after a DST transition and is within one day of the transition, returns a
/// note such as "first run after clocks go forward".
pub(super) fn mark(
    zone: &TimeZone,
    at: Timestamp,
    next: impl Fn(Timestamp) -> Option<Timestamp>,
) -> Option<String> {
    let change = Transition::after(zone, day_before(at)).next().filter(|change| change.at <= at)?;
    let way = if change.from < change.to { "forward" } else { "back" };
    (next(change.at.checked_sub(TICK).ok()?) == Some(at)).then(|| format!("first run after clocks go {way}"))
}

fn clock(wall: DateTime) -> String {
    wall.strftime(if wall.second() == 0 { "%H:%M" } else { "%H:%M:%S" }).to_string()
}
