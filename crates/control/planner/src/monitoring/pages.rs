//! Reads and edits the pages in which the history is stored.

use crate::change::Change;
use crate::ids::Ids;
use crate::object::ObjectRef;
use crate::resource::Typed;
use crate::state::State;
use gantry_model::eviction::{Claim, fair_order};
use gantry_model::history::Event;
use gantry_resources::history::HistoryPage;
use gantry_resources::{RawResource, Resource};
use jiff::{SignedDuration, Timestamp};
use std::collections::BTreeMap;

/// How long an event is kept after its end.
pub const RETENTION: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The size limit of the history, in bytes as [`size`] estimates them. It is enough for about 20,000 events.
pub const MAX_SIZE: usize = 8 << 20;
/// The number of events on a page. Adding an event writes the whole page.
const PAGE_LEN: usize = 32;

/// A team and an application.
pub type Owner<'e> = (&'e str, &'e str);

pub fn owner(event: &Event) -> Owner<'_> {
    (&event.team, &event.application)
}

/// Estimates the size of an event as JSON, in bytes.
fn size(event: &Event) -> usize {
    const FIXED_SIZE: usize = 220;
    let Event { rule, about, node, team, application, message, advice, .. } = event;
    FIXED_SIZE
        + [rule, about, node, team, application, message, advice].map(String::len).iter().sum::<usize>()
}

/// The stored pages, by owner.
pub struct Pages<'s>(BTreeMap<Owner<'s>, Vec<Typed<'s, HistoryPage>>>);

impl<'s> Pages<'s> {
    pub fn new(state: &'s State) -> Self {
        let mut owners = BTreeMap::<_, Vec<_>>::new();
        for page in state.resources().all::<HistoryPage>() {
            owners.entry(page.spec.events.first().map(owner).unwrap_or_default()).or_default().push(page);
        }
        Self(owners)
    }

    pub fn events(&self) -> impl Iterator<Item = &'s Event> {
        self.0.values().flatten().flat_map(|page| &page.spec.events)
    }

    /// Returns the stored events that have the same owner as `event`.
    pub fn related<'a>(&'a self, event: &'a Event) -> impl Iterator<Item = &'a Event> {
        self.owned_by(owner(event)).iter().flat_map(|page| &page.spec.events)
    }

    fn owned_by<'a>(&'a self, owner: Owner<'a>) -> &'a [Typed<'a, HistoryPage>] {
        let owners: &'a BTreeMap<Owner<'a>, Vec<Typed<'a, HistoryPage>>> = &self.0;
        owners.get(&owner).map_or(&[], Vec::as_slice)
    }

    /// Starts to edit the history of one owner.
    pub fn edit<'a>(&'a self, owner: Owner<'a>) -> Editor<'a> {
        Editor { stored: self.owned_by(owner), edited: BTreeMap::new(), added: Vec::new() }
    }

    /// Returns the removals of the pages that have expired, or whose team is gone, and of those that exceed
    /// [`MAX_SIZE`]. The last are the oldest of the largest application of the largest team, so a noisy
    /// application pushes out only its own history. A page with a firing alert stays.
    pub fn garbage(&self, has_team: impl Fn(&str) -> bool, now: Timestamp) -> Vec<Change> {
        let (mut garbage, mut removable, mut total) = (Vec::new(), Vec::new(), 0);
        for (&(team, group), pages) in &self.0 {
            for Typed { raw, spec, .. } in pages {
                let end = spec.events.iter().map(Event::end).max().unwrap_or_default();
                if !has_team(team) || now.duration_since(end) > RETENTION {
                    garbage.push(*raw);
                    continue;
                }
                let size = spec.events.iter().map(size).sum::<usize>() as u64;
                total += size;
                removable.extend((end != Timestamp::MAX).then_some((end, *raw, Claim { team, group, size })));
            }
        }
        if total > MAX_SIZE as u64 {
            removable.sort_by_key(|(end, page, _)| (*end, &page.metadata.name));
            let mut order = fair_order(removable, |(.., claim)| *claim);
            while total > MAX_SIZE as u64
                && let Some((_, page, claim)) = order.next()
            {
                total -= claim.size;
                garbage.push(page);
            }
        }
        garbage.into_iter().map(|page| Change::delete(ObjectRef::Resource(page.key()))).collect()
    }
}

/// The uncommitted changes to the history of one owner.
pub struct Editor<'s> {
    stored: &'s [Typed<'s, HistoryPage>],
    /// The new versions of stored pages, by their index in `stored`.
    edited: BTreeMap<usize, HistoryPage>,
    added: Vec<Event>,
}

impl Editor<'_> {
    /// Returns an event that matches, in order to change it.
    pub fn find(&mut self, matches: impl Fn(&Event) -> bool) -> Option<&mut Event> {
        let current = |index: &usize| self.edited.get(index).unwrap_or(self.stored[*index].spec);
        let events = match (0..self.stored.len()).find(|index| current(index).events.iter().any(&matches)) {
            Some(index) => &mut self.page(index).events,
            None => &mut self.added,
        };
        events.iter_mut().find(|event| matches(event))
    }

    pub fn push(&mut self, event: Event) {
        self.added.push(event);
    }

    fn page(&mut self, index: usize) -> &mut HistoryPage {
        self.edited.entry(index).or_insert_with(|| self.stored[index].spec.clone())
    }

    /// Returns the writes of the pages that have changed.
    pub fn finish(mut self, ids: &mut Ids) -> Vec<Change> {
        let mut added = std::mem::take(&mut self.added).into_iter();
        let open = self.stored.iter().position(|page| page.spec.events.len() < PAGE_LEN);
        if let Some(index) = open.filter(|_| added.len() > 0) {
            let events = &mut self.page(index).events;
            events.extend(added.by_ref().take(PAGE_LEN - events.len()));
        }
        let edited = self.edited.iter().map(|(index, page)| self.stored[*index].raw.with_spec(page));
        let new = added.as_slice().chunks(PAGE_LEN).map(|events| {
            let id = ids.resource();
            RawResource::new(HistoryPage::KIND, id.as_str(), &HistoryPage { events: events.to_vec() })
                .with_id(id)
        });
        edited.chain(new).map(Change::write).collect()
    }
}
