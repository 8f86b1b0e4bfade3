//! `later-batch`: the next batch that a leader sends to a follower carries the epoch after the leader's (KAFKA-18723).

use bytes::Bytes;
use trialog_sim_base::net::MachineId;
use trialog_sim_env::Signal;
use trialog_sim_trace::Injection;
use trialog_wire::ids::PartitionIndex;
use trialog_wire::wire::batch::{HEADER_LEN, PREFIX_LEN};
use trialog_wire::wire::{ApiKey, FetchRequest, decode_response};

use super::{Active, Done, Targeted};
use crate::world::host::Env;

#[derive(Clone, Debug)]
struct LaterBatch;

pub fn arm(env: &mut Env, fault: Active) {
    super::arm(env, fault, LaterBatch);
}

impl Targeted for LaterBatch {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        let Signal::PeerResponse(response) = signal else {
            return None;
        };
        **response = with_later_epoch(env, machine, &response.to_bytes())?.into();
        env.emit_fault(machine, || Injection::LaterBatch);
        env.count(fault.name());
        Some(Done)
    }
}

fn with_later_epoch(env: &Env, leader: MachineId, frame: &Bytes) -> Option<Bytes> {
    let (body, version) = (
        frame.slice(size_of::<u32>()..),
        ApiKey::Fetch.latest_stable_version(),
    );
    let (_, response) = decode_response::<FetchRequest>(body, version).ok()?;
    let topic = response.responses.first()?;
    let fetched = topic.partitions.first()?;
    let partitions = env.machines[leader].node()?.partitions();
    let replica = partitions.find(topic.topic_id, PartitionIndex(fetched.partition_index))?;
    let later = (replica.assignment().leader_epoch.0 + 1).to_be_bytes();
    let records = fetched.records.as_ref()?.to_bytes();
    let header = records.get(..HEADER_LEN)?;
    let end = frame
        .windows(HEADER_LEN)
        .position(|bytes| bytes == header)?
        + PREFIX_LEN;
    // The epoch ends the prefix of a batch, which the checksum does not cover.
    Some(
        [&frame[..end - later.len()], &later, &frame[end..]]
            .concat()
            .into(),
    )
}
