//! The command line of `cargo xtask test`, and its translation to nextest's.

use super::results::ListedTest;
use crate::{Outcome, shell_quote};

/// A fixed set of tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Tier {
    /// The unit tests, which do not need root.
    Unit,
    /// Everything except system tests with the tag `[full]`.
    #[default]
    Default,
    /// All tests.
    Full,
}

/// Selects tests within a tier.
#[derive(Debug, PartialEq, Eq)]
enum Filter {
    /// The system tests named `AREA::…`, and the tests of the crate `gantry-AREA`.
    Area(String),
    /// The tests whose name contains this text.
    Contains(String),
    /// The tests with this name, followed by any tags such as `[full]`.
    Exact(String),
}

impl Filter {
    fn matches(&self, test: &ListedTest) -> bool {
        match self {
            Self::Area(area) if test.package == "acceptance" => test.name.starts_with(&format!("{area}::")),
            Self::Area(area) => test.package == format!("gantry-{area}"),
            Self::Contains(text) => test.name.contains(text),
            Self::Exact(name) => {
                test.name.strip_prefix(name).is_some_and(|tags| tags.is_empty() || tags.starts_with(" ["))
            }
        }
    }

    /// The equivalent of [`Filter::matches`] in nextest's filterset language.
    fn expression(&self) -> String {
        match self {
            // nextest rejects package matchers that match nothing, so include xtask and subtract it again.
            Self::Area(area) => format!(
                "(package(=acceptance) & test(/^{0}::/)) | (package(/^(gantry-{0}|xtask)$/) - package(=xtask))",
                escape(area)
            ),
            Self::Contains(text) => format!("test(/{}/)", escape(text)),
            Self::Exact(name) => format!(r"test(/^{}($| \[)/)", escape(name)),
        }
    }
}

/// Escapes text for a regular expression between slashes.
fn escape(text: &str) -> String {
    let escaped =
        text.chars().flat_map(|c| r"\/.+*?()|[]{}^$".contains(c).then_some('\\').into_iter().chain([c]));
    escaped.collect()
}

/// The flags that are passed on to nextest. Others could leave out selected tests, or retry them.
const NEXTEST_SWITCHES: [&str; 2] = ["--no-capture", "--fail-fast"];
/// Like [`NEXTEST_SWITCHES`], but each takes a value.
const NEXTEST_OPTIONS: [&str; 5] =
    ["--status-level", "--success-output", "--failure-output", "--test-threads", "--stress-count"];

/// Fails unless the arguments consist of [`NEXTEST_SWITCHES`] and [`NEXTEST_OPTIONS`].
fn check_nextest_args(args: &[String]) -> Outcome {
    let mut args = args.iter().map(String::as_str);
    while let Some(arg) = args.next() {
        match arg.split_once('=') {
            Some((flag, _)) if NEXTEST_OPTIONS.contains(&flag) => {}
            None if NEXTEST_OPTIONS.contains(&arg) => _ = args.next(),
            None if NEXTEST_SWITCHES.contains(&arg) => {}
            _ => {
                let allowed = [&NEXTEST_SWITCHES[..], &NEXTEST_OPTIONS].concat().join(", ");
                return Err(format!("{arg} is not allowed after --; supported flags: {allowed}"));
            }
        }
    }
    Ok(())
}

/// The parsed arguments.
#[derive(Debug, Default)]
pub struct Options {
    pub tier: Tier,
    /// A test runs if any of these matches, or if there are none.
    filters: Vec<Filter>,
    /// `INDEX/COUNT`, counted from 1.
    pub shard: Option<String>,
    /// The arguments after `--`.
    pub nextest_args: Vec<String>,
}

impl Options {
    /// Parses the arguments. Fails on an unknown flag, a missing value or an unsupported nextest argument.
    pub fn parse(args: &[String]) -> Result<Self, String> {
        let (mut options, mut args) = (Self::default(), args.iter().cloned());
        while let Some(arg) = args.next() {
            let mut value = || args.next().ok_or(format!("{arg} needs a value"));
            match arg.as_str() {
                "--unit" | "--full" if options.tier != Tier::Default => {
                    return Err("--unit and --full are mutually exclusive".to_owned());
                }
                "--unit" => options.tier = Tier::Unit,
                "--full" => options.tier = Tier::Full,
                "--area" => options.filters.push(Filter::Area(value()?)),
                "--exact" => options.filters.push(Filter::Exact(value()?)),
                "--shard" => options.shard = Some(value()?),
                "--" => options.nextest_args = args.by_ref().collect(),
                flag if flag.starts_with('-') => {
                    return Err(format!("unknown flag {flag}; see `cargo xtask help`"));
                }
                _ => options.filters.push(Filter::Contains(arg)),
            }
        }
        check_nextest_args(&options.nextest_args)?;
        Ok(options)
    }

    /// Returns whether no name or area filters were given.
    pub fn is_unfiltered(&self) -> bool {
        self.filters.is_empty()
    }

    /// Returns the tier's profile name in `.config/nextest.toml`.
    pub fn profile(&self) -> &'static str {
        if self.tier == Tier::Full { "full" } else { "default" }
    }

    /// Returns nextest's selection arguments, excluding tests whose names end with a suffix in `skipped`.
    pub fn selection<'a>(&self, skipped: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let kinds = if self.tier == Tier::Unit { "kind(lib) | kind(bin)" } else { "all()" };
        let names: Vec<String> = self.filters.iter().map(Filter::expression).collect();
        let names = if names.is_empty() { "all()".to_owned() } else { names.join(" | ") };
        let shard = self.shard.iter().map(|shard| format!("--partition=hash:{shard}"));
        let skipped: String = skipped.into_iter().map(|suffix| format!(" - test(/{suffix}$/)")).collect();
        shard.chain([format!("--filterset=({kinds}) & ({names}){skipped}")]).collect()
    }

    /// Fails if one of the filters matches no test, so that a typo cannot go unnoticed beside another filter.
    pub fn check_matches(&self, listed: &[ListedTest]) -> Outcome {
        let unmatched = self.filters.iter().find(|filter| !listed.iter().any(|test| filter.matches(test)));
        let hint = if self.tier == Tier::Full { "" } else { " in this tier (--full has more tests)" };
        match unmatched {
            None => Ok(()),
            Some(Filter::Area(area)) => Err(format!(
                "the area {area:?} has no test{hint}; see docs/internals/tests.md for the list of areas"
            )),
            Some(Filter::Contains(text)) => Err(format!("{text:?} matches no test{hint}")),
            Some(Filter::Exact(name)) => Err(format!(
                "no test is named {name:?}{hint}; --exact needs the whole name, as in AREA::NAME"
            )),
        }
    }

    /// Returns the shell command that reruns a single test.
    pub fn repeat_command(&self, name: &str) -> String {
        let tier = match self.tier {
            Tier::Unit => " --unit",
            _ if name.contains("[full]") => " --full",
            _ => "",
        };
        format!("cargo xtask test{tier} --exact {}", shell_quote(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Options, String> {
        Options::parse(&args.iter().map(|&arg| arg.to_owned()).collect::<Vec<_>>())
    }

    fn listed(package: &str, name: &str) -> ListedTest {
        ListedTest { package: package.to_owned(), name: name.to_owned(), skipped: false, in_shard: true }
    }

    #[test]
    fn each_filter_must_match_a_test() {
        let tests =
            [listed("acceptance", "cluster::nodes join [full]"), listed("gantry-planner", "jobs::retries")];
        let check = |args: &[&str]| parse(args).unwrap().check_matches(&tests);
        assert_eq!(check(&["--area", "cluster", "--area", "planner", "join"]), Ok(()));
        assert!(check(&["join", "jion"]).unwrap_err().contains("\"jion\" matches no test"));
        let error = check(&["--area", "jobs"]).expect_err("a module of a crate is not an area");
        assert!(error.contains("docs/internals/tests.md for the list of areas"));
        assert!(check(&["--exact", "cluster::nodes"]).is_err());
        assert_eq!(
            check(&["--exact", "cluster::nodes join", "--exact", "cluster::nodes join [full]"]),
            Ok(())
        );
    }

    #[test]
    fn names_are_escaped_for_nextest_and_for_the_shell() {
        let options = parse(&["--shard", "1/2", "--exact", "a::b (c), d"]).unwrap();
        let expected =
            ["--partition=hash:1/2", r"--filterset=(all()) & (test(/^a::b \(c\), d($| \[)/)) - test(/_x$/)"];
        assert_eq!(options.selection(["_x"]), expected);
        let command = options.repeat_command("a::it can't [full]");
        assert_eq!(command, r"cargo xtask test --full --exact 'a::it can'\''t [full]'");
    }

    #[test]
    fn unknown_flags_and_missing_values_are_errors() {
        assert!(parse(&["--acceptance"]).unwrap_err().contains("unknown flag --acceptance"));
        assert_eq!(parse(&["--area"]).unwrap_err(), "--area needs a value");
        assert!(parse(&["--full", "--unit"]).is_err());
    }

    #[test]
    fn arguments_for_nextest_cannot_select_or_retry_tests() {
        for flag in ["-vE", "--filterset", "--retries=2", "--no-run", "--", "name"] {
            assert!(parse(&["volume", "--", flag]).unwrap_err().starts_with(flag));
        }
        let args = ["--", "--no-capture", "--status-level", "pass", "--test-threads=1"];
        assert_eq!(parse(&args).unwrap().nextest_args, args[1..]);
    }
}
