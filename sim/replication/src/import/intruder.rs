//! The requests that must not take an offset in an imported topic.

use bytes::Bytes;
use trialog_extension::import::{ACKS, PRODUCER_ID_MIN};
use trialog_sim_base::clock::EPOCH_MS;
use trialog_sim_base::message;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::records::{self, Outgoing, ProducerSequence, RecordId};
use trialog_wire::ids::{ListenerId, Offset};
use trialog_wire::wire::batch::{BatchHeader, Compression, HEADER_LEN, header_and_body};

use crate::world::World;

/// Neither the source nor an ordinary write has this producer.
const PRODUCER: u32 = 2_000_000;
const LOCAL_ID: i64 = PRODUCER as i64;
pub(super) const SHIFTED_ID: i64 = LOCAL_ID + PRODUCER_ID_MIN;

impl World {
    /// Sends an ordinary write, a stray marker, or an invalid import at the log end.
    pub(super) fn intrude(&mut self, broker: MachineId) -> Option<()> {
        let end = self.log(broker)?.end.0;
        match self.draws.below(8) {
            0 | 1 => self.send_records(broker, -1, batch(LOCAL_ID, 0)),
            2 | 3 => self.send_stray_marker(broker),
            4 | 5 => self.send_records(broker, ACKS, batch(LOCAL_ID, end)),
            6 => {
                let with_gap = [batch(SHIFTED_ID, end), batch(SHIFTED_ID, end + 2)].concat();
                self.send_records(broker, ACKS, Bytes::from(with_gap))
            }
            _ => {
                let mut corrupt = batch(SHIFTED_ID, end).to_vec();
                corrupt[HEADER_LEN] ^= 1;
                self.send_records(broker, ACKS, Bytes::from(corrupt))
            }
        }
    }

    fn send_stray_marker(&mut self, broker: MachineId) -> Option<()> {
        let topics = vec![message!(
            write_txn_markers_request::WritableTxnMarkerTopic {
                name: self.topic.clone(),
                partition_indexes: vec![self.partition]
            }
        )];
        // The source has transactions of producer 1, which the marker must not end.
        let markers = vec![message!(write_txn_markers_request::WritableTxnMarker {
            producer_id: self.draws.pick(&[1, LOCAL_ID]),
            transaction_result: self.draws.one_in(2),
            topics
        })];
        let request = message!(WriteTxnMarkersRequest { markers });
        self.send(broker, ListenerId(0), &request)
    }
}

pub(super) fn batch(producer_id: i64, offset: i64) -> Bytes {
    let record = Outgoing {
        id: RecordId {
            producer: PRODUCER,
            nth: 0,
        },
        timestamp: EPOCH_MS,
        len: 0,
    };
    let sequence = ProducerSequence {
        producer_id,
        epoch: 0,
        sequence: 0,
    };
    let bytes = records::batch(&[record], Some(sequence), Compression::None);
    let mut header = BatchHeader::decode(&bytes).expect("it was just encoded");
    header.base_offset = Offset(offset);
    header_and_body(&mut header, &bytes[HEADER_LEN..])
}
