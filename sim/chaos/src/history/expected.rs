//! The user's list of the ids that need a result.
//!
//! The list may grow for ever, as an outbox does, and its newest ids are then always in flight. So
//! an id is *due* only if the first reading after the cluster's recovery has it too.

use std::collections::BTreeMap;

use super::digest::Id;
use super::id_texts;

#[derive(Debug, Default)]
pub struct Expected {
    pub keeps_texts: bool,
    /// The latest reading, in its order.
    pub entries: Vec<Entry>,
    /// The start of a recovery, and how often the first reading since then has each id.
    due: Option<(u64, BTreeMap<Id, usize>)>,
}

#[derive(Debug)]
pub struct Entry {
    pub id: Id,
    pub text: Option<Box<str>>,
}

impl Expected {
    /// `recovered_at` is the start of the recovery during which this reading began.
    pub fn replace<'a>(&mut self, ids: impl Iterator<Item = &'a [u8]>, recovered_at: Option<u64>) {
        self.entries = Vec::from_iter(ids.map(|id| Entry {
            id: Id::of(id),
            text: self.keeps_texts.then(|| id_texts::text(id)),
        }));
        // The faults may resume, and another recovery then follows.
        if let Some(start) = recovered_at
            && self.due.as_ref().is_none_or(|(at, _)| *at < start)
        {
            self.due = Some((start, self.counts()));
        }
    }

    /// How many results each id needs. `None` if there has been no reading since `cutoff`.
    pub fn due(&self, cutoff: u64) -> Option<BTreeMap<Id, usize>> {
        // An application that has ended by itself has nothing in flight.
        if cutoff == u64::MAX {
            return Some(self.counts());
        }
        let (at, counts) = self.due.as_ref()?;
        (*at == cutoff).then(|| counts.clone())
    }

    /// How often the latest reading has each id.
    pub fn counts(&self) -> BTreeMap<Id, usize> {
        let mut counts = BTreeMap::new();
        for entry in &self.entries {
            *counts.entry(entry.id).or_default() += 1;
        }
        counts
    }
}
