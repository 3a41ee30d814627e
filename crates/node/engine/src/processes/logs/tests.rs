//! Log reader tests using generated log files.

use super::*;
use futures_util::StreamExt;
use std::io::Write;

fn rotated(path: &Path, number: u32) -> PathBuf {
    name(path, number, Form::Plain)
}

struct Scratch(PathBuf);

impl Scratch {
    fn new(name: &str) -> Scratch {
        let dir = std::env::temp_dir().join(format!("gty-{}-log-{name}", std::process::id()));
        std::fs::create_dir_all(&dir).unwrap();
        Scratch(dir.join("x-json.log"))
    }

    fn log(&self) -> Log {
        Log { path: self.0.clone(), max_file: 5, monitor: None }
    }

    fn write(&self, number: u32, lines: std::ops::Range<u32>) {
        let path = rotated(&self.0, number);
        let mut file = File::options().create(true).append(true).open(path).unwrap();
        for line in lines {
            writeln!(
                file,
                r#"{{"log":"line {line}\n","stream":"{}","time":"2026-01-01T00:00:{line:02}.000000001Z"}}"#,
                if line % 2 == 0 { "stdout" } else { "stderr" }
            )
            .unwrap();
        }
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(self.0.parent().unwrap());
    }
}

const BOTH: LogOptions =
    LogOptions { stdout: true, stderr: true, since: None, until: None, tail: None, follow: false };

/// Opens a log and streams it, without a monitor.
fn open(
    scratch: &Scratch,
    options: LogOptions,
    ended: impl Future<Output = EndReason> + Send + 'static,
) -> impl futures_util::Stream<Item = Result<LogLine>> + Unpin {
    let reader = Reader::open(scratch.log(), None, Tail::new(&options), options.follow);
    let batches = stream(options, ended, std::future::ready(reader));
    tokio_stream::wrappers::ReceiverStream::new(batches).flat_map(futures_util::stream::iter)
}

async fn read(scratch: &Scratch, options: LogOptions) -> Vec<String> {
    open(scratch, options, std::future::ready(EndReason::Over))
        .map(|line| text(line.unwrap()))
        .collect()
        .await
}

fn text(line: LogLine) -> String {
    String::from_utf8(line.bytes.to_vec()).unwrap()
}

#[tokio::test]
async fn rotated_files_are_read_in_order_and_from_the_end() {
    let scratch = Scratch::new("order");
    scratch.write(2, 0..3);
    scratch.write(1, 3..6);
    scratch.write(0, 6..8);
    assert_eq!(read(&scratch, BOTH).await.len(), 8);
    assert_eq!(
        read(&scratch, LogOptions { tail: Some(4), ..BOTH }).await,
        ["line 4\n", "line 5\n", "line 6\n", "line 7\n"]
    );
    assert_eq!(read(&scratch, LogOptions { tail: Some(5), ..BOTH }).await[0], "line 3\n");
    assert_eq!(read(&scratch, LogOptions { tail: Some(99), ..BOTH }).await.len(), 8);
    assert_eq!(read(&scratch, LogOptions { tail: Some(0), ..BOTH }).await.len(), 0);
    assert_eq!(read(&scratch, LogOptions { stderr: false, ..BOTH }).await.len(), 4);
    let since = Some("2026-01-01T00:00:06Z".parse().unwrap());
    assert_eq!(read(&scratch, LogOptions { since, ..BOTH }).await, ["line 6\n", "line 7\n"]);
    let until = Some("2026-01-01T00:00:01.5Z".parse().unwrap());
    assert_eq!(read(&scratch, LogOptions { until, ..BOTH }).await, ["line 0\n", "line 1\n"]);
}

fn numbered(lines: std::ops::Range<u32>) -> Vec<String> {
    lines.map(|line| format!("line {line}\n")).collect()
}

#[tokio::test]
async fn compressed_files_are_read_like_plain_ones() {
    let scratch = Scratch::new("packed");
    scratch.write(2, 0..3);
    scratch.write(1, 3..6);
    scratch.write(0, 6..8);
    scratch.log().compress().unwrap();
    assert!(!rotated(&scratch.0, 2).exists() && name(&scratch.0, 1, Form::Packed).exists());
    for tail in 0..10 {
        let lines = read(&scratch, LogOptions { tail: Some(tail as usize), ..BOTH }).await;
        assert_eq!(lines, numbered(8_u32.saturating_sub(tail)..8));
        for end in [2_u32, 5, 7] {
            let until = Some(format!("2026-01-01T00:00:0{end}Z").parse().unwrap());
            let lines = read(&scratch, LogOptions { tail: Some(tail as usize), until, ..BOTH }).await;
            assert_eq!(lines, numbered(end.saturating_sub(tail)..end));
        }
    }
    let since = Some("2026-01-01T00:00:02Z".parse().unwrap());
    assert_eq!(read(&scratch, LogOptions { since, ..BOTH }).await, numbered(2..8));
    std::fs::write(name(&scratch.0, 2, Form::Packed), b"damaged").unwrap();
    assert_eq!(read(&scratch, BOTH).await, numbered(3..8));
}

#[tokio::test]
async fn a_full_disk_costs_no_line_and_the_next_round_goes_on() {
    let scratch = Scratch::new("full");
    scratch.write(1, 0..3);
    scratch.write(0, 3..5);
    std::os::unix::fs::symlink("/dev/full", scratch.0.with_file_name("packing.gz")).unwrap();
    assert!(scratch.log().compress().unwrap_err().full_message().contains("No space left"));
    assert!(!name(&scratch.0, 1, Form::Packed).exists());
    assert_eq!(read(&scratch, BOTH).await, numbered(0..5));
    scratch.log().compress().unwrap();
    assert!(!rotated(&scratch.0, 1).exists());
    assert_eq!(read(&scratch, BOTH).await, numbered(0..5));
}

#[tokio::test]
async fn a_file_that_a_death_left_in_both_forms_is_read_once() {
    let scratch = Scratch::new("both");
    scratch.write(1, 0..3);
    scratch.write(0, 3..5);
    let kept = scratch.0.with_file_name("kept");
    std::fs::hard_link(rotated(&scratch.0, 1), &kept).unwrap();
    scratch.log().compress().unwrap();
    // Simulate an engine crash between rename and unlink, then a monitor crash during rotation.
    for number in [1, 2] {
        std::fs::hard_link(&kept, rotated(&scratch.0, number)).unwrap();
        assert_eq!(read(&scratch, BOTH).await, numbered(0..5));
        std::fs::remove_file(rotated(&scratch.0, number)).unwrap();
    }
}

#[tokio::test]
async fn following_repeats_nothing_when_its_file_is_compressed() {
    let scratch = Scratch::new("overtaken");
    scratch.write(0, 0..2);
    let mut reader = Reader::open(scratch.log(), None, None, true).unwrap();
    assert_eq!(reader.lines().unwrap().len(), 2);
    std::fs::rename(&scratch.0, rotated(&scratch.0, 1)).unwrap();
    scratch.write(0, 2..3);
    scratch.log().compress().unwrap();
    assert!(reader.look_for_successors().unwrap());
    assert_eq!(reader.lines().unwrap().into_iter().map(text).collect::<Vec<_>>(), numbered(2..3));
}

#[tokio::test]
async fn damaged_and_missing_logs_do_not_stop_the_reader() {
    let scratch = Scratch::new("damaged");
    assert_eq!(read(&scratch, BOTH).await.len(), 0);
    scratch.write(0, 0..1);
    File::options().append(true).open(&scratch.0).unwrap().write_all(b"{\"log\":\"cut\n").unwrap();
    scratch.write(0, 1..2);
    assert_eq!(read(&scratch, BOTH).await, ["line 0\n", "line 1\n"]);
}

#[tokio::test]
async fn following_goes_on_over_a_rotation_until_the_end() {
    let scratch = Scratch::new("follow");
    scratch.write(0, 0..2);
    let (end, ended) = tokio::sync::oneshot::channel::<()>();
    let mut lines = open(&scratch, LogOptions { follow: true, ..BOTH }, async {
        let _ = ended.await;
        EndReason::Over
    });
    for _ in 0..2 {
        lines.next().await.unwrap().unwrap();
    }
    scratch.write(0, 2..3);
    std::fs::rename(&scratch.0, rotated(&scratch.0, 1)).unwrap();
    scratch.write(0, 3..5);
    for expected in 2..5 {
        assert_eq!(text(lines.next().await.unwrap().unwrap()), format!("line {expected}\n"));
    }
    // Logging continues after an external truncation.
    File::create(&scratch.0).unwrap();
    scratch.write(0, 5..6);
    assert_eq!(text(lines.next().await.unwrap().unwrap()), "line 5\n");
    end.send(()).unwrap();
    assert!(lines.next().await.is_none());
}

#[tokio::test]
async fn a_reader_has_all_that_was_there_when_it_began() {
    let scratch = Scratch::new("held");
    scratch.write(1, 0..3);
    scratch.write(0, 3..6);
    let lines = open(&scratch, BOTH, std::future::ready(EndReason::Over));
    // Append, rotate and remove the file before the reader catches up.
    scratch.write(0, 6..9);
    std::fs::remove_file(rotated(&scratch.0, 1)).unwrap();
    std::fs::rename(&scratch.0, rotated(&scratch.0, 1)).unwrap();
    scratch.write(0, 9..12);
    let lines: Vec<String> = lines.map(|line| text(line.unwrap())).collect().await;
    assert_eq!(lines, (0..6).map(|line| format!("line {line}\n")).collect::<Vec<_>>());
}

#[tokio::test]
async fn who_follows_when_the_daemon_stops_is_told() {
    let scratch = Scratch::new("stops");
    scratch.write(0, 0..1);
    let mut lines =
        open(&scratch, LogOptions { follow: true, ..BOTH }, std::future::ready(EndReason::Closing));
    assert_eq!(text(lines.next().await.unwrap().unwrap()), "line 0\n");
    assert!(lines.next().await.unwrap().is_err());
    assert!(lines.next().await.is_none());
}

#[tokio::test]
async fn tail_counts_a_split_line_once_across_rotated_files() {
    let scratch = Scratch::new("split");
    let part = "x".repeat(16 * 1024);
    let write = |number: u32, texts: &[&str]| {
        let mut file = File::create(rotated(&scratch.0, number)).unwrap();
        for text in texts {
            let record = serde_json::json!({"log": text, "stream": "stdout", "time": "2026-01-01T00:00:00Z"});
            writeln!(file, "{record}").unwrap();
        }
    };
    write(1, &["first\n", &part]);
    write(0, &[&part, "end\n", "last\n"]);
    for _form in [Form::Plain, Form::Packed] {
        for (lines, records) in [(0, 0), (1, 1), (2, 4), (3, 5), (4, 5)] {
            assert_eq!(read(&scratch, LogOptions { tail: Some(lines), ..BOTH }).await.len(), records);
        }
        scratch.log().compress().unwrap();
    }
    write(0, &[part.as_str(); 70]);
    assert_eq!(read(&scratch, LogOptions { tail: Some(1), ..BOTH }).await.len(), 64);
}

/// Returns the result of a search, with a dash before each line of context.
fn search(scratch: &Scratch, search: search::LogSearch) -> Vec<String> {
    let reader = Reader::open(scratch.log(), None, None, false).unwrap();
    let mut searcher = search::Searcher::new(reader, search);
    let found = std::iter::from_fn(|| searcher.step().unwrap()).flatten();
    found.map(|it| format!("{}{}", if it.is_context { "-" } else { "" }, text(it.line).trim_end())).collect()
}

fn matching(pattern: &str, is_fixed: bool, context: usize) -> search::LogSearch {
    let pattern = Some(search::LogPattern::new(pattern, is_fixed, true).unwrap());
    search::LogSearch { pattern, context, ..Default::default() }
}

#[test]
fn a_search_finds_context_across_files_and_stays_in_its_period() {
    let scratch = Scratch::new("search");
    scratch.write(2, 0..3);
    scratch.write(1, 3..6);
    scratch.write(0, 6..9);
    scratch.log().compress().unwrap();
    // The first pattern skips records without parsing them, and the second one cannot.
    for pattern in ["LINE 3|line 5", "^line [35]$"] {
        let found = search(&scratch, matching(pattern, false, 1));
        assert_eq!(found, ["-line 2", "line 3", "-line 4", "line 5", "-line 6"]);
    }
    assert_eq!(search(&scratch, matching("stdout", true, 1)), [""; 0]);
    assert_eq!(search(&scratch, matching("line.", true, 0)), [""; 0]);
    let [since, until] = [4, 7].map(|second| format!("2026-01-01T00:00:0{second}Z").parse().ok());
    let found = search(&scratch, search::LogSearch { since, until, ..matching("line 5", true, 9) });
    assert_eq!(found, ["-line 4", "line 5", "-line 6"]);
}

#[test]
fn a_search_finds_escaped_text_and_text_where_a_long_line_is_split() {
    let scratch = Scratch::new("split");
    let start = format!("{}nee", "x".repeat(16 * 1024 - 3));
    let record =
        |text: &str| format!(r#"{{"log":"{text}","stream":"stdout","time":"2026-01-01T00:00:00Z"}}"#);
    let records = [record(&start), record(r"dle\n"), record(r#"\u003cb\u003e \"a\"\n"#), String::new()];
    std::fs::write(&scratch.0, records.join("\n")).unwrap();
    assert_eq!(search(&scratch, matching("needle", true, 0)), [format!("{start}dle")]);
    std::fs::write(&scratch.0, records[2..].join("\n")).unwrap();
    assert_eq!(search(&scratch, matching(r#"<b> "a""#, true, 0)), [r#"<b> "a""#]);
}

#[test]
fn an_expensive_pattern_is_refused() {
    let error = search::LogPattern::new(r"\w{500}", false, false).unwrap_err();
    assert!(error.to_string().contains("too expensive"), "{error}");
}
