//! The embedded frontend files. `cargo xtask build` uses npm to bundle the sources in `web` into `dist`. A
//! build without npm serves a placeholder page.

/// File names and their gzip-compressed contents.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// The index page of a build without the frontend.
const PLACEHOLDER_PAGE: &str = "<!doctype html><meta charset=utf-8><title>Gantry</title>\
<p>This gantry was built without the dashboard. <code>cargo xtask build</code> adds it if npm is installed.";

/// A static file to serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct File {
    /// The MIME type.
    pub kind: &'static str,
    /// The response body.
    pub bytes: &'static [u8],
    /// Whether the content is compressed by gzip.
    pub is_compressed: bool,
}

/// Returns whether this build includes the frontend.
pub fn is_there() -> bool {
    !FILES.is_empty()
}

/// Looks up an embedded file by name, such as `index.html`.
pub fn file(name: &str) -> Option<File> {
    if !is_there() && name == "index.html" {
        return Some(File { kind: kind(name), bytes: PLACEHOLDER_PAGE.as_bytes(), is_compressed: false });
    }
    let (_, bytes) = FILES.iter().find(|(file, _)| *file == name)?;
    Some(File { kind: kind(name), bytes, is_compressed: true })
}

fn kind(name: &str) -> &'static str {
    match name.rsplit_once('.').map_or("", |(_, kind)| kind) {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "application/octet-stream",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn there_is_always_a_first_page() {
        let page = file("index.html").expect("a page");
        assert_eq!(page.kind, "text/html; charset=utf-8");
        assert_eq!(page.is_compressed, is_there());
        assert_eq!(file("../Cargo.toml"), None);
    }
}
