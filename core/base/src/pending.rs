//! The slab of operations in flight behind every [`Token`].
//!
//! A slot is reused, but a (slot, generation) pair never is, so a completion with an old generation finds no waiter. A waiter is plain data of
//! the component that issued the operation, including the epochs under which it was issued; the slab does not interpret it. Each component that
//! issues operations owns a slab.

use crate::instrumentation::Mutant;
use crate::io::{Component, Token};
use crate::mutant::Mutants;
use crate::mutate;

/// A slab of waiters of type `W`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pending<W> {
    component: Component,
    slots: Vec<Slot<W>>,
    free: Vec<u32>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Slot<W> {
    generation: u32,
    waiter: Option<W>,
}

impl<W> Pending<W> {
    /// An empty slab. `node::Node::step` routes its completions to `component`.
    #[must_use]
    pub fn new(component: Component) -> Pending<W> {
        Pending {
            component,
            slots: Vec::new(),
            free: Vec::new(),
        }
    }

    /// Registers `waiter` and returns its token.
    pub fn wait(&mut self, waiter: W) -> Token {
        if let Some(slot) = self.free.pop() {
            let entry = &mut self.slots[slot as usize];
            entry.waiter = Some(waiter);
            return Token {
                component: self.component,
                slot,
                generation: entry.generation,
            };
        }
        let slot =
            u32::try_from(self.slots.len()).expect("fewer than 2^32 operations are in flight");
        self.slots.push(Slot {
            generation: 0,
            waiter: Some(waiter),
        });
        Token {
            component: self.component,
            slot,
            generation: 0,
        }
    }

    /// Removes and returns the waiter of `token`; `None` if the token is stale.
    pub fn complete(&mut self, token: Token, mutants: &mut Mutants) -> Option<W> {
        let entry = self.slots.get_mut(token.slot as usize)?;
        let is_stale = entry.generation != token.generation;
        mutate!(mutants, Mutant::AcceptStaleToken => let is_stale = false);
        if is_stale {
            return None;
        }
        let waiter = entry.waiter.take()?;
        entry.generation = entry.generation.wrapping_add(1);
        self.free.push(token.slot);
        Some(waiter)
    }

    /// Cancels the wait. A later completion is stale.
    pub fn cancel(&mut self, token: Token) -> Option<W> {
        self.complete(token, &mut Mutants::default())
    }

    /// The number of waiters.
    #[must_use]
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// True if there is no waiter.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// All waiters, in slot order.
    pub fn iter(&self) -> impl Iterator<Item = (Token, &W)> {
        self.slots.iter().enumerate().filter_map(|(slot, entry)| {
            let waiter = entry.waiter.as_ref()?;
            Some((
                Token {
                    component: self.component,
                    slot: u32::try_from(slot).ok()?,
                    generation: entry.generation,
                },
                waiter,
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stale_token_finds_nothing() {
        let mut pending = Pending::new(Component::Log);
        let first = pending.wait("first");
        assert_eq!(pending.cancel(first), Some("first"));
        let second = pending.wait("second");
        assert_eq!(
            (second.slot, second.generation),
            (first.slot, first.generation + 1)
        );
        assert_eq!(pending.complete(first, &mut Mutants::default()), None);
        assert_eq!(pending.len(), 1);
        assert_eq!(
            pending.complete(second, &mut Mutants::default()),
            Some("second")
        );
        assert!(pending.is_empty());
    }
}
