//! Every record that a producer has sent, and its outcome.

use std::collections::BTreeSet;
use std::ops::Range;

use trialog_sim_base::ids::TopicPartition;
use trialog_sim_base::records::RecordId;
use trialog_wire::wire::batch::Compression;

/// The outcome of a send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`Acked` describes its fields")]
pub enum SendState {
    /// The client still waits or retries.
    Pending,
    /// Acknowledged, with the offset if the response had one.
    Acked { offset: Option<i64>, acks: i16 },
    /// Definitively rejected at its only attempt, so it is not in the log.
    Rejected,
    /// The outcome is unknown: the client gave up or used acks=0, or a power loss followed its acks=1 write.
    Unknown,
}

/// One record of a producer.
#[derive(Clone, Copy, Debug)]
pub struct Send {
    /// Its partition.
    pub to: TopicPartition,
    /// The simulated time at which the producer created it.
    pub at: u64,
    /// The timestamp that the producer gave it.
    pub timestamp: i64,
    /// The timestamp that the broker assigned, if the topic uses LogAppendTime.
    pub stamped: Option<i64>,
    /// An upper bound of its size in the log.
    pub bytes: u64,
    /// How often it was sent.
    pub attempts: u32,
    /// An attempt identified the topic by name, so it may have reached a recreated topic of that name.
    pub by_name: bool,
    /// Its outcome so far.
    pub state: SendState,
    /// The offset at which it was first read or acknowledged.
    pub first_offset: Option<i64>,
}

/// One producer.
#[derive(Clone, Debug)]
pub struct ProducerModel {
    /// Brokers deduplicate its retries.
    pub idempotent: bool,
    /// Its records must be stored in the order in which it created them.
    pub ordered: bool,
    /// How many sends precede its latest producer id. A new id does not fence abandoned batches, as
    /// a new epoch would: Kafka's `ProducerStateManager` keeps a separate state for each id.
    pub sends_of_former_ids: u32,
    /// The codec of its batches.
    pub codec: Compression,
    /// Its records, in order.
    pub sends: Vec<Send>,
}

/// The producers of a run.
#[derive(Clone, Debug, Default)]
pub struct Producers {
    by_number: Vec<ProducerModel>,
    /// The ids that brokers have allocated.
    ids: BTreeSet<i64>,
}

impl Producers {
    /// Adds a producer and returns its number. It is `ordered` if it is idempotent or has at most one request in flight.
    pub fn add(&mut self, idempotent: bool, ordered: bool, codec: Compression) -> u32 {
        self.by_number.push(ProducerModel {
            idempotent,
            ordered,
            sends_of_former_ids: 0,
            codec,
            sends: Vec::new(),
        });
        u32::try_from(self.by_number.len() - 1).expect("few producers")
    }

    /// The record with this id.
    pub fn send(&mut self, id: RecordId) -> &mut Send {
        &mut self.by_number[id.producer as usize].sends[id.nth as usize]
    }

    /// A producer sends or retries these records. With `by_name`, the request has no topic id.
    pub fn attempts(&mut self, ids: &[RecordId], by_name: bool) {
        for id in ids {
            let send = self.send(*id);
            send.attempts += 1;
            send.by_name |= by_name;
        }
    }

    /// A batch was rejected with an error that is not retried.
    pub fn rejected(&mut self, ids: &[RecordId]) {
        for id in ids {
            let send = self.send(*id);
            send.state = match send.attempts {
                0 | 1 => SendState::Rejected,
                _ => SendState::Unknown,
            };
        }
    }

    /// The producer will never learn the outcome of these records.
    ///
    /// A plain producer's old attempt may still arrive after its later records; an idempotent one's is fenced.
    pub fn gave_up(&mut self, ids: &[RecordId]) {
        for id in ids {
            self.send(*id).state = SendState::Unknown;
            let producer = &mut self.by_number[id.producer as usize];
            producer.ordered &= producer.idempotent;
        }
    }

    /// The producer has used up the epochs of its id, and requests another.
    pub fn exhausted_epochs(&mut self, producer: u32) {
        let producer = &mut self.by_number[producer as usize];
        producer.sends_of_former_ids = producer.sends.len() as u32;
    }

    /// When the producer created the record.
    pub fn sent_at(&self, id: RecordId) -> Option<u64> {
        let producer = self.by_number.get(id.producer as usize)?;
        Some(producer.sends.get(id.nth as usize)?.at)
    }

    /// The producers, by their number.
    pub fn all(&self) -> &[ProducerModel] {
        &self.by_number
    }

    pub(super) fn push(&mut self, producer: u32, send: Send) -> RecordId {
        let sends = &mut self.by_number[producer as usize].sends;
        sends.push(send);
        RecordId {
            producer,
            nth: u32::try_from(sends.len() - 1).expect("few records"),
        }
    }

    /// Returns whether the id is new.
    pub(super) fn insert_id(&mut self, id: i64) -> bool {
        self.ids.insert(id)
    }

    /// The records at these offsets of `tp` may be lost, and so may those at unknown offsets.
    pub(super) fn forget_outcomes(&mut self, tp: TopicPartition, void: &Range<i64>) {
        let sends = self
            .by_number
            .iter_mut()
            .flat_map(|producer| &mut producer.sends);
        for send in sends.filter(|send| send.to == tp) {
            if let SendState::Acked { offset, .. } = send.state
                && offset.is_none_or(|offset| void.contains(&offset))
            {
                send.state = SendState::Unknown;
            }
            if send
                .first_offset
                .take_if(|offset| void.contains(offset))
                .is_some()
            {
                send.stamped = None;
            }
        }
    }
}
