//! Turns a property into a test that compares the outcome with the known deviations of a runtime.

use acceptance::suite::{Requirement, Suite, Tags};
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::oci::exceptions::{Certainty, EXCEPTIONS, known};
use crate::oci::fixture::{Fixture, Runtime};

/// A requirement of the specification and the test that verifies it.
#[derive(Clone, Copy)]
pub struct Property {
    /// An ID of the form `chapter/…/noun`, referenced by the document and the exception list.
    pub id: &'static str,
    /// The requirement, as a sentence.
    pub says: &'static str,
    /// The test function, which panics if the property does not hold.
    case: fn(&Fixture),
    requirement: Option<Requirement>,
}

/// Creates a property with no host requirements.
pub const fn property(id: &'static str, says: &'static str, case: fn(&Fixture)) -> Property {
    Property { id, says, case, requirement: None }
}

impl Property {
    /// Skips the property on machines that do not meet the requirement.
    pub const fn requires(self, requirement: Requirement) -> Self {
        Self { requirement: Some(requirement), ..self }
    }
}

/// Registers the test for one property and runtime.
pub fn register(suite: &mut Suite, runtime: Runtime, property: Property) {
    let exception = known(EXCEPTIONS, runtime, property.id);
    let requirement: Option<Requirement> = match exception.map(|exception| exception.certainty) {
        Some(Certainty::Sometimes) => Some(|| Err("a race in this runtime decides the outcome")),
        _ => property.requirement,
    };
    let tags = Tags { full: runtime != Runtime::Gantry, serial: false, requirement };
    suite.push(format!("oci::{}::{}", runtime.name(), property.id), tags, move || {
        let lab = Fixture::open(runtime);
        let Some(exception) = exception else { return (property.case)(&lab) };
        let outcome = catch_unwind(AssertUnwindSafe(|| (property.case)(&lab)));
        assert!(
            outcome.is_err(),
            "the property holds, but it is listed as an exception: {}",
            exception.reason
        );
    });
}
