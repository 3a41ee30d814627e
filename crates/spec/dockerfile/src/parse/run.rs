//! Parses `RUN` and its flags.

use super::{command::command_line, flags::Flags};
use crate::error::{InvalidFlag, InvalidInstruction, InvalidMount, shown};
use crate::instruction::{Device, Heredoc, Network, Run, Security};
use gantry_model::boolean;
use gantry_model::suggest;

/// Reads the arguments of `RUN`.
pub(super) fn run(mut flags: Flags, text: &str, heredocs: Vec<Heredoc>) -> Result<Run, InvalidInstruction> {
    let mounts = flags.texts("mount")?;
    let network = match flags.text("network")?.as_deref() {
        None | Some("default") => Network::Default,
        Some("none") => Network::None,
        Some("host") => Network::Host,
        Some(other) => return Err(InvalidFlag::Network(shown(other)).into()),
    };
    let security = match flags.text("security")?.as_deref() {
        None | Some("sandbox") => Security::Sandbox,
        Some("insecure") => Security::Insecure,
        Some(other) => return Err(InvalidFlag::Security(shown(other)).into()),
    };
    let devices = flags.texts("device")?;
    flags.finish()?;
    Ok(Run {
        command: command_line(text)?,
        heredocs,
        mounts: mounts.iter().map(|text| mount(text)).collect::<Result<_, _>>()?,
        network,
        security,
        devices: devices.iter().map(|text| device(text)).collect::<Result<_, _>>()?,
    })
}

/// Splits a `--mount` value into its comma-separated fields without expanding variables. Fails if the `from`
/// field contains a variable.
fn mount(text: &str) -> Result<Vec<String>, InvalidMount> {
    let fields = fields(text)?;
    let has_variable = |field: &String| {
        field.split_once('=').is_some_and(|(key, value)| {
            key.eq_ignore_ascii_case("from") && value.find('$').is_some_and(|at| at + 1 != value.len())
        })
    };
    if fields.iter().any(has_variable) { Err(InvalidMount::FromVariable) } else { Ok(fields) }
}

/// Splits a line of comma-separated values (RFC 4180).
fn fields(text: &str) -> Result<Vec<String>, InvalidMount> {
    let invalid = || InvalidMount::Quotes(shown(text));
    let mut fields = Vec::new();
    let mut rest = Some(text);
    while let Some(field) = rest {
        let Some(quoted) = field.strip_prefix('"') else {
            let (value, after) =
                field.split_once(',').map_or((field, None), |(value, rest)| (value, Some(rest)));
            if value.contains('"') {
                return Err(invalid());
            }
            fields.push(value.to_owned());
            rest = after;
            continue;
        };
        let mut value = String::new();
        let mut parts = quoted;
        let after = loop {
            let (part, after) = parts.split_once('"').ok_or_else(invalid)?;
            value.push_str(part);
            match after.strip_prefix('"') {
                Some(more) => parts = more,
                None => break after,
            }
            value.push('"');
        };
        fields.push(value);
        rest = match after.strip_prefix(',') {
            None if !after.is_empty() => return Err(invalid()),
            next => next,
        };
    }
    Ok(fields)
}

fn device(text: &str) -> Result<Device, InvalidMount> {
    let mut device = Device::default();
    for field in fields(text)? {
        let (key, value) = field.split_once('=').map_or((field.as_str(), None), |(k, v)| (k, Some(v)));
        match (key.to_ascii_lowercase().as_str(), value) {
            ("required", None) => device.required = true,
            ("required", Some(value)) => {
                let invalid = || InvalidMount::Value { key: key.to_owned(), value: shown(value) };
                device.required = boolean::parse(value).ok_or_else(invalid)?;
            }
            ("name", Some(_)) if !device.name.is_empty() => {
                return Err(InvalidMount::DeviceName(device.name));
            }
            ("name", Some(name)) => name.clone_into(&mut device.name),
            // CDI names themselves contain `=`.
            _ if device.name.is_empty() => device.name = field,
            (_, None) => return Err(InvalidMount::NotPair(shown(&field))),
            (key, Some(_)) => {
                let hint = suggest::like_buildkit(key, ["name", "required"]);
                return Err(InvalidMount::Key { key: shown(key), field: shown(&field), hint });
            }
        }
    }
    Ok(device)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_may_be_quoted() {
        assert_eq!(fields(r#"a=1,"b=2,""3""",,c"#).unwrap(), ["a=1", "b=2,\"3\"", "", "c"]);
        for bad in ["\"a", "a\"b", "\"a\"b"] {
            assert!(fields(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn devices_have_names_with_equals_signs() {
        let of = |text: &str| device(text).map(|d| (d.name, d.required)).map_err(|e| e.to_string());
        assert_eq!(of("v.com/gpu=0,required"), Ok(("v.com/gpu=0".into(), true)));
        assert_eq!(of("name=v.com/gpu,required=false"), Ok(("v.com/gpu".into(), false)));
        assert_eq!(of("a,name=b"), Err("device name already set to a".into()));
        assert_eq!(of("a,nme=b"), Err("unexpected key 'nme' in 'nme=b' (did you mean name?)".into()));
    }
}
