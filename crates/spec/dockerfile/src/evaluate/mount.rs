//! Evaluates `RUN --mount` options, whose values can contain variables.

use super::{Evaluator, fail};
use crate::error::{Error, InvalidInstruction, InvalidMount, InvalidPlan, shown};
use crate::instruction::SourceText;
use crate::path;
use crate::step::{Access, Mount, MountKind, Sharing, Source};
use gantry_model::boolean;
use gantry_model::size;
use gantry_model::suggest;

const KEYS: &[&str] = &[
    "type",
    "from",
    "source",
    "target",
    "readonly",
    "id",
    "sharing",
    "required",
    "size",
    "mode",
    "uid",
    "gid",
    "src",
    "dst",
    "destination",
    "ro",
    "rw",
    "readwrite",
    "env",
];

/// Parsed fields of a `--mount` flag.
#[derive(Default)]
struct Fields {
    kind: Kind,
    from: String,
    source: String,
    target: String,
    id: String,
    read_only: Option<bool>,
    required: Option<bool>,
    size: Option<u64>,
    sharing: Option<Sharing>,
    variable: Option<String>,
    access: Access,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Kind {
    #[default]
    Bind,
    Cache,
    Tmpfs,
    Secret,
    Ssh,
}

const KINDS: &[(&str, Kind)] = &[
    ("bind", Kind::Bind),
    ("cache", Kind::Cache),
    ("tmpfs", Kind::Tmpfs),
    ("secret", Kind::Secret),
    ("ssh", Kind::Ssh),
];
const SHARINGS: &[(&str, Sharing)] =
    &[("shared", Sharing::Shared), ("private", Sharing::Private), ("locked", Sharing::Locked)];

impl Evaluator<'_> {
    pub(super) fn mount(&mut self, written_fields: &[String], written: &SourceText) -> Result<Mount, Error> {
        let mut fields = Fields::default();
        for field in written_fields {
            let pair = match field.split_once('=') {
                Some((key, value)) => (key, Some(self.word(value, written)?)),
                None => (field.as_str(), None),
            };
            fields.set(pair, field).map_err(|problem| fail(written, InvalidInstruction::Mount(problem)))?;
        }
        fields.check().map_err(|problem| fail(written, InvalidInstruction::Mount(problem)))?;
        let from = match (fields.from.as_str(), fields.kind) {
            ("", Kind::Cache) => Source::Scratch,
            ("", _) => Source::Context,
            (name, _) => self
                .global_scope
                .source(name, self.stage)
                .map_err(|problem: InvalidPlan| fail(written, problem))?,
        };
        let mount = self.ready(fields, from);
        if mount.target == "/" {
            return Err(fail(written, InvalidInstruction::Mount(InvalidMount::Target(mount.target))));
        }
        Ok(mount)
    }

    fn ready(&self, fields: Fields, from: Source) -> Mount {
        let Fields { kind, source, id, variable, .. } = fields;
        let path = path::rooted(&source);
        let required = fields.required.unwrap_or_default();
        let mut target = fields.target;
        let made = match kind {
            Kind::Bind => MountKind::Bind { from, path },
            Kind::Tmpfs => MountKind::Tmpfs { size: fields.size.filter(|size| *size > 0) },
            Kind::Cache => {
                let id = if id.is_empty() { path::clean(&target) } else { id };
                let space = self.global_scope.options.build_args.get("BUILDKIT_CACHE_MOUNT_NS");
                let id = format!("{}/{id}", space.map_or("", String::as_str));
                MountKind::Cache { id, from, path, sharing: fields.sharing.unwrap_or_default() }
            }
            Kind::Secret => {
                let names = [&source, &id].into_iter().find(|name| !name.is_empty());
                let id = names.cloned().unwrap_or_else(|| path::base(&target).to_owned());
                if target.is_empty() && variable.is_none() {
                    target = format!("/run/secrets/{}", path::file_name(&id));
                }
                let variable = variable.map(|name| if name.is_empty() { id.clone() } else { name });
                MountKind::Secret { id, variable, required }
            }
            Kind::Ssh => {
                MountKind::Ssh { id: if id.is_empty() { "default".to_owned() } else { id }, required }
            }
        };
        let may_have_no_target = matches!(kind, Kind::Secret | Kind::Ssh);
        if !(target.is_empty() && may_have_no_target) {
            target = path::clean(&path::join(self.state.dir(), &target));
        }
        let read_only = fields.read_only.unwrap_or(!matches!(kind, Kind::Cache | Kind::Tmpfs));
        Mount { kind: made, target, read_only, access: fields.access }
    }
}

impl Fields {
    fn set(&mut self, (key, value): (&str, Option<String>), field: &str) -> Result<(), InvalidMount> {
        let key = key.to_ascii_lowercase();
        let Some(value) = value else {
            match key.as_str() {
                "readonly" | "ro" => self.read_only = Some(true),
                "readwrite" | "rw" => self.read_only = Some(false),
                "required" => self.required = Some(true),
                _ => return Err(InvalidMount::NotPair(shown(field))),
            }
            return Ok(());
        };
        let invalid = || InvalidMount::Value { key: key.clone(), value: shown(&value) };
        let switch = || boolean::parse(&value).ok_or_else(invalid);
        let number = |radix| u32::from_str_radix(&value, radix).map_err(|_| invalid());
        match key.as_str() {
            "type" => {
                self.kind =
                    choice(KINDS, &value).map_err(|hint| InvalidMount::Type { value: shown(&value), hint })?
            }
            "sharing" => {
                let sharing = choice(SHARINGS, &value);
                self.sharing =
                    Some(sharing.map_err(|hint| InvalidMount::Sharing { value: shown(&value), hint })?);
            }
            "readonly" | "ro" => self.read_only = Some(switch()?),
            "readwrite" | "rw" => self.read_only = Some(!switch()?),
            "required" => self.required = Some(switch()?),
            "size" => self.size = Some(size::parse(&value).map_err(|_| invalid())?),
            "mode" => self.access.mode = Some(number(8)?),
            "uid" => self.access.uid = Some(number(10)?),
            "gid" => self.access.gid = Some(number(10)?),
            "from" => self.from = value,
            "source" | "src" => self.source = value,
            "target" | "dst" | "destination" => self.target = value,
            "id" => self.id = value,
            "env" => self.variable = Some(value),
            _ => {
                let hint = suggest::like_buildkit(&key, KEYS.iter().copied());
                return Err(InvalidMount::Key { key: shown(&key), field: shown(field), hint });
            }
        }
        Ok(())
    }

    /// Rejects keys that are invalid for the mount type.
    fn check(&self) -> Result<(), InvalidMount> {
        use Kind::{Bind, Cache, Secret, Ssh, Tmpfs};
        let kind = KINDS.iter().find(|(_, kind)| *kind == self.kind).map_or("", |(name, _)| name);
        let owned: &[Kind] = &[Cache, Secret, Ssh];
        let rules: [(&'static str, bool, &[Kind]); 7] = [
            ("mode", self.access.mode.is_some(), owned),
            ("uid", self.access.uid.is_some(), owned),
            ("gid", self.access.gid.is_some(), owned),
            ("size", self.size.is_some(), &[Tmpfs]),
            ("sharing", self.sharing.is_some(), &[Cache]),
            ("required", self.required.is_some(), &[Secret, Ssh]),
            ("from", !self.from.is_empty(), &[Bind, Cache, Tmpfs, Ssh]),
        ];
        if let Some((key, ..)) =
            rules.iter().find(|(_, is_there, kinds)| *is_there && !kinds.contains(&self.kind))
        {
            return Err(InvalidMount::KeyOfOther { key, kind });
        }
        let names = (!self.source.is_empty(), !self.id.is_empty(), !self.target.is_empty());
        match (self.kind, names) {
            (Secret, (false, false, false)) => Err(InvalidMount::NamelessSecret),
            (Secret, (true, true, _)) => Err(InvalidMount::SourceAndId),
            (Ssh, (true, ..)) => Err(InvalidMount::SshSource),
            _ => Ok(()),
        }
    }
}

fn choice<T: Copy>(choices: &[(&'static str, T)], value: &str) -> Result<T, suggest::Hint> {
    let found = choices.iter().find(|(name, _)| name.eq_ignore_ascii_case(value));
    found
        .map(|(_, choice)| *choice)
        .ok_or_else(|| suggest::like_buildkit(value, choices.iter().map(|(name, _)| *name)))
}
