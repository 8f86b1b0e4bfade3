//! The future directories that no move is using: those of cancelled and failed moves, and those found at startup.
//!
//! A future directory never replaces its log at startup, because it may lack the newest records. While the metadata may assign the replica
//! to its log directory, it is the evidence that the records are elsewhere, so only the store's caller decides when it is removed.

use trialog_base::event::Level;
use trialog_base::io::{Cx, Name};
use trialog_wire::ids::{LogId, PartitionIndex, Uuid};

use crate::format::checkpoint::Key;
use crate::format::names::{FUTURE_SUFFIX, STRAY_SUFFIX, name, parse_tagged_name};
use crate::store::move_state::IdleFuture;
use crate::store::state::LogStore;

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
        let Some(view) = self.view(id).filter(|view| view.health.is_online()) else {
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

    /// Renames to `-stray` the future directories of a partition whose log is lost. They may hold the only copy of its records.
    pub fn set_aside_idle_futures(
        &mut self,
        cx: &mut Cx<'_>,
        topic: &str,
        partition: PartitionIndex,
    ) {
        if self.moves.idle.is_empty() || self.io.is_stopping() {
            return;
        }
        let futures = self.moves.idle.remove(&(topic.to_owned(), partition));
        for future in futures.unwrap_or_default() {
            if self.io.has_failed(future.dir) {
                continue;
            }
            let stem = future.name().trim_end_matches(FUTURE_SUFFIX);
            let to = name(format!("{stem}{STRAY_SUFFIX}"));
            let message = format!(
                "{topic}-{partition} was being moved from a log directory that no longer has it, and gets an empty log. The incomplete copy is kept as {}/{to}: remove it if you do not need it",
                self.io.path(future.dir)
            );
            self.io.report(cx, Level::Warn, message);
            let rename = self.io.volumes[future.dir]
                .root
                .rename(future.name, to.clone());
            self.io.ops.detach(cx, rename.op);
            self.add_stray(cx, future.dir, to);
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

    pub(in crate::store) fn add_idle_future(&mut self, dir: usize, name: Name) {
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
