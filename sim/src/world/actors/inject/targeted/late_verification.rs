//! `late-verification`: the transaction coordinator's responses to verifications are delayed. Some producers give up on their write
//! and abort, so the marker overtakes the response (KAFKA-14884).

use trialog_sim_base::net::MachineId;
use trialog_sim_client::pipeline::writer::Writer;
use trialog_sim_env::Signal;
use trialog_sim_trace::Injection;
use trialog_wire::wire::{AddPartitionsToTxnRequest, ApiKey, Message, Reader, RequestHeader};

use super::{Active, Done, Targeted};
use crate::world::host::{Env, clients};

/// The longest delay. A leader waits at least 2 s for the response.
const DELAY_MS_MAX: u64 = 1500;

#[derive(Clone, Debug)]
struct LateVerification {
    until: u64,
}

pub fn arm(env: &mut Env, fault: Active) {
    let until = env.now + fault.duration;
    super::arm(env, fault, LateVerification { until });
}

impl Targeted for LateVerification {
    fn observe(
        &mut self,
        env: &mut Env,
        fault: &mut Active,
        machine: MachineId,
        signal: &mut Signal<'_>,
    ) -> Option<Done> {
        if env.now >= self.until {
            return Some(Done);
        }
        let Signal::PeerRequest(conn, request) = signal else {
            return None;
        };
        let mut reader = Reader::new(request.to_bytes().slice(size_of::<u32>()..));
        let header = RequestHeader::decode(&mut reader).ok()?;
        (header.api == ApiKey::AddPartitionsToTxn).then_some(())?;
        let request = AddPartitionsToTxnRequest::decode(&mut reader, header.version).ok()?;
        let first = request.transactions.first()?;
        // From transaction version 2 on, the marker's new epoch already fences the write.
        let rarity = if first.verify_only { 3 } else { 10 };
        fault.draws.one_in(rarity).then_some(())?;
        let duration_ns = fault.draws.millis(DELAY_MS_MAX / 3, DELAY_MS_MAX);
        env.emit_fault(machine, || Injection::LateVerification { duration_ns });
        env.net.delay_incoming(*conn, env.now + duration_ns);
        env.count(fault.name());
        if !fault.draws.one_in(4) {
            time_out(env, (first.producer_id, first.producer_epoch));
        }
        None
    }
}

fn time_out(env: &mut Env, producer: (i64, i16)) -> Option<()> {
    let (id, _) = env.host.clients.iter().find(|(_, client)| {
        client
            .downcast_ref::<Writer>()
            .is_some_and(|writer| writer.is_writing(producer))
    })?;
    env.emit_client_fault(id, || Injection::ClientTimeout);
    let ((), acts) = clients::with(env, id, |client, cx| {
        if let Some(writer) = client.downcast_mut::<Writer>() {
            writer.time_out(cx);
        }
    });
    clients::act(env, id, acts, false);
    clients::wake(env, id, 0);
    Some(())
}
