//! Fuzzes the parsing and evaluation of Dockerfiles, and `.dockerignore` patterns.
#![no_main]

use gantry_dockerfile::ignore::Patterns;
use gantry_dockerfile::{Base, Error, Options, Plan, parse};
use gantry_model::platform::Platform;

fn evaluate(data: &[u8]) -> Result<(), Error> {
    let mut plan = Plan::new(parse(data)?, Options::new(Platform::new("linux", "amd64", None)))?;
    while let Some((stage, _)) = plan.missing().first().copied() {
        plan.provide(stage, Base::default())?;
    }
    for stage in plan.order() {
        plan.evaluate(stage)?;
    }
    plan.check()
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    let _ = evaluate(data).map_err(|error| error.to_string());
    let _ = Patterns::read(data).map(|patterns| patterns.matches("src/é/main.rs"));
});
