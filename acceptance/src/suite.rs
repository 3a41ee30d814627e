//! Registration of system tests with libtest-mimic.
//!
//! cargo-nextest runs each test in its own process, and each test creates its own fixture. Tags at the end of
//! a test's name select its settings in `.config/nextest.toml`:
//!
//! | tag | meaning |
//! |---|---|
//! | `[full]` | runs only in `cargo xtask test --full` |
//! | `[serial]` | no other test runs at the same time |
//! | `[skipped: REASON]` | this machine lacks a [`Requirement`], so the test is listed as ignored |

use libtest_mimic::{Arguments, Trial};
use std::process::ExitCode;

/// Checks that this machine can run a test. The error is the reason for skipping it.
///
/// It is evaluated when tests are listed, because nextest cannot skip a test that has already started.
pub type Requirement = fn() -> Result<(), &'static str>;

/// Turns a condition into the result of a [`Requirement`].
pub fn require(condition: bool, reason: &'static str) -> Result<(), &'static str> {
    if condition { Ok(()) } else { Err(reason) }
}

/// Scheduling options for a test. By default, a test runs in the default tier, in parallel with others.
#[derive(Debug, Clone, Copy, Default)]
pub struct Tags {
    /// The test runs only in the full tier.
    pub full: bool,
    /// The test runs alone.
    pub serial: bool,
    /// A precondition on the host. The test is skipped if it is not met.
    pub requirement: Option<Requirement>,
}

/// A test that runs against a fixture of type `F`. It fails by panicking.
pub struct Case<F> {
    /// A sentence that states the behavior under test.
    pub name: &'static str,
    run: fn(&F),
    tags: Tags,
}

// A derive would require `F: Clone`.
impl<F> Clone for Case<F> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<F> Copy for Case<F> {}

/// Creates a test of the default tier.
pub const fn case<F>(name: &'static str, run: fn(&F)) -> Case<F> {
    Case { name, run, tags: Tags { full: false, serial: false, requirement: None } }
}

/// Creates a test that runs only in the full tier.
pub const fn full<F>(name: &'static str, run: fn(&F)) -> Case<F> {
    case(name, run).in_full_tier()
}

impl<F> Case<F> {
    /// Moves the test to the full tier.
    #[must_use]
    pub const fn in_full_tier(mut self) -> Self {
        self.tags.full = true;
        self
    }

    /// Runs the test alone. Use this for tests that measure a rate or starve other processes.
    #[must_use]
    pub const fn serial(mut self) -> Self {
        self.tags.serial = true;
        self
    }

    /// Skips the test on machines that do not meet the requirement.
    #[must_use]
    pub const fn requires(mut self, requirement: Requirement) -> Self {
        self.tags.requirement = Some(requirement);
        self
    }
}

/// The tests of an executable.
pub struct Suite {
    arguments: Arguments,
    trials: Vec<Trial>,
}

impl Suite {
    /// Reads libtest's command line.
    pub fn from_args() -> Self {
        Self { arguments: Arguments::from_args(), trials: Vec::new() }
    }

    /// Adds tests named `AREA::NAME`. Each gets a new fixture, which is dropped even if the test fails.
    pub fn add<F: 'static>(&mut self, area: &str, fixture: fn() -> F, cases: &[&[Case<F>]]) {
        self.add_with(area, fixture, cases, |case| case);
    }

    /// Like [`Suite::add`], but applies `tag` to each test, for example [`Case::in_full_tier`].
    pub fn add_with<F: 'static>(
        &mut self,
        area: &str,
        fixture: fn() -> F,
        cases: &[&[Case<F>]],
        tag: fn(Case<F>) -> Case<F>,
    ) {
        for Case { name, run, tags } in cases.iter().copied().flatten().copied().map(tag) {
            self.push(format!("{area}::{name}"), tags, move || run(&fixture()));
        }
    }

    /// Adds a single test.
    pub fn push(&mut self, mut name: String, tags: Tags, run: impl FnOnce() + Send + 'static) {
        // nextest starts a process per test, which should not evaluate the requirements of all the others.
        let exact = self.arguments.filter.as_ref().filter(|_| self.arguments.exact);
        if exact.is_some_and(|wanted| !wanted.starts_with(&name)) {
            return;
        }
        name.push_str(if tags.full { " [full]" } else { "" });
        name.push_str(if tags.serial { " [serial]" } else { "" });
        let skipped = tags.requirement.and_then(|requirement| requirement().err());
        if let Some(reason) = skipped {
            name.push_str(&format!(" [skipped: {reason}]"));
        }
        assert!(self.trials.iter().all(|trial| trial.name() != name), "two tests are named {name:?}");
        let trial = Trial::test(name, || {
            run();
            Ok(())
        });
        self.trials.push(trial.with_ignored_flag(skipped.is_some()));
    }

    /// Lists or runs the tests, depending on the command-line arguments.
    pub fn run(self) -> ExitCode {
        libtest_mimic::run(&self.arguments, self.trials).exit_code()
    }
}
