//! A persistent hash table of objects by ID. Cloning is cheap, and a write copies only the blocks that it
//! touches.
//!
//! Readers hold snapshots while the next batch is applied, and the planner works on a draft of the state.
//! With a plain map, each clone could copy a million task pointers.
//!
//! Each object has a *handle*, a four-byte number that is stable while the object is in the table. Indexes
//! store handles, so they need no update when an object is replaced. Handles are valid only in this table and
//! its clones, and are never persisted.

use crate::number_set::NumberSet;
use crate::radix::{Differing, Iter, Radix};
use std::sync::Arc;

/// Average bucket length at which the table grows. Lookups scan a bucket linearly.
const MAX_LOAD_FACTOR: usize = 16;
/// Factor by which the number of buckets grows.
const GROWTH_FACTOR: u32 = 4;

/// The position of an object in a table.
pub type Handle = u32;

/// An object that a table can hold.
pub trait Keyed {
    /// Returns the object's unique key.
    fn key(&self) -> &str;
}

/// A map of objects by ID, with structural sharing between clones.
#[derive(Debug)]
pub struct Table<T> {
    objects: Radix<T>,
    /// Hash buckets of `(hash tag, handle)` pairs.
    buckets: Radix<Vec<(u32, Handle)>>,
    bucket_count: u32,
    /// Free handles below `end`.
    free: NumberSet,
    end: Handle,
    len: usize,
}

impl<T> Clone for Table<T> {
    fn clone(&self) -> Self {
        Self {
            objects: self.objects.clone(),
            buckets: self.buckets.clone(),
            bucket_count: self.bucket_count,
            free: self.free.clone(),
            end: self.end,
            len: self.len,
        }
    }
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self {
            objects: Radix::default(),
            buckets: Radix::default(),
            bucket_count: 1,
            free: NumberSet::default(),
            end: 0,
            len: 0,
        }
    }
}

/// An object that differs between two versions of a table.
#[derive(Debug)]
pub struct Changed<'t, T> {
    /// The old object, or `None` if it was created.
    pub before: Option<&'t Arc<T>>,
    /// The new object, or `None` if it was removed.
    pub now: Option<&'t Arc<T>>,
}

impl<'t, T> Changed<'t, T> {
    /// Returns the new object, or the old one if it was removed.
    pub fn latest(&self) -> &'t Arc<T> {
        self.now.or(self.before).unwrap_or_else(|| unreachable!("a change has at least one side"))
    }
}

impl<T: Keyed> Table<T> {
    /// Returns the number of objects.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Looks up an object by key.
    pub fn get(&self, key: &str) -> Option<&Arc<T>> {
        self.find(key, Hash::from_key(key)).map(|(_, object)| object)
    }

    /// Returns whether the table contains `key`.
    pub fn contains(&self, key: &str) -> bool {
        self.get(key).is_some()
    }

    /// Inserts an object and returns the replaced object, if any.
    pub fn insert(&mut self, object: Arc<T>) -> Option<Arc<T>> {
        self.put(object).1
    }

    /// Removes and returns an object.
    pub fn remove(&mut self, key: &str) -> Option<Arc<T>> {
        self.remove_at(self.handle(key)?)
    }

    /// Iterates over the objects in arbitrary order.
    pub fn iter(&self) -> Iter<'_, T> {
        self.objects.iter()
    }

    /// Returns the objects sorted by key.
    pub fn sorted(&self) -> Vec<&Arc<T>> {
        // Sort by an inline key prefix, which decides most comparisons without a cache miss on the object.
        let start = |object: &Arc<T>| {
            let mut bytes = object.key().bytes();
            u64::from_be_bytes(std::array::from_fn(|_| bytes.next().unwrap_or(0)))
        };
        let mut all: Vec<(u64, &Arc<T>)> = self.iter().map(|object| (start(object), object)).collect();
        all.sort_unstable_by(|a, b| a.0.cmp(&b.0).then_with(|| a.1.key().cmp(b.1.key())));
        all.into_iter().map(|(_, object)| object).collect()
    }

    /// Returns the handle for `key`.
    pub(crate) fn handle(&self, key: &str) -> Option<Handle> {
        self.find(key, Hash::from_key(key)).map(|(handle, _)| handle)
    }

    /// Looks up an object by handle.
    pub(crate) fn at(&self, handle: Handle) -> Option<&Arc<T>> {
        self.objects.get(handle)
    }

    /// Returns the objects that a set of handles refers to.
    pub(crate) fn listed<'t>(&'t self, handles: Option<&'t NumberSet>) -> impl Iterator<Item = &'t Arc<T>> {
        handles.into_iter().flat_map(NumberSet::iter).filter_map(|handle| self.at(handle))
    }

    /// Removes an object and returns it with its former handle.
    pub(crate) fn take(&mut self, key: &str) -> Option<(Handle, Arc<T>)> {
        let handle = self.handle(key)?;
        Some((handle, self.remove_at(handle)?))
    }

    /// Returns a mutable reference to the object at `handle`. The caller must not change its key.
    pub(crate) fn at_mut(&mut self, handle: Handle) -> Option<&mut Arc<T>> {
        self.objects.get_mut(handle)
    }

    /// Inserts an object and returns its handle and the replaced object, if any.
    pub(crate) fn put(&mut self, object: Arc<T>) -> (Handle, Option<Arc<T>>) {
        let hash = Hash::from_key(object.key());
        if let Some((handle, _)) = self.find(object.key(), hash) {
            return (handle, self.objects.set(handle, object));
        }
        self.grow();
        let handle = match self.free.first() {
            Some(free) => {
                self.free.remove(free);
                free
            }
            None => {
                self.end += 1;
                self.end - 1
            }
        };
        list(&mut self.buckets, hash.bucket(self.bucket_count), (hash.tag(), handle));
        self.objects.set(handle, object);
        self.len += 1;
        (handle, None)
    }

    /// Removes and returns the object at `handle`.
    pub(crate) fn remove_at(&mut self, handle: Handle) -> Option<Arc<T>> {
        let object = self.objects.take(handle)?;
        let bucket = Hash::from_key(object.key()).bucket(self.bucket_count);
        if let Some(bucket) = self.buckets.get_mut(bucket) {
            Arc::make_mut(bucket).retain(|(_, other)| *other != handle);
        }
        self.free.insert(handle);
        self.len -= 1;
        Some(object)
    }

    /// Returns whether both tables share the same storage, which implies equality.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.objects.is_same(&other.objects)
    }

    /// Compares this table with `old`, which must be an earlier clone of this table. Calls `call` for each
    /// handle at which the two tables differ. Objects are compared by pointer.
    pub(crate) fn differences<'t>(&'t self, old: &'t Self, call: &mut Differing<'_, 't, T>) {
        self.objects.differences(&old.objects, call);
    }

    /// Returns the objects created, replaced or removed since `old`, an earlier clone.
    pub fn changes<'t>(&'t self, old: &'t Self) -> Vec<Changed<'t, T>> {
        let mut changes = Vec::new();
        // A removed object's handle may have been reused.
        self.differences(old, &mut |_, before, after| {
            let gone = before.filter(|gone| !self.contains(gone.key()));
            changes.extend(after.map(|now| Changed { before: old.get(now.key()), now: Some(now) }));
            changes.extend(gone.map(|gone| Changed { before: Some(gone), now: None }));
        });
        changes
    }

    fn find(&self, key: &str, hash: Hash) -> Option<(Handle, &Arc<T>)> {
        let bucket = self.buckets.get(hash.bucket(self.bucket_count))?;
        let tag = hash.tag();
        bucket.iter().filter(|(other, _)| *other == tag).find_map(|(_, handle)| {
            let object = self.objects.get(*handle)?;
            (object.key() == key).then_some((*handle, object))
        })
    }

    fn grow(&mut self) {
        let count = usize::try_from(self.bucket_count).unwrap_or(usize::MAX);
        if self.len < count.saturating_mul(MAX_LOAD_FACTOR) {
            return;
        }
        let count = self.bucket_count.saturating_mul(GROWTH_FACTOR);
        let mut buckets = Radix::default();
        self.objects.differences(&Radix::default(), &mut |handle, _, object| {
            if let Some(object) = object {
                let hash = Hash::from_key(object.key());
                list(&mut buckets, hash.bucket(count), (hash.tag(), handle));
            }
        });
        (self.buckets, self.bucket_count) = (buckets, count);
    }
}

fn list(buckets: &mut Radix<Vec<(u32, Handle)>>, bucket: u32, entry: (u32, Handle)) {
    match buckets.get_mut(bucket) {
        Some(bucket) => Arc::make_mut(bucket).push(entry),
        None => drop(buckets.set(bucket, Arc::new(vec![entry]))),
    }
}

impl<T: Keyed + Clone> Table<T> {
    /// Returns a mutable reference to an object. The caller must not change its key.
    pub(crate) fn get_mut(&mut self, key: &str) -> Option<&mut T> {
        let handle = self.handle(key)?;
        self.at_mut(handle).map(Arc::make_mut)
    }

    /// Returns a mutable reference to an object, creating it with `make` if necessary.
    pub(crate) fn entry(&mut self, key: &str, make: impl FnOnce(String) -> T) -> &mut T {
        let handle = match self.handle(key) {
            Some(handle) => handle,
            None => self.put(Arc::new(make(key.to_owned()))).0,
        };
        match self.at_mut(handle) {
            Some(object) => Arc::make_mut(object),
            None => unreachable!("the object was found or inserted above"),
        }
    }
}

impl<T: Keyed + PartialEq> PartialEq for Table<T> {
    fn eq(&self, other: &Self) -> bool {
        self.is_same(other)
            || self.len == other.len && self.iter().all(|object| other.get(object.key()) == Some(object))
    }
}

impl<T: Keyed> FromIterator<T> for Table<T> {
    fn from_iter<I: IntoIterator<Item = T>>(objects: I) -> Self {
        let mut table = Self::default();
        for object in objects {
            table.insert(Arc::new(object));
        }
        table
    }
}

/// Builds a table in bulk. Inserting the objects one at a time, between other work, would cause a CPU cache
/// miss on each bucket access.
pub(crate) struct TableBuilder<T>(Vec<(Hash, Arc<T>)>);

impl<T> Default for TableBuilder<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Keyed> TableBuilder<T> {
    /// Adds an object and returns its handle in the finished table.
    pub fn push(&mut self, object: Arc<T>) -> Handle {
        self.0.push((Hash::from_key(object.key()), object));
        Handle::try_from(self.0.len() - 1).unwrap_or(Handle::MAX)
    }

    /// Builds the table. Returns the table and the objects that were left out because an earlier object has
    /// the same key.
    pub fn finish(self) -> (Table<T>, Vec<Arc<T>>) {
        let (mut table, mut repeated) = (Table::<T>::default(), Vec::new());
        while table.bucket_count as usize * MAX_LOAD_FACTOR < self.0.len() {
            table.bucket_count *= GROWTH_FACTOR;
        }
        let mut buckets: Vec<Vec<(u32, Handle)>> = vec![Vec::new(); table.bucket_count as usize];
        for (handle, (hash, object)) in (0..).zip(self.0) {
            let bucket = &mut buckets[hash.bucket(table.bucket_count) as usize];
            let has_key = |other| table.at(other).is_some_and(|other| other.key() == object.key());
            if bucket.iter().any(|(tag, other)| *tag == hash.tag() && has_key(*other)) {
                table.free.insert(handle);
                repeated.push(object);
            } else {
                bucket.push((hash.tag(), handle));
                table.objects.set(handle, object);
                table.len += 1;
            }
            table.end = handle + 1;
        }
        for (number, bucket) in (0..).zip(buckets).filter(|(_, bucket)| !bucket.is_empty()) {
            table.buckets.set(number, Arc::new(bucket));
        }
        (table, repeated)
    }
}

/// A key's hash. The upper half selects the bucket, and the lower half identifies the key within the bucket.
#[derive(Clone, Copy)]
struct Hash(u64);

impl Hash {
    /// Hashes a key by multiplying and folding eight bytes at a time. The hash is stable across machines and
    /// versions, so plan order is deterministic. Hash flooding is not a concern because the cluster generates
    /// IDs randomly.
    fn from_key(key: &str) -> Self {
        let mut hash = key.len() as u64;
        for chunk in key.as_bytes().chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            hash ^= hash >> 32;
        }
        Self(hash.wrapping_mul(0xd6e8_feb8_6659_fd93))
    }

    /// Selects one of `count` buckets. `count` must be a power of two.
    fn bucket(self, count: u32) -> u32 {
        u32::try_from(self.0 >> 32).unwrap_or_default() & (count - 1)
    }

    fn tag(self) -> u32 {
        u32::try_from(self.0 & u64::from(u32::MAX)).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[derive(Debug, Clone, PartialEq)]
    struct TestObject(String, u32);

    impl Keyed for TestObject {
        fn key(&self) -> &str {
            &self.0
        }
    }

    #[test]
    fn a_table_behaves_as_a_map_and_copies_stay_as_they_were() {
        let mut table = Table::default();
        let mut map = BTreeMap::new();
        let mut copies = Vec::new();
        let mut seed = 1u32;
        for step in 0..5000u32 {
            seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            let key = format!("k{}", seed >> 22);
            if seed.is_multiple_of(3) {
                assert_eq!(table.remove(&key).map(|t: Arc<TestObject>| t.1), map.remove(&key));
            } else {
                let old = table.insert(Arc::new(TestObject(key.clone(), step)));
                assert_eq!(old.map(|t| t.1), map.insert(key, step));
            }
            if step % 1000 == 0 {
                copies.push((table.clone(), map.clone()));
            }
        }
        copies.push((table, map));
        for (table, map) in copies {
            assert_eq!(table.len(), map.len());
            let sorted: Vec<(String, u32)> = table.sorted().iter().map(|t| (t.0.clone(), t.1)).collect();
            assert_eq!(sorted, map.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn a_table_that_is_filled_at_once_is_like_any_other() {
        let thing = |number: u32| TestObject(format!("k{number}"), number);
        for count in [1, 15, 16, 17, 5000] {
            let mut filling = TableBuilder::default();
            (0..count).for_each(|number| assert_eq!(filling.push(Arc::new(thing(number))), number));
            filling.push(Arc::new(TestObject("k0".into(), 7)));
            let (mut table, repeated) = filling.finish();
            assert_eq!(repeated, [Arc::new(TestObject("k0".into(), 7))]);
            for number in count..count * 5 {
                assert_eq!(table.put(Arc::new(thing(number))), (number, None));
            }
            assert!((0..count * 5).all(|number| table.handle(&thing(number).0) == Some(number)));
            assert_eq!(table, (0..count * 5).map(thing).collect());
        }
    }

    #[test]
    fn an_object_is_changed_in_place_only_in_its_own_copy() {
        let mut table: Table<TestObject> = [TestObject("a".into(), 1)].into_iter().collect();
        let copy = table.clone();
        if let Some(thing) = table.get_mut("a") {
            thing.1 = 2;
        }
        assert_eq!((table.get("a").map(|t| t.1), copy.get("a").map(|t| t.1)), (Some(2), Some(1)));
        assert!(table.get_mut("b").is_none());
        assert_ne!(table, copy);
    }
}
