//! Temporary build contexts.

use acceptance::docker::{CommandOutput, Docker};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// A build context directory, removed on drop.
pub struct Project(tempfile::TempDir);

impl Project {
    /// Creates a context containing `dockerfile`.
    pub fn new(dockerfile: &str) -> Self {
        let dir = tempfile::tempdir().unwrap_or_else(|e| panic!("make a folder: {e}"));
        Self(dir).with("Dockerfile", dockerfile)
    }

    /// Writes a file into the context. New files get mode 644.
    pub fn with(self, name: &str, content: &str) -> Self {
        let path = self.path().join(name);
        let written = path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| {
            std::fs::write(&path, content)?;
            std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644))
        });
        written.unwrap_or_else(|e| panic!("write {}: {e}", path.display()));
        self
    }

    /// Returns the context directory.
    pub fn path(&self) -> &Path {
        self.0.path()
    }

    /// Builds the project with extra arguments and returns the client's output.
    pub fn try_build(&self, docker: &Docker, arguments: &str) -> CommandOutput {
        let mut words = vec!["build", "--progress", "plain"];
        words.extend(arguments.split_whitespace());
        let path = self.path().display().to_string();
        words.push(&path);
        docker.try_run(words)
    }

    /// Builds the project and returns the progress output. Panics on failure.
    pub fn build(&self, docker: &Docker, arguments: &str) -> String {
        let answer = self.try_build(docker, arguments);
        assert_eq!(answer.code, 0, "build {arguments}: {}{}", answer.out, answer.err);
        answer.err + &answer.out
    }
}
