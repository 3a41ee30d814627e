//! Checks that malicious files fail quickly, in bounded memory and without panicking.

use gantry_compose::{Cause, Error, Host, Limit, ReadError, Request, Variables, load};
use rustix::time::{ClockId, clock_gettime};
use std::collections::BTreeMap;
use std::time::Duration;

/// In-memory file system.
struct Files(BTreeMap<String, String>);

impl Host for Files {
    fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
        self.0.get(path).map(|text| text.clone().into_bytes()).ok_or(ReadError::Missing)
    }

    fn variables(&self) -> Variables {
        Variables::new()
    }
}

/// Returns this thread's CPU time, which unlike wall-clock time is independent of system load.
fn spent() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap()
}

/// Loads a project and asserts that this is fast, even in a debug build.
fn answer(files: &[(&str, String)]) -> Result<usize, Error> {
    let files = files.iter().map(|(name, text)| (format!("/p/{name}"), text.clone())).collect();
    let start = spent();
    let loaded = load(&Request { dir: "/p".to_owned(), ..Request::default() }, &Files(files));
    let time = spent() - start;
    assert!(time < Duration::from_secs(20), "took {time:?}");
    loaded.map(|loaded| loaded.project.services.len())
}

fn cause(text: String) -> Cause {
    answer(&[("compose.yaml", text)]).unwrap_err().cause
}

const WEB: &str = "services: {web: {image: a}}\n";

#[test]
fn an_alias_bomb_is_refused() {
    let mut text = "x-a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..30 {
        let before = format!("*a{}", level - 1);
        text.push_str(&format!("x-a{level}: &a{level} [{}]\n", vec![before; 10].join(", ")));
    }
    assert_eq!(cause(text + WEB), Cause::Limit(Limit::Size));
}

#[test]
fn aliases_count_toward_the_depth_limit() {
    let (open, close) = ("[".repeat(60), "]".repeat(60));
    let text = format!("x-a: &a {open}{close}\nx-b: {open}*a{close}\n{WEB}");
    assert_eq!(cause(text), Cause::Limit(Limit::Depth));
}

#[test]
fn aliased_keys_and_reset_tags_count_toward_the_size_limit() {
    for value in [format!("\n  ? {}", "k".repeat(64_000)), format!("[{}]", "!reset a,".repeat(1000))] {
        let text = format!("x-a: &a {value}\nx-b: [{}]\n{WEB}", "*a,".repeat(1100));
        assert_eq!(cause(text), Cause::Limit(Limit::Size));
    }
}

#[test]
fn deep_nesting_is_refused() {
    let deep = |open: &str| format!("x-a: {}", open.repeat(200_000));
    for text in [deep("["), deep("{a: "), deep("- "), format!("x-a: {}", "{<<: ".repeat(100_000))] {
        let cause = cause(text);
        assert!(matches!(cause, Cause::Limit(Limit::Depth) | Cause::Syntax(_)), "{cause}");
    }
}

#[test]
fn values_that_grow_by_variables_are_refused() {
    let mut bomb = "A0=xxxxxxxxxxxxxxxxxxxx\n".to_owned();
    for level in 1..40 {
        bomb.push_str(&format!("A{level}={}\n", format!("$A{}", level - 1).repeat(10)));
    }
    assert!(answer(&[("compose.yaml", WEB.to_owned()), (".env", bomb)]).is_err());
    let large = format!("BIG={}\n", "x".repeat(1_000_000));
    for item in ["image: \"$BIG\"", "image: a, environment: [BIG]", "image: a, environment: {BIG: }"] {
        let services: String = (0..500).map(|i| format!("  s{i}: {{{item}}}\n")).collect();
        let error = answer(&[("compose.yaml", format!("services:\n{services}")), (".env", large.clone())])
            .unwrap_err();
        assert!(error.to_string().contains("too large"), "{error}");
    }
}

#[test]
fn nested_defaults_are_refused() {
    let text = format!("services: {{web: {{image: \"{}x{}\"}}}}", "${A:-".repeat(10_000), "}".repeat(10_000));
    assert!(matches!(cause(text), Cause::Variable(_)));
    let open = format!("services: {{web: {{image: \"{}\"}}}}", "${A:-{ ".repeat(100_000));
    assert!(matches!(cause(open), Cause::Variable(_)));
}

#[test]
fn ranges_of_ports_do_not_fill_the_memory() {
    let services: String =
        (0..1_000).map(|i| format!("  s{i}: {{image: a, ports: ['1-65535']}}\n")).collect();
    assert_eq!(cause(format!("services:\n{services}")), Cause::Limit(Limit::Size));
}

#[test]
fn long_chains_of_services_are_refused() {
    let chain: String = (0..20_000).map(|i| format!("  s{i}: {{extends: s{}}}\n", i + 1)).collect();
    assert_eq!(cause(format!("services:\n{chain}  s20000: {{image: a}}\n")), Cause::Limit(Limit::Depth));
}

#[test]
fn includes_that_multiply_are_refused() {
    let mut files = vec![("compose.yaml".to_owned(), "include: [l0a.yaml, l0b.yaml]\n".to_owned())];
    for level in 0..25 {
        let next = format!("include: [l{0}a.yaml, l{0}b.yaml]\n", level + 1);
        files.extend(["a", "b"].map(|side| (format!("l{level}{side}.yaml"), next.clone())));
    }
    files.extend(["a", "b"].map(|side| (format!("l25{side}.yaml"), WEB.to_owned())));
    let files: Vec<(&str, String)> = files.iter().map(|(name, text)| (name.as_str(), text.clone())).collect();
    assert_eq!(answer(&files).unwrap_err().cause, Cause::Limit(Limit::Size));
}

#[test]
fn many_documents_in_one_file_have_a_limit() {
    let documents: String = (0..50_000).map(|i| format!("x-a{i}: 1\n---\n")).collect();
    assert_eq!(cause(documents + WEB), Cause::Limit(Limit::Size));
}

#[test]
fn a_large_file_is_read() {
    let service =
        |i| format!("  s{i}: {{image: a, environment: [A=1, B=2], ports: ['80'], depends_on: [s0]}}\n");
    let services: String = (1..10_000).map(service).collect();
    assert_eq!(answer(&[("compose.yaml", format!("services:\n  s0: {{image: a}}\n{services}"))]), Ok(10_000));
}

#[test]
fn bytes_that_are_no_text_are_refused() {
    struct Bytes;
    impl Host for Bytes {
        fn read(&self, path: &str) -> Result<Vec<u8>, ReadError> {
            if path == "/p/compose.yaml" { Ok(vec![0xff, 0xfe, 0]) } else { Err(ReadError::Missing) }
        }

        fn variables(&self) -> Variables {
            Variables::new()
        }
    }
    let error = load(&Request { dir: "/p".to_owned(), ..Request::default() }, &Bytes).unwrap_err();
    assert_eq!(error.cause, Cause::Encoding);
}
