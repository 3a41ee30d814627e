//! Locations of build contexts.

use std::fmt;

/// URL prefix of contexts that the client reads from its stdin.
pub(crate) const UPLOAD_URL_PREFIX: &str = "http://buildkit-session/";

/// The location of a main or named context.
#[derive(Clone, PartialEq, Eq)]
pub enum Context {
    /// A named directory in the client's session.
    Directory(String),
    /// An archive from the client's standard input ([`crate::session::Session::upload`]).
    Upload(String),
    /// The result of another build ([`crate::Request::inputs`]).
    Input(String),
    /// An image reference.
    Image(String),
    /// An image in an OCI layout on the client, as `NAME@DIGEST`; see [`crate::session::Store::Layout`].
    Layout(String),
    /// The URL of an archive or Git repository. `Debug` removes any credentials.
    Remote(String),
}

impl Context {
    /// Parses the value of the `context` or `context:NAME` attribute.
    pub(super) fn read(text: &str) -> Context {
        type Constructor = fn(String) -> Context;
        let forms: [(&str, Constructor); 5] = [
            (UPLOAD_URL_PREFIX, Context::Upload),
            ("local:", Context::Directory),
            ("input:", Context::Input),
            ("docker-image://", Context::Image),
            ("oci-layout://", Context::Layout),
        ];
        let form = forms.iter().find_map(|(start, make)| Some(make(text.strip_prefix(start)?.to_owned())));
        form.unwrap_or_else(|| Context::Remote(text.to_owned()))
    }
}

impl fmt::Debug for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, text) = match self {
            Context::Directory(text) => ("Directory", text),
            Context::Upload(text) => ("Upload", text),
            Context::Input(text) => ("Input", text),
            Context::Image(text) => ("Image", text),
            Context::Layout(text) => ("Layout", text),
            Context::Remote(text) => {
                return write!(f, "Remote({:?})", gantry_model::url::without_logins(text));
            }
        };
        f.debug_tuple(name).field(text).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_in_an_address_is_not_printed() {
        let shown = format!("{:?}", Context::read("https://me:secret@host/a@b.git"));
        assert_eq!(shown, r#"Remote("https://host/a@b.git")"#);
    }
}
