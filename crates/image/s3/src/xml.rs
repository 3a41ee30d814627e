//! The XML documents in which S3 answers.

use roxmltree::{Document, Node};

use crate::error::Cause;

/// Reads a document whose root has this name.
pub(crate) fn read<T>(
    body: &[u8],
    root: &str,
    take: impl FnOnce(Node<'_, '_>) -> Option<T>,
) -> Result<T, Cause> {
    let text = String::from_utf8_lossy(body);
    // A server that needs long sends spaces first, to keep the connection alive.
    let document = Document::parse(text.trim_start()).ok();
    let found = document.as_ref().map(Document::root_element).filter(|node| node.tag_name().name() == root);
    found.and_then(take).ok_or_else(|| Cause::Protocol(format!("a complete {root} was expected")))
}

/// The children of this name.
pub(crate) fn all<'a, 'i>(node: Node<'a, 'i>, name: &'static str) -> impl Iterator<Item = Node<'a, 'i>> {
    node.children().filter(move |child| child.tag_name().name() == name)
}

/// The text of the first child of this name.
pub(crate) fn text(node: Node<'_, '_>, name: &'static str) -> Option<String> {
    all(node, name).next()?.text().map(str::to_owned)
}

/// Whether a list goes on in another answer.
pub(crate) fn is_truncated(node: Node<'_, '_>) -> bool {
    text(node, "IsTruncated").is_some_and(|text| text == "true")
}

/// A text as the content of an element.
pub(crate) fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
