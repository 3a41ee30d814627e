//! SELinux labels for containers and their files. All containers have the same SELinux type. To isolate
//! containers from each other, each container gets a unique pair of Multi-Category Security (MCS) categories.

use crate::error::{Result, io, parameter};
use gantry_linux::root::{Links, Root};
use gantry_model::container::LabelOptions;
use std::ffi::OsStr;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

const ATTRIBUTE: &str = "security.selinux";
/// Number of MCS categories in the standard policies.
const CATEGORIES: u32 = 1024;
/// Paths that would break the host if relabeled.
const PROTECTED_PATHS: &str = "/ /bin /boot /dev /etc /etc/passwd /etc/pki /etc/shadow /home /lib /lib64 /media /mnt /opt /proc /root \
                           /run /sbin /srv /sys /tmp /usr /usr/bin /usr/lib /usr/lib64 /usr/sbin /var /var/lib /var/log";

/// Returns whether SELinux is enabled and a policy is loaded.
pub fn is_present() -> bool {
    let is_labelled = || std::fs::read("/proc/self/attr/current").is_ok_and(|label| label.contains(&b':'));
    Path::new("/sys/fs/selinux/enforce").exists() && is_labelled()
}

/// Extracts a `key = "value"` setting from an SELinux configuration file.
fn value<'t>(text: &'t str, key: &str) -> Option<&'t str> {
    let mut pairs = text.lines().filter_map(|line| line.split_once('='));
    pairs.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim().trim_matches('"'))
}

/// Reads the host policy's container contexts (see lxc_contexts(5)).
pub(crate) fn contexts() -> String {
    let config = std::fs::read_to_string("/etc/selinux/config").unwrap_or_default();
    let policy = value(&config, "SELINUXTYPE").unwrap_or("targeted");
    std::fs::read_to_string(format!("/etc/selinux/{policy}/contexts/lxc_contexts")).unwrap_or_default()
}

/// Allocates an SELinux MCS level that none of `labels` uses. Concurrent callers get different levels.
/// Allocation starts at a random level to make collisions unlikely with other engines on the host, which also
/// pick levels randomly.
pub(crate) fn new_level(labels: &[String]) -> String {
    static SEED: std::sync::OnceLock<u32> = std::sync::OnceLock::new();
    static COUNTER: AtomicU32 = AtomicU32::new(0);
    loop {
        let first = *SEED.get_or_init(|| getrandom::u32().unwrap_or_default());
        let number = first.wrapping_add(COUNTER.fetch_add(1, Ordering::Relaxed));
        let (low, high) = (number % CATEGORIES, number / CATEGORIES % CATEGORIES);
        let level = format!("s0:c{low},c{high}");
        if low < high && !labels.iter().any(|label| label.ends_with(&level)) {
            return level;
        }
    }
}

/// Returns a container's process label and file label.
pub(crate) fn labels(contexts: &str, asked: &LabelOptions, level: &str) -> (String, String) {
    let label = |key, usual, options: [&String; 3]| {
        let parts = value(contexts, key).unwrap_or(usual).split(':').zip(options);
        let parts: Vec<&str> = parts.map(|(part, wish)| if wish.is_empty() { part } else { wish }).collect();
        format!("{}:{}", parts.join(":"), if asked.level.is_empty() { level } else { &asked.level })
    };
    (
        label("process", "system_u:system_r:container_t", [&asked.user, &asked.role, &asked.process_type]),
        label("file", "system_u:object_r:container_file_t", [&asked.user, &String::new(), &asked.file_type]),
    )
}

/// Strips the categories from a label so that all containers have access.
pub(crate) fn shared(label: &str) -> String {
    label.split(':').take(4).collect::<Vec<_>>().join(":")
}

/// Recursively relabels `path` without following symlinks beneath it. Blocking.
pub(crate) fn relabel(path: &Path, label: &str) -> Result<()> {
    let real = path.canonicalize().map_err(io("relabel", path))?;
    if PROTECTED_PATHS.split_whitespace().any(|kept| real == Path::new(kept)) {
        return Err(parameter(format!(
            "cannot relabel {} because it is a protected system path. Remove the z or Z option from the \
             mount",
            path.display()
        )));
    }
    let mut now = [0; 256];
    match rustix::fs::getxattr(path, ATTRIBUTE, &mut now[..]) {
        // The root is labeled last, so a match means that the whole tree is done.
        Ok(length) if now[..length].split(|byte| *byte == 0).next() == Some(label.as_bytes()) => {
            return Ok(());
        }
        _ => {}
    }
    let done = below(path, label).and_then(|()| {
        Ok(rustix::fs::setxattr(path, ATTRIBUTE, label.as_bytes(), rustix::fs::XattrFlags::empty())?)
    });
    match done {
        // The file system has a single label, set at mount time.
        Err(error) if error.kind() == std::io::ErrorKind::Unsupported => Ok(()),
        other => other.map_err(io("relabel", path)),
    }
}

fn below(path: &Path, label: &str) -> std::io::Result<()> {
    if !path.is_dir() {
        return Ok(());
    }
    let root = Root::open(path)?;
    for found in gantry_images::pack::walk(&root).map_err(std::io::Error::other)? {
        match root.set_xattr(&found.path, Links::Keep, OsStr::new(ATTRIBUTE), label.as_bytes()) {
            // Another container removed the file concurrently.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_come_from_the_policy_and_the_options() {
        let policy = "# x\nprocess = \"u:r:box_t:s0\"\nro_file=\"u:o:ro_t:s0\"\nfile = \"u:o:file_t:s0\"\n";
        let usual = labels(policy, &LabelOptions::default(), "s0:c1,c2");
        assert_eq!(usual, ("u:r:box_t:s0:c1,c2".to_owned(), "u:o:file_t:s0:c1,c2".to_owned()));
        assert_eq!(shared(&usual.1), "u:o:file_t:s0");
        let asked =
            LabelOptions { process_type: "spc_t".into(), level: "s0:c7".into(), ..LabelOptions::default() };
        let (process, file) = labels("", &asked, "s0:c1,c2");
        assert_eq!(process, "system_u:system_r:spc_t:s0:c7");
        assert_eq!(file, "system_u:object_r:container_file_t:s0:c7");
    }

    #[test]
    fn no_level_is_given_twice() {
        let levels: std::collections::BTreeSet<String> = (0..3000).map(|_| new_level(&[])).collect();
        assert_eq!(levels.len(), 3000);
    }
}
