//! Locates the build context and the Dockerfile.

use crate::error::{Error, Result};
use gantry_dockerfile::ignore::Patterns;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Number of bytes needed to detect an archive (one tar header).
const SNIFF_LEN: usize = 512;
/// URL prefixes of remote archives and Git repositories.
const REMOTE_PREFIXES: [&str; 6] = ["http://", "https://", "git://", "ssh://", "git@", "github.com/"];

/// The build context and Dockerfile selected by `PATH | URL | -` and `--file`.
#[derive(Debug, PartialEq)]
pub enum Source {
    /// A local directory or an empty context.
    Dir {
        /// Context directory, or `None` for an empty context.
        context: Option<PathBuf>,
        /// The Dockerfile, which may be outside the context.
        recipe: LocalDockerfile,
    },
    /// An archive on standard input.
    Archive {
        /// Bytes already read from standard input to detect the format.
        beginning: Vec<u8>,
        /// Dockerfile path within the archive, or `None` for the default.
        dockerfile: Option<String>,
    },
    /// An archive or a git repository that the daemon fetches.
    Remote {
        /// URL of the context.
        address: String,
        /// Dockerfile path within the context, or `None` for the default.
        dockerfile: Option<String>,
    },
    /// A remote context with a Dockerfile from standard input.
    RemoteFiles {
        /// URL of the context.
        address: String,
        /// The Dockerfile read from standard input.
        recipe: LocalDockerfile,
    },
}

/// A Dockerfile read by the client.
#[derive(Debug, Default, PartialEq)]
pub struct LocalDockerfile {
    /// File path, or `None` for standard input.
    pub path: Option<PathBuf>,
    /// Contents of the Dockerfile.
    pub text: String,
    /// Contents of the applicable `.dockerignore` file.
    pub ignored: String,
}

impl Source {
    /// Resolves the context and `--file` arguments. `input` is standard input and is read only if an argument
    /// is `-`.
    pub fn find(context: &str, file: Option<&str>, input: &mut dyn Read) -> Result<Source> {
        if context == "-" {
            return from_input(file, input);
        }
        let dockerfile = file.map(str::to_owned);
        if Path::new(context).is_dir() {
            let recipe = LocalDockerfile::find(Path::new(context), file, input)?;
            return Ok(Source::Dir { context: Some(context.into()), recipe });
        }
        if !REMOTE_PREFIXES.iter().any(|beginning| context.starts_with(beginning)) {
            let operation = format!("open the build context {context}");
            let source =
                Path::new(context).metadata().err().unwrap_or_else(|| io::ErrorKind::NotADirectory.into());
            return Err(Error::Io { operation, source });
        }
        if file == Some("-") {
            return Ok(Source::RemoteFiles {
                address: context.to_owned(),
                recipe: LocalDockerfile::of_input(input)?,
            });
        }
        Ok(Source::Remote { address: context.to_owned(), dockerfile })
    }
}

/// Reads the build source from standard input. If the input is an archive, it is the build context. Any other
/// input is treated as a Dockerfile, and the build has no context.
fn from_input(file: Option<&str>, input: &mut dyn Read) -> Result<Source> {
    if file == Some("-") {
        return Err(Error::invalid(
            "cannot use standard input for both the build context and the Dockerfile",
        ));
    }
    let mut beginning = Vec::new();
    let read = input.take(SNIFF_LEN as u64).read_to_end(&mut beginning);
    read.map_err(Error::io("read standard input"))?;
    if beginning.is_empty() {
        return Err(Error::invalid("standard input is empty: expected a Dockerfile or an archive"));
    }
    if is_archive(&beginning) {
        return Ok(Source::Archive { beginning, dockerfile: file.map(str::to_owned) });
    }
    if file.is_some() {
        return Err(Error::invalid(
            "cannot use -f because the Dockerfile is already being read from standard input",
        ));
    }
    input.read_to_end(&mut beginning).map_err(Error::io("read the Dockerfile from standard input"))?;
    let text = String::from_utf8_lossy(&beginning).into_owned();
    Ok(Source::Dir { context: None, recipe: LocalDockerfile { text, ..LocalDockerfile::default() } })
}

/// Returns whether `beginning` is the start of a plain or compressed tar archive.
fn is_archive(beginning: &[u8]) -> bool {
    const GZIP: &[u8] = &[0x1f, 0x8b];
    const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
    const XZ: &[u8] = &[0xfd, b'7', b'z', b'X', b'Z', 0];
    [GZIP, ZSTD, XZ, b"BZh"].iter().any(|magic| beginning.starts_with(magic))
        || tar::Archive::new(beginning)
            .entries()
            .is_ok_and(|mut entries| matches!(entries.next(), Some(Ok(_))))
}

impl LocalDockerfile {
    fn of_input(input: &mut dyn Read) -> Result<LocalDockerfile> {
        let mut bytes = Vec::new();
        input.read_to_end(&mut bytes).map_err(Error::io("read the Dockerfile from standard input"))?;
        Ok(LocalDockerfile {
            text: String::from_utf8_lossy(&bytes).into_owned(),
            ..LocalDockerfile::default()
        })
    }

    fn find(context: &Path, file: Option<&str>, input: &mut dyn Read) -> Result<LocalDockerfile> {
        let ignored = |own: Option<PathBuf>| {
            let own = own.map(|path| read(&path)).transpose()?.flatten();
            match own {
                Some(text) => Ok(text),
                None => read(&context.join(".dockerignore")).map(Option::unwrap_or_default),
            }
        };
        if file == Some("-") {
            return Ok(LocalDockerfile { ignored: ignored(None)?, ..LocalDockerfile::of_input(input)? });
        }
        let candidates = match file {
            Some(file) => vec![PathBuf::from(file)],
            None => vec![context.join("Dockerfile"), context.join("dockerfile")],
        };
        for path in &candidates {
            if let Some(text) = read(path)? {
                let mut own = path.clone().into_os_string();
                own.push(".dockerignore");
                return Ok(LocalDockerfile {
                    path: Some(path.clone()),
                    text,
                    ignored: ignored(Some(own.into()))?,
                });
            }
        }
        let operation = format!("read the Dockerfile {}", candidates[0].display());
        Err(Error::Io {
            operation,
            source: io::Error::from_raw_os_error(rustix::io::Errno::NOENT.raw_os_error()),
        })
    }

    /// Returns the file name to show in messages.
    pub fn name(&self) -> String {
        let name = self.path.as_deref().and_then(Path::file_name);
        name.map_or_else(|| "Dockerfile".to_owned(), |name| name.to_string_lossy().into_owned())
    }
}

/// Reads a file, returning `None` if it does not exist.
fn read(path: &Path) -> Result<Option<String>> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(Error::Io { operation: format!("read {}", path.display()), source }),
    }
}

/// Loads the `.dockerignore` patterns of a named context.
pub fn ignored_in(context: &Path) -> Result<Patterns> {
    let path = context.join(".dockerignore");
    let text = read(&path)?.unwrap_or_default();
    Patterns::read(text.as_bytes())
        .map_err(|error| Error::invalid(format!("failed to read {}: {error}", path.display())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::write;

    fn refused(context: &str, file: Option<&str>, mut input: &[u8]) -> String {
        Source::find(context, file, &mut input).unwrap_err().sentence()
    }

    #[test]
    fn a_directory_has_its_dockerfile_unless_another_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        let context = dir.path().to_str().unwrap();
        let find = |file: Option<&str>| match Source::find(context, file, &mut &b"FROM input"[..]).unwrap() {
            Source::Dir { recipe, .. } => (recipe.name(), recipe.text, recipe.ignored),
            other => panic!("{other:?}"),
        };
        let of = |texts: [&str; 3]| texts.map(str::to_owned).into();
        assert!(refused(context, None, b"").ends_with("/Dockerfile: No such file or directory"));
        write(at("dockerfile"), "FROM small").unwrap();
        assert_eq!(find(None), of(["dockerfile", "FROM small", ""]));
        write(at("Dockerfile"), "FROM large").unwrap();
        write(at(".dockerignore"), "a").unwrap();
        assert_eq!(find(None), of(["Dockerfile", "FROM large", "a"]));
        assert_eq!(find(Some("-")), of(["Dockerfile", "FROM input", "a"]));
        write(at("other"), "FROM other").unwrap();
        write(at("other.dockerignore"), "b").unwrap();
        assert_eq!(find(at("other").to_str()), of(["other", "FROM other", "b"]));
    }

    #[test]
    fn standard_input_is_a_dockerfile_or_an_archive() {
        let text = "FROM a\n".repeat(200);
        let recipe = LocalDockerfile { text: text.clone(), ..LocalDockerfile::default() };
        let found = Source::find("-", None, &mut text.as_bytes()).unwrap();
        assert_eq!(found, Source::Dir { context: None, recipe });
        let mut builder = tar::Builder::new(Vec::new());
        let mut header = tar::Header::new_gnu();
        header.set_size(1);
        builder.append_data(&mut header, "Dockerfile", &b"x"[..]).unwrap();
        let archive = builder.into_inner().unwrap();
        let found = Source::find("-", Some("a/b"), &mut archive.as_slice()).unwrap();
        let beginning = archive[..SNIFF_LEN].to_vec();
        assert_eq!(found, Source::Archive { beginning, dockerfile: Some("a/b".to_owned()) });
        assert!(refused("-", Some("x"), text.as_bytes()).contains("cannot use -f"));
        assert!(refused("-", Some("-"), b"x").contains("both"));
        assert!(refused("-", None, b"").contains("empty"));
    }

    #[test]
    fn addresses_are_left_to_the_daemon_and_other_names_must_be_directories() {
        let address = "https://github.com/a/b.git#main".to_owned();
        let found = Source::find(&address, None, &mut io::empty()).unwrap();
        assert_eq!(found, Source::Remote { address, dockerfile: None });
        assert_eq!(
            refused("/no/such", None, b""),
            "failed to open the build context /no/such: No such file or directory"
        );
        assert!(
            refused("/etc/passwd", None, b"").starts_with("failed to open the build context /etc/passwd: ")
        );
    }
}
