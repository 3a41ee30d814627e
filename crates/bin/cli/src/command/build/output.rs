//! `--output`, `--push` and `--load`: what becomes of the image.

use crate::error::{Error, Result};
use crate::syntax;
use gantry_model::reference::Reference;
use std::path::PathBuf;

/// All that is wanted.
#[derive(Debug, Default, PartialEq)]
pub struct Outputs {
    /// The daemon keeps the image, under its names.
    pub is_kept: bool,
    /// Those names, whole.
    pub names: Vec<String>,
    /// Those of them under which it is pushed.
    pub pushed: Vec<String>,
    /// Files that are newer than `SOURCE_DATE_EPOCH` get that time.
    pub rewrites_times: bool,
    /// Files that are made of it here.
    pub files: Vec<Output>,
}

/// Files that are made of an image.
#[derive(Debug, PartialEq)]
pub struct Output {
    /// In which form.
    pub form: ExportFormat,
    /// Where; `None` for standard output.
    pub path: Option<PathBuf>,
    /// The whole names of the image in there.
    pub names: Vec<String>,
}

/// The form of an image outside the daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExportFormat {
    /// An archive that `load` reads. It is an OCI layout, too.
    Image,
    /// The same as a folder.
    Layout,
    /// An archive with the image's files.
    Archive,
    /// A folder with the image's files.
    Dir,
}

impl ExportFormat {
    /// Whether it is the image itself, and not only its files.
    pub fn is_image(self) -> bool {
        matches!(self, ExportFormat::Image | ExportFormat::Layout)
    }
}

impl Outputs {
    /// Reads the flags. Without any, the daemon keeps the image. Each output has the tags, and its own names.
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
            return Err(Error::invalid("only one --output can go to standard output"));
        }
        Ok(all)
    }

    /// Whether an archive goes to standard output.
    pub fn has_stdout(&self) -> bool {
        self.files.iter().any(|output| output.path.is_none())
    }

    /// The names in all outputs.
    pub fn all_names(&self) -> Vec<String> {
        let mut all = self.names.clone();
        self.files.iter().for_each(|output| add_new(&mut all, &output.names));
        all
    }

    fn keep(&mut self, names: Vec<String>, push: bool) -> Result<()> {
        if push && names.is_empty() {
            return Err(Error::invalid("an image needs a name to be pushed: add one with -t"));
        }
        self.is_kept = true;
        add_new(&mut self.names, &names);
        if push {
            add_new(&mut self.pushed, &names);
        }
        Ok(())
    }

    /// With `pushes_all` (`--push`), an image that the daemon keeps is pushed, as with buildx.
    fn add(&mut self, text: &str, mut names: Vec<String>, pushes_all: bool) -> Result<()> {
        let bad = |reason: &str| Error::invalid(format!("invalid output {text:?}: {reason}"));
        let fields = syntax::fields(text)?;
        // The short form names only the place.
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
                // Images always have these forms.
                Some(("oci-mediatypes" | "unpack", _) | ("compression", "gzip")) => {}
                Some(("compression" | "compression-level" | "force-compression", _)) => {
                    eprintln!(
                        "WARNING: {field} has no effect: layers are compressed with gzip when they are pushed"
                    );
                }
                _ => {
                    return Err(bad(&format!(
                        "{field:?} is not type=, dest=, name=, push=, tar= or rewrite-timestamp="
                    )));
                }
            }
        }
        let form = match (kind.as_str(), &place) {
            ("docker" | "oci", Some(place)) if !is_packed && place != "-" => ExportFormat::Layout,
            ("docker" | "oci", _) if !is_packed => {
                return Err(bad("with tar=false, dest= must name a folder"));
            }
            ("image" | "registry", None) | ("docker", None) => {
                return self.keep(names, push || pushes_all || kind == "registry");
            }
            ("docker" | "oci", _) => ExportFormat::Image,
            ("tar", _) => ExportFormat::Archive,
            ("local", Some(place)) if place != "-" => ExportFormat::Dir,
            ("local", _) => return Err(bad("dest= must name a folder")),
            // The result stays in the cache. It also becomes an image without a name, which takes no room of its own.
            ("cacheonly", None) => return Ok(()),
            ("image" | "registry", _) => return Err(bad("an image that the daemon keeps has no dest=")),
            _ => return Err(bad("the type must be image, registry, docker, oci, tar, local or cacheonly")),
        };
        if push {
            return Err(bad("files are not pushed: add an output of type=registry"));
        }
        let path = place.filter(|place| place != "-").map(PathBuf::from);
        self.files.push(Output { form, path, names });
        Ok(())
    }
}

/// The whole name of an image: `docker.io/library/a:latest`.
fn full_name(name: &str) -> Result<String> {
    match Reference::parse(name) {
        Ok(reference) => Ok(reference.with_default_tag().to_string()),
        Err(error) => Err(Error::invalid(format!("invalid name {name:?} for an image: {error}"))),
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
