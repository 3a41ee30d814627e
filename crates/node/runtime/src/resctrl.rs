//! Intel RDT cache and memory bandwidth allocation through resctrl (Documentation/filesystems/resctrl.rst).

mod stats;

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use crate::{
    error::{Context, Error, Result},
    oci::IntelRdt,
};

/// A container's resctrl group, with the state needed to remove it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Group {
    /// The group's directory in the resctrl file system.
    dir: PathBuf,
    /// Whether the group is removed with the container. Groups named by `closID` are kept.
    own: bool,
    /// The container's monitoring group, if one was created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    monitoring: Option<PathBuf>,
}

fn config(problem: String) -> Error {
    Error::Config { field: "linux.intelRdt".into(), problem }
}

/// Finds the resctrl mount point in `mountinfo`.
fn mount_point(mountinfo: &str) -> Option<PathBuf> {
    mountinfo.lines().find_map(|line| {
        let (left, right) = line.split_once(" - ")?;
        (right.split(' ').next() == Some("resctrl")).then(|| left.split(' ').nth(4).map(PathBuf::from))?
    })
}

/// Validates the RDT settings and returns the container's group without creating it.
///
/// # Errors
///
/// Fails if resctrl is not mounted, `closID` is invalid, or the named group has different schemata or is
/// missing and no schema is given.
pub fn check(id: &str, wanted: &IntelRdt) -> Result<Group> {
    let table = fs::read_to_string("/proc/self/mountinfo").context(|| "read the mount table".to_owned())?;
    let root = mount_point(&table).ok_or_else(|| {
        config("needs resctrl, but either the resctrl file system is not mounted, or this kernel or CPU does not support it".to_owned())
    })?;
    group(&root, id, wanted)
}

fn group(root: &Path, id: &str, wanted: &IntelRdt) -> Result<Group> {
    let given = wanted.clos_id.as_deref().filter(|name| !name.is_empty());
    let name = given.unwrap_or(id);
    if matches!(name, "." | ".." | "mon_groups" | "info") || (name.contains('/') && name != "/") {
        return Err(config(format!("closID {name:?} is not a valid group name")));
    }
    // "/" names the default group (spec 1.3).
    let dir = if name == "/" { root.to_owned() } else { root.join(name) };
    let there = dir.is_dir();
    let lines = lines(wanted);
    if there && given.is_some() && !lines.is_empty() && !agrees(&dir, &lines)? {
        return Err(config(format!("group {name:?} already exists with different schemata")));
    }
    if !there && given.is_some() && lines.is_empty() {
        return Err(config(format!(
            "there is no group {name:?}, and the group cannot be created because no schema is specified"
        )));
    }
    let monitoring = wanted.enable_monitoring.then(|| dir.join("mon_groups").join(id));
    Ok(Group { dir, own: !there && given.is_none(), monitoring })
}

/// Returns the lines to write to the `schemata` file. The L3 cache and memory bandwidth lines come first,
/// followed by the lines from the spec's `schemata` field.
fn lines(wanted: &IntelRdt) -> Vec<String> {
    let single = [&wanted.l3_cache_schema, &wanted.mem_bw_schema].into_iter().flatten();
    single.chain(&wanted.schemata).flat_map(|text| text.lines()).map(str::to_owned).collect()
}

/// Returns whether the `schemata` file of the resctrl group in `dir` already contains all of `lines`.
fn agrees(dir: &Path, lines: &[String]) -> Result<bool> {
    let file = dir.join("schemata");
    let text = fs::read_to_string(&file).context(|| format!("read {}", file.display()))?;
    let plain = |line: &str| line.chars().filter(|c| !c.is_whitespace()).collect::<String>();
    let in_force: Vec<String> = text.lines().map(plain).collect();
    Ok(lines.iter().all(|line| in_force.contains(&plain(line))))
}

impl Group {
    /// Creates the group, writes its schemata and adds process `pid` to it.
    ///
    /// # Errors
    ///
    /// Fails if a group directory cannot be created, or if the kernel rejects a schema or the PID.
    pub fn make(&self, wanted: &IntelRdt, pid: i32) -> Result<()> {
        match fs::create_dir(&self.dir) {
            // A shared group may predate this container or have been created concurrently.
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists && !self.own => {}
            made => made.context(|| format!("create resctrl group {}", self.dir.display()))?,
        }
        self.change(wanted)?;
        self.write("tasks", &pid.to_string())?;
        if let Some(dir) = &self.monitoring {
            let words = || format!("create monitoring group {}", dir.display());
            fs::create_dir(dir).context(words)?;
            fs::write(dir.join("tasks"), pid.to_string()).context(words)?;
        }
        Ok(())
    }

    /// Updates the group's schemata.
    ///
    /// # Errors
    ///
    /// Fails if the group no longer exists or the kernel rejects a line.
    pub fn change(&self, wanted: &IntelRdt) -> Result<()> {
        lines(wanted).iter().try_for_each(|line| self.write("schemata", &format!("{line}\n")))
    }

    fn write(&self, name: &str, text: &str) -> Result<()> {
        let file = self.dir.join(name);
        fs::write(&file, text).context(|| format!("write {:?} to {}", text.trim_end(), file.display()))
    }

    /// Removes the container's monitoring group. Also removes the resctrl group if the container owns that
    /// group.
    ///
    /// # Errors
    ///
    /// Fails if an existing group directory cannot be removed.
    pub fn remove(&self) -> Result<()> {
        let dirs = self.monitoring.iter().chain(self.own.then_some(&self.dir));
        for dir in dirs {
            match fs::remove_dir(dir) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    return Err(error).context(|| format!("remove resctrl group {}", dir.display()));
                }
                _ => {}
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mount_is_found_and_a_host_without_one_says_so() {
        let table =
            "30 24 0:26 / /sys rw - sysfs sysfs rw\n40 30 0:30 / /sys/fs/resctrl rw - resctrl resctrl rw\n";
        assert_eq!(mount_point(table).unwrap(), Path::new("/sys/fs/resctrl"));
        assert_eq!(mount_point("30 24 0:26 / /sys rw - sysfs sysfs rw\n"), None);
    }

    #[test]
    fn a_group_is_made_with_its_lines_and_taken_away() {
        let root = std::env::temp_dir().join(format!("gty-{}-resctrl", std::process::id()));
        fs::create_dir_all(root.join("there")).unwrap();
        fs::write(root.join("there/schemata"), "    L3:0=ff\n    MB:0=50\n").unwrap();
        let wanted = |clos: Option<&str>, l3: Option<&str>| IntelRdt {
            clos_id: clos.map(str::to_owned),
            l3_cache_schema: l3.map(str::to_owned),
            ..IntelRdt::default()
        };
        let own = group(&root, "c1", &wanted(None, Some("L3:0=f"))).unwrap();
        own.make(&wanted(None, Some("L3:0=f")), 7).unwrap();
        assert_eq!(fs::read_to_string(root.join("c1/schemata")).unwrap(), "L3:0=f\n");
        assert_eq!(fs::read_to_string(root.join("c1/tasks")).unwrap(), "7");
        // Unlike a real resctrl group, a regular directory must be emptied before it can be removed.
        fs::remove_file(root.join("c1/schemata")).unwrap();
        fs::remove_file(root.join("c1/tasks")).unwrap();
        own.remove().unwrap();
        assert!(!root.join("c1").exists());
        let shared = group(&root, "c1", &wanted(Some("there"), Some("L3:0=ff"))).unwrap();
        assert!(!shared.own);
        shared.remove().unwrap();
        assert!(root.join("there").exists());
        for (clos, l3) in
            [(Some("there"), Some("L3:0=1")), (Some("new"), None), (Some("../x"), Some("L3:0=1"))]
        {
            assert!(group(&root, "c1", &wanted(clos, l3)).is_err(), "{clos:?} {l3:?}");
        }
        fs::remove_dir_all(&root).unwrap();
    }
    #[test]
    fn a_named_group_stays_and_the_field_schemata_is_written_last() {
        let root = std::env::temp_dir().join(format!("gty-{}-resctrl-named", std::process::id()));
        fs::create_dir_all(&root).unwrap();
        let wanted = IntelRdt {
            clos_id: Some("named".to_owned()),
            l3_cache_schema: Some("L3:0=f".to_owned()),
            mem_bw_schema: Some("MB:0=50".to_owned()),
            schemata: vec!["L2:0=1".to_owned(), "L3:0=3".to_owned()],
            ..IntelRdt::default()
        };
        // config-linux.md, "IntelRdt": the schemata come last, and a group with a closID is never removed.
        assert_eq!(lines(&wanted), ["L3:0=f", "MB:0=50", "L2:0=1", "L3:0=3"]);
        let made = group(&root, "c1", &wanted).unwrap();
        made.make(&wanted, 7).unwrap();
        made.make(&wanted, 8).expect("another container of the group");
        made.remove().unwrap();
        assert!(root.join("named").is_dir());
        fs::remove_dir_all(&root).unwrap();
    }
}
