//! Checks that malicious Dockerfiles cause neither panics nor excessive CPU use.

use gantry_dockerfile::{Base, Options, Plan, Source, parse};
use gantry_model::platform::Platform;
use proptest::prelude::*;
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// Parses, plans and evaluates `text`, ignoring errors.
fn carry_out(text: &[u8]) {
    let Ok(file) = parse(text) else { return };
    let platform = Platform::new("linux", "amd64", None);
    let Ok(mut plan) = Plan::new(file, Options::new(platform)) else { return };
    loop {
        let missing: Vec<_> = plan.missing().iter().map(|(stage, _)| *stage).collect();
        if missing.is_empty() {
            break;
        }
        for stage in missing {
            if plan.provide(stage, Base::default()).is_err() {
                return;
            }
        }
    }
    for stage in plan.order() {
        if plan.evaluate(stage).is_err() {
            return;
        }
    }
    assert!(!matches!(plan.from(plan.target()), Source::Context));
}

/// Returns this thread's CPU time, which unlike wall-clock time is independent of system load.
fn spent() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

#[test]
fn large_files_take_linear_time() {
    let lines = |first: &str, line: &str, count: usize| first.to_owned() + &line.repeat(count);
    let cases = [
        ("stages", lines("FROM a AS b\nENV A=1\n", "FROM b AS b\n", 15_000)),
        ("images", lines("", "FROM a\n", 25_000)),
        ("continued", lines("FROM a\nRUN a", "\\\n b", 50_000)),
        ("comments", lines("FROM a\n", "# b\n", 50_000) + "EXPOSE " + &"1/TCP ".repeat(5_000)),
        ("doubled", lines("FROM a\nENV A=aaaaaaaa\n", "ENV A=$A$A\n", 100)),
        ("alternating", lines("FROM a\n", "ENV A=$A.\nRUN a\n", 5_000)),
        (
            "arguments",
            (0..5_000).fold("FROM a\n".to_owned(), |text, n| text + &format!("ARG A{n}=1\nRUN a\n")),
        ),
        (
            "globals",
            (0..5_000).fold(String::new(), |text, n| text + &format!("ARG A{n}=1\n"))
                + &lines("", "FROM a$B\n", 5_000),
        ),
        ("triggers", lines("FROM a AS b\n", "ONBUILD RUN a\n", 5_000) + &lines("", "FROM b\n", 5_000)),
        ("heredocs", "FROM a\nRUN a ".to_owned() + &"<<A ".repeat(10_000) + "\n" + &"A\n".repeat(10_000)),
        ("open heredocs", lines("FROM a\n", "RUN a <<A\n", 15_000)),
        ("quotes", lines("FROM a\nENV A=", "'\"", 100_000)),
        ("braces", lines("FROM a\nENV A=", "${A:-", 50_000)),
        ("brackets", lines("FROM a\nRUN ", "[", 250_000)),
        ("patterns", lines("FROM a\n", "ENV A=${PATH//*a*b*c*d/x}\n", 1_500)),
        ("wildcards", lines("FROM a\nCOPY ", "*a", 100_000) + " /"),
        ("ports", lines("FROM a\n", "EXPOSE 1-65535\n", 5_000)),
        ("copies", lines("FROM a AS b\nFROM a\n", "COPY --from=b a b\n", 10_000)),
        ("flags", lines("FROM a\nRUN ", "--mount=a ", 15_000)),
        ("one word", "a".repeat(500_000)),
    ];
    for (name, text) in cases {
        let begin = spent();
        carry_out(text.as_bytes());
        let time = spent() - begin;
        assert!(time < Duration::from_secs(15), "{name} takes {time:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_text_makes_it_panic(
        words in prop::collection::vec(
            prop::sample::select(vec![
                "FROM ", "a", " AS ", "b", "\n", "\nRUN ", "\nCOPY ", "\nADD ", "\nENV ", "\nARG ", "\nONBUILD ", "\nEXPOSE ",
                "\nHEALTHCHECK ", "CMD ", "\nWORKDIR ", "\nVOLUME ", "\nLABEL ", "\nSHELL ", "--from=", "--mount=", "type=cache,",
                "target=", "--chmod=", "--parents ", "--exclude=", "$", "${", "}", ":-", "##", "%", "//", "/", "*", "?", "[", "]",
                "\\", "\\\n", "`", "'", "\"", "<<", "<<-", "EOF", "\nEOF\n", "#", "# check=", "=", " ", "\t", "\r\n", "0", "-1", "ü",
                "\u{0}", ",", ":", "git@a:b#", "http://", ".git", "?tag=", "--", "u+x", "..", "scratch",
            ]),
            0..60,
        )
    ) {
        carry_out(format!("FROM a{}", words.concat()).as_bytes());
        carry_out(words.concat().as_bytes());
    }

    #[test]
    fn no_bytes_make_it_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        carry_out(&bytes);
    }
}
