//! Failures of builds, as BuildKit's clients show them: with an excerpt of the Dockerfile.

use gantry_builder::Error;
use gantry_builder::error::Cause;
use gantry_buildkit::session::SessionError;
use gantry_buildkit::{Excerpt, Failure};
use gantry_dockerfile::Lines;

/// What a client is told about an error of the builder. `name` and `text` are those of the Dockerfile.
pub(crate) fn failure(error: &Error, name: &str, text: &str) -> Failure {
    let mut failure = Failure::new(error.whole());
    if let Cause::Exit { code, .. } = error.cause() {
        failure = failure.with_exit_code(u32::try_from(*code).unwrap_or(u32::MAX));
    }
    match error.lines() {
        Some(Lines { first, last }) => failure.with_excerpt(&Excerpt {
            file: name.to_owned(),
            text: text.into(),
            lines: vec![(first, last)],
        }),
        None => failure,
    }
}

/// An error of the client's session, for the builder.
pub(crate) fn of_session(error: &SessionError) -> Error {
    Cause::Client(gantry_model::error::chain(error)).into()
}
