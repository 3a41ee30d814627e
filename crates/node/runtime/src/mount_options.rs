//! Parses fstab-style mount options into mount attributes, propagation, superblock flags and file system
//! parameters.

use gantry_linux::mount::{Attributes, Depth, Parameter, Propagation, attr};

/// The mount operation that the options request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A new file system instance.
    New,
    /// A bind mount, optionally recursive.
    Bind(Depth),
    /// A change to an existing mount.
    Remount,
}

/// Parsed mount options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// Whether this is a new mount, a bind mount or a remount.
    pub kind: Kind,
    /// Attributes of the mount itself.
    pub own: Attributes,
    /// Attributes applied to the mount and all its submounts.
    pub recursive: Attributes,
    /// Propagation mode and whether it applies recursively.
    pub propagation: Option<(Propagation, Depth)>,
    /// Generic superblock flags, such as `sync`.
    pub superblock: Vec<&'static str>,
    /// Options specific to the file system type.
    pub parameters: Vec<String>,
    /// Whether to fill the new tmpfs with the existing contents of its mount point (`tmpcopyup`).
    pub copy_up: bool,
    /// Whether the ID mapping applies to this mount only (`idmap`) or also to its submounts (`ridmap`).
    /// `None` if IDs are not mapped.
    pub map_ids: Option<Depth>,
}

enum AttributeChange {
    Set(u64),
    Clear(u64),
}

fn attribute(word: &str) -> Option<AttributeChange> {
    Some(match word {
        "ro" => AttributeChange::Set(attr::RDONLY),
        "rw" => AttributeChange::Clear(attr::RDONLY),
        "nosuid" => AttributeChange::Set(attr::NOSUID),
        "suid" => AttributeChange::Clear(attr::NOSUID),
        "nodev" => AttributeChange::Set(attr::NODEV),
        "dev" => AttributeChange::Clear(attr::NODEV),
        "noexec" => AttributeChange::Set(attr::NOEXEC),
        "exec" => AttributeChange::Clear(attr::NOEXEC),
        "noatime" => AttributeChange::Set(attr::NOATIME),
        "strictatime" => AttributeChange::Set(attr::STRICTATIME),
        // relatime is the kernel's default and is encoded as 0.
        "atime" | "relatime" | "norelatime" | "nostrictatime" => AttributeChange::Clear(attr::ATIME),
        "nodiratime" => AttributeChange::Set(attr::NODIRATIME),
        "diratime" => AttributeChange::Clear(attr::NODIRATIME),
        "nosymfollow" => AttributeChange::Set(attr::NOSYMFOLLOW),
        "symfollow" => AttributeChange::Clear(attr::NOSYMFOLLOW),
        _ => return None,
    })
}

/// Checks whether a mount option is a superblock flag in mount(8). Returns `Some(Some(name))` for a flag to
/// pass to fsconfig(2), `Some(None)` for a flag to ignore, and `None` for any other option.
///
/// `silent` is ignored because it affects only kernel logging. `iversion` is ignored because file systems now
/// control that setting themselves.
fn superblock_flag(word: &str) -> Option<Option<&'static str>> {
    const FLAGS: [&str; 7] = ["sync", "async", "dirsync", "lazytime", "nolazytime", "mand", "nomand"];
    if matches!(word, "silent" | "loud" | "iversion" | "noiversion") {
        return Some(None);
    }
    FLAGS.iter().find(|flag| **flag == word).map(|flag| Some(*flag))
}

fn propagation(word: &str) -> Option<(Propagation, Depth)> {
    let (word, depth) = match word.strip_prefix('r') {
        Some(rest) => (rest, Depth::Recursive),
        None => (word, Depth::This),
    };
    let propagation = match word {
        "private" => Propagation::Private,
        "slave" => Propagation::Slave,
        "shared" => Propagation::Shared,
        "unbindable" => Propagation::Unbindable,
        _ => return None,
    };
    Some((propagation, depth))
}

impl Options {
    /// Returns the fsconfig(2) parameters for a new file system.
    pub fn for_file_system(&self) -> impl Iterator<Item = Parameter<'_>> {
        let own = self.parameters.iter().map(|word| match word.split_once('=') {
            Some((key, value)) => Parameter::Value(key, value),
            None => Parameter::Flag(word),
        });
        self.superblock.iter().map(|word| Parameter::Flag(word)).chain(own)
    }
}

/// Parses mount options. Set `bind` if the mount's type is `bind`.
pub fn parse(options: &[String], bind: bool) -> Options {
    let mut sorted = Options {
        kind: if bind { Kind::Bind(Depth::This) } else { Kind::New },
        own: Attributes::default(),
        recursive: Attributes::default(),
        propagation: None,
        superblock: Vec::new(),
        parameters: Vec::new(),
        copy_up: false,
        map_ids: None,
    };
    for option in options {
        match option.as_str() {
            // `rbind` takes precedence over `bind`, regardless of order.
            "bind" if sorted.kind == Kind::Bind(Depth::Recursive) => {}
            "bind" => sorted.kind = Kind::Bind(Depth::This),
            "rbind" => sorted.kind = Kind::Bind(Depth::Recursive),
            "tmpcopyup" => sorted.copy_up = true,
            "idmap" => sorted.map_ids = Some(Depth::This),
            "ridmap" => sorted.map_ids = Some(Depth::Recursive),
            // Bind mounts are created with their final attributes and need no remount.
            "remount" if sorted.kind == Kind::New => sorted.kind = Kind::Remount,
            "" | "defaults" | "remount" => {}
            word => sort_word(&mut sorted, word),
        }
    }
    sorted
}

fn sort_word(sorted: &mut Options, word: &str) {
    if let Some(flag) = superblock_flag(word) {
        sorted.superblock.extend(flag);
    } else if let Some(propagation) = propagation(word) {
        sorted.propagation = Some(propagation);
    } else if let Some(change) = attribute(word) {
        apply(&mut sorted.own, &change);
    } else if let Some(change) = word.strip_prefix('r').and_then(attribute) {
        apply(&mut sorted.recursive, &change);
    } else {
        sorted.parameters.push(word.to_owned());
    }
}

/// Applies one attribute change, overriding earlier conflicting options.
fn apply(attributes: &mut Attributes, word: &AttributeChange) {
    match *word {
        AttributeChange::Set(bits) => {
            // The access time modes share one field, which can have only one value.
            if bits & attr::ATIME != 0 {
                attributes.set &= !attr::ATIME;
                attributes.clear &= !attr::ATIME;
            }
            attributes.set |= bits;
            attributes.clear &= !bits;
        }
        AttributeChange::Clear(bits) => {
            attributes.clear |= bits;
            attributes.set &= !bits;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(text: &str) -> Options {
        parse(&text.split(',').map(str::to_owned).collect::<Vec<_>>(), false)
    }

    #[test]
    fn dockers_tmpfs_options_are_attributes_and_parameters() {
        let options = parsed("nosuid,strictatime,mode=755,size=65536k");
        assert_eq!(options.kind, Kind::New);
        assert_eq!(options.own.set, attr::NOSUID | attr::STRICTATIME);
        assert_eq!(options.parameters, ["mode=755", "size=65536k"]);
    }

    #[test]
    fn bind_options_keep_own_and_recursive_apart() {
        let options = parsed("rbind,rprivate,ro,rnosuid");
        assert_eq!(options.kind, Kind::Bind(Depth::Recursive));
        assert_eq!(options.propagation, Some((Propagation::Private, Depth::Recursive)));
        assert_eq!((options.own.set, options.recursive.set), (attr::RDONLY, attr::NOSUID));
        assert!(options.parameters.is_empty());
    }

    #[test]
    fn words_that_are_no_attributes_go_where_the_kernel_takes_them() {
        let options = parsed("sync,dirsync,lazytime,silent,loud,iversion,noiversion,mand,size=1m,defaults");
        assert_eq!(options.superblock, ["sync", "dirsync", "lazytime", "mand"]);
        assert_eq!(options.parameters, ["size=1m"]);
        assert_eq!(parsed("remount,ro").kind, Kind::Remount);
        assert_eq!(parsed("bind,remount,ro").kind, Kind::Bind(Depth::This));
        assert_eq!(parsed("remount,rbind,ro").kind, Kind::Bind(Depth::Recursive));
        assert_eq!(parsed("rbind,bind").kind, Kind::Bind(Depth::Recursive));
        assert_eq!(parsed("bind,rbind").kind, Kind::Bind(Depth::Recursive));
    }

    #[test]
    fn one_access_time_mode_is_set() {
        let options = parsed("noatime,strictatime,rnoatime,rrelatime,rnodiratime");
        assert_eq!((options.own.set, options.own.clear), (attr::STRICTATIME, 0));
        assert_eq!((options.recursive.set, options.recursive.clear), (attr::NODIRATIME, attr::ATIME));
    }

    #[test]
    fn every_recursive_word_is_one() {
        for word in [
            "rro",
            "rrw",
            "rnosuid",
            "rsuid",
            "rnodev",
            "rdev",
            "rnoexec",
            "rexec",
            "rnoatime",
            "ratime",
            "rnodiratime",
            "rdiratime",
            "rrelatime",
            "rnorelatime",
            "rstrictatime",
            "rnostrictatime",
            "rnosymfollow",
            "rsymfollow",
        ] {
            let options = parsed(word);
            assert!(!options.recursive.is_empty() && options.own.is_empty(), "{word}");
        }
        for word in ["rprivate", "rshared", "rslave", "runbindable"] {
            assert_eq!(parsed(word).propagation.map(|(_, depth)| depth), Some(Depth::Recursive), "{word}");
        }
    }

    #[test]
    fn the_last_word_counts() {
        let options = parsed("ro,rw");
        assert_eq!((options.own.set, options.own.clear), (0, attr::RDONLY));
    }
}
