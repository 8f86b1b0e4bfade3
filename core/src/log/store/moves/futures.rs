//! The future directories that no move is using: those of cancelled and failed moves, and those found at startup.
//!
//! A future directory never replaces its log at startup, because it may lack the newest records. While the metadata may assign the replica
//! to its log directory, it is the evidence that the records are elsewhere, so only the store's caller decides when it is removed.

use crate::ids::{LogId, PartitionIndex, Uuid};
use crate::io::{Cx, Name};
use crate::log::format::checkpoint::Key;
use crate::log::format::names::{FUTURE_SUFFIX, is_future_of, parse_tagged_name};
use crate::log::store::state::LogStore;

/// A future directory that no move is using.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdleFuture {
    /// Index in `log.dirs`.
    pub dir: usize,
    pub(super) name: Name,
}

impl IdleFuture {
    /// Whether it may belong to this topic, and not to a deleted one of the same name.
    #[must_use]
    pub fn is_of(&self, topic_id: Uuid) -> bool {
        is_future_of(self.name.as_str(), topic_id)
    }

    /// Its name in the log directory.
    #[must_use]
    pub fn name(&self) -> &str {
        self.name.as_str()
    }
}

impl LogStore {
    /// The unused future directories of a partition.
    pub fn idle_futures(&self, topic: &str, partition: PartitionIndex) -> &[IdleFuture] {
        match self.moves.idle.is_empty() {
            true => None,
            false => self.moves.idle.get(&(topic.to_owned(), partition)),
        }
        .map_or(&[], Vec::as_slice)
    }

    /// Restarts the move that a future directory of this log was created for, by Trialog or by Apache Kafka.
    pub fn resume_move(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(view) = self.view(id).filter(|view| view.online) else {
            return;
        };
        let mut futures = self.idle_futures(view.topic, view.partition).iter();
        let future = futures.find(|future| future.dir != view.dir && future.is_of(view.topic_id));
        if let Some(dir) = future.map(|future| future.dir) {
            self.move_log(cx, id, dir);
        }
    }

    /// Removes the unused future directories of a log's partition.
    pub fn remove_idle_futures(&mut self, cx: &mut Cx<'_>, id: LogId) {
        let Some(log) = self.logs.get(id).filter(|_| !self.moves.idle.is_empty()) else {
            return;
        };
        let key = (log.identity().topic.clone(), log.identity().partition);
        for future in self.moves.idle.remove(&key).unwrap_or_default() {
            self.removals
                .discard(cx, &mut self.io, future.dir, future.name);
        }
    }

    /// Removes the unused future directories that `keep` rejects. It gets the topic's name and the partition.
    pub fn retain_idle_futures(
        &mut self,
        cx: &mut Cx<'_>,
        keep: impl Fn(&str, PartitionIndex, &IdleFuture) -> bool,
    ) {
        self.moves.idle.retain(|(topic, partition), futures| {
            for future in futures.extract_if(.., |future| !keep(topic, *partition, future)) {
                self.removals
                    .discard(cx, &mut self.io, future.dir, future.name);
            }
            !futures.is_empty()
        });
    }

    pub(in crate::log::store) fn add_idle_future(&mut self, dir: usize, name: Name) {
        if let Some((key, _)) = parse_tagged_name(name.as_str(), FUTURE_SUFFIX) {
            let futures = self.moves.idle.entry(key).or_default();
            futures.push(IdleFuture { dir, name });
        }
    }

    /// Takes the partition's future directory in `dir` for a new move.
    pub(super) fn take_idle_future(
        &mut self,
        key: &Key,
        topic_id: Uuid,
        dir: usize,
    ) -> Option<Name> {
        let futures = self.moves.idle.get_mut(key)?;
        let index = futures
            .iter()
            .position(|future| future.dir == dir && future.is_of(topic_id))?;
        Some(futures.remove(index).name)
    }
}
