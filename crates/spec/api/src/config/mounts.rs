//! Parsing of `-v`, `--mount`, `--tmpfs` and `--volumes-from`.

use super::{HostConfig, Invalid, invalid};
use gantry_model::container::{
    BindOptions, ContainerMount, Mount, MountSource, Propagation, ReadOnlyDepth, TmpfsOptions, VolumesFrom,
    check_volume_name, clean_path,
};
use std::collections::BTreeMap;
use std::path::{Component, Path};

/// The error returned for invalid mount options.
#[derive(Debug, PartialEq, thiserror::Error)]
enum InvalidOptions {
    #[error("invalid mode: {0}")]
    ConflictingAccess(String),
    #[error("invalid mode: {mode} (unknown option '{option}')")]
    UnknownMode { mode: String, option: String },
    #[error("ReadOnlyNonRecursive and ReadOnlyForceRecursive are mutually exclusive")]
    ConflictingRecursion,
    #[error("ReadOnlyForceRecursive requires a read-only mount")]
    RecursiveButWritable,
    #[error("ReadOnlyForceRecursive cannot be used with propagation {0}")]
    RecursiveWithPropagation(Propagation),
    #[error("SizeBytes must not be negative: {0}")]
    NegativeSize(i64),
    #[error("invalid option: {}", .0.join("="))]
    UnknownTmpfsOption(Vec<String>),
}

/// Parses all of a container's mounts. If a read-only bind mount does not specify whether its submounts are
/// also read-only, `read_only` supplies the default.
pub(super) fn mounts(host: &HostConfig, read_only: ReadOnlyDepth) -> Result<Vec<ContainerMount>, Invalid> {
    let binds = host.binds.iter().map(|text| bind(text, &host.volume_driver, read_only));
    let mounts = host.mounts.iter().map(|spec| mount(spec, read_only));
    let tmpfs = host.tmpfs.iter().map(|(path, options)| tmpfs(path, options));
    binds.chain(mounts).chain(tmpfs).collect()
}

/// Parses `ID[:ro|rw|…]`.
pub(super) fn volumes_from(text: &str) -> Result<VolumesFrom, Invalid> {
    let (container, mode) = text.split_once(':').unwrap_or((text, "rw"));
    let bad = |reason: &str| invalid(format!("invalid volumes-from specification: '{text}'{reason}"));
    if container.is_empty() {
        return Err(bad(""));
    }
    let mode = BindMode::parse(mode).map_err(|reason| bad(&format!(": {reason}")))?;
    Ok(VolumesFrom { container: container.to_owned(), rw: mode.rw })
}

/// Normalizes a mount destination, which must be an absolute path other than `/`.
fn mount_point(path: &str) -> Result<String, Invalid> {
    if !path.starts_with('/') {
        return Err(invalid(format!("invalid mount path: '{path}' mount path must be absolute")));
    }
    let clean = clean_path(path);
    if clean == Path::new("/") {
        return Err(invalid("invalid specification: destination can't be '/'"));
    }
    Ok(clean.to_string_lossy().into_owned())
}

/// Parses a `-v` value: `[source:]destination[:options]`.
fn bind(text: &str, driver: &str, read_only: ReadOnlyDepth) -> Result<ContainerMount, Invalid> {
    let bad = |reason: &str| invalid(format!("invalid volume specification: '{text}': {reason}"));
    let parts: Vec<&str> = text.split(':').collect();
    let (source, target, mode) = match parts[..] {
        [target] => ("", target, ""),
        [source, target] if target.starts_with('/') => (source, target, ""),
        [target, mode] if target.starts_with('/') && BindMode::parse(mode).is_ok() => ("", target, mode),
        [source, target] if source.starts_with('/') && !target.is_empty() => (source, target, ""),
        [source, target, mode] => (source, target, mode),
        _ => return Err(bad("expected [source:]destination[:options]")),
    };
    if parts.len() > 1 && source.is_empty() && parts.len() == 3 {
        return Err(bad("the source is empty"));
    }
    let destination = mount_point(target)?;
    let options = BindMode::parse(mode).map_err(|reason| bad(&reason.to_string()))?;
    if source.is_empty() {
        let mut mount = ContainerMount::anonymous_volume(destination, driver.to_owned());
        if let MountSource::Volume { no_copy, .. } = &mut mount.source {
            *no_copy = options.no_copy;
        }
        return Ok(ContainerMount { rw: options.rw, mode: mode.to_owned(), ..mount });
    }
    let mut default_mode = "";
    let source = if source.starts_with('/') {
        MountSource::Bind { path: source.to_owned(), create: true, non_recursive: false, read_only }
    } else {
        // Docker reports this mode for volumes without options.
        default_mode = "z";
        check_volume_name(source).map_err(|error| invalid(error.to_string()))?;
        if options.propagation != Propagation::Unsaid {
            return Err(bad("propagation options are only valid for bind mounts"));
        }
        MountSource::Volume {
            name: source.to_owned(),
            driver: driver.to_owned(),
            options: BTreeMap::new(),
            labels: BTreeMap::new(),
            no_copy: options.no_copy,
            subpath: String::new(),
            anonymous: false,
        }
    };
    Ok(ContainerMount {
        destination,
        source,
        rw: options.rw,
        mode: if mode.is_empty() { default_mode.to_owned() } else { mode.to_owned() },
        propagation: options.propagation,
        hidden: false,
    })
}

/// The parsed options of a `-v` value.
struct BindMode {
    rw: bool,
    no_copy: bool,
    propagation: Propagation,
}

impl BindMode {
    fn parse(mode: &str) -> Result<BindMode, InvalidOptions> {
        let mut parsed = BindMode { rw: true, no_copy: false, propagation: Propagation::Unsaid };
        let mut access = None;
        for word in mode.split(',').filter(|w| !w.is_empty()) {
            match word {
                "rw" | "ro" | "readonly" => {
                    if access.replace(word).is_some_and(|other| other != word) {
                        return Err(InvalidOptions::ConflictingAccess(mode.to_owned()));
                    }
                    parsed.rw = word == "rw";
                }
                "nocopy" => parsed.no_copy = true,
                // The engine reads the SELinux flags from the raw mode string. The other options apply only
                // to macOS.
                "z" | "Z" | "consistent" | "cached" | "delegated" | "default" => {}
                word => match Propagation::parse(word) {
                    Some(propagation) => parsed.propagation = propagation,
                    None => {
                        return Err(InvalidOptions::UnknownMode {
                            mode: mode.to_owned(),
                            option: word.to_owned(),
                        });
                    }
                },
            }
        }
        Ok(parsed)
    }
}

/// Converts a `--mount` spec of a container or service.
///
/// # Errors
///
/// Fails if the type is unknown, the source, target or subpath is invalid for that type, or the options are
/// invalid or conflict.
pub fn mount(spec: &Mount, read_only: ReadOnlyDepth) -> Result<ContainerMount, Invalid> {
    let bad =
        |reason: String| invalid(format!("invalid mount config for type \"{}\": {reason}", spec.r#type));
    if spec.target.is_empty() {
        return Err(bad("field Target must not be empty".to_owned()));
    }
    let destination = mount_point(&spec.target).map_err(|error| bad(error.to_string()))?;
    let mut propagation = Propagation::Unsaid;
    let source = match spec.r#type.as_str() {
        "bind" => {
            if spec.source.is_empty() {
                return Err(bad("field Source must not be empty".to_owned()));
            }
            if !spec.source.starts_with('/') {
                return Err(bad(format!(
                    "invalid mount path: '{}' mount path must be absolute",
                    spec.source
                )));
            }
            if spec.volume_options.is_some() || spec.tmpfs_options.is_some() {
                return Err(bad("fields VolumeOptions and TmpfsOptions must not be specified".to_owned()));
            }
            let options = spec.bind_options.clone().unwrap_or_default();
            let word = options.propagation.as_str();
            propagation =
                Propagation::parse(word).ok_or_else(|| bad(format!("invalid propagation mode: {word}")))?;
            MountSource::Bind {
                path: spec.source.clone(),
                create: options.create_mountpoint,
                non_recursive: options.non_recursive,
                read_only: depth(spec.read_only, &options, propagation, read_only)
                    .map_err(|error| bad(error.to_string()))?,
            }
        }
        "volume" => volume(spec).map_err(|error| bad(error.to_string()))?,
        "image" => image(spec).map_err(|error| bad(error.to_string()))?,
        "tmpfs" => {
            if !spec.source.is_empty() {
                return Err(bad("field Source must not be specified".to_owned()));
            }
            tmpfs_source(&spec.tmpfs_options.clone().unwrap_or_default())
                .map_err(|error| bad(error.to_string()))?
        }
        other => return Err(bad(format!("mount type unknown: '{other}'"))),
    };
    Ok(ContainerMount {
        destination,
        source,
        rw: !spec.read_only && spec.r#type != "image",
        mode: if matches!(spec.r#type.as_str(), "volume") { "z".to_owned() } else { String::new() },
        propagation,
        hidden: false,
    })
}

/// Determines whether a read-only `--mount` also makes its submounts read-only. Rejects conflicting options,
/// as the Docker CLI does.
fn depth(
    is_read_only: bool,
    options: &BindOptions,
    propagation: Propagation,
    default: ReadOnlyDepth,
) -> Result<ReadOnlyDepth, InvalidOptions> {
    let forced = options.read_only_force_recursive;
    match (forced, options.read_only_non_recursive) {
        (true, true) => Err(InvalidOptions::ConflictingRecursion),
        (true, _) if !is_read_only => Err(InvalidOptions::RecursiveButWritable),
        // Mounts propagated from the host later would be writable.
        (true, _) if !propagation.is_private() => Err(InvalidOptions::RecursiveWithPropagation(propagation)),
        (true, _) => Ok(ReadOnlyDepth::Sealed),
        (_, true) => Ok(ReadOnlyDepth::Top),
        _ => Ok(default),
    }
}

fn volume(spec: &Mount) -> Result<MountSource, Invalid> {
    let options = spec.volume_options.clone().unwrap_or_default();
    if !spec.source.is_empty() {
        check_volume_name(&spec.source).map_err(|error| invalid(error.to_string()))?;
    }
    check_subpath(&options.subpath)?;
    let driver = options.driver_config.unwrap_or_default();
    Ok(MountSource::Volume {
        anonymous: spec.source.is_empty(),
        name: spec.source.clone(),
        driver: driver.name,
        options: driver.options,
        labels: options.labels,
        no_copy: options.no_copy,
        subpath: options.subpath,
    })
}

/// Rejects a subpath that points outside the mount source. The error message matches Docker's, so it says
/// "volume" even if the source is an image.
fn check_subpath(subpath: &str) -> Result<(), Invalid> {
    let depth = Path::new(subpath).components().try_fold(0usize, |depth, part| match part {
        Component::Normal(_) => Some(depth + 1),
        Component::CurDir => Some(depth),
        Component::ParentDir => depth.checked_sub(1),
        Component::RootDir | Component::Prefix(_) => None,
    });
    if depth.is_none() {
        return Err(invalid(format!("subpath must be a relative path within the volume: '{subpath}'")));
    }
    Ok(())
}

fn tmpfs_defaults() -> Vec<String> {
    ["nosuid", "nodev", "noexec"].map(str::to_owned).to_vec()
}

/// Converts the tmpfs options of a `--mount`.
fn tmpfs_source(options: &TmpfsOptions) -> Result<MountSource, InvalidOptions> {
    let mut words = tmpfs_defaults();
    if options.size_bytes < 0 {
        return Err(InvalidOptions::NegativeSize(options.size_bytes));
    }
    if options.size_bytes > 0 {
        words.push(format!("size={}", options.size_bytes));
    }
    if options.mode != 0 {
        words.push(format!("mode={:o}", options.mode));
    }
    for option in &options.options {
        match option.iter().map(String::as_str).collect::<Vec<_>>()[..] {
            ["exec"] => words.retain(|word| word != "noexec"),
            ["noexec"] => words.push("noexec".to_owned()),
            _ => return Err(InvalidOptions::UnknownTmpfsOption(option.clone())),
        }
    }
    Ok(MountSource::Tmpfs { options: words })
}

/// Parses a `--tmpfs path[:options]` value.
fn tmpfs(path: &str, options: &str) -> Result<ContainerMount, Invalid> {
    let destination = mount_point(path)?;
    let mut words = tmpfs_defaults();
    let (mut rw, mut propagation) = (true, Propagation::Unsaid);
    for word in options.split(',').filter(|w| !w.is_empty()) {
        let (key, _) = word.split_once('=').unwrap_or((word, ""));
        match key {
            "ro" => rw = false,
            "rw" => rw = true,
            "exec" | "suid" | "dev" => words.retain(|w| *w != format!("no{key}")),
            "defaults" => {}
            "noexec" | "nosuid" | "nodev" | "sync" | "async" | "dirsync" | "noatime" | "atime"
            | "relatime" | "norelatime" | "strictatime" | "nostrictatime" | "nodiratime" | "diratime"
            | "size" | "mode" | "uid" | "gid" | "nr_inodes" | "nr_blocks" | "mpol" | "huge" => {
                if !words.iter().any(|w| w == word) {
                    words.push(word.to_owned());
                }
            }
            other => {
                propagation = Propagation::parse(other)
                    .ok_or_else(|| invalid(format!("invalid tmpfs option \"{other}\" for {path}")))?;
            }
        }
    }
    let source = MountSource::Tmpfs { options: words };
    Ok(ContainerMount { destination, source, rw, mode: options.to_owned(), propagation, hidden: true })
}

/// Converts the source of an image mount.
fn image(spec: &Mount) -> Result<MountSource, Invalid> {
    if spec.source.is_empty() {
        return Err(invalid("field Source must not be empty"));
    }
    let subpath = spec.image_options.clone().unwrap_or_default().subpath;
    check_subpath(&subpath)?;
    Ok(MountSource::Image { name: spec.source.clone(), id: None, subpath })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_says_which_part_is_wrong() {
        let refusal = |text: &str| {
            bind(text, "", ReadOnlyDepth::All).err().map(|error| error.to_string()).unwrap_or_default()
        };
        assert_eq!(refusal("/a:relative"), "invalid mount path: 'relative' mount path must be absolute");
        assert!(refusal("/a:/b:ro,rw").contains("invalid mode: ro,rw"), "{}", refusal("/a:/b:ro,rw"));
        assert!(refusal("/a:/b:huh").contains("invalid mode: huh"), "{}", refusal("/a:/b:huh"));
        assert!(refusal("v:/b").contains("volume name is too short"), "{}", refusal("v:/b"));
        assert_eq!(refusal("/a:/b:ro,z,ro"), "");
        let named = bind("data:/d", "", ReadOnlyDepth::All).unwrap();
        assert_eq!(named.mode, "z", "what Docker shows of a volume without options");
    }

    #[test]
    fn tmpfs_options_keep_the_safe_defaults() {
        let mount = tmpfs("/run", "exec,size=64m").unwrap();
        assert_eq!(
            mount.source,
            MountSource::Tmpfs { options: vec!["nosuid".into(), "nodev".into(), "size=64m".into()] }
        );
        assert!(tmpfs("/run", "lowerdir=/").is_err());
        let asked = |options: &str| tmpfs_source(&serde_json::from_str(options).unwrap());
        let defaults = || vec!["nosuid".to_owned(), "nodev".to_owned()];
        assert_eq!(asked(r#"{"Options":[["exec"]]}"#), Ok(MountSource::Tmpfs { options: defaults() }));
        assert!(asked(r#"{"Options":[["suid"]]}"#).is_err() && asked(r#"{"SizeBytes":-1}"#).is_err());
    }

    #[test]
    fn a_read_only_bind_says_how_far_down() {
        let depth_of = |options: &str, read_only, default| {
            let text = format!(
                r#"{{"Type":"bind","Source":"/","Target":"/h","ReadOnly":{read_only},"BindOptions":{options}}}"#
            );
            mount(&serde_json::from_str(&text).unwrap(), default).map(|mount| match mount.source {
                MountSource::Bind { read_only, .. } => read_only,
                other => panic!("{other:?}"),
            })
        };
        let (all, top) = (ReadOnlyDepth::All, ReadOnlyDepth::Top);
        assert_eq!(depth_of("null", true, all).unwrap(), all);
        assert_eq!(depth_of("null", true, top).unwrap(), top);
        assert_eq!(depth_of(r#"{"ReadOnlyNonRecursive":true}"#, true, all).unwrap(), top);
        assert_eq!(depth_of(r#"{"ReadOnlyForceRecursive":true}"#, true, top).unwrap(), ReadOnlyDepth::Sealed);
        assert!(depth_of(r#"{"ReadOnlyForceRecursive":true}"#, false, all).is_err());
        assert!(depth_of(r#"{"ReadOnlyForceRecursive":true,"Propagation":"rslave"}"#, true, all).is_err());
        let both = r#"{"ReadOnlyForceRecursive":true,"ReadOnlyNonRecursive":true}"#;
        assert!(depth_of(both, true, all).is_err());
        assert!(depth_of(r#"{"Propagation":"ro"}"#, true, all).is_err());
    }

    #[test]
    fn binds_are_paths_or_volumes_by_their_first_letter() {
        let read = |text: &str| bind(text, "", ReadOnlyDepth::All);
        let deep = read("/host/dir:/in/deep/er:ro,rslave").unwrap();
        assert!(matches!(&deep.source, MountSource::Bind { path, .. } if path == "/host/dir"));
        assert_eq!((deep.rw, deep.propagation), (false, Propagation::Rslave));
        let volume = read("data:/data:nocopy").unwrap().source;
        assert!(
            matches!(&volume, MountSource::Volume { name, no_copy: true, anonymous: false, .. } if name == "data")
        );
        let nameless = read("/anon").unwrap().source;
        assert!(matches!(nameless, MountSource::Volume { anonymous: true, .. }));
        for text in ["a:b:c:d", "/a:b", "/a:/b:huh", "/a:/", "../x:/b", ":/b:ro", "vol:/b:rshared", "rel"] {
            assert!(read(text).is_err(), "{text}");
        }
    }

    #[test]
    fn other_containers_mounts_can_be_taken_read_only() {
        let read = |text: &str| volumes_from(text).map(|from| (from.container, from.rw));
        assert_eq!(read("abc:ro").unwrap(), ("abc".to_owned(), false));
        assert_eq!(read("abc").unwrap(), ("abc".to_owned(), true));
        assert!(read("abc:what").is_err() && read(":ro").is_err());
    }
}
