//! Source locations of a project's keys, so that errors found after loading can point to a line.

use crate::error::Location;
use crate::position::Mark;
use crate::tree::{Node, Value};
use std::fmt;
use std::sync::Arc;

/// Index from key paths to their locations in the Compose files.
#[derive(Clone, Default)]
pub struct Locations {
    tree: Arc<Node>,
    files: Arc<[String]>,
    /// The paths of all files that the loader has read, such as included files and env files.
    pub inputs: Arc<[String]>,
}

/// Locations do not affect project equality.
impl PartialEq for Locations {
    fn eq(&self, _: &Locations) -> bool {
        true
    }
}

impl fmt::Debug for Locations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Places").field("files", &self.files).finish_non_exhaustive()
    }
}

impl Locations {
    pub(crate) fn new(tree: Node, files: &[String]) -> Locations {
        Locations { tree: Arc::new(tree), files: files.into(), inputs: Arc::default() }
    }

    /// Returns the source location of a key such as `services.web.ports[1]`. If the key does not appear in
    /// the Compose files, returns the location of the closest parent key that does appear.
    pub fn find(&self, key: &str) -> Option<Location> {
        let (mut node, mut rest, mut at) = (&*self.tree, key, None);
        while let Some((next, left)) = step(node, rest) {
            (node, rest) = (next, left);
            at = mark(node).or(at);
        }
        let Mark { file, line, column } = at?;
        let file = self.files.get((file as usize).checked_sub(1)?)?.clone();
        Some(Location { file, line, column })
    }

    /// Formats a key's source location as a message prefix such as `compose.yaml:6:5: `. If the location is
    /// unknown, returns an empty string.
    pub fn prefix(&self, key: &str) -> String {
        self.find(key).map(|place| format!("{place}: ")).unwrap_or_default()
    }

    /// Guesses which Compose key of `service` the error message `sentence` refers to. Tries, in order:
    ///
    /// 1. The longest key whose name appears in the message.
    /// 2. The key with the longest value that appears in the message.
    /// 3. The key of the service itself.
    pub fn key_for_message(&self, service: &str, sentence: &str) -> String {
        // Normalize so that `port` matches `ports` and `stop-grace-period` matches `stop_grace_period`.
        let plain = |text: &str| text.to_lowercase().replace(['_', '-'], "").trim_end_matches('s').to_owned();
        let words: Vec<String> = sentence.split(|c| !is_of_word(c)).map(plain).collect();
        let is_meant = |key: &&str| {
            let other = match *key {
                "volumes" => "mount",
                "mem_limit" | "mem_reservation" => "memory",
                "memswap_limit" => "memoryswap",
                "cpuset" => "cpus",
                "oom_score_adj" => "oom",
                "stop_signal" => "signal",
                "logging" => "log",
                "deploy" => "constraints",
                "container_name" if sentence.contains("container name") => return true,
                "cpu_quota" => "quota",
                "healthcheck" => "healthconfig",
                key => key,
            };
            words.contains(&plain(key)) || words.contains(&plain(other))
        };
        let keys = self.tree.get("services").and_then(|all| all.get(service)).and_then(Node::map);
        let keys = keys.into_iter().flatten().map(|(key, node)| (&**key, node));
        let named = keys.clone().map(|(key, _)| key).filter(is_meant).max_by_key(|key| key.len());
        let quoted = || {
            // These keys hold free-form text, which would cause false matches.
            let keys =
                keys.filter(|(key, _)| !["environment", "labels", "depends_on", "command"].contains(key));
            keys.filter_map(|(key, node)| Some((longest_in(node, sentence)?, key))).max().map(|(_, key)| key)
        };
        match named.or_else(quoted) {
            Some(key) => format!("services.{service}.{key}"),
            None => format!("services.{service}"),
        }
    }
}

fn is_of_word(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '-' || letter == '_'
}

/// Returns the length of the longest string under `node` that appears in `sentence` as a whole word.
fn longest_in(node: &Node, sentence: &str) -> Option<usize> {
    match &node.value {
        Value::Text(text) if text.len() > 2 => {
            // Messages quote mounts without their access mode.
            let text = text.trim_end_matches(":ro").trim_end_matches(":rw");
            let is_whole = |(at, _): (usize, &str)| {
                !sentence[..at].ends_with(is_of_word) && !sentence[at + text.len()..].starts_with(is_of_word)
            };
            sentence.match_indices(text).any(is_whole).then_some(text.len())
        }
        Value::List(list) => list.iter().filter_map(|node| longest_in(node, sentence)).max(),
        Value::Map(map) => map.values().filter_map(|node| longest_in(node, sentence)).max(),
        _ => None,
    }
}

/// Finds the child of `node` that the start of `path` names. Returns that child and the rest of the path. A
/// map key can itself contain dots, so the longest matching key is chosen.
fn step<'a, 'k>(node: &'a Node, path: &'k str) -> Option<(&'a Node, &'k str)> {
    match &node.value {
        Value::Map(map) => {
            let path = path.strip_prefix('.').unwrap_or(path);
            let entry = |(key, node): (&Arc<str>, &'a Node)| {
                let rest = path.strip_prefix(&**key)?;
                (rest.is_empty() || rest.starts_with(['.', '['])).then_some((node, rest))
            };
            map.iter().filter_map(entry).min_by_key(|(_, rest)| rest.len())
        }
        Value::List(list) => {
            let (index, rest) = path.strip_prefix('[')?.split_once(']')?;
            Some((list.get(index.parse::<usize>().ok()?)?, rest))
        }
        _ => None,
    }
}

/// Returns the position to report for a node. For a map or list, this is the position of the key that
/// introduces it, which can be several lines above the first item.
fn mark(node: &Node) -> Option<Mark> {
    let marks = match node.value {
        Value::Map(_) | Value::List(_) => [node.key, node.at],
        _ => [node.at, node.key],
    };
    marks.into_iter().find(|mark| *mark != Mark::default())
}

#[cfg(test)]
mod tests {
    use crate::{Host, ReadError, Request, Variables, load};

    struct Memory;

    impl Host for Memory {
        fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
            let text =
                "services:\n  a.b:\n    image: x\n    ports:\n      - '80'\n      - '81:81'\n    ipc: host\n";
            if path == "/shop/compose.yaml" { Ok(text.into()) } else { Err(ReadError::Missing) }
        }

        fn variables(&self) -> Variables {
            Variables::new()
        }
    }

    #[test]
    fn a_key_has_a_place_or_that_of_the_one_above() {
        let request = Request { dir: "/shop".to_owned(), ..Request::default() };
        let places = load(&request, &Memory).expect("a project").project.locations;
        let place = |key: &str| places.find(key).map(|place| (place.line, place.column));
        assert_eq!(place("services.a.b"), Some((2, 3)));
        assert_eq!(place("services.a.b.ipc"), Some((7, 10)));
        assert_eq!(place("services.a.b.ports[1].host_ip"), Some((6, 9)));
        assert_eq!(place("services.a.b.dns"), Some((2, 3)));
        assert_eq!(places.key_for_message("a.b", "port '81' is already in use"), "services.a.b.ports");
        assert_eq!(places.key_for_message("a.b", "invalid memory value"), "services.a.b");
    }
}
