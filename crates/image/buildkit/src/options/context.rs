//! A context is where a build takes files or an image from.

use std::fmt;

/// The address of what the client was given on its standard input, up to the path.
pub(crate) const UPLOAD_URL_PREFIX: &str = "http://buildkit-session/";

/// Where files or an image come from.
#[derive(Clone, PartialEq, Eq)]
pub enum Context {
    /// A directory of the client's session, by its name there.
    Directory(String),
    /// An archive from the client's standard input ([`crate::session::Session::upload`]).
    Upload(String),
    /// The result of another build ([`crate::Request::inputs`]).
    Input(String),
    /// An image.
    Image(String),
    /// An image in a folder of the client: `NAME@DIGEST`, in [`crate::session::Store::Layout`].
    Layout(String),
    /// An archive or a git repository, by its address. It may have a password in it, which is not printed.
    Remote(String),
}

impl Context {
    /// Reads the value of `context` or `context:NAME`.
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
