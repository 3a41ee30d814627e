//! `--secret`: values exposed to build steps without being stored in the image.

use crate::csv;
use crate::error::{Error, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use gantry_api::build::SecretValue;
use std::path::Path;

/// BuildKit's maximum secret size in bytes.
const MAX_SECRET_SIZE: u64 = 500 << 10;

/// A lookup function for the client's environment variables.
pub type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Parses `id=ID[,src=FILE | ,env=VARIABLE]` and loads the secret. If neither `src` nor `env` is given, the
/// secret is read from the environment variable named `ID`, falling back to the file named `ID`.
pub fn secret(text: &str, environment: Environment<'_>) -> Result<(String, SecretValue)> {
    let (mut id, mut file, mut variable, mut is_variable) = (String::new(), None, None, false);
    for field in csv::fields(text)? {
        match field.split_once('=') {
            Some(("id", value)) => value.clone_into(&mut id),
            Some(("src" | "source", value)) => file = Some(value.to_owned()),
            Some(("env", value)) => variable = Some(value.to_owned()),
            Some(("type", "env")) => is_variable = true,
            Some(("type", "file")) => {}
            _ => {
                let known = "id=, src=, env= or type=file|env";
                return Err(Error::invalid(format!(
                    "invalid secret {text:?}: unknown field {field:?}: expected {known}"
                )));
            }
        }
    }
    if id.is_empty() {
        return Err(Error::invalid(format!("invalid secret {text:?}: id= is required")));
    }
    if is_variable && variable.is_none() {
        variable = file.take();
    }
    if file.is_none() && variable.is_none() {
        match environment(&id) {
            Some(_) => variable = Some(id.clone()),
            None => file = Some(id.clone()),
        }
    }
    let value = match file {
        Some(file) => from_file(&id, Path::new(&file))?,
        None => from_text(&variable.and_then(|name| environment(&name)).unwrap_or_default()),
    };
    Ok((id, value))
}

/// Returns a secret with this content.
pub fn from_text(text: &str) -> SecretValue {
    SecretValue(STANDARD.encode(text))
}

/// Reads the secret `id` from a file of at most 500 KiB.
pub fn from_file(id: &str, path: &Path) -> Result<SecretValue> {
    read(id, path).map(|content| SecretValue(STANDARD.encode(content)))
}

fn read(id: &str, path: &Path) -> Result<Vec<u8>> {
    let operation = || format!("read secret {id} from {}", path.display());
    let size = path.metadata().map_err(Error::io(operation()))?.len();
    if size > MAX_SECRET_SIZE {
        return Err(Error::invalid(format!(
            "failed to {}: the file is {size} bytes, which exceeds the limit of {MAX_SECRET_SIZE} bytes",
            operation()
        )));
    }
    std::fs::read(path).map_err(Error::io(operation()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(name: &str) -> Option<String> {
        (name == "TOKEN").then(|| "abc".to_owned())
    }

    #[test]
    fn a_secret_is_a_variable_or_a_file() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "xyz").unwrap();
        let path = file.path().display();
        for (text, id, value) in [
            ("id=TOKEN".to_owned(), "TOKEN", "abc"),
            ("id=t,env=TOKEN".to_owned(), "t", "abc"),
            ("type=env,id=t,src=TOKEN".to_owned(), "t", "abc"),
            ("id=t,env=NOTHING".to_owned(), "t", ""),
            (format!("id=t,src={path}"), "t", "xyz"),
            (format!("type=file,id=t,source={path}"), "t", "xyz"),
        ] {
            let expected = (id.to_owned(), SecretValue(STANDARD.encode(value)));
            assert_eq!(secret(&text, &environment).unwrap(), expected, "{text}");
        }
        let refused = |text: &str| secret(text, &environment).unwrap_err().sentence();
        assert!(refused("src=x").contains("id= is required"));
        assert!(refused("id=x,colour=red").contains("colour=red"));
        assert_eq!(
            refused("id=x,src=/no/such"),
            "failed to read secret x from /no/such: No such file or directory"
        );
    }
}
