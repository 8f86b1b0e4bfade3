//! Follows the work on a record from one process to the next, and finds the fault between them.

use std::collections::{BTreeMap, BTreeSet};

use super::{Blame, Case};
use crate::faults::{Disruption, Kind};
use crate::history::{Attempt, ClientNo, Id, Located, Partition, Stored};
use crate::verdict::Cause;
use crate::verdict::finding::Occasion;
use crate::verdict::route::Hop;

/// The receiver and the time of a delivery.
pub type Receipt = (ClientNo, u64);

/// The records of one stage that have no result.
type Missing = BTreeSet<(Partition, i64)>;

impl<'r, 'a> Blame<'r, 'a> {
    pub(super) fn last_receipt(&self, hop: &Hop<'r, 'a>) -> Option<Receipt> {
        self.trail(hop).deliveries.map(|[_, last]| last)
    }

    /// Whether the second receiver may lack what the first had in its memory.
    pub(super) fn is_handed_over(&self, first: Receipt, second: Receipt) -> bool {
        !self.is_same_process(first.0, second.0) || self.fault_after(first, second.1).is_some()
    }

    /// Whether a second process got the record again, and has sent nothing for it.
    pub(super) fn is_redelivered_in_vain(
        &self,
        case: &Case<'r, 'a>,
        outputs: &BTreeMap<Id, &'a Attempt>,
    ) -> bool {
        let Some([first, last]) = self.trail(case.hop()).deliveries else {
            return false;
        };
        !self.is_same_process(first.0, last.0) && !self.has_sent(last.0, case.output(outputs))
    }

    /// Whether the process of this receiver has sent the output.
    pub(super) fn has_sent(&self, receiver: ClientNo, output: Option<&Attempt>) -> bool {
        output.is_some_and(|output| self.is_same_process(output.client, receiver))
    }

    /// Whether the last receiver has lived on, or has completed the last record that it committed.
    /// A process that loses its work by ending has done neither.
    pub(super) fn has_moved_on(&self, case: &Case<'r, 'a>, missing: &Missing) -> bool {
        self.last_receipt(case.hop()).is_some_and(|(client, _)| {
            let Located { partition, .. } = case.hop().record;
            !self.evidence.history.clients[client].is_terminated
                || self
                    .last_committed(case, client)
                    .is_some_and(|last| !missing.contains(&(partition, last.offset)))
        })
    }

    /// The fault that explains the loss, however long after the delivery it came.
    pub(super) fn interruption(
        &self,
        case: &Case<'r, 'a>,
        cause: Cause,
        missing: &Missing,
    ) -> Option<Occasion> {
        let [first, last] = self.trail(case.hop()).deliveries?;
        let (receipt, until) = match cause {
            Cause::LostJoinBuffer => (case.wait?.since, case.wait?.until.1),
            Cause::SkippedRedelivery => (first, last.1),
            Cause::Untraced => {
                let receipts = case.hops.iter().filter_map(|hop| self.last_receipt(hop));
                (receipts.min_by_key(|(_, at)| *at)?, last.1)
            }
            // The record was in a buffer for as long as its process lived.
            Cause::CommitBeforeProcessing if !self.has_moved_on(case, missing) => (last, u64::MAX),
            _ => return None,
        };
        let fault = self.fault_after(receipt, until)?;
        Some(Occasion::InterruptedBy(receipt.1, fault))
    }

    /// The index of the fault that took a receiver's work away before `until`. The end of its
    /// process counts before a pause or a rebalance, which its memory survives.
    fn fault_after(&self, (client, from): Receipt, until: u64) -> Option<usize> {
        let process = self.evidence.history.clients[client].process;
        let instance = process.map_or(1, |process| process.instance);
        let endings = [Disruption::Kill, Disruption::Restart].map(|how| Kind::Instance(how).name());
        let faults = self.evidence.faults.iter().enumerate();
        faults
            .filter(|(_, fault)| fault.instance == Some(instance) && !fault.is_of_dependency())
            .filter(|(_, fault)| (from..=until).contains(&fault.at_ns))
            .min_by_key(|(_, fault)| !endings.contains(&fault.kind.as_str()))
            .map(|(index, _)| index)
    }

    fn last_committed(&self, case: &Case<'r, 'a>, client: ClientNo) -> Option<&'a Stored> {
        let Located { partition, log, .. } = case.hop().record;
        let reads = self.evidence.history.reads.partitions.get(&partition)?;
        log.get(reads.commits_of(client).last()?.offset - 1)
    }

    fn is_same_process(&self, one: ClientNo, other: ClientNo) -> bool {
        let clients = &self.evidence.history.clients;
        clients[one].process == clients[other].process
    }
}
