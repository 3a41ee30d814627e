//! Stored resources of all kinds, and typed access to them. A spec is parsed once per write.

use crate::table::{Changed, Keyed, Table};
use gantry_resources::{FieldError, Metadata, RawResource, Resource, ResourceKey, from_value};
use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, OnceLock};

/// All resources, by kind and name. Cheap to clone.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Resources(Arc<BTreeMap<String, Table<StoredResource>>>);

/// A resource in the store.
#[derive(Debug)]
pub struct StoredResource {
    /// The unparsed resource.
    pub raw: RawResource,
    /// Cached parse result: a type-erased `Parsed<R>`, where `R` is the Rust type for this resource kind.
    parsed: OnceLock<Box<dyn Any + Send + Sync>>,
}

type Parsed<R> = Result<(R, <R as Resource>::Status), FieldError>;

/// A resource with its parsed spec and status.
pub struct Typed<'s, R: Resource> {
    /// The unparsed resource.
    pub raw: &'s RawResource,
    /// Name, labels, version and other common fields.
    pub metadata: &'s Metadata,
    /// The parsed spec.
    pub spec: &'s R,
    /// The status, or its default if none was written.
    pub status: &'s R::Status,
}

impl<R: Resource> Clone for Typed<'_, R> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<R: Resource> Copy for Typed<'_, R> {}

impl StoredResource {
    /// Wraps a resource, deferring parsing until first use.
    pub fn new(raw: RawResource) -> Self {
        Self { raw, parsed: OnceLock::new() }
    }

    /// Parses the spec and status, caching the result.
    ///
    /// # Errors
    ///
    /// Returns the first invalid field.
    ///
    /// # Panics
    ///
    /// Panics if the resource was previously read as a different type.
    pub fn typed<R: Resource>(&self) -> Result<Typed<'_, R>, FieldError> {
        let raw = &self.raw;
        let parse = || -> Parsed<R> {
            let status =
                if raw.status.is_null() { Ok(R::Status::default()) } else { from_value(&raw.status) };
            Ok((
                R::parse(&raw.metadata, &raw.spec)?,
                status.map_err(|error| FieldError::new("status", error))?,
            ))
        };
        let parsed = self.parsed.get_or_init(|| Box::new(parse())).downcast_ref::<Parsed<R>>();
        let (spec, status) = parsed.expect("each kind has one type").as_ref().map_err(Clone::clone)?;
        Ok(Typed { raw, metadata: &raw.metadata, spec, status })
    }
}

impl PartialEq for StoredResource {
    fn eq(&self, other: &Self) -> bool {
        self.raw == other.raw
    }
}

impl Keyed for StoredResource {
    fn key(&self) -> &str {
        &self.raw.metadata.name
    }
}

impl Resources {
    /// Returns a resource, or `None` if it does not exist or does not parse. [`crate::kinds::invalid`] lists
    /// the unparsable ones.
    pub fn get<R: Resource>(&self, name: &str) -> Option<Typed<'_, R>> {
        self.of_kind(R::KIND).get(name)?.typed().ok()
    }

    /// Returns all resources of kind `R` in arbitrary order, skipping any that fail to parse.
    pub fn all<R: Resource>(&self) -> impl Iterator<Item = Typed<'_, R>> {
        self.of_kind(R::KIND).iter().filter_map(|stored| stored.typed().ok())
    }

    /// Returns a resource without parsing it.
    pub fn raw(&self, key: &ResourceKey) -> Option<&RawResource> {
        self.of_kind(&key.kind).get(&key.name).map(|stored| &stored.raw)
    }

    /// Returns the resources of a kind, by name.
    pub fn of_kind(&self, kind: &str) -> &Table<StoredResource> {
        static NONE: LazyLock<Table<StoredResource>> = LazyLock::new(Table::default);
        self.0.get(kind).unwrap_or(&NONE)
    }

    /// Returns the resources of all kinds.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<StoredResource>> {
        self.0.values().flat_map(Table::iter)
    }

    /// Returns the resources of a kind that were written or removed since `old`.
    pub fn changes<'s>(&'s self, old: &'s Self, kind: &str) -> Vec<Changed<'s, StoredResource>> {
        if self.is_same(old) { Vec::new() } else { self.of_kind(kind).changes(old.of_kind(kind)) }
    }

    /// Returns the resources of all kinds that were written or removed since `old`.
    pub fn all_changes<'s>(&'s self, old: &'s Self) -> impl Iterator<Item = Changed<'s, StoredResource>> {
        let emptied = old.0.keys().filter(|kind| !self.0.contains_key(*kind));
        self.0.keys().chain(emptied).flat_map(|kind| self.changes(old, kind))
    }

    /// Returns whether this is an unmodified clone of `other`.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(crate) fn sorted(&self) -> impl Iterator<Item = &RawResource> {
        self.0.values().flat_map(Table::sorted).map(|stored| &stored.raw)
    }

    pub(crate) fn insert(&mut self, stored: Arc<StoredResource>) {
        Arc::make_mut(&mut self.0).entry(stored.raw.kind.clone()).or_default().insert(stored);
    }

    pub(crate) fn remove(&mut self, key: &ResourceKey) -> Option<Arc<StoredResource>> {
        let kinds = Arc::make_mut(&mut self.0);
        let old = kinds.get_mut(&key.kind)?.remove(&key.name);
        kinds.retain(|_, table| !table.is_empty());
        old
    }
}
