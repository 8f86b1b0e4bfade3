//! The operations of ShareFetch and ShareAcknowledge on a share partition.

use trialog_base::decision;
use trialog_base::decision::Subject;
use trialog_base::io::Cx;
use trialog_base::mutate;
use trialog_base::time::Instant;
use trialog_partition::LocalLogs;
use trialog_wire::ids::{Offset, RequestId};
use trialog_wire::share_fetch_response::AcquiredRecords;
use trialog_wire::{ErrorCode, Parts, Str};

use super::buffer::Buffer;
use super::{IDLE_TIMEOUT, Leaders, LoadId, Resources, SharePartition, led};
use crate::window::{Acknowledgement, Demand, WriteNumber, batches_from};
use crate::{Mutant, ShareKey};

/// A fetch that checks a share partition.
#[derive(Clone, Copy, Debug)]
pub struct Fetch {
    /// The request, which is woken at each change until [`Leaders::unwatch`].
    pub request: RequestId,
    /// When it arrived.
    pub received_at: Instant,
    /// Its `min_bytes`.
    pub min_bytes: usize,
    /// What the fetch needs beyond the records of the partitions before this one.
    pub demand: Demand,
}

/// What a fetch would get from a share partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Availability {
    /// An estimate of the number of records, including those that are being read.
    pub records: i64,
    /// The size of the batches that are ready.
    pub bytes: usize,
    /// Since when a load or a read is in progress, if the fetch should wait for one.
    pub busy_since: Option<Instant>,
}

/// Identifies the write that makes some acknowledgements durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt(LoadId, WriteNumber);

impl Receipt {
    /// For a partition without acknowledgements.
    pub const NOTHING: Receipt = Receipt(LoadId(0), WriteNumber::LOADED);
}

impl Leaders {
    /// A session has added the partition. Its group may have been empty and reset meanwhile, and nothing notifies the leader of that.
    pub fn on_joined(&mut self, cx: &mut Cx, key: &ShareKey) {
        self.update(cx, self.ids.get(key).copied(), |partition, cx, _| {
            partition.storing.verify(cx.now.mono)
        });
    }

    /// Checks a share partition for a fetch, and starts the load or the read that it needs.
    pub fn poll(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        key: &ShareKey,
        fetch: Fetch,
    ) -> Result<Availability, ErrorCode> {
        let mut current = self.current(cx, logs, key);
        if let Some(id) = current
            && let Some((error, at)) = self.partitions[&id].storing.failure()
        {
            if at >= fetch.received_at {
                return Err(error);
            }
            self.remove(cx, id);
            current = None;
        }
        let id = current.map_or_else(|| self.load(cx, logs, key), Ok)?;
        let partition = self.partitions.get_mut(&id).expect("it is loaded");
        partition.waiters.insert(fetch.request);
        partition.idle_at = cx.now.mono + IDLE_TIMEOUT;
        let busy_since = partition.storing.blocked_since();
        if busy_since.is_some() || fetch.demand.records <= 0 {
            return Ok(Availability {
                busy_since,
                ..Availability::default()
            });
        }
        partition.availability(cx, logs, &mut self.resources, fetch)
    }

    /// Locks buffered records for `member`, and returns their batches. The caller must send them in this step.
    pub fn acquire(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        key: &ShareKey,
        member: &Str,
        demand: Demand,
    ) -> Result<(Parts, Vec<AcquiredRecords>), ErrorCode> {
        let id = self.current(cx, logs, key);
        let partition = id
            .and_then(|id| self.partitions.get_mut(&id))
            .filter(|partition| partition.storing.is_active());
        // A response without an error means that the start offset is stored.
        let partition = partition.ok_or(ErrorCode::OFFSET_NOT_AVAILABLE)?;
        if demand.records <= 0 || partition.storing.blocked_since().is_some() {
            return Ok(Default::default());
        }
        let next = partition.next_deliverable(cx, logs, &mut self.resources)?;
        let buffered = next
            .zip(partition.buffer(&self.resources))
            .filter(|(next, buffer)| buffer.offsets().contains(next));
        let Some((next, buffer)) = buffered else {
            if next.is_some_and(|next| {
                logs.store
                    .is_remote_unavailable(partition.log, Offset(next))
            }) {
                return Err(ErrorCode::REPLICA_NOT_AVAILABLE);
            }
            return Ok(Default::default());
        };
        let sent = buffer.within(next, demand.bytes, demand.at_least_one);
        let candidates = sent;
        mutate!(cx.mutants, Mutant::AcquireBeyondResponse
            => let candidates = batches_from(&buffer.batches, next));
        let acquired =
            partition
                .window
                .acquire(cx, &partition.settings, member, demand, candidates);
        for range in &acquired {
            decision!(
                cx.out,
                Subject::Group(key.group.clone()),
                "locks records for a member",
                "they are available",
                partition = partition.log_name(),
                from = range.first_offset,
                below = range.last_offset + 1,
                member,
                delivery_count = range.delivery_count,
                start = partition.window.start(),
                read_below = sent.last().map(|batch| batch.offsets.end)
            );
        }
        let records = buffer.records(sent, &acquired);
        self.resources.mark_changed(cx, partition.id);
        Ok((records, acquired))
    }

    /// Applies valid acknowledgements, and wakes `request` when [`Leaders::outcome`] may have changed.
    pub fn acknowledge(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        key: &ShareKey,
        member: &Str,
        batches: &[Acknowledgement],
        request: RequestId,
    ) -> Result<Receipt, ErrorCode> {
        led(logs, key)?;
        let partition = self
            .current(cx, logs, key)
            .and_then(|id| self.partitions.get_mut(&id));
        let partition = partition.filter(|partition| partition.storing.failure().is_none());
        let partition = partition.ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        if !partition.storing.is_active() {
            return Err(ErrorCode::INVALID_RECORD_STATE);
        }
        self.resources.mark_changed(cx, partition.id);
        partition
            .window
            .acknowledge(cx, &partition.settings, member, batches)?;
        partition.waiters.insert(request);
        // Even a repeated accept that changes nothing waits, because the first one may not be committed yet.
        if batches.iter().all(Acknowledgement::only_renews) {
            Ok(Receipt::NOTHING)
        } else {
            mutate!(cx.mutants, Mutant::ConfirmAcceptBeforeCommit => return Ok(Receipt::NOTHING));
            Ok(Receipt(partition.id, partition.window.needed_write()))
        }
    }

    /// The result of some acknowledgements; `None` while they are being written.
    #[must_use]
    pub fn outcome(&self, Receipt(id, write): Receipt) -> Option<ErrorCode> {
        match self.partitions.get(&id) {
            _ if write == WriteNumber::LOADED => Some(ErrorCode::NONE),
            None => Some(ErrorCode::NOT_LEADER_OR_FOLLOWER),
            Some(partition) if partition.window.is_committed(write) => Some(ErrorCode::NONE),
            Some(partition) => partition.storing.failure().map(|(error, _)| error),
        }
    }

    /// Releases the records of a member whose session has ended.
    pub fn release(&mut self, cx: &mut Cx, key: &ShareKey, member: &Str) {
        self.update(cx, self.ids.get(key).copied(), |partition, cx, _| {
            partition.window.release(cx, &partition.settings, member)
        });
    }

    /// Stops waking a request.
    pub fn unwatch(&mut self, key: &ShareKey, request: RequestId) {
        if let Some(partition) = self.ids.get(key).and_then(|id| self.partitions.get_mut(id)) {
            partition.waiters.remove(&request);
        }
    }
}

impl SharePartition {
    fn buffer<'a>(&self, resources: &'a Resources) -> Option<&'a Buffer> {
        resources
            .buffers
            .get(self.id)
            .filter(|buffer| buffer.source.is_read_committed == self.settings.is_read_committed)
    }

    /// The next available offset, after skipping those that are deleted or known to have no record for the group.
    fn next_deliverable(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        resources: &mut Resources,
    ) -> Result<Option<i64>, ErrorCode> {
        let log_start = logs.view(self.log)?.log_start.0;
        while let Some(next) = self.window.next_available(&self.settings) {
            let buffer = self
                .buffer(resources)
                .filter(|buffer| buffer.offsets().contains(&next));
            let batches = buffer.map_or(&[][..], |buffer| batches_from(&buffer.batches, next));
            if next < log_start {
                decision!(
                    cx.out,
                    Subject::Group(self.key.group.clone()),
                    "skips records",
                    "they are below the log start",
                    partition = format!("{}-{}", self.topic, self.key.partition),
                    from = next,
                    log_start
                );
                self.window.skip(next..log_start);
            } else if batches.first().is_some_and(|batch| !batch.is_deliverable) {
                decision!(
                    cx.out,
                    Subject::Group(self.key.group.clone()),
                    "skips records",
                    "they are aborted, compacted or markers",
                    partition = format!("{}-{}", self.topic, self.key.partition),
                    from = next,
                    below = batches[0].offsets.end
                );
                self.window.skip_undeliverable(batches);
            } else {
                return Ok(Some(next));
            }
            resources.mark_changed(cx, self.id);
        }
        Ok(None)
    }

    fn availability(
        &mut self,
        cx: &mut Cx,
        logs: &LocalLogs,
        resources: &mut Resources,
        fetch: Fetch,
    ) -> Result<Availability, ErrorCode> {
        let visible = self.visible_end(logs);
        let Some(next) = self
            .next_deliverable(cx, logs, resources)?
            .filter(|next| *next < visible)
        else {
            return Ok(Availability::default());
        };
        let mut available = Availability {
            records: self.window.available_below(&self.settings, visible),
            ..Availability::default()
        };
        let needs_read = match self.buffer(resources) {
            Some(buffer) if buffer.offsets().contains(&next) => {
                let (end, bytes) = (buffer.offsets().end, buffer.bytes_from(next));
                // If the log has more than one read takes, waiting for `min_bytes` would not help.
                available.bytes = if end < buffer.source.visible {
                    bytes.max(fetch.min_bytes)
                } else {
                    bytes
                };
                let is_short = bytes < fetch.demand.bytes
                    && self.window.available_below(&self.settings, end)
                        < available.records.min(fetch.demand.records);
                // Each fetch gets one read to fill up, or it would chase a busy producer.
                (is_short && buffer.source.requested_at < fetch.received_at)
                    || (available.bytes < fetch.min_bytes && end < visible)
            }
            // The same read has returned nothing, because the next batch ends after the visible offsets.
            Some(buffer) if (buffer.source.from, buffer.source.visible) == (next, visible) => {
                return Ok(Availability::default());
            }
            _ => true,
        };
        if needs_read && self.awaits_remote(logs, next, fetch.received_at) {
            return Ok(Availability::default());
        }
        if needs_read {
            available.busy_since = Some(self.request_read(cx, resources, fetch.received_at)?);
        }
        Ok(available)
    }
}
