//! Table-driven tests of word expansion.

use super::*;

fn expand_word(word: &str, style: Style) -> String {
    let variables = [
        ("A", "1"),
        ("DIR", "/usr/bin"),
        ("FILE", "a.b.c"),
        ("EMPTY", ""),
        ("ODD", "x*y?z\\"),
        ("SP", "p  q"),
    ];
    let find = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| *value);
    expand(word, '\\', style, &find).map_or_else(|e| format!("error: {}", e.cause), |found| found.text)
}

fn check(style: Style, cases: &[(&str, &str)]) {
    for (word, expected) in cases {
        assert_eq!(expand_word(word, style), *expected, "{word}");
    }
}

#[test]
fn quotes_and_escapes_go_away() {
    check(
        Style::Word,
        &[
            ("plain", "plain"),
            (r#"a'b $A "'"c $A '""#, r#"ab $A "c 1 '"#),
            (r"a\ b\$A\'c\\", r"a b$A'c\"),
            (r#""a\nb\"c\\d\$A""#, r#"a\nb"c\d$A"#),
            (r"'a\nb\'", r"a\nb\"),
            ("a\\", "a"),
            ("ü'ß'", "üß"),
            ("'a", "error: unexpected end of statement while looking for matching single-quote"),
            ("\"a'", "error: unexpected end of statement while looking for matching double-quote"),
        ],
    );
}

#[test]
fn variables_are_replaced() {
    check(
        Style::Word,
        &[
            ("$A$A-${A}b $Ab. $. $", "11-1b . $. $"),
            ("$SP", "p  q"),
            ("$1x$@y${7}z", "xyz"),
            ("${NO-x}${EMPTY-x}${A-x}", "x1"),
            ("${NO:-x}${EMPTY:-y}${A:-z}", "xy1"),
            ("${NO+x}${EMPTY+y}${A+z}", "yz"),
            ("${NO:+x}${EMPTY:+y}${A:+${A}${A}}", "11"),
            ("${NO:-${EMPTY:-a b\\}}}", "a b}"),
            ("${A?}${A:?m}${EMPTY?m}", "11"),
            ("${EMPTY:?}", "error: EMPTY: is not allowed to be empty"),
            ("${NO?}", "error: NO: is not allowed to be unset"),
            ("${NO?must be $A}", "error: NO: must be 1"),
            ("${A", "error: syntax error: missing '}'"),
            ("${}", "error: syntax error: bad substitution"),
            ("${A=1}", "error: unsupported modifier (=) in substitution"),
            ("${A:1}", "error: unsupported modifier (:1) in substitution"),
        ],
    );
}

#[test]
fn patterns_trim_and_replace() {
    check(
        Style::Word,
        &[
            ("${FILE#*.} ${FILE##*.} ${FILE%.*} ${FILE%%.*}", "b.c c a.b a"),
            ("${FILE#b}${FILE#}${FILE%*}${FILE%%*}", "a.b.ca.b.ca.b.c"),
            ("${DIR#/???/} ${DIR%$A} ${DIR##*}", "bin /usr/bin "),
            ("${ODD#x\\*} ${ODD%\\\\} ${ODD%%\\?*}", "y?z\\ x*y?z x*y"),
            ("${FILE/./-} ${FILE//./-} ${FILE/.*/X}", "a-b.c a-b-c aX"),
            ("${DIR//\\//:} ${FILE/#a/X} ${NO/a/b}", ":usr:bin a.b.c "),
            ("${FILE//?/x}${A//*/y}${A//}", "error: syntax error: missing '/' in ${}"),
            ("${FILE//?/x}${A//*/y}", "xxxxxy"),
            ("${A#\\a}", "error: invalid pattern (\\a) in substitution: invalid escape '\\a'"),
            ("${A:#a}", "error: unsupported modifier (:#) in substitution"),
        ],
    );
}

#[test]
fn texts_keep_their_quotes_and_commands_their_unknown_variables() {
    check(Style::Text, &[("it's \"$A\" \\$A \\\\ \\\n", "it's \"1\" $A \\ \n")]);
    check(
        Style::Shown,
        &[(
            "echo \"$A $NO\" '$A' ${NO:-x} ${NO%%a} ${NO/a/b} ${NO}",
            "echo \"1 $NO\" '$A' ${NO:-x} ${NO%%a} ${NO/a/b} ${NO}",
        )],
    );
}

#[test]
fn names_are_told_apart() {
    let found = expand("$A${B:-$C}", '\\', Style::Word, &|name| (name == "A").then_some("")).unwrap();
    assert_eq!(
        (found.known.len(), found.unknown.into_iter().collect::<Vec<_>>()),
        (1, vec!["B".into(), "C".into()])
    );
}

#[test]
fn hostile_words_end_soon() {
    let long = "a".repeat(100_000);
    let error = |word: &str| expand(word, '\\', Style::Word, &|_| Some(long.as_str())).unwrap_err().cause;
    assert_eq!(error(&"${A:-".repeat(100_000)), SubstitutionError::Deep);
    assert_eq!(error(&"$A".repeat(10_000)), SubstitutionError::Large);
    assert_eq!(error(&format!("${{A//{}b/}}", "*a".repeat(10_000))), SubstitutionError::Costly);
}
