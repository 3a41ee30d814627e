//! A suite: cases that share a fixture. The fixture is created once, reset before each case, and removed at
//! the end, even if a case fails.
//!
//! A case relies on the fixture and never on another case, so any case can run first. `GANTRY_ORDER` tests
//! this: `reversed` runs the last case first, and a number shuffles the cases, always in the same way.

use crate::random::Random;
use std::any::Any;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// One case: its name, which says what it shows, and its code.
pub type Case<F> = (&'static str, fn(&F));

/// What the cases of a suite run against.
pub trait Fixture {
    /// Removes what earlier cases created, and restores what they removed. Returns an error if only a new
    /// fixture can help.
    fn restore(&self) -> Result<(), String> {
        Ok(())
    }
}

/// For cases that create all they need themselves.
impl Fixture for () {}

/// A reset that takes longer than this is reported.
const UNNOTICED: Duration = Duration::from_secs(1);

/// Runs the cases whose name contains one of the arguments, or all if there are none. Prints the results in
/// the format of cargo's own test runner.
pub fn run<F: Fixture>(title: &str, make: impl Fn() -> F, cases: &[Case<F>]) -> ExitCode {
    let chosen = in_order(chosen(title, cases));
    println!("\nrunning {} tests of {title}", chosen.len());
    if chosen.is_empty() {
        return ExitCode::SUCCESS;
    }
    // Prints a failed assertion without a backtrace, which would only show how the runner called the case.
    std::panic::set_hook(Box::new(|info| eprintln!("  {info}")));
    let mut fixture = None;
    let mut failed = Vec::new();
    for (at, (name, case)) in chosen.iter().enumerate() {
        let fixture = match restored(fixture.take(), &make) {
            Ok(restored) => fixture.insert(restored),
            Err(panic) => {
                println!("test {name} ... FAILED to bring up what it needs");
                note_failure(title, "what it needs did not come up", panic.as_ref());
                failed.extend(chosen[at..].iter().map(|(name, _)| *name));
                break;
            }
        };
        let start = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(|| case(fixture)));
        let word = if outcome.is_ok() { "ok" } else { "FAILED" };
        println!("test {name} ... {word} ({:.1} s)", start.elapsed().as_secs_f64());
        if let Err(panic) = outcome {
            note_failure(title, name, panic.as_ref());
            failed.push(*name);
        }
    }
    drop(fixture);
    for name in &failed {
        println!("failed: {name}");
    }
    println!("\n{} passed, {} failed", chosen.len() - failed.len(), failed.len());
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Adds a line to the file that `GANTRY_FAILURES` names. xtask prints it at the end, because CI cuts the middle of a long output.
fn note_failure(title: &str, name: &str, panic: &dyn Any) {
    let Some(path) = std::env::var_os("GANTRY_FAILURES") else { return };
    let said = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
    let said: String = said.unwrap_or_default().replace('\n', " | ").chars().take(700).collect();
    let file = std::fs::File::options().create(true).append(true).open(path);
    if let Err(error) = file.and_then(|mut file| writeln!(file, "{title}: {name}: {said}")) {
        eprintln!("  note the failure: {error}");
    }
}

fn chosen<F>(title: &str, cases: &[Case<F>]) -> Vec<Case<F>> {
    let wanted: Vec<String> = std::env::args().skip(1).filter(|a| !a.starts_with("--")).collect();
    let is_wanted = |name: &str| {
        wanted.is_empty() || wanted.iter().any(|w| name.contains(w.as_str()) || title.contains(w.as_str()))
    };
    cases.iter().filter(|(name, _)| is_wanted(name)).copied().collect()
}

fn in_order<F>(mut cases: Vec<Case<F>>) -> Vec<Case<F>> {
    let Ok(order) = std::env::var("GANTRY_ORDER") else { return cases };
    match (order.as_str(), order.parse()) {
        ("reversed", _) => cases.reverse(),
        (_, Ok(seed)) => Random::new(seed).shuffle(&mut cases),
        _ => panic!("GANTRY_ORDER is {order:?}: neither \"reversed\" nor a number"),
    }
    cases
}

/// Returns a fixture in the state that every case expects: the existing one after a reset, or a new one.
/// The error is the panic with which a new one failed.
fn restored<F: Fixture>(fixture: Option<F>, make: &impl Fn() -> F) -> std::thread::Result<F> {
    if let Some(fixture) = fixture {
        let start = Instant::now();
        let outcome = catch_unwind(AssertUnwindSafe(|| fixture.restore()));
        let took = start.elapsed();
        match outcome {
            Ok(Ok(())) => {
                if took > UNNOTICED {
                    println!("  put right within {:.1} s", took.as_secs_f64());
                }
                return Ok(fixture);
            }
            Ok(Err(why)) => println!("  begins anew: {why}"),
            Err(_) => println!("  begins anew"),
        }
    }
    catch_unwind(AssertUnwindSafe(make))
}
