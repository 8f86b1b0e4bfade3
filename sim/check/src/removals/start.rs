//! Explains the start of each replica. KIP-107, KIP-405.
//!
//! A replica may start wherever another one has had a cause to start. The first to go further needs
//! a DeleteRecords request, expired segments, or share state that later snapshots have replaced.
//! `tiered` decides about the records that are in the object store.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use trialog_metadata::SHARE_STATE_TOPIC;
use trialog_sim_base::Invariant;
use trialog_sim_base::net::{ConnRole, MachineId, conn_role};
use trialog_sim_base::records;
use trialog_sim_base::text::plain;
use trialog_sim_model::exemptions::Exemption;
use trialog_sim_model::observation::Step;
use trialog_sim_model::traffic::Call;
use trialog_sim_model::{Log, Model};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{ApiKey, DeleteRecordsRequest};

use super::arrivals::Arrivals;
use super::retention::{self, Policy};
use super::{LogState, Replica, Unexplained, describe_offsets};

/// The offset with which DeleteRecords names the high watermark.
const HIGH_WATERMARK: i64 = -1;
/// The record type with which the key of a share snapshot begins.
const SHARE_SNAPSHOT: [u8; 2] = [0, 0];

#[derive(Clone, Debug, Default)]
pub(super) struct Starts {
    /// By the name of a log: the offsets of the DeleteRecords requests that a process has received.
    /// Each explains one change.
    requested: BTreeMap<(MachineId, String), Vec<i64>>,
}

impl Starts {
    pub fn on_frame(&mut self, step: &Step<'_>, conn: ConnId, frame: &Bytes) {
        if frame.starts_with(&(ApiKey::DeleteRecords as i16).to_be_bytes())
            && conn_role(conn) != ConnRole::Outbound
            && let Some(call) = Call::parse(conn, frame.clone(), step.now)
            && let Some(request) = call.decode::<DeleteRecordsRequest>()
        {
            for topic in &request.topics {
                for partition in &topic.partitions {
                    let log = format!("{}-{}", topic.name, partition.partition_index);
                    let offsets = self.requested.entry((step.machine, log)).or_default();
                    offsets.push(partition.offset);
                }
            }
        }
    }

    pub fn on_process_end(&mut self, machine: MachineId) {
        self.requested.retain(|(at, _), _| *at != machine);
    }

    /// Checks a replica that serves. Without a state `before`, its process has just opened it.
    pub fn check(
        &mut self,
        replica: &Replica<'_>,
        before: Option<&LogState>,
        arrivals: &Arrivals,
        model: &mut Model,
    ) -> Result<(), Unexplained> {
        let view = &replica.view;
        let removed = (model.log_starts).advance(Log::of_view(view), view.log_start.0);
        let retained_from = removed.end;
        // The step may have changed the properties before or after the removal.
        let current = Policy::of(view.config);
        let policies = [
            before.and_then(|before| before.policy).unwrap_or(current),
            current,
        ];
        if !removed.is_empty() {
            self.check_log_start(replica, before, removed, (policies, arrivals), model)?;
        }
        // A replica that is restored from the object store does not serve meanwhile.
        let Some(before) = before.filter(|before| before.extent.is_serving) else {
            return Ok(());
        };
        let local = before.extent.start.0.max(retained_from)..view.start.0;
        let limits = policies.map(|policy| policy.local);
        retention::check(replica, &local, limits, arrivals, model).map_err(|why| Unexplained {
            invariant: Invariant::Tiered,
            offset: local.start,
            what: format!(
                "deletes {} locally before their local retention: {why}",
                describe_offsets(&local)
            ),
        })
    }

    fn check_log_start(
        &mut self,
        replica: &Replica<'_>,
        before: Option<&LogState>,
        mut removed: Range<i64>,
        (policies, arrivals): ([Policy; 2], &Arrivals),
        model: &mut Model,
    ) -> Result<(), Unexplained> {
        let (view, name) = (&replica.view, replica.name());
        if before.is_none() && replica.disk().was_faulty() {
            model.exempt_in_log(Exemption::DamagedReplica, &name, removed);
            return Ok(());
        }
        let is_leader = replica.is_leader() || before.is_some_and(|before| before.is_leader);
        if is_leader && view.topic == SHARE_STATE_TOPIC {
            return check_pruning(replica, &removed);
        }
        if (is_leader && view.config.tiering.is_some()) || model.tiers.disabled.contains(view.topic)
        {
            let local_start = before.map_or(view.start, |before| before.extent.start);
            let remote_end = model.tiers.copied_end(&name).max(local_start.0);
            removed.start = removed.start.max(remote_end);
        }
        let limits = policies.map(|policy| {
            if is_leader {
                policy.total
            } else {
                policy.total.of_follower()
            }
        });
        let Err(why) = retention::check(replica, &removed, limits, arrivals, model) else {
            return Ok(());
        };
        let requested = self
            .requested
            .entry((replica.step.machine, name))
            .or_default();
        let position_of = |offset: i64| requested.iter().position(|other| *other == offset);
        if let Some(index) = position_of(removed.end).or_else(|| position_of(HIGH_WATERMARK)) {
            requested.remove(index);
            return Ok(());
        }
        let action = if before.is_some() {
            "deletes"
        } else {
            "opens its log without"
        };
        Err(Unexplained {
            invariant: Invariant::Lost,
            offset: removed.end - 1,
            what: format!(
                "{action} {}, but no other replica has, its unused DeleteRecords requests name {}, and {why}",
                describe_offsets(&removed),
                plain(requested)
            ),
        })
    }
}

/// The share coordinator needs the latest snapshot of each share partition, and what follows it.
fn check_pruning(replica: &Replica<'_>, removed: &Range<i64>) -> Result<(), Unexplained> {
    // With relaxed flushing, a committed snapshot need not be on the disk yet.
    let committed = replica.partition.high_watermark();
    let segments = if replica.view.durable < committed {
        replica.written_segments()
    } else {
        replica.segments()
    };
    let records = segments.into_values().flat_map(records::stored);
    let mut latest = BTreeMap::new();
    for record in records.filter(|record| record.offset < committed.0) {
        if let Some(key) = record.key.filter(|key| key.starts_with(&SHARE_SNAPSHOT)) {
            latest.insert(key, (record.offset, record.is_tombstone));
        }
    }
    for (key, (offset, is_tombstone)) in latest {
        if !is_tombstone && removed.contains(&offset) {
            return Err(Unexplained {
                invariant: Invariant::ShareState,
                offset,
                what: format!(
                    "prunes {}, but {offset} has the latest committed snapshot of the key `{}`",
                    describe_offsets(removed),
                    key.escape_ascii()
                ),
            });
        }
    }
    Ok(())
}
