//! Conversions between builder errors and BuildKit protocol errors.

use gantry_builder::Error;
use gantry_builder::error::Cause;
use gantry_buildkit::session::SessionError;
use gantry_buildkit::{Excerpt, Failure};
use gantry_dockerfile::Lines;

/// Converts a build error to a BuildKit failure that quotes the relevant Dockerfile lines. `name` and `text`
/// are the Dockerfile's file name and contents.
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

/// Converts a session error to a build error.
pub(crate) fn of_session(error: &SessionError) -> Error {
    Cause::Client(gantry_model::error::chain(error)).into()
}
