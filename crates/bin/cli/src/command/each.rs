//! Helpers for commands that act on several objects. If the operation fails for one object, the command
//! prints the error and continues with the next object. At the end, the command fails if there were any
//! errors.

use crate::client::TypedEndpoint;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::table;

/// Runs `operation` for each operand and prints its result or error.
pub async fn each(
    operands: &[String],
    operation: impl AsyncFn(&str) -> Result<Option<String>>,
) -> Result<()> {
    let mut failed = 0;
    for operand in operands {
        match operation(operand).await {
            Ok(Some(text)) => table::line(&text),
            Ok(None) => {}
            Err(error) => {
                failed += 1;
                eprintln!("{}", error.sentence());
                if let Some(hint) = error.hint().filter(|_| operands.len() == 1) {
                    eprintln!("hint: {hint}");
                }
            }
        }
    }
    if failed == 0 { Ok(()) } else { Err(Error::Several(failed)) }
}

/// Sends one request per name and prints each name on success.
pub async fn call_each<E: TypedEndpoint>(
    names: &[String],
    request: impl Fn(String) -> E,
    context: &Context,
) -> Result<()> {
    each(names, async |name| {
        context.client.call(request(name.to_owned())).await.map(|_| Some(name.to_owned()))
    })
    .await
}
