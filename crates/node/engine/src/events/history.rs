//! Stores recent events as JSON in a few large blocks.
//!
//! Each event has about a dozen small strings. Retaining those for 1,000 events would fragment the heap and
//! prevent the allocator from returning memory to the kernel.

use super::Event;
use std::collections::VecDeque;

/// Number of past events available to new subscribers.
pub(super) const MAX_EVENTS: usize = 1000;
/// Block size in bytes. A larger event gets its own block.
const BLOCK_SIZE: usize = 64 * 1024;

/// The most recent [`MAX_EVENTS`] events.
#[derive(Debug, Default)]
pub(super) struct History {
    blocks: VecDeque<Block>,
    count: usize,
}

#[derive(Debug)]
struct Block {
    /// A line of JSON for each event.
    lines: Vec<u8>,
    count: usize,
}

impl History {
    pub(super) fn push(&mut self, event: &Event) {
        let Ok(line) = serde_json::to_vec(event) else { return };
        if self.blocks.back().is_none_or(|block| block.lines.len() + line.len() >= BLOCK_SIZE) {
            self.blocks
                .push_back(Block { lines: Vec::with_capacity(BLOCK_SIZE.max(line.len() + 1)), count: 0 });
        }
        if let Some(block) = self.blocks.back_mut() {
            block.lines.extend_from_slice(&line);
            block.lines.push(b'\n');
            block.count += 1;
            self.count += 1;
        }
        // Drop the oldest block once the remaining blocks hold enough events.
        if let Some(oldest) = self.blocks.front().filter(|oldest| self.count - oldest.count >= MAX_EVENTS) {
            self.count -= oldest.count;
            self.blocks.pop_front();
        }
    }

    /// Returns the retained events, oldest first.
    pub(super) fn all(&self) -> impl Iterator<Item = Event> {
        let lines = self.blocks.iter().flat_map(|block| block.lines.split(|byte| *byte == b'\n'));
        let events = lines.filter_map(|line| serde_json::from_slice(line).ok());
        events.skip(self.count.saturating_sub(MAX_EVENTS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_thousand_come_back_as_they_were() {
        let mut kept = History::default();
        let event = |number: usize| {
            Event::local("container", format!("exec_create: printf '\n{number}'"), number.to_string())
                .with("name", "a\nb")
        };
        let all: Vec<Event> = (0..2500).map(event).collect();
        for (index, event) in all.iter().enumerate() {
            kept.push(event);
            if index % 250 == 0 {
                assert_eq!(kept.all().count(), MAX_EVENTS.min(index + 1));
            }
        }
        assert!(kept.all().eq(all[1500..].iter().cloned()));
        kept.push(&event(0).with("large", "x".repeat(3 * BLOCK_SIZE)));
        assert_eq!(
            kept.all().last().map(|event| event.actor.attributes["large"].len()),
            Some(3 * BLOCK_SIZE)
        );
    }
}
