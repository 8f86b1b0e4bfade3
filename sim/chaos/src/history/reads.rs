//! The records that consumers received, the offsets that their groups committed, and their offset resets.
//!
//! A fetch names no group. A client counts as a group's reader of a partition once it has fetched or committed that group's offset.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use super::{ClientNo, Partition};

#[derive(Debug, Default)]
pub struct Reads {
    pub partitions: BTreeMap<Partition, PartitionReads>,
    /// The offsets in each transactional id's open transaction, by group and partition.
    uncommitted: BTreeMap<String, BTreeMap<(String, Partition), i64>>,
}

#[derive(Debug, Default)]
pub struct PartitionReads {
    /// A consumer of any kind has settled where it starts.
    pub has_position: bool,
    pub deliveries: Vec<Delivery>,
    pub groups: BTreeMap<String, Group>,
    pub resets: Vec<(Jump, ResetCause)>,
    pub commits_ahead: Vec<Jump>,
    pub rewinds: Vec<Rewind>,
    /// The time and the offset of each start without a committed offset.
    pub fresh_starts: Vec<(u64, i64)>,
    readers: BTreeMap<ClientNo, Reader>,
}

#[derive(Clone, Debug)]
pub struct Delivery {
    pub client: ClientNo,
    pub at: u64,
    pub offsets: Range<i64>,
    /// The client, or its group, had passed the offsets below this one before.
    pub repeats_below: i64,
    /// The client has `isolation.level=read_uncommitted`.
    pub reads_aborted: bool,
}

#[derive(Debug, Default)]
pub struct Group {
    pub readers: BTreeSet<ClientNo>,
    pub committed: Option<i64>,
    pub commit_kinds: BTreeSet<CommitKind>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommitKind {
    /// Outside a transaction.
    Plain,
    /// In a transaction, without the generation by which the coordinator would recognize a former member.
    Unfenced,
    Transactional,
}

/// A position or a committed offset has moved over offsets that were not delivered.
#[derive(Clone, Debug)]
pub struct Jump {
    pub client: ClientNo,
    pub at: u64,
    pub offsets: Range<i64>,
}

/// A client has returned to an offset below its own commit, and no response has sent it there.
///
/// Any lesser step back is normal: a client drops its prefetched records when it pauses.
#[derive(Clone, Copy, Debug)]
pub struct Rewind {
    pub client: ClientNo,
    pub at: u64,
    pub from: i64,
    pub to: i64,
    pub committed: i64,
}

/// An accepted commit outside a transaction.
#[derive(Clone, Copy, Debug)]
pub struct Commit {
    pub at: u64,
    pub offset: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetCause {
    NoOffset,
    OutOfRange,
}

#[derive(Debug, Default)]
struct Reader {
    fetch_offset: i64,
    /// The highest offset that it has fetched from, or has received records up to.
    reached: Option<i64>,
    /// It has no valid position. The set holds the offsets that it has looked up since.
    reset: Option<(ResetCause, BTreeSet<i64>)>,
    /// The offset that it has last fetched from its group, or its highest commit since.
    committed: Option<i64>,
    /// The offset that it has fetched from its group, until it starts there.
    assigned: Option<i64>,
    /// Those of its commits that were higher than all before.
    commits: Vec<Commit>,
}

impl Reads {
    pub fn of(&mut self, partition: Partition) -> &mut PartitionReads {
        self.partitions.entry(partition).or_default()
    }

    pub fn has_position(&self, partition: Partition) -> bool {
        self.partitions
            .get(&partition)
            .is_some_and(|reads| reads.has_position)
    }

    /// This client, or the next consumer with its id, may start anywhere without rewinding.
    pub(super) fn forget_commits(&mut self, client: ClientNo) {
        for reads in self.partitions.values_mut() {
            if let Some(reader) = reads.readers.get_mut(&client) {
                reader.committed = None;
            }
        }
    }

    /// Sets a group's offset: at once, or when the transaction commits.
    pub(super) fn set_offset(
        &mut self,
        group: &str,
        partition: Partition,
        offset: i64,
        transactional_id: Option<&str>,
    ) {
        match transactional_id {
            None => {
                self.of(partition)
                    .groups
                    .entry(group.to_owned())
                    .or_default()
                    .committed = Some(offset)
            }
            Some(id) => {
                self.uncommitted
                    .entry(id.to_owned())
                    .or_default()
                    .insert((group.to_owned(), partition), offset);
            }
        }
    }

    pub(super) fn end_transaction(&mut self, transactional_id: &str, commits: bool) {
        for ((group, partition), offset) in self
            .uncommitted
            .remove(transactional_id)
            .filter(|_| commits)
            .unwrap_or_default()
        {
            self.set_offset(&group, partition, offset, None);
        }
    }
}

impl PartitionReads {
    /// The client, and the other readers of its groups.
    pub fn peers(&self, client: ClientNo) -> BTreeSet<ClientNo> {
        let groups = self
            .groups
            .values()
            .filter(|group| group.readers.contains(&client));
        groups
            .flat_map(|group| group.readers.iter().copied())
            .chain([client])
            .collect()
    }

    /// How far these clients have come; `None` before their first fetch.
    pub fn reached(&self, clients: &BTreeSet<ClientNo>) -> Option<i64> {
        clients
            .iter()
            .filter_map(|client| self.readers.get(client)?.reached)
            .max()
    }

    pub fn deliveries_of(&self, offset: i64) -> impl DoubleEndedIterator<Item = &Delivery> {
        self.deliveries
            .iter()
            .filter(move |delivery| delivery.offsets.contains(&offset))
    }

    /// The time of the last delivery, or of the last commit that advanced.
    pub(super) fn last_progress_at(&self) -> Option<u64> {
        let commits = self
            .readers
            .values()
            .filter_map(|reader| reader.commits.last());
        // Each new process may commit the same offset again.
        let highest = commits.max_by_key(|commit| (commit.offset, Reverse(commit.at)));
        highest
            .map(|commit| commit.at)
            .max(self.deliveries.last().map(|delivery| delivery.at))
    }

    /// In the order of both time and offset.
    pub fn commits_of(&self, client: ClientNo) -> &[Commit] {
        self.readers
            .get(&client)
            .map_or(&[], |reader| &reader.commits)
    }

    pub(super) fn on_fetch(&mut self, client: ClientNo, now: u64, offset: i64) {
        self.has_position = true;
        let reached = self.reached(&self.peers(client));
        let reader = self.readers.entry(client).or_default();
        // Consumers of different groups may share a client id, and then alternate between offsets.
        let groups = self
            .groups
            .values()
            .filter(|group| group.readers.contains(&client));
        if matches!(&reader.reset, Some((ResetCause::NoOffset, listed)) if listed.contains(&offset))
        {
            self.fresh_starts.push((now, offset));
        }
        // kafka-go may commit a record of its previous assignment before it starts on the new one.
        if reader.assigned.take_if(|start| *start == offset).is_none()
            && let Some(committed) = reader.committed
            && offset < committed.min(reader.fetch_offset)
            && reader.reset.is_none()
            && groups.count() == 1
        {
            self.rewinds.push(Rewind {
                client,
                at: now,
                from: reader.fetch_offset,
                to: offset,
                committed,
            });
        }
        (reader.fetch_offset, reader.reached) = (offset, reader.reached.max(Some(offset)));
        if let Some((cause, listed)) = reader.reset.take()
            && listed.contains(&offset)
            && let Some(reached) = reached
            && reached < offset
        {
            self.resets.push((
                Jump {
                    client,
                    at: now,
                    offsets: reached..offset,
                },
                cause,
            ));
        }
    }

    /// A client has received the batches that span `offsets`.
    pub(super) fn on_delivery(
        &mut self,
        client: ClientNo,
        now: u64,
        mut offsets: Range<i64>,
        reads_aborted: bool,
    ) {
        let repeats_below = self.reached(&self.peers(client)).unwrap_or(0);
        let reader = self.readers.entry(client).or_default();
        if offsets.contains(&reader.fetch_offset) {
            offsets.start = reader.fetch_offset;
        }
        reader.reached = reader.reached.max(Some(offsets.end));
        self.deliveries.push(Delivery {
            client,
            at: now,
            offsets,
            repeats_below,
            reads_aborted,
        });
    }

    pub(super) fn on_invalid_position(&mut self, client: ClientNo, cause: ResetCause) {
        self.readers.entry(client).or_default().reset = Some((cause, BTreeSet::new()));
    }

    pub(super) fn on_listed(&mut self, client: ClientNo, offset: i64) {
        if let Some((_, listed)) = &mut self.readers.entry(client).or_default().reset {
            listed.insert(offset);
        }
    }

    pub(super) fn on_offset_fetched(&mut self, client: ClientNo, group: &str, offset: i64) {
        let group = self.groups.entry(group.to_owned()).or_default();
        group.readers.insert(client);
        group.committed = (offset >= 0).then_some(offset);
        let reader = self.readers.entry(client).or_default();
        reader.committed = group.committed;
        reader.assigned = group.committed;
        if offset < 0 {
            self.on_invalid_position(client, ResetCause::NoOffset);
        }
    }

    /// Call before [`Reads::set_offset`].
    pub(super) fn on_commit(
        &mut self,
        client: ClientNo,
        now: u64,
        name: &str,
        kind: CommitKind,
        offset: i64,
    ) {
        let group = self.groups.entry(name.to_owned()).or_default();
        group.readers.insert(client);
        group.commit_kinds.insert(kind);
        let committed = group.committed.unwrap_or(0);
        if kind == CommitKind::Plain {
            let reader = self.readers.entry(client).or_default();
            reader.committed = reader.committed.max(Some(offset));
            if reader
                .commits
                .last()
                .is_none_or(|last| last.offset < offset)
            {
                reader.commits.push(Commit { at: now, offset });
            }
        }
        let Some(reached) = self.reached(&self.groups[name].readers) else {
            return;
        };
        let offsets = reached.max(committed)..offset;
        // A consumer may commit the result of a reset before it fetches from there.
        let reset = self
            .readers
            .get(&client)
            .and_then(|reader| reader.reset.as_ref());
        if !offsets.is_empty() && !reset.is_some_and(|(_, listed)| listed.contains(&offset)) {
            self.commits_ahead.push(Jump {
                client,
                at: now,
                offsets,
            });
        }
    }
}
