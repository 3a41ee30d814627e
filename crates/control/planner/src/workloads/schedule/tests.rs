//! Table-driven schedule tests. Columns are separated by `|`.

use super::*;

const NOW: &str = "2027-01-01T00:00Z";

fn at(text: &str) -> Timestamp {
    text.parse().expect(text)
}

fn parse(text: &str) -> Result<Timetable, ScheduleError> {
    Timetable::parse(text, &zone("Europe/Berlin").unwrap(), at("2027-01-01T00:00:00.25Z"))
}

fn rows<const N: usize>(table: &str) -> impl Iterator<Item = [&str; N]> {
    table.trim().lines().map(|row| row.split('|').map(str::trim).collect::<Vec<_>>().try_into().expect(row))
}

/// Checks rows that list a schedule, a start time, and a substring of each following local occurrence.
fn assert_times(table: &str) {
    for [text, after, parts] in rows(table) {
        let parts: Vec<_> = parts.split(", ").collect();
        let times = parse(text).unwrap().upcoming(at(after), parts.len());
        assert_eq!(times.len(), parts.len(), "{text}");
        assert!(times.iter().zip(parts).all(|(time, part)| time.local.contains(part)), "{text}: {times:#?}");
    }
}

/// Measured with Debian's cron 3.0pl1-162.
#[test]
fn both_nights_go_as_with_debians_cron() {
    assert_times(
        "30 2 * * *     | 2027-03-27T12:00Z | Sun 2027-03-28 03:00:00 CEST, 29 02:30
         30 2 * * *     | 2027-10-30T12:00Z | 31 02:30:00 CEST, 01 02:30:00 CET
         */20 2 * * *   | 2027-03-27T12:00Z | 29 02:00, 29 02:20
         */20 2 * * *   | 2027-10-30T12:00Z | 00:00 CEST, 20:00 CEST, 40:00 CEST, 31 02:00, 31 02:20, 31 02:40
         0 * * * *      | 2027-10-30T23:30Z | 02:00:00 CEST, 02:00:00 CET, 03:00:00 CET
         30 2,14 * * *  | 2027-03-27T20:00Z | 28 03:00, 28 14:30
         30 2,14 * * *  | 2027-10-30T20:00Z | 31 02:30:00 CEST, 31 14:30
         10 1-3 * * *   | 2027-03-27T12:00Z | 28 01:10, 28 03:00, 28 03:10
         0 0-23/2 * * * | 2027-03-27T22:00Z | 28 00:00, 28 03:00, 28 04:00
         15 2 * * * Australia/Lord_Howe | 2027-10-02T02:00Z | 03 02:30:00 +11, 04 02:15",
    );
}

#[test]
fn the_rule_for_the_nights_holds_in_all_zones_and_forms() {
    assert_times(
        "02:30                       | 2027-03-27T12:00Z | 28 03:00, 29 02:30
         02:30                       | 2127-03-29T12:00Z | 30 03:00, 31 02:30
         2027-03-28 02:30            | 2027-01-01T00:00Z | 28 03:00
         2027-10-31 02:*             | 2027-10-31T00:59Z | 31 02:00:00 CET
         hourly                      | 2027-10-30T23:30Z | 02:00:00 CEST, 02:00:00 CET
         @hourly                     | 2027-10-30T23:30Z | 02:00:00 CEST, 02:00:00 CET
         0 */2 * * *                 | 2027-03-27T22:00Z | 28 00:00, 28 04:00
         TZ=America/New_York 2:30    | 2027-03-13T12:00Z | 14 03:00:00 EDT, 15 02:30
         1:30 America/New_York       | 2027-11-06T12:00Z | 07 01:30:00 EDT, 08 01:30:00 EST
         2:30 America/St_Johns       | 2027-03-13T12:00Z | 14 03:00:00 NDT
         1:45 Australia/Lord_Howe    | 2027-04-03T02:00Z | 04 01:45:00 +11, 05 01:45:00 +1030
         CRON_TZ=Asia/Kolkata @daily | 2027-01-01T18:29Z | 02 00:00:00 IST
         daily America/Havana        | 2024-03-09T12:00Z | 10 01:00, 11 00:00
         daily America/Havana        | 2024-11-02T12:00Z | 03 00:00:00 CDT, 04 00:00
         23:30 America/Santiago      | 2027-04-03T12:00Z | 03 23:30:00 -03, 04 23:30:00 -04
         12:00 Pacific/Apia          | 2011-12-29T12:00Z | 29 12:00, 31 00:00, 31 12:00",
    );
}

#[test]
fn days_follow_the_calendar() {
    assert_times(
        "0 0 13 * 5     | 2027-01-01T00:00Z | 01-08, 01-13, 01-15
         0 0 */2 * 5    | 2027-01-01T00:00Z | 01-15, 01-29, 02-05
         0 0 13 * */5   | 2027-01-01T00:00Z | 06-13, 08-13
         0 0 31 * *     | 2027-01-01T00:00Z | 01-31, 03-31
         0 0 29 2 *     | 2027-01-01T00:00Z | 2028-02-29, 2032-02-29
         0 0 29 2 *     | 2096-03-01T00:00Z | 2104-02-29
         0 0 * feb 0#5  | 2088-03-01T00:00Z | 2128-02-29
         0 0 L 2 ?      | 2100-01-01T00:00Z | 2100-02-28
         0 0 * * 5L     | 2027-01-01T00:00Z | 01-29
         0 0 * * mon#2  | 2027-01-01T00:00Z | 01-11
         0 0 15W * *    | 2027-05-01T00:00Z | 05-14, 06-15
         0 0 LW * *     | 2027-01-01T00:00Z | 01-29
         0 0 * * 7      | 2027-01-01T00:00Z | Sun 2027-01-03
         30 0 2 * * sat | 2027-01-01T00:00Z | 01-02 02:00:30
         2199-12-31     | 2027-01-01T00:00Z | 2199-12-31 00:00
         @at 2027-03-01T12:00          | 2027-01-01T00:00Z | 03-01 12:00:00 CET
         2027-03-01T12:00:00+05:30     | 2027-01-01T00:00Z | 03-01 07:30:00 CET
         12:00; 11:00 UTC;; 18:00 UTC; | 2027-01-01T00:00Z | 01 12:00:00 CET, 01 18:00:00 UTC, 02 12:00",
    );
}

/// Compares against polling the clock every minute, as a cron daemon does.
#[test]
fn the_next_time_does_not_depend_on_from_where_one_asks() {
    let minute = Duration::from_mins(1);
    for place in [
        "Europe/Berlin",
        "Europe/Dublin",
        "Australia/Lord_Howe",
        "America/Santiago",
        "America/Havana",
        "Antarctica/Troll",
    ] {
        let zone = zone(place).unwrap();
        for change in [NOW, "2100-01-01T00:00Z"].iter().flat_map(|year| zone.following(at(year)).take(2)) {
            let minutes: Vec<_> = (0..480).map(|n| change.timestamp() - minute * 180 + minute * n).collect();
            let wall =
                |moment: Timestamp| (moment.as_second() + i64::from(zone.to_offset(moment).seconds())) / 60;
            for (text, period, rest) in
                [("*/20 *", 20, 0), ("45 *", 60, 45), ("15 0-23", 60, 15), ("0 0-23/2", 120, 0)]
            {
                let mut latest = wall(minutes[0]);
                let mut runs = minutes.clone();
                runs.retain(|&moment| {
                    let first = if text.contains('*') { wall(moment) } else { latest + 1 };
                    latest = latest.max(wall(moment));
                    (first..=wall(moment)).any(|shown| shown % period == rest)
                });
                let table = parse(&format!("{text} * * * {place}")).unwrap();
                let tick = Duration::from_nanos(1);
                for after in minutes[5..330].iter().step_by(5).flat_map(|&at| [at - tick, at, at + tick]) {
                    let expected = runs.iter().copied().find(|&run| run > after);
                    assert_eq!(table.next(after), expected, "{text} in {place} after {after}");
                }
            }
        }
    }
}

#[test]
fn the_nights_are_marked() {
    let table = "
        30 2 * * *   | 2027-03-27T12:00Z | 02:30 does not exist on this day. The run was moved to this time
        30 2 * * *   | 2027-03-28T01:00Z |
        30 2 * * *   | 2027-10-30T12:00Z | 02:30 occurs twice and runs once
        30 * * * *   | 2027-10-31T00:00Z | first pass
        30 * * * *   | 2027-10-31T01:00Z | second pass
        30 * * * *   | 2027-10-31T02:00Z |
        */20 2 * * 0 | 2027-03-27T12:00Z | 2027-03-28: times from 02:00 until 03:00 do not exist and are skipped
        */20 2 * * * | 2027-03-29T00:00Z |
        12:00        | 2027-03-27T00:00Z |
        12:00        | 2027-03-28T00:00Z | first run after clocks go forward
        every 6h     | 2027-10-31T00:30Z | first run after clocks go back
        monthly      | 2027-03-27T00:00Z |";
    for [text, after, end] in rows(table) {
        let note = &parse(text).unwrap().upcoming(at(after), 1)[0].note;
        assert!(note.ends_with(end) && note.is_empty() == end.is_empty(), "{text} after {after}: {note}");
    }
}

#[test]
fn intervals_count_from_the_origin() {
    let next = |after| parse("@every 90s").unwrap().next(at(after)).unwrap().to_string();
    assert_eq!(next("2020-01-01T00:00Z"), "2027-01-01T00:01:30.25Z");
    assert_eq!(next("2027-01-01T00:01:30.2Z"), "2027-01-01T00:01:30.25Z");
    assert_eq!(next("2027-01-01T00:01:30.25Z"), "2027-01-01T00:03:00.25Z");
    assert_eq!(next("3027-01-01T00:00:01Z"), "3027-01-01T00:01:30.25Z");
}

#[test]
fn the_usual_gap_needs_two_times() {
    let gap = |text| parse(text).unwrap().usual_gap(at(NOW)).map(|gap| gap.as_secs());
    assert_eq!(["", "2027-03-01"].map(gap), [None, None]);
    assert_eq!(["* * * * * *", "*:0; *:10", "2027-03-01,02"].map(gap), [1, 1800, 86_400].map(Some));
}

#[test]
fn refusals_quote_the_entry_and_say_why() {
    let table = r#"
        60 * * * * *       | second "60": expected 0 to 59
        */0 * * * *        | minute "*/0"
        0 24 * * *         | hour "24": expected 0 to 23
        0 0 32 * *         | day of month "32"
        0 0 1 foo *        | month "foo"
        0 0 * * foo        | day of week "foo"
        0 0 * *            | five fields
        0 0 0 * * * 2027   | five fields
        Fri..Mon 12:00     | day of week
        2027-13-01         | month "13"
        2200-01-01         | year "2200"
        12:60              | minute "60"
        *:*:0/0.5          | second "0/0.5"
        2027-02-30T00:00Z  | day
        @every 999ms       | at least 1s
        @at daily          | a single date
        @reboot            | @daily
        soon               | such as
        daily Mars/Olympus | unknown time zone
        TZ=localtime daily | unknown time zone
        TZ=UTC daily UTC   | not two
        0 0 30 2 *         | will never run: no date matches
        2100-02-29 12:00   | will never run: no date matches
        * 2 * 3 0L         | will never run: every occurrence falls in the hour that is skipped
        every 99999999h    | will never run
        2020..2026-*-*     | past
        2026-03-01T00:00Z  | past"#;
    for [text, part] in rows(table) {
        let reason = parse(&format!("daily; {text}"))
            .and_then(|table| table.check(at(NOW)))
            .expect_err(text)
            .to_string();
        assert!(
            reason.strip_prefix(&format!("{text:?}")).is_some_and(|reason| reason.contains(part)),
            "{reason}"
        );
    }
    assert!(
        Schedule::parse("0 0 30 2 *", &TimeZone::UTC).unwrap_err().to_string().contains("will never run")
    );
    assert!(parse(&"daily;".repeat(100)).is_ok());
    assert!(parse(&"daily;".repeat(101)).is_err());
    assert!(parse(&"é".repeat(10_000)).unwrap_err().to_string().len() < 200);
}

#[test]
fn damaged_texts_and_the_ends_of_time_cause_no_panic() {
    let pieces = ["", " ", "é", "*", "/", "-", "~", ".", ",", "#", "L", "0", "65535", "9223372036854775807"];
    for text in ["*/2 1-5 1W * 1#2", "Mon *-2~7/2 1..3:*:1.5/2", "every 1s", "2027-03-01T12:00Z", "@1 UTC"] {
        for (index, piece) in (0..text.len()).flat_map(|index| pieces.map(|piece| (index, piece))) {
            let Ok(table) = parse(&[&text[..index], piece, &text[index + 1..]].concat()) else { continue };
            for after in [Timestamp::MIN, at(NOW), at("9999-06-01T00:00Z"), Timestamp::MAX] {
                let times = table.upcoming(after, 2);
                assert!(times.iter().all(|time| time.at > after), "{table:?}");
                assert_eq!(table.check(after).is_err(), times.is_empty(), "{table:?}");
            }
        }
    }
}
