//! Tests the behavior that `gantry compose` adds on top of the Compose file model.

use std::ffi::OsString;
use std::process::ExitCode;

/// The main thread's stack size. The default for test threads is too small for unoptimized builds.
const STACK_SIZE: usize = 8 << 20;

/// Runs the CLI and returns whether it succeeded.
fn gantry(words: &[&str]) -> bool {
    let words: Vec<OsString> = std::iter::once(&"gantry").chain(words).map(|word| (*word).into()).collect();
    let command = std::thread::Builder::new().stack_size(STACK_SIZE).spawn(|| gantry_cli::main(words));
    command.expect("a thread").join().expect("it ends") == ExitCode::SUCCESS
}

#[test]
fn config_writes_what_several_files_mean_together() {
    let dir = tempfile::tempdir().expect("a folder");
    let path = |name: &str| dir.path().join(name).display().to_string();
    let (first, second, output) = (path("first.yaml"), path("second.yaml"), path("out.yaml"));
    std::fs::write(&first, "name: shop\nservices: {web: {image: 'web:1', ports: ['80:80']}}\n")
        .expect("written");
    std::fs::write(&second, "services: {web: {image: 'web:2'}, job: {image: job, profiles: [day]}}\n")
        .expect("written");
    let config = |more: &[&str]| {
        let words = ["compose", "--profile", "day", "-f", &first, "-f", &second, "config", "-o", &output];
        assert!(gantry(&[words.as_slice(), more].concat()), "{more:?}");
        std::fs::read_to_string(&output).expect("the output")
    };
    let whole = config(&[]);
    assert!(whole.contains("image: web:2") && whole.contains("published: \"80\""), "{whole}");
    assert_eq!(config(&["--services"]), "job\nweb\n");
    assert_eq!(config(&["--images"]), "job\nweb:2\n");
    assert!(config(&["--hash", "*"]).starts_with("job "));
    // An invalid Compose file leaves the output file untouched.
    std::fs::write(&second, "services: {web: {imgae: web}}\n").expect("written");
    assert!(!gantry(&["compose", "-f", &second, "config", "-o", &output]));
    assert!(std::fs::read_to_string(&output).expect("the output").starts_with("job "));
}
