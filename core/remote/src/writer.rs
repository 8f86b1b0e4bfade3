//! Batches a broker's writes to the metadata topic, with one batch in flight to each leader of
//! each partition.
//!
//! A write that times out stays in the log, and its author repeats it. Suppose that the followers
//! fetch ten batches a second, and trail by more than the timeout. If each upload and deletion
//! retried by itself, a hundred of them would keep the followers behind forever. So the writes that
//! wait behind a failed batch fail too, unsent, and a broker adds one batch for each timeout.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use trialog_base::config::tiering::METADATA_TOPIC;
use trialog_base::io::Component;
use trialog_base::mutate;
use trialog_producer::SendId;
use trialog_wire::RemoteLogRecord;
use trialog_wire::batch::{BatchOptions, RecordToWrite, encode_batch};
use trialog_wire::ids::{LeaderEpoch, PartitionIndex, Uuid};

use crate::context::Context;
use crate::instrumentation::Mutant;

/// A batch takes no further write beyond this size, which is far below the topic's limits.
const BATCH_BYTES: usize = 128 << 10;

/// Identifies one call of [`write`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WriteId(u64);

/// With the epoch, a batch for a dead leader does not delay those for its successor.
type Destination = (Uuid, PartitionIndex, Option<LeaderEpoch>);

#[derive(Clone, Debug, Default)]
pub struct Writer {
    last_id: WriteId,
    queued: BTreeMap<Destination, VecDeque<Write>>,
    in_flight: BTreeMap<SendId, (Destination, Vec<WriteId>)>,
}

#[derive(Clone, Debug)]
struct Write {
    id: WriteId,
    values: Vec<Bytes>,
}

impl Writer {
    /// Returns the writes that end with this batch, and share its outcome.
    pub fn on_outcome<T, E>(&mut self, batch: SendId, outcome: &Result<T, E>) -> Vec<WriteId> {
        let (destination, mut ended) = self.in_flight.remove(&batch).expect("it was sent");
        if outcome.is_err() {
            let unsent = self.queued.remove(&destination).unwrap_or_default();
            ended.extend(unsent.iter().map(|write| write.id));
        }
        ended
    }

    /// Whether more than a batch waits for this partition.
    pub fn has_backlog(&self, shard: usize) -> bool {
        let mut queues = self.queued.iter();
        queues.any(|((_, index, _), queue)| {
            index.0 as usize == shard && batch_len(queue) < queue.len()
        })
    }

    fn is_sending_to(&self, destination: Destination) -> bool {
        self.in_flight.values().any(|batch| batch.0 == destination)
    }
}

/// Queues at least one record for the next [`flush`].
pub fn write(ctx: &mut Context, shard: usize, records: &[RemoteLogRecord]) -> WriteId {
    let (topics, writer) = (&ctx.logs.image.topics, &mut ctx.io.writer);
    let topic = topics.id(METADATA_TOPIC).unwrap_or_default();
    let index = PartitionIndex(shard as i32);
    let epoch = topics
        .partition(topic, index.0)
        .map(|state| state.leader_epoch);
    writer.last_id.0 += 1;
    let values = records
        .iter()
        .map(|record| record.encode_value(0).expect("version 0 has all fields"));
    writer
        .queued
        .entry((topic, index, epoch))
        .or_default()
        .push_back(Write {
            id: writer.last_id,
            values: values.collect(),
        });
    writer.last_id
}

/// Sends a batch to each destination that has none in flight.
pub fn flush(ctx: &mut Context) {
    for (destination, mut queue) in std::mem::take(&mut ctx.io.writer.queued) {
        let is_sending = ctx.io.writer.is_sending_to(destination);
        if !is_sending {
            let writes = Vec::from_iter(queue.drain(..batch_len(&queue)));
            send(ctx, destination, &writes);
        }
        mutate!(ctx.cx.mutants, Mutant::FloodRemoteMetadata if is_sending => {
            for write in queue.drain(..) {
                send(ctx, destination, &[write]);
            }
        });
        if !queue.is_empty() {
            ctx.io.writer.queued.insert(destination, queue);
        }
    }
}

/// The number of writes in the next batch.
fn batch_len(queue: &VecDeque<Write>) -> usize {
    let mut bytes = 0;
    let last = queue.iter().position(|write| {
        bytes += write.values.iter().map(Bytes::len).sum::<usize>();
        bytes >= BATCH_BYTES
    });
    last.map_or(queue.len(), |last| last + 1)
}

fn send(ctx: &mut Context, destination: Destination, writes: &[Write]) {
    let values = writes.iter().flat_map(|write| &write.values);
    let records = values.map(|value| RecordToWrite {
        timestamp: ctx.cx.now.wall.0,
        value: Some(value.clone()),
        ..RecordToWrite::default()
    });
    let batch = encode_batch(BatchOptions::default(), &Vec::from_iter(records));
    let (topic, index, _) = destination;
    let sent = ctx
        .producer
        .send(ctx.cx, ctx.logs, Component::Remote, (topic, index), batch);
    let ids = writes.iter().map(|write| write.id).collect();
    ctx.io.writer.in_flight.insert(sent, (destination, ids));
}
