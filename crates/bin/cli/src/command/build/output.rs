//! `--output`, `--push` and `--load`: destinations of the built image.

use crate::error::{Error, Result};
use crate::syntax;
use gantry_model::reference::Reference;
use std::path::PathBuf;

/// The combined outputs requested for a build.
#[derive(Debug, Default, PartialEq)]
pub struct Outputs {
    /// Whether the image is kept in the daemon's image store.
    pub is_kept: bool,
    /// Fully qualified names to tag the stored image with.
    pub names: Vec<String>,
    /// The subset of `names` to push.
    pub pushed: Vec<String>,
    /// Whether file timestamps are clamped to `SOURCE_DATE_EPOCH`.
    pub rewrites_times: bool,
    /// Outputs that the client writes to a local file, a directory or standard output.
    pub files: Vec<Output>,
}

/// An export of the image to a local file, a directory or standard output.
#[derive(Debug, PartialEq)]
pub struct Output {
    /// Export format.
    pub form: ExportFormat,
    /// Destination path, or `None` for standard output.
    pub path: Option<PathBuf>,
    /// Fully qualified image names to record in the export.
    pub names: Vec<String>,
}

/// The format of an exported image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExportFormat {
    /// An image archive that is valid both as input to `gantry load` and as an OCI layout.
    Image,
    /// An OCI layout directory.
    Layout,
    /// A tar archive of the image's filesystem.
    Archive,
    /// A directory containing the image's filesystem.
    Dir,
}

impl ExportFormat {
    /// Returns whether the format holds a complete image rather than just its filesystem.
    pub fn is_image(self) -> bool {
        matches!(self, ExportFormat::Image | ExportFormat::Layout)
    }
}

impl Outputs {
    /// Parses `--output`, `--tag`, `--push` and `--load`. If no `--output` is given, the image is stored in
    /// the daemon. Every output gets the image names from `--tag`. An `--output` value can specify additional
    /// names for that output.
    pub fn parse(outputs: &[String], tags: &[String], push: bool, load: bool) -> Result<Outputs> {
        let tags = tags.iter().map(|tag| full_name(tag)).collect::<Result<Vec<_>>>()?;
        let mut all = Outputs::default();
        for text in outputs {
            all.add(text, tags.clone(), push)?;
        }
        if !all.is_kept && (push || load || outputs.is_empty()) {
            all.keep(tags, push)?;
        }
        if all.files.iter().filter(|output| output.path.is_none()).count() > 1 {
            return Err(Error::invalid("only one --output can write to standard output"));
        }
        Ok(all)
    }

    /// Returns whether any output writes to standard output.
    pub fn has_stdout(&self) -> bool {
        self.files.iter().any(|output| output.path.is_none())
    }

    /// Returns the distinct image names across all outputs.
    pub fn all_names(&self) -> Vec<String> {
        let mut all = self.names.clone();
        self.files.iter().for_each(|output| add_new(&mut all, &output.names));
        all
    }

    fn keep(&mut self, names: Vec<String>, push: bool) -> Result<()> {
        if push && names.is_empty() {
            return Err(Error::invalid("cannot push an image without a name: specify one with -t"));
        }
        self.is_kept = true;
        add_new(&mut self.names, &names);
        if push {
            add_new(&mut self.pushed, &names);
        }
        Ok(())
    }

    /// Parses one `--output` value and adds the output. `pushes_all` is `true` if `--push` was given. In that
    /// case, every output that stores the image in the daemon also pushes the image, as in buildx.
    fn add(&mut self, text: &str, mut names: Vec<String>, pushes_all: bool) -> Result<()> {
        let bad = |reason: &str| Error::invalid(format!("invalid output {text:?}: {reason}"));
        let fields = syntax::fields(text)?;
        // The short form is just a destination.
        if let [place] = fields.as_slice()
            && !place.starts_with("type=")
        {
            let form = if place == "-" { ExportFormat::Archive } else { ExportFormat::Dir };
            self.files.push(Output { form, path: (place != "-").then(|| place.into()), names });
            return Ok(());
        }
        let (mut kind, mut place, mut is_packed, mut push) = (String::new(), None, true, false);
        for field in &fields {
            match field.split_once('=') {
                Some(("type", value)) => value.clone_into(&mut kind),
                Some(("dest", value)) => place = Some(value.to_owned()),
                Some(("name", value)) => {
                    add_new(&mut names, &value.split(',').map(full_name).collect::<Result<Vec<_>>>()?)
                }
                Some(("push", value)) => push = syntax::boolean("push", value)?,
                Some(("rewrite-timestamp", value)) => {
                    self.rewrites_times |= syntax::boolean("rewrite-timestamp", value)?;
                }
                Some(("tar", value)) => is_packed = syntax::boolean("tar", value)?,
                // These options match the built-in behavior.
                Some(("oci-mediatypes" | "unpack", _) | ("compression", "gzip")) => {}
                Some(("compression" | "compression-level" | "force-compression", _)) => {
                    eprintln!(
                        "WARNING: {field} has no effect because pushed layers are always compressed with gzip"
                    );
                }
                _ => {
                    return Err(bad(&format!(
                        "unknown field {field:?}: expected type=, dest=, name=, push=, tar= or \
                         rewrite-timestamp="
                    )));
                }
            }
        }
        let form = match (kind.as_str(), &place) {
            ("docker" | "oci", Some(place)) if !is_packed && place != "-" => ExportFormat::Layout,
            ("docker" | "oci", _) if !is_packed => {
                return Err(bad("with tar=false, dest= must specify a directory"));
            }
            ("image" | "registry", None) | ("docker", None) => {
                return self.keep(names, push || pushes_all || kind == "registry");
            }
            ("docker" | "oci", _) => ExportFormat::Image,
            ("tar", _) => ExportFormat::Archive,
            ("local", Some(place)) if place != "-" => ExportFormat::Dir,
            ("local", _) => return Err(bad("dest= must specify a directory")),
            // The result stays in the build cache. An untagged image is also created but uses no extra space.
            ("cacheonly", None) => return Ok(()),
            ("image" | "registry", _) => {
                return Err(bad("dest= is not supported for type=image or type=registry"));
            }
            _ => return Err(bad("the type must be image, registry, docker, oci, tar, local or cacheonly")),
        };
        if push {
            return Err(bad(
                "file outputs cannot be pushed. To push the image as well, add a separate --output \
                 type=registry",
            ));
        }
        let path = place.filter(|place| place != "-").map(PathBuf::from);
        self.files.push(Output { form, path, names });
        Ok(())
    }
}

/// Returns the fully qualified image name, such as `docker.io/library/a:latest`.
fn full_name(name: &str) -> Result<String> {
    match Reference::parse(name) {
        Ok(reference) => Ok(reference.with_default_tag().to_string()),
        Err(error) => Err(Error::invalid(format!("invalid image name {name:?}: {error}"))),
    }
}

fn add_new(all: &mut Vec<String>, names: &[String]) {
    for name in names {
        if !all.contains(name) {
            all.push(name.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(texts: &[&str]) -> Result<Outputs> {
        Outputs::parse(&texts.iter().map(|&text| text.to_owned()).collect::<Vec<_>>(), &[], false, false)
    }

    #[test]
    fn every_form_is_read() {
        let kept = Outputs { is_kept: true, ..Outputs::default() };
        let files = |form, path: Option<&str>| Outputs {
            files: vec![Output { form, path: path.map(PathBuf::from), names: vec![] }],
            ..Outputs::default()
        };
        assert_eq!(parse(&[]).unwrap(), kept);
        assert_eq!(parse(&["type=docker"]).unwrap(), kept);
        assert_eq!(parse(&["out"]).unwrap(), files(ExportFormat::Dir, Some("out")));
        assert_eq!(parse(&["-"]).unwrap(), files(ExportFormat::Archive, None));
        assert_eq!(parse(&["type=local,dest=out"]).unwrap(), files(ExportFormat::Dir, Some("out")));
        assert_eq!(parse(&["type=tar,dest=a.tar"]).unwrap(), files(ExportFormat::Archive, Some("a.tar")));
        assert_eq!(parse(&["type=oci"]).unwrap(), files(ExportFormat::Image, None));
        assert_eq!(parse(&["type=docker,dest=a"]).unwrap(), files(ExportFormat::Image, Some("a")));
        let names = vec!["docker.io/library/a:latest".to_owned(), "x.io/b:2".to_owned()];
        let pushed = Outputs { names: names.clone(), pushed: names, ..kept };
        assert_eq!(parse(&["type=image,\"name=a,x.io/b:2\",push=true"]).unwrap(), pushed);
        assert_eq!(Outputs::parse(&[], &["a".into(), "x.io/b:2".into()], true, false).unwrap(), pushed);
    }

    #[test]
    fn what_is_impossible_is_refused() {
        for text in ["type=local", "type=image,dest=x", "type=zip,dest=x", "type=oci,colour=red"] {
            assert!(parse(&[text]).unwrap_err().sentence().starts_with("invalid output"), "{text}");
        }
        assert!(parse(&["type=image,name=A"]).unwrap_err().sentence().contains("\"A\""));
        assert!(parse(&["-", "type=oci"]).is_err());
    }
}
