//! Parsing and formatting of `--security-opt`.

use super::{Invalid, invalid};
use gantry_model::boolean;
use gantry_model::container::{LabelOptions, Seccomp, SecurityOptions};

/// Parses `--security-opt` values.
///
/// # Errors
///
/// Fails if an option is unknown or has an invalid value.
pub fn security_options(options: &[String]) -> Result<SecurityOptions, Invalid> {
    let mut read = SecurityOptions::default();
    for option in options {
        let bad = || invalid(format!("invalid --security-opt 2: {option:?}"));
        let (key, value) = match option.split_once('=').or_else(|| option.split_once(':')) {
            Some((key, value)) => (key, value),
            None if matches!(option.as_str(), "no-new-privileges" | "writable-cgroups") => {
                (option.as_str(), "true")
            }
            None if option == "disable" => ("label", "disable"),
            None => return Err(invalid(format!("invalid --security-opt 1: {option:?}"))),
        };
        match (key, value) {
            ("no-new-privileges", value) => {
                read.no_new_privileges = Some(boolean::parse(value).ok_or_else(bad)?);
            }
            ("writable-cgroups", value) => {
                read.writable_cgroups = Some(boolean::parse(value).ok_or_else(bad)?);
            }
            ("seccomp", "unconfined") => read.seccomp = Some(Seccomp::Unconfined),
            ("seccomp", "builtin") => read.seccomp = Some(Seccomp::Default),
            ("seccomp", profile) if profile.trim_start().starts_with('{') => {
                read.seccomp = Some(Seccomp::Profile(profile.to_owned()));
            }
            ("apparmor", "") | ("systempaths", "unconfined") => {}
            ("apparmor", name) if !name.contains(char::is_control) => read.apparmor = Some(name.to_owned()),
            ("label", wish) => label(wish, &mut read.label).ok_or_else(bad)?,
            _ => return Err(bad()),
        }
    }
    Ok(read)
}

/// Parses `disable` or one SELinux label component, such as `type:svirt_apache_t`.
fn label(wish: &str, label: &mut LabelOptions) -> Option<()> {
    if wish == "disable" {
        label.disable = true;
        return Some(());
    }
    let (key, value) = wish.split_once(':')?;
    let (part, signs) = match key {
        "user" => (&mut label.user, "_.-"),
        "role" => (&mut label.role, "_.-"),
        "type" => (&mut label.process_type, "_.-"),
        "filetype" => (&mut label.file_type, "_.-"),
        "level" => (&mut label.level, ":,.-"),
        _ => return None,
    };
    let is_plain = value.chars().all(|sign| sign.is_ascii_alphanumeric() || signs.contains(sign));
    is_plain.then(|| value.clone_into(part))
}

/// Formats the security options of a container that was not created through the Docker API.
pub(super) fn shown(options: &SecurityOptions) -> Vec<String> {
    let mut all = Vec::new();
    if options.no_new_privileges == Some(true) {
        all.push("no-new-privileges".to_owned());
    }
    match &options.seccomp {
        None | Some(Seccomp::Default) => {}
        Some(Seccomp::Unconfined) => all.push("seccomp=unconfined".to_owned()),
        Some(Seccomp::Profile(profile)) => all.push(format!("seccomp={profile}")),
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_or_refused() {
        let read = |text: &str| security_options(&[text.to_owned()]);
        assert_eq!(read("no-new-privileges").unwrap().no_new_privileges, Some(true));
        assert_eq!(read("no-new-privileges:true").unwrap().no_new_privileges, Some(true));
        assert_eq!(read("seccomp=unconfined").unwrap().seccomp, Some(Seccomp::Unconfined));
        assert_eq!(read("writable-cgroups").unwrap().writable_cgroups, Some(true));
        assert_eq!(read("writable-cgroups=false").unwrap().writable_cgroups, Some(false));
        assert!(read("label=disable").unwrap().label.disable);
        assert_eq!(read("label:level:s0:c1,c2").unwrap().label.level, "s0:c1,c2");
        assert_eq!(read("apparmor=mine").unwrap().apparmor.as_deref(), Some("mine"));
        assert_eq!(shown(&read("seccomp=unconfined").unwrap()), ["seccomp=unconfined"]);
        for bad in
            ["magic=on", "magic", "writable-cgroups=potato", "no-new-privileges=maybe", "label=type:a:b"]
        {
            assert!(read(bad).is_err(), "{bad}");
        }
    }
}
