//! Compares timetables against `systemd-analyze calendar` from Debian's `systemd` package.
//!
//! The tests avoid hours skipped or repeated by DST, where Gantry follows Debian's cron and systemd does not.

use gantry_planner::schedule::Timetable;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::process::{Command, Output};

const COUNT: usize = 12;
const BASES: [&str; 4] =
    ["2027-03-10T11:22:33Z", "2027-10-25T00:00:00Z", "2028-02-27T23:59:59Z", "2099-12-30T12:00:00Z"];

fn systemd<'a>(base: Timestamp, expressions: impl IntoIterator<Item = &'a str>) -> Output {
    Command::new("systemd-analyze")
        .envs([("TZ", "UTC"), ("LC_ALL", "C"), ("SYSTEMD_COLORS", "0")])
        .args([
            "calendar",
            &format!("--base-time=@{}", base.as_second()),
            &format!("--iterations={COUNT}"),
            "--",
        ])
        .args(expressions)
        .output()
        .expect("systemd-analyze, from Debian's package systemd")
}

/// Asserts that each pair of Gantry and systemd expressions yields the same times.
fn assert_same_times(pairs: &[(&str, &str)]) {
    for base in BASES.map(|base| base.parse().unwrap()) {
        let output = systemd(base, pairs.iter().map(|pair| pair.1));
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let output = String::from_utf8(output.stdout).unwrap();
        let answers: Vec<_> = output.split("Normalized form:").skip(1).collect();
        assert_eq!(answers.len(), pairs.len());
        for ((text, _), answer) in pairs.iter().zip(answers) {
            let lines = answer.lines().filter(|line| line.contains("Next elapse") || line.contains("Iter"));
            // systemd does not support years after 2199.
            let times = Timetable::parse(text, &TimeZone::UTC, base).unwrap().upcoming(base, COUNT);
            let known = times.iter().filter(|time| TimeZone::UTC.to_datetime(time.at).year() < 2200);
            let ours: Vec<_> = known.map(|time| time.at.strftime("%a %F %T").to_string()).collect();
            let theirs: Vec<_> =
                lines.filter_map(|line| line.split_once(": ")?.1.strip_suffix(" UTC")).collect();
            assert_eq!(ours, theirs, "{text} after {base}");
        }
    }
}

/// Compares every combination of the `|`-separated alternatives in `parts`.
fn assert_all_combinations(parts: &[&str]) {
    let texts = parts.iter().fold(vec![String::new()], |fronts, part| {
        let pieces = part.split('|');
        pieces
            .flat_map(|piece| fronts.iter().map(move |front| format!("{front} {piece}").trim().to_owned()))
            .collect()
    });
    assert_same_times(&texts.iter().map(|text| (text.as_str(), text.as_str())).collect::<Vec<_>>());
}

#[test]
fn weekdays_dates_and_times_agree() {
    assert_all_combinations(&[
        "|Mon..Fri|saturday,SUN|Tue-Thu,Sun,",
        "|*-*-*|*-31|02-29|*-2/3-1,15|*-*-3..20/4|*-*-2/10|*-*~01|*-02~03|*-*~07/1|*-*~8/3|*-*~2..7/2|*-*~1,5|\
         2028..2031-06-*|2028/4-1-1|30-7-4|2100-02~1",
        "0:0|23:59:59|*:0/15|8..17/4:5,35|*:*:*",
    ]);
}

#[test]
fn names_steps_and_single_dates_agree() {
    assert_all_combinations(&[
        "minutely|hourly|daily|Weekly|monthly|quarterly|semiannually|yearly|annually|Fri|*:*|\
         *:*:10..13|6:7:1.5/20.25|*-1/5-1|*-*~*|2030-05-06|2030-05-06 7:08|99-1-1|02-30|@1900000000",
    ]);
}

/// systemd drops occurrences of open-ended steps; see findings/systemd-calendar-steps-skip-midnight.sh.
#[test]
fn open_steps_agree_with_ranges_up_to_the_end() {
    assert_same_times(&[("*:3/25", "*:3..59/25"), ("0/5:0", "0..23/5:0"), ("*-*-1/7", "*-*-1..31/7")]);
}

#[test]
fn zones_agree() {
    assert_all_combinations(&[
        "12:00|Sun 04:30|*-*~01 22:15|quarterly",
        "UTC|Europe/Berlin|America/New_York|America/St_Johns|Asia/Kolkata|Asia/Kathmandu|Australia/Lord_Howe",
    ]);
}

#[test]
fn cron_expressions_agree_with_their_twins() {
    assert_same_times(&[
        ("*/15 * * * *", "*:0/15"),
        ("*/20 5 4 * * *", "4:5:0/20"),
        ("30 8-18/3 * * mon-fri", "Mon..Fri 8..18/3:30"),
        ("0 0 * * 5-7", "Fri..Sun"),
        ("0 0 */2 * 5", "Fri *-*-1/2"),
        ("0 0 31 * *", "*-31"),
        ("0 0 29 feb *", "02-29"),
        ("0 0 L * *", "*-*~1"),
        ("0 0 * * 5L", "Fri *-*~7/1"),
        ("0 0 * * 1#2", "Mon *-*-8..14"),
        ("0 0 1 */3 *", "quarterly"),
        ("@hourly", "hourly"),
        ("@daily", "daily"),
        ("@weekly", "Sun"),
        ("@monthly", "monthly"),
        ("@yearly", "yearly"),
        ("TZ=Australia/Adelaide 0 9 * * 0", "Sun 9:00 Australia/Adelaide"),
    ]);
}

#[test]
fn both_refuse_wrong_expressions() {
    let base = Timestamp::UNIX_EPOCH;
    for text in
        "24:00|1:2:60|*-13-1|*-*-0|*-*~29|*~1-1|Fri..Mon|5..3:00|*:0/0|1969-1-1|1:2:3:4|1:00 Mon".split('|')
    {
        assert!(!systemd(base, [text]).status.success(), "{text}");
        assert!(Timetable::parse(text, &TimeZone::UTC, base).is_err(), "{text}");
    }
}
