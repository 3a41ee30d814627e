//! `docker build` flags that are accepted for script compatibility but have no effect.

use crate::error::{Error, Result};
use clap::Args;

/// Hidden compatibility flags of `gantry build`.
#[derive(Debug, Args)]
pub struct IgnoredFlags {
    #[arg(long, hide = true)]
    compress: bool,
    #[arg(long, hide = true)]
    force_rm: bool,
    #[arg(long, hide = true)]
    rm: bool,
    #[arg(long, hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    disable_content_trust: Option<String>,
    #[arg(long, hide = true)]
    builder: Option<String>,
    #[arg(long, hide = true)]
    annotation: Vec<String>,
    #[arg(long, hide = true)]
    squash: bool,
    #[arg(long, hide = true)]
    security_opt: Vec<String>,
    #[arg(long, hide = true)]
    isolation: Option<String>,
    #[arg(short, long, hide = true)]
    memory: Option<String>,
    #[arg(long, hide = true, allow_hyphen_values = true)]
    memory_swap: Option<String>,
    #[arg(long, hide = true)]
    cpu_period: Option<String>,
    #[arg(long, hide = true)]
    cpu_quota: Option<String>,
    #[arg(short, long, hide = true)]
    cpu_shares: Option<String>,
    #[arg(long, hide = true)]
    cpuset_cpus: Option<String>,
    #[arg(long, hide = true)]
    cpuset_mems: Option<String>,
}

impl IgnoredFlags {
    /// Returns warnings about flags that were given but are ignored. A flag gets a warning only if the user
    /// would expect it to affect the build. If `--squash` was given, returns an error instead.
    pub fn warnings(&self) -> Result<Vec<String>> {
        if self.squash {
            return Err(Error::invalid(
                "--squash is not supported: use a multi-stage build to reduce the image size",
            ));
        }
        let limits = [&self.memory, &self.memory_swap, &self.cpu_period, &self.cpu_quota];
        let limits = limits.into_iter().chain([&self.cpu_shares, &self.cpuset_cpus, &self.cpuset_mems]);
        let given = [
            (!self.annotation.is_empty(), "--annotation has no effect"),
            (!self.security_opt.is_empty(), "--security-opt has no effect on builds"),
            (limits.flatten().next().is_some(), "memory and CPU limits have no effect on builds"),
        ];
        Ok(given.iter().filter(|(is_given, _)| *is_given).map(|(_, text)| (*text).to_owned()).collect())
    }
}

#[cfg(test)]
mod tests {
    use crate::command::build::tests::arguments;

    #[test]
    fn only_flags_that_would_change_something_are_told() {
        let warnings = |words: &[&str]| arguments(words).ignored.warnings();
        assert!(warnings(&["--rm", "--force-rm", "--compress"]).unwrap().is_empty());
        assert_eq!(warnings(&["--annotation=a=b", "-m", "1g", "--memory-swap", "-1"]).unwrap().len(), 2);
        assert!(warnings(&["--squash"]).is_err());
    }
}
