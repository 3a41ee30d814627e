//! The files that the Debian package and the archive have in common.

use super::tree::{self, Tree};
use super::{Source, date, sbom};
use crate::arch::Arch;
use crate::{Outcome, printed, root};
use std::path::Path;
use std::process::Command;

const UNITS: [&str; 4] = ["gantry.service", "gantry.socket", "gantry-containers.service", "gantry.slice"];

/// Reads a file in `packaging/`.
pub fn given(name: &str) -> Result<String, String> {
    tree::read(&root().join("packaging").join(name))
}

/// Returns whether a file exists in `packaging/`.
pub fn is_given(name: &str) -> bool {
    root().join("packaging").join(name).exists()
}

/// Stages the files that are identical under /usr and /usr/local.
pub fn shared(source: &Source<'_>, work: &Tree) -> Result<Tree, String> {
    let tree = Tree::fresh(work.path("shared"))?;
    for name in ["gantry", "gantry-runtime"] {
        let mut strip = Command::new(source.arch.tool("strip"));
        strip.args(["--remove-section=.comment", "-o"]).arg(tree.place(&format!("bin/{name}"))?);
        printed(strip.arg(source.built.directory.join(name)))?;
    }
    manual(source, &tree)?;
    tree.write("lib/sysusers.d/gantry.conf", given("sysusers.conf")?)?;
    tree.write("share/doc/gantry/examples/daemon.json", given("daemon.json")?)?;
    crate::docs::render(&tree.directory("share/doc/gantry/html")?)?;
    // Servers often have no browser, and help texts refer to pages as `docs/…`.
    for (name, text) in crate::read_files(&["docs"], "md")? {
        tree.write(&format!("share/doc/gantry/{name}"), text)?;
    }
    for (link, target) in [
        ("images", "../html/images"),
        ("plugins", "../html/plugins"),
        ("reference/x-gantry.schema.json", "../../html/reference/x-gantry.schema.json"),
    ] {
        tree.link(&format!("share/doc/gantry/docs/{link}"), target)?;
    }
    for (target, source) in [
        ("share/doc/gantry/CHANGELOG.md", "CHANGELOG.md"),
        ("share/gantry/x-gantry.schema.json", "docs/reference/x-gantry.schema.json"),
        ("share/doc/gantry/examples/scheduler.py", "examples/scheduler.py"),
        ("share/doc/gantry/examples/stateful_scheduler.py", "examples/stateful_scheduler.py"),
    ] {
        tree.write(target, tree::read(&root().join(source))?)?;
    }
    // Copying keeps the executable bit.
    let provider = root().join("packaging/providers/ec2");
    printed(Command::new("cp").arg(provider).arg(tree.place("lib/gantry/providers/ec2")?))?;
    let parts = sbom::Sbom::find(source.arch)?;
    tree.write(
        "share/gantry/gantry.cdx.json",
        parts.cyclonedx(&source.version, &date(source.epoch, "+%FT%TZ")?),
    )?;
    tree.write("share/doc/gantry/third-party-licences", parts.licences()?)?;
    tree.compress("share/doc/gantry/third-party-licences")?;
    Ok(tree)
}

/// Writes the systemd units under `prefix`, pointing them to the executables in `programs`.
pub fn units(tree: &Tree, prefix: &str, programs: &str) -> Outcome {
    UNITS.iter().try_for_each(|name| {
        let text =
            given(&format!("systemd/{name}"))?.replace("/usr/bin/gantry", &format!("{programs}/gantry"));
        tree.write(&format!("{prefix}lib/systemd/system/{name}"), text)
    })
}

/// Writes shell completions named after the executable. `of_zsh` is zsh's directory, which differs between
/// /usr and /usr/local.
pub fn completions(arch: Arch, program: &Path, tree: &Tree, share: &str, of_zsh: &str) -> Outcome {
    let name = program.file_name().unwrap_or_default().display();
    for (shell, file) in [
        ("bash", format!("bash-completion/completions/{name}")),
        ("zsh", format!("zsh/{of_zsh}/_{name}")),
        ("fish", format!("fish/vendor_completions.d/{name}.fish")),
    ] {
        tree.write(&format!("{share}/{file}"), printed(arch.command(program).args(["completion", shell]))?)?;
    }
    Ok(())
}

/// Generates man pages. The CLI generates its own; those for the servers and the runtime are converted from
/// `--help`.
fn manual(source: &Source<'_>, tree: &Tree) -> Outcome {
    let day = date(source.epoch, "+%F")?;
    printed(
        source
            .arch
            .command(&tree.path("bin/gantry"))
            .args(["manual", "--date", &day])
            .arg(tree.directory("share/man/man1")?),
    )?;
    for (name, program, words, about) in [
        ("gantry-daemon", "gantry", &["daemon", "--help"][..], "the Gantry node daemon"),
        ("gantry-registry", "gantry", &["registry", "--help"], "an OCI registry"),
        ("gantry-runtime", "gantry-runtime", &["--help"], "an OCI runtime compatible with runc"),
    ] {
        let help = printed(source.arch.command(&tree.path("bin").join(program)).args(words))?;
        tree.write(&format!("share/man/man8/{name}.8"), page(name, about, &day, &help))?;
    }
    tree.compress("share/man")
}

/// Converts help text to a section 8 man page. An indented line is a term, whose description follows after
/// two spaces or on the next lines.
fn page(name: &str, about: &str, day: &str, help: &str) -> String {
    let escape = |text: &str| format!("\\&{}\n", text.trim().replace('\\', "\\e").replace('-', "\\-"));
    let mut page = format!(
        ".TH {name} 8 {day} Gantry \"Gantry Manual\"\n.ad l\n.SH NAME\n{name} \\- {about}\n.SH DESCRIPTION\n"
    );
    for line in help.lines() {
        let depth = line.len() - line.trim_start().len();
        let (term, explanation) = line.trim().split_once("  ").unwrap_or((line, ""));
        page += &match depth {
            _ if line.is_empty() => ".PP\n".to_owned(),
            1..=8 => format!(".TP\n\\fB{}\\fR\n{}", escape(term).trim_end(), escape(explanation)),
            _ => escape(line),
        };
    }
    page + ".SH SEE ALSO\n.BR gantry (1)\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_of_a_help_text_become_terms_and_no_line_becomes_a_request() {
        let page =
            page("x", "y", "2026-01-01", ".Logs\n  -D, --debug   Log more,\n                and a \\\n");
        assert!(
            page.contains("\n\\&.Logs\n.TP\n\\fB\\&\\-D, \\-\\-debug\\fR\n\\&Log more,\n\\&and a \\e\n"),
            "{page}"
        );
    }
}
