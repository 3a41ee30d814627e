//! The nights when clocks change, and the moments that a pattern's times stand for.
//!
//! | the time | fixed | with a star |
//! |---|---|---|
//! | does not exist | at the moment of the change | left out |
//! | occurs twice | in the first pass | in both passes |

use super::pattern::Pattern;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

const TICK: SignedDuration = SignedDuration::from_nanos(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);

/// One change of a zone's clocks.
struct Transition {
    at: Timestamp,
    /// What the clock would have shown then.
    from: DateTime,
    /// What it shows instead.
    to: DateTime,
}

impl Transition {
    /// All changes after a moment, in order.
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

    /// The first time of a pattern that the clock jumps over.
    fn skips(&self, pattern: &dyn Pattern) -> Option<DateTime> {
        pattern.first(self.from, self.to.year()).filter(|&wall| wall < self.to)
    }
}

/// Early enough to see every change that still matters: no clock has gone back by more than a day.
fn day_before(moment: Timestamp) -> Timestamp {
    moment.checked_sub(DAY).unwrap_or(moment)
}

/// The first moment of a pattern strictly after `after`.
pub(super) fn next(pattern: &dyn Pattern, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let mut offset = zone.to_offset(after);
    let mut from = offset.to_datetime(after).checked_add(TICK).ok()?;
    let horizon = pattern.horizon(from.year());
    // The first time on the wall since `from`. Each change on the way there may put another in its place.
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

/// What a change did to the run of a pattern at `at`. Times left out before `since` are of no interest.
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
            let moved = || format!("clocks go forward: moved here because {} does not exist", clock(lost));
            return (at == change.at).then(moved);
        }
        (next(pattern, zone, change.at.checked_sub(TICK).ok()?) == Some(at)).then(|| {
            let (date, from, to) = (lost.date(), clock(change.from), clock(change.to));
            format!("clocks go forward on {date}: times from {from} until {to} do not exist and are left out")
        })
    })
}

/// A mark for `at` if it is the first run after a change, and within a day of it.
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
