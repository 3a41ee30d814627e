//! Helpers for S3's XML documents.

use roxmltree::{Document, Node};

use crate::error::Cause;

/// Parses a document whose root element is `root` and extracts a value with `take`.
pub(crate) fn read<T>(
    body: &[u8],
    root: &str,
    take: impl FnOnce(Node<'_, '_>) -> Option<T>,
) -> Result<T, Cause> {
    let text = String::from_utf8_lossy(body);
    // During long operations, servers send leading whitespace to keep the connection alive.
    let document = Document::parse(text.trim_start()).ok();
    let found = document.as_ref().map(Document::root_element).filter(|node| node.tag_name().name() == root);
    found.and_then(take).ok_or_else(|| Cause::Protocol(format!("expected a complete {root}")))
}

/// Iterates over the child elements called `name`.
pub(crate) fn all<'a, 'i>(node: Node<'a, 'i>, name: &'static str) -> impl Iterator<Item = Node<'a, 'i>> {
    node.children().filter(move |child| child.tag_name().name() == name)
}

/// Returns the text of the first child element called `name`.
pub(crate) fn text(node: Node<'_, '_>, name: &'static str) -> Option<String> {
    all(node, name).next()?.text().map(str::to_owned)
}

/// Returns whether a listing has more pages.
pub(crate) fn is_truncated(node: Node<'_, '_>) -> bool {
    text(node, "IsTruncated").is_some_and(|text| text == "true")
}

/// Escapes a string for use as element content.
pub(crate) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
