//! `--output`, `--push` and `--load`: what becomes of the image.

use crate::error::{Error, Result};
use crate::syntax;
use std::path::PathBuf;

/// All that is wanted.
#[derive(Debug, Default, PartialEq)]
pub struct Outputs {
    /// The daemon keeps the image, under its names.
    pub is_kept: bool,
    /// It is pushed to the registries of its names.
    pub is_pushed: bool,
    /// Names beside those of `--tag`.
    pub names: Vec<String>,
    /// Files that are newer than `SOURCE_DATE_EPOCH` get that time.
    pub rewrites_times: bool,
    /// Files that are made of it here.
    pub files: Vec<Output>,
}

/// Files that are made of an image.
#[derive(Debug, PartialEq)]
pub struct Output {
    /// In which form.
    pub form: Form,
    /// Where; `None` for standard output.
    pub path: Option<PathBuf>,
}

/// The form of an image outside the daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// An archive that `load` reads. It is an OCI layout, too.
    Image,
    /// The same as a folder.
    Layout,
    /// An archive with the image's files.
    Archive,
    /// A folder with the image's files.
    Folder,
}

impl Form {
    /// Whether it is the image itself, and not only its files.
    pub fn is_image(self) -> bool {
        matches!(self, Form::Image | Form::Layout)
    }
}

impl Outputs {
    /// Reads the flags. Without any, the daemon keeps the image.
    pub fn parse(outputs: &[String], push: bool, load: bool) -> Result<Outputs> {
        let mut all =
            Outputs { is_kept: push || load || outputs.is_empty(), is_pushed: push, ..Outputs::default() };
        for text in outputs {
            all.add(text)?;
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

    fn add(&mut self, text: &str) -> Result<()> {
        let bad = |why: &str| Error::invalid(format!("invalid output {text:?}: {why}"));
        let fields = syntax::fields(text)?;
        // The short form names only the place.
        if let [place] = fields.as_slice()
            && !place.starts_with("type=")
        {
            let form = if place == "-" { Form::Archive } else { Form::Folder };
            self.files.push(Output { form, path: (place != "-").then(|| place.into()) });
            return Ok(());
        }
        let (mut kind, mut place, mut is_packed) = (String::new(), None, true);
        for field in &fields {
            match field.split_once('=') {
                Some(("type", value)) => value.clone_into(&mut kind),
                Some(("dest", value)) => place = Some(value.to_owned()),
                Some(("name", value)) => self.names.extend(value.split(',').map(str::to_owned)),
                Some(("push", value)) => self.is_pushed |= syntax::boolean("push", value)?,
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
            ("docker" | "oci", Some(place)) if !is_packed && place != "-" => Form::Layout,
            ("docker" | "oci", _) if !is_packed => {
                return Err(bad("with tar=false, dest= must name a folder"));
            }
            ("image" | "registry", None) | ("docker", None) => {
                self.is_kept = true;
                self.is_pushed |= kind == "registry";
                return Ok(());
            }
            ("docker" | "oci", _) => Form::Image,
            ("tar", _) => Form::Archive,
            ("local", Some(place)) if place != "-" => Form::Folder,
            ("local", _) => return Err(bad("dest= must name a folder")),
            // The result stays in the cache. It also becomes an image without a name, which takes no room of its own.
            ("cacheonly", None) => return Ok(()),
            ("image" | "registry", _) => return Err(bad("an image that the daemon keeps has no dest=")),
            _ => return Err(bad("the type must be image, registry, docker, oci, tar, local or cacheonly")),
        };
        let path = place.filter(|place| place != "-").map(PathBuf::from);
        self.files.push(Output { form, path });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(texts: &[&str]) -> Result<Outputs> {
        Outputs::parse(&texts.iter().map(|&text| text.to_owned()).collect::<Vec<_>>(), false, false)
    }

    #[test]
    fn every_form_is_read() {
        let kept = Outputs { is_kept: true, ..Outputs::default() };
        let files = |form, path: Option<&str>| Outputs {
            files: vec![Output { form, path: path.map(PathBuf::from) }],
            ..Outputs::default()
        };
        assert_eq!(parse(&[]).unwrap(), kept);
        assert_eq!(parse(&["type=docker"]).unwrap(), kept);
        assert_eq!(parse(&["out"]).unwrap(), files(Form::Folder, Some("out")));
        assert_eq!(parse(&["-"]).unwrap(), files(Form::Archive, None));
        assert_eq!(parse(&["type=local,dest=out"]).unwrap(), files(Form::Folder, Some("out")));
        assert_eq!(parse(&["type=tar,dest=a.tar"]).unwrap(), files(Form::Archive, Some("a.tar")));
        assert_eq!(parse(&["type=oci"]).unwrap(), files(Form::Image, None));
        assert_eq!(parse(&["type=docker,dest=a"]).unwrap(), files(Form::Image, Some("a")));
        let pushed = Outputs {
            is_kept: true,
            is_pushed: true,
            names: vec!["a".into(), "b".into()],
            ..Outputs::default()
        };
        assert_eq!(parse(&["type=image,\"name=a,b\",push=true"]).unwrap(), pushed);
        assert_eq!(Outputs::parse(&[], true, false).unwrap(), Outputs { is_pushed: true, ..kept });
    }

    #[test]
    fn what_is_impossible_is_refused() {
        for text in ["type=local", "type=image,dest=x", "type=zip,dest=x", "type=oci,colour=red"] {
            assert!(parse(&[text]).unwrap_err().sentence().starts_with("invalid output"), "{text}");
        }
        assert!(parse(&["-", "type=oci"]).is_err());
    }
}
