//! Snapshot encoding that breaks the state's arrays into lines so that they can be parsed in parallel:
//!
//! ```text
//! {"format":4,"meta":{…},"state":{"index":7,"cluster":{…},"nodes":[
//! {…},{…}
//! ],"services":[
//! {…},{…}
//! ,{…}
//! ]}}
//! ```
//!
//! The result is still one JSON document.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::ser::Formatter;
use std::collections::VecDeque;
use std::io::{self, BufRead, Write};
use std::thread::{self, ScopedJoinHandle};

const OBJECTS_PER_LINE: usize = 500;
/// Nesting depth of the state's arrays.
const LIST_DEPTH: usize = 2;
/// Maximum number of parser threads. Additional threads would not help, because a single thread merges the
/// results.
const MAX_THREADS: usize = 8;
/// Heap preallocation in bytes, enough for the objects in a typical line.
const LINE_CAPACITY: usize = 4 << 20;

/// Writes `document` as JSON that is split into lines. The last field of `document` must be an object. Within
/// that object, all array fields must come after the other fields. The module documentation shows an example.
pub fn write(to: impl Write, document: &impl Serialize) -> io::Result<()> {
    Ok(document.serialize(&mut serde_json::Serializer::with_formatter(to, LineFormatter::default()))?)
}

/// Reads a JSON document that was split into lines.
///
/// Parses the first line as type `D`. The following lines contain array elements. Each line of elements is
/// wrapped in an object that has the array as its only field, and is parsed as type `P`. Calls `add` in input
/// order to merge each `P` into the document.
pub fn read<D: DeserializeOwned, P: DeserializeOwned + Send>(
    text: impl BufRead,
    mut add: impl FnMut(&mut D, P),
) -> io::Result<D> {
    let mut lines = text.split(b'\n');
    let mut next = || lines.next().unwrap_or_else(|| Err(io::ErrorKind::UnexpectedEof.into()));
    let first = next()?;
    let mut list = opening(&first).ok_or(io::ErrorKind::InvalidData)?;
    let mut document = crate::json::from_slice(&[&first, b"]}}".as_slice()].concat())?;
    let threads = thread::available_parallelism().map_or(1, usize::from).min(MAX_THREADS);
    thread::scope(|scope| {
        let mut busy = VecDeque::new();
        loop {
            let line = next()?;
            if line.starts_with(b"]") {
                if line.ends_with(b"}}") {
                    break;
                }
                list = opening(&line).ok_or(io::ErrorKind::InvalidData)?;
            } else {
                let part = [b"{", list.as_slice(), line.strip_prefix(b",").unwrap_or(&line), b"]}"].concat();
                busy.push_back(thread::Builder::new().spawn_scoped(scope, move || parse(&part))?);
            }
            if busy.len() > threads
                && let Some(oldest) = busy.pop_front()
            {
                add(&mut document, join(oldest)?);
            }
        }
        for thread in busy {
            add(&mut document, join(thread)?);
        }
        Ok(document)
    })
}

/// If `line` ends by opening an array, returns that `"name":[` suffix.
fn opening(line: &[u8]) -> Option<Vec<u8>> {
    line.ends_with(b"[").then(|| line.rsplit(|byte| *byte == b',').next().unwrap_or(line).to_vec())
}

fn parse<P: DeserializeOwned>(text: &[u8]) -> io::Result<P> {
    // glibc grows a thread's heap only by the requested size, which costs one syscall per page. Grow it once
    // up front.
    drop(std::hint::black_box(Vec::<u8>::with_capacity(LINE_CAPACITY)));
    Ok(crate::json::from_slice(text)?)
}

fn join<P>(thread: ScopedJoinHandle<'_, io::Result<P>>) -> io::Result<P> {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Compact JSON with line breaks.
#[derive(Default)]
struct LineFormatter {
    /// Current nesting depth of objects and arrays.
    depth: usize,
    /// Number of objects written to the current state array.
    count: usize,
}

impl Formatter for LineFormatter {
    fn begin_object<W: ?Sized + Write>(&mut self, to: &mut W) -> io::Result<()> {
        self.depth += 1;
        to.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, to: &mut W) -> io::Result<()> {
        self.depth -= 1;
        to.write_all(b"}")
    }

    fn begin_array<W: ?Sized + Write>(&mut self, to: &mut W) -> io::Result<()> {
        self.depth += 1;
        to.write_all(b"[")
    }

    fn begin_array_value<W: ?Sized + Write>(&mut self, to: &mut W, first: bool) -> io::Result<()> {
        if self.depth == LIST_DEPTH + 1 {
            self.count = if first { 0 } else { self.count + 1 };
            if self.count.is_multiple_of(OBJECTS_PER_LINE) {
                to.write_all(b"\n")?;
            }
        }
        if first { Ok(()) } else { to.write_all(b",") }
    }

    fn end_array<W: ?Sized + Write>(&mut self, to: &mut W) -> io::Result<()> {
        self.depth -= 1;
        if self.depth == LIST_DEPTH { to.write_all(b"\n]") } else { to.write_all(b"]") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gantry_model::id::{NetworkId, NodeId, ServiceId};
    use gantry_model::job::JobRecord;
    use gantry_model::node::Node;
    use gantry_model::service::{ServiceMode, ServiceSpec};
    use gantry_planner::state::Reader;
    use gantry_planner::{Change, ClusterRecord, Object, State, edit, init};
    use serde::Deserialize;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Document<S = State> {
        state: S,
    }

    /// Builds a document from a cluster with one node, a service with two tasks, and `jobs` jobs.
    fn document(jobs: usize) -> Document {
        let (mut state, mut ids) = (State::default(), gantry_planner::Ids::new([2; 32]));
        let now = jiff::Timestamp::UNIX_EPOCH;
        let node = Node { id: NodeId::from_random([1; 17]), ..Node::default() };
        let mut changes =
            init::cluster_created(ClusterRecord::default(), node, NetworkId::from_random([2; 17]));
        let mode = ServiceMode::Replicated { replicas: 2 };
        let spec = ServiceSpec { name: "web".into(), mode, ..ServiceSpec::default() };
        let web = edit::service_created(ServiceId::from_random([3; 17]), spec);
        changes.push(Change::create(Object::Service(Box::new(web))));
        state.apply(1, now, &changes).expect("applied");
        let changes = gantry_planner::plan(&state, now, &mut ids).changes;
        state.apply(2, now, &changes).expect("applied");
        assert_eq!(state.tasks().len(), 2);
        let job = |number| {
            let id = ServiceId::parse(&format!("j{number}")).expect("an id");
            let labels = [("text".to_owned(), "\n],\"tasks\":[\n".to_owned())].into();
            let spec = ServiceSpec { name: id.to_string(), labels, ..ServiceSpec::default() };
            let record = JobRecord { id: id.clone(), ..JobRecord::default() };
            [Object::Service(Box::new(edit::service_created(id, spec))), Object::Job(Box::new(record))]
        };
        let changes: Vec<Change> = (0..jobs).flat_map(job).map(Change::create).collect();
        state.apply(state.index() + 1, jiff::Timestamp::UNIX_EPOCH, &changes).expect("applied");
        Document { state }
    }

    fn written(document: &Document) -> String {
        let mut text = Vec::new();
        write(&mut text, document).expect("written");
        String::from_utf8(text).expect("text")
    }

    fn read_back(text: &str) -> io::Result<Document> {
        let document =
            read(text.as_bytes(), |document: &mut Document<Reader>, part| document.state.add(part))?;
        Ok(Document { state: document.state.finish() })
    }

    #[test]
    fn a_snapshot_in_lines_is_one_json_document_and_is_read_back() {
        for jobs in [0, 1, OBJECTS_PER_LINE, OBJECTS_PER_LINE + 1, OBJECTS_PER_LINE * (MAX_THREADS + 2)] {
            let document = document(jobs);
            let (lines, whole) = (written(&document), serde_json::to_string(&document).expect("JSON"));
            assert!(lines.lines().count() > 2 * jobs / OBJECTS_PER_LINE);
            assert!(lines.replace('\n', "") == whole, "{jobs} jobs: only the breaks are new");
            assert!(serde_json::from_str::<Document>(&lines).expect("as a whole") == document);
            assert!(read_back(&lines).expect("in lines") == document);
        }
        let empty = Document { state: State::default() };
        assert_eq!(read_back(&written(&empty)).expect("no objects"), empty);
    }

    #[test]
    fn a_state_that_is_read_has_the_indexes_of_the_one_that_was_written() {
        let mut document = document(OBJECTS_PER_LINE + 1);
        let id = |text| ServiceId::parse(text).expect("an id");
        let alike =
            edit::service_created(id("alike"), ServiceSpec { name: "J7".into(), ..ServiceSpec::default() });
        let orphan = JobRecord { id: id("orphan"), ..JobRecord::default() };
        let changes = [Object::Service(Box::new(alike)), Object::Job(Box::new(orphan))].map(Change::create);
        let now = jiff::Timestamp::UNIX_EPOCH;
        document.state.apply(document.state.index() + 1, now, &changes).expect("applied");
        let lines = read_back(&written(&document)).expect("in lines").state;
        let whole = document.state;
        // Compare as sets: the order of changes depends on handles, which snapshots do not preserve.
        let plan = |state| {
            let changes = gantry_planner::plan(state, now, &mut gantry_planner::Ids::new([1; 32])).changes;
            changes.iter().map(|change| format!("{change:?}")).collect::<std::collections::BTreeSet<_>>()
        };
        assert!(plan(&lines) == plan(&whole));
        assert_eq!(lines.persistent_services().count(), whole.persistent_services().count());
        for service in whole.services().iter() {
            assert_eq!(lines.service_named(&service.spec.name), Some(service));
            assert_eq!(
                lines.tasks_and_calls(&service.id).count(),
                whole.tasks_and_calls(&service.id).count()
            );
        }
        for node in whole.nodes().iter() {
            assert_eq!(lines.load_of(&node.id), whole.load_of(&node.id));
        }
    }

    #[test]
    fn a_list_of_a_newer_release_is_passed_over() {
        let document = document(1);
        let text = written(&document).replace("\n],\"tasks\":[", "\n],\"new\":[\n{\"a\":1}\n],\"tasks\":[");
        assert!(text.contains("\"new\"") && read_back(&text).expect("read") == document);
    }

    #[test]
    fn a_text_that_is_cut_or_damaged_is_refused() {
        let text = written(&document(1));
        for (end, _) in text.match_indices('\n') {
            for end in [end - 1, end, end + 1] {
                assert!(read_back(&text[..end]).is_err(), "cut at {end}");
            }
        }
        assert!(read_back(&text.replace("\"Paused\":false", "\"Paused\":7")).is_err());
    }
}
