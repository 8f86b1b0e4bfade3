//! The requests of a mirror or a restore for one partition, decided by the commands' own cursor.

use std::collections::VecDeque;

use bytes::Bytes;
use trialog_extension::import::ACKS;
use trialog_sim_base::clock::SECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, records};
use trialog_sim_model::traffic::Reply;
use trialog_transfer_core::{Cursor, Removals, Stop};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{ErrorCode, FetchRequest, ProduceRequest};

use super::check::{fetched, report};
use super::source::Source;
use crate::client::Isolation;
use crate::world::World;

/// It is shorter than the broker's, so an abandoned import can overlap its successors.
const REQUEST_TIMEOUT: u64 = SECOND;

/// The state of one process. The default has just started, or has had an error.
#[derive(Debug, Default)]
pub struct Importer {
    /// `None` until the target's committed end and last batch are known.
    cursor: Option<Cursor>,
    /// The imports below the cursor's end that are not sent yet.
    blocks: VecDeque<Bytes>,
    in_flight: Option<InFlight>,
}

#[derive(Clone, Copy, Debug)]
struct InFlight {
    broker: MachineId,
    conn: ConnId,
    sent_at: u64,
    purpose: Purpose,
}

#[derive(Clone, Copy, Debug)]
enum Purpose {
    /// An empty import, which returns the committed end.
    FindEnd,
    /// A fetch of the last offset below this end.
    ReadTail(i64),
    /// An import up to this end.
    Append(i64),
}

impl Importer {
    pub fn is_idle(&self) -> bool {
        self.in_flight.is_none()
    }

    /// Whether the offsets below `end` are acknowledged, and agree with the source.
    pub fn has_imported(&self, end: i64) -> bool {
        let cursor = self.cursor.as_ref();
        self.is_idle() && cursor.is_some_and(|cursor| cursor.has_reached(end))
    }

    /// The next import, for which it may read `count` batches. `None` if it has caught up.
    fn next_block(&mut self, source: &Source, count: usize) -> Result<Option<Bytes>, Stop> {
        let Some(cursor) = &mut self.cursor else {
            return Ok(Some(Bytes::new()));
        };
        if self.blocks.is_empty() {
            cursor.skip_to(source.start);
            let response = source.read(cursor.fetch_offset(), count);
            if let Some(run) = cursor.advance(&response, source.end, Removals::Harmless)? {
                self.blocks.extend(run.imports()?);
            }
        }
        Ok(self.blocks.pop_front())
    }
}

impl World {
    /// The importer takes `broker` for the leader. It continues until it catches up or fails.
    pub(super) fn wake_importer(&mut self, index: usize, broker: MachineId) {
        let mut importer = std::mem::take(&mut self.importers[index]);
        if let Some(request) = importer.in_flight {
            if request.broker == broker && self.env.now < request.sent_at + REQUEST_TIMEOUT {
                self.importers[index] = importer;
                return;
            }
            importer = Importer::default();
        }
        self.importers[index] = self.send_next_import(importer, broker).unwrap_or_default();
    }

    /// Passes a response to the importer that waits for it, if any does.
    pub fn on_reply(&mut self, reply: &Reply) {
        let awaits = |importer: &Importer| {
            importer
                .in_flight
                .is_some_and(|request| request.conn == reply.call.conn)
        };
        if let Some(index) = self.importers.iter().position(awaits) {
            let importer = std::mem::take(&mut self.importers[index]);
            self.importers[index] = self.resume_importer(importer, reply).unwrap_or_default();
        }
    }

    /// Returns the importer's next state, or `None` after an error.
    fn resume_importer(&mut self, mut importer: Importer, reply: &Reply) -> Option<Importer> {
        let InFlight {
            broker, purpose, ..
        } = importer.in_flight.take()?;
        if let Purpose::ReadTail(end) = purpose {
            importer.cursor = Some(Cursor::after_import(end, &tail(reply)?));
            return self.send_next_import(importer, broker);
        }
        let response = reply.decode::<ProduceRequest>()?;
        let result = &response.responses[0].partition_responses[0];
        if result.error_code == ErrorCode::OFFSET_OUT_OF_RANGE {
            return self.send_next_import(Importer::default(), broker);
        }
        (result.error_code == ErrorCode::NONE).then_some(())?;
        if let Purpose::Append(end) = purpose {
            self.follow_log_start(result.log_start_offset, end);
            return self.send_next_import(importer, broker);
        }
        let end = result.base_offset;
        self.follow_log_start(result.log_start_offset, end);
        if end == 0 {
            importer.cursor = Some(Cursor::default());
            return self.send_next_import(importer, broker);
        }
        self.fetch(broker, end - 1, Isolation::ReadUncommitted)?;
        importer.in_flight = Some(self.last_request(broker, Purpose::ReadTail(end)));
        Some(importer)
    }

    /// Returns the importer's next state, or `None` after an error.
    fn send_next_import(&mut self, mut importer: Importer, broker: MachineId) -> Option<Importer> {
        // The first batch of a response may only repeat the last imported one.
        let count = self.draws.pick(&[2, 4, 100]);
        let block = match importer.next_block(&self.imports()?.source, count) {
            Ok(Some(block)) => block,
            Ok(None) => return Some(importer),
            Err(stop) => {
                let what = format!("the import of an intact source stops: {stop}");
                let violation = Err((Invariant::InconsistentOffset, what));
                report(violation, &mut self.env.host.model);
                return None;
            }
        };
        let purpose = if block.is_empty() {
            Purpose::FindEnd
        } else {
            self.last_import = Some(block.clone());
            Purpose::Append(records::next_offset(&block, 0))
        };
        self.send_records(broker, ACKS, block)?;
        importer.in_flight = Some(self.last_request(broker, purpose));
        Some(importer)
    }

    /// Deletes what the source has deleted, once the target has committed that far.
    fn follow_log_start(&mut self, log_start: i64, committed_end: i64) -> Option<()> {
        let start = self.imports()?.source.start;
        (log_start < start && start <= committed_end).then_some(())?;
        self.delete_records(start)
    }

    fn last_request(&self, broker: MachineId, purpose: Purpose) -> InFlight {
        InFlight {
            broker,
            conn: self.client.last_connection(),
            sent_at: self.env.now,
            purpose,
        }
    }
}

/// The target's last batches, which may be deleted. `None` after any other error.
fn tail(reply: &Reply) -> Option<Bytes> {
    let response = reply.decode::<FetchRequest>()?;
    let data = response.responses.first()?.partitions.first()?;
    let is_usable = [ErrorCode::NONE, ErrorCode::OFFSET_OUT_OF_RANGE].contains(&data.error_code);
    is_usable.then(|| fetched(data))
}
