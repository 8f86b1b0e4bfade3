//! Checks Fetch responses: their size, the partitions that they omit, and when they are sent.

mod assumptions;
mod delivery;
mod incremental;
mod memory;

use std::collections::{BTreeMap, BTreeSet};

use trialog_sim_base::clock::MILLISECOND;
use trialog_sim_base::net::MachineId;
use trialog_sim_base::{Invariant, Subject};
use trialog_sim_model::{Model, NodeView};
use trialog_wire::ids::{ConnId, NodeId};
use trialog_wire::wire::{ErrorCode, FetchRequest, FetchResponse, Parts, Str, batch};

use super::followers::Fetched;
use super::timeline::Timeline;
use super::{InFlight, Log, Responses, TopicRef};
use incremental::Reported;

/// No batch of a run is larger.
const BATCH_MAX: i64 = 64 << 10;

/// The fetch offset and size limit of one partition.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartitionParams {
    offset: i64,
    leader_epoch: i32,
    max_bytes: i32,
    /// The last request named it; otherwise only its session has it.
    is_named: bool,
    /// Its last entry in a response, unless that failed or a later response may be lost.
    reported: Option<Reported>,
}

/// The fields of a Fetch request that the checks use.
#[derive(Clone, Debug)]
pub(super) struct FetchParams {
    /// The node id and broker epoch of a follower.
    follower: Option<(i32, i64)>,
    /// `read_committed`: an open transaction may hold back committed records.
    is_isolated: bool,
    /// Its connection has carried a JoinGroup request.
    pub(super) is_from_member: bool,
    rack: Str,
    session: i32,
    epoch: i32,
    max_wait: i32,
    min_bytes: i32,
    max_bytes: i32,
    partitions: Vec<(TopicRef, i32, PartitionParams)>,
    forgotten: Vec<(TopicRef, i32)>,
}

/// The totals of one response.
#[derive(Debug, Default)]
struct Totals<'a> {
    bytes: i64,
    /// The sum of the size limits of the partitions that returned records, or of their sizes where those are greater.
    reserved: i64,
    /// Some partition returned an error, or records that match no known request.
    failed: bool,
    records: Vec<&'a Parts>,
    batches: Vec<memory::Batch>,
}

/// The fetch sessions on one node, by their ids: the next epoch, and the partitions.
pub(super) type Sessions = BTreeMap<i32, (i32, BTreeMap<Log, PartitionParams>)>;

/// What earlier responses have shown.
#[derive(Clone, Debug, Default)]
pub(super) struct FetchHistory {
    pub omissions: BTreeMap<ConnId, BTreeMap<Log, delivery::Omissions>>,
    /// The durable log starts, as seen at the responses of each node.
    pub log_starts: BTreeMap<(MachineId, Log), Timeline>,
    /// The sizes of the batches that consumers have received, by their last offsets.
    batches: BTreeMap<(MachineId, Log), BTreeMap<i64, u64>>,
}

/// A fetch and its response.
struct Exchange<'a> {
    request: &'a InFlight,
    params: &'a FetchParams,
    partitions: &'a BTreeMap<Log, PartitionParams>,
    /// `partitions` lacks a topic of the response, which may have been deleted during the fetch.
    has_unknown_topic: bool,
    batches: &'a [memory::Batch],
    node_view: &'a NodeView<'a>,
}

impl FetchParams {
    pub(super) fn of(body: &FetchRequest) -> FetchParams {
        let requested = body.topics.iter().flat_map(|topic| {
            let named = (topic.topic.clone(), topic.topic_id);
            topic.partitions.iter().map(move |fetch| {
                let partition = PartitionParams {
                    offset: fetch.fetch_offset,
                    leader_epoch: fetch.current_leader_epoch,
                    max_bytes: fetch.partition_max_bytes,
                    is_named: true,
                    reported: None,
                };
                (named.clone(), fetch.partition, partition)
            })
        });
        let forgotten = body.forgotten_topics_data.iter().flat_map(|topic| {
            let named = (topic.topic.clone(), topic.topic_id);
            let partitions = topic.partitions.iter();
            partitions.map(move |index| (named.clone(), *index))
        });
        let node = body.replica_id.max(body.replica_state.replica_id);
        FetchParams {
            follower: (node >= 0).then_some((node, body.replica_state.replica_epoch)),
            is_isolated: body.isolation_level == 1,
            is_from_member: false,
            rack: body.rack_id.clone(),
            session: body.session_id,
            epoch: body.session_epoch,
            max_wait: body.max_wait_ms,
            min_bytes: body.min_bytes,
            max_bytes: body.max_bytes,
            partitions: requested.collect(),
            forgotten: forgotten.collect(),
        }
    }

    /// `max_wait_ms`, in nanoseconds.
    pub(super) fn max_wait(&self) -> u64 {
        u64::try_from(self.max_wait).unwrap_or(0) * MILLISECOND
    }

    /// Whether a consumer names an offset that has a copy, or may have one in its session or in a deleted topic.
    pub(super) fn may_read_remote(&self, node_view: &NodeView<'_>, model: &Model) -> bool {
        let is_copied = |((name, id), index, partition): &(TopicRef, i32, PartitionParams)| {
            let name = node_view
                .image
                .topics
                .by_id(*id)
                .map_or(name, |topic| &topic.name);
            name.is_empty() || partition.offset < model.tiers.copied_end(&format!("{name}-{index}"))
        };
        self.follower.is_none()
            && !model.tiers.copied_ends.is_empty()
            && (self.epoch > 0 || self.partitions.iter().any(is_copied))
    }

    /// Whether a consumer's only partition is remote. Such a fetch waits until the download has ended.
    pub(super) fn awaits_download(&self, node_view: &NodeView<'_>) -> bool {
        self.is_lone()
            && self
                .partitions
                .iter()
                .all(|((name, id), index, partition)| {
                    let topic = node_view.image.topics.id(name).unwrap_or(*id);
                    let view = node_view.view(Log {
                        topic,
                        index: *index,
                    });
                    view.is_none_or(|view| partition.offset < view.start.0)
                })
    }

    /// All requested partitions, including those that only the session has.
    fn all(
        &self,
        sessions: &mut Sessions,
        log: impl Fn(&TopicRef, i32) -> Option<Log>,
    ) -> BTreeMap<Log, PartitionParams> {
        let (next_epoch, mut all) = match self.epoch > 0 {
            true => sessions.remove(&self.session).unwrap_or_default(),
            false => Default::default(),
        };
        for partition in all.values_mut() {
            partition.is_named = false;
            partition.reported.take_if(|_| self.epoch != next_epoch);
        }
        for (named, index, partition) in &self.partitions {
            if let Some(log) = log(named, *index) {
                let reported = all.get(&log).and_then(|known| known.reported);
                all.insert(
                    log,
                    PartitionParams {
                        reported,
                        ..*partition
                    },
                );
            }
        }
        // As in Kafka, a partition that one request both lists and forgets is forgotten.
        for (named, index) in &self.forgotten {
            if let Some(log) = log(named, *index) {
                all.remove(&log);
            }
        }
        all
    }
}

/// The size of the first batch, which is returned even if it exceeds the limits. KIP-74.
fn first_batch(records: &Parts) -> i64 {
    let first = batch::batches(&records.to_bytes()).next();
    first
        .and_then(Result::ok)
        .map_or(0, |first| first.bytes.len() as i64)
}

impl Responses {
    pub(super) fn check_fetch(
        &mut self,
        request: &InFlight,
        params: &FetchParams,
        response: &FetchResponse,
        node_view: &NodeView<'_>,
        model: &mut Model,
    ) {
        if response.error_code != ErrorCode::NONE {
            return;
        }
        let mut sessions = self.sessions.remove(&node_view.machine).unwrap_or_default();
        let log = |named: &TopicRef, index| self.log(request.arrived, named, index, node_view);
        let mut all = params.all(&mut sessions, log);
        let mut served_logs = BTreeSet::new();
        let mut rejected = BTreeSet::new();
        let (mut listed, mut with_records) = (BTreeSet::new(), Vec::new());
        let mut totals = Totals::default();
        let mut has_unknown_topic = false;
        for topic in &response.responses {
            let named = (topic.topic.clone(), topic.topic_id);
            for data in &topic.partitions {
                let log = self.log(request.arrived, &named, data.partition_index, node_view);
                let preferred = NodeId(data.preferred_read_replica);
                if let Some(log) = log.filter(|_| preferred.0 >= 0) {
                    self.check_redirect(request, log, (&params.rack, preferred), node_view, model);
                }
                let has_failed = data.error_code != ErrorCode::NONE
                    || data.diverging_epoch.epoch >= 0
                    || preferred.0 >= 0;
                if let Some(log) = log
                    && let Some(partition) = all.get_mut(&log)
                {
                    if !has_failed && partition.is_repeated_by(data) {
                        let name = node_view.name(log);
                        let message = format!("a fetch session repeats the unchanged {name}");
                        model.violate_of(Subject::log(name), Invariant::Protocol, message);
                    }
                    if let Some((follower, _)) = params.follower.filter(|_| !has_failed) {
                        let accepted = (NodeId(follower), partition.leader_epoch);
                        self.check_position_is_recorded(log, accepted, node_view, model);
                    }
                    partition.reported = (!has_failed).then(|| Reported::of(data));
                    listed.insert(log);
                }
                match log {
                    Some(log) if has_failed => {
                        rejected.insert(log);
                    }
                    Some(log) => {
                        self.note_log_start(log, node_view, model);
                        self.check_high_watermark(
                            request,
                            log,
                            data.high_watermark,
                            node_view,
                            model,
                        );
                        if params.follower.is_none() {
                            self.check_committed(
                                request,
                                "a high watermark",
                                log,
                                data.high_watermark,
                                node_view,
                                model,
                            );
                            let known = self.logs.entry(log).or_default();
                            known.stable.advance(model.now, data.last_stable_offset);
                        }
                    }
                    None => has_unknown_topic = true,
                }
                let records = data.records.as_ref().filter(|records| !records.is_empty());
                let is_served = has_failed || records.is_some();
                totals.failed |= data.error_code != ErrorCode::NONE;
                let served = log.filter(|_| is_served);
                let requested = served.and_then(|log| Some((log, *all.get(&log)?)));
                let Some((log, partition)) = requested.filter(|(log, _)| served_logs.insert(*log))
                else {
                    // Its topic was recreated meanwhile, so the requested offset and limit are unknown.
                    totals.failed |= is_served;
                    continue;
                };
                if let Some(records) = records {
                    with_records.push(log);
                    self.check_no_redirect(
                        request,
                        log,
                        (&params.rack, partition.offset),
                        node_view,
                        model,
                    );
                    let (bytes, max_bytes) = (records.len() as i64, i64::from(partition.max_bytes));
                    if bytes > max_bytes && bytes > first_batch(records) {
                        self.report_oversized(
                            request.conn,
                            "one partition",
                            bytes,
                            max_bytes,
                            model,
                        );
                    }
                    totals.bytes += bytes;
                    totals.reserved += bytes.max(max_bytes);
                    totals.records.push(records);
                    totals.batches.extend(memory::batches_of(log, records));
                }
            }
        }
        let max_bytes = i64::from(params.max_bytes).min(node_view.fetch_max_bytes);
        if totals.bytes > max_bytes {
            let first = totals.records.iter().map(|records| first_batch(records));
            if totals.bytes - first.max().unwrap_or(0) > max_bytes {
                self.report_oversized(request.conn, "a fetch", totals.bytes, max_bytes, model);
            }
        }
        // A disk read reserves the partition's size limit, and may return less, or nothing if it fails.
        let has_quota = params.follower.is_none() && self.quotas.may_limit(request);
        let is_throttled =
            has_quota && response.throttle_time_ms > 0 && response.responses.is_empty();
        totals.failed |= is_throttled;
        let bytes_left = match totals.failed || has_quota {
            true => 0,
            false => max_bytes - totals.reserved,
        };
        let fits = |partition: &PartitionParams| {
            (totals.bytes == 0 && !totals.failed)
                || bytes_left.min(i64::from(partition.max_bytes)) >= BATCH_MAX
        };
        let exchange = Exchange {
            request,
            params,
            partitions: &all,
            has_unknown_topic,
            batches: &totals.batches,
            node_view,
        };
        let final_gap = self.check_assumptions(&exchange, response, model);
        self.check_fetch_memory(&exchange, model);
        let has_no_records = !with_records.iter().any(|log| exchange.has_records(*log));
        let mut omitted = Vec::new();
        for (log, partition) in &all {
            if node_view.image.topics.by_id(log.topic).is_some() {
                if !served_logs.contains(log) && final_gap != Some(*log) {
                    if fits(partition) {
                        omitted.push(*log);
                    } else if has_no_records && !totals.failed && !has_quota {
                        // Empty batches have used up the limits, but that is no reason to wait.
                        self.check_wait(&exchange, *log, model);
                    }
                }
                if !listed.contains(log) && !is_throttled && request.memory.waited_until == 0 {
                    self.check_unchanged(&exchange, *log, model);
                }
            }
            if params.follower.is_some() {
                let waits = fits(partition) && !partition.is_named && !served_logs.contains(log);
                self.check_throttle_resumes(
                    request,
                    *log,
                    waits.then_some(partition.offset),
                    node_view,
                    model,
                );
            }
            if let Some((node, broker_epoch)) = params.follower.filter(|_| !rejected.contains(log))
            {
                let fetched = Fetched {
                    node,
                    broker_epoch,
                    offset: partition.offset,
                    is_named: partition.is_named,
                };
                if params.epoch > 0 && totals.bytes == 0 && node_view.selects_by_rack() {
                    self.check_high_watermark_is_prompt(
                        request, params, *log, node, node_view, model,
                    );
                }
                self.follower_fetched(request, *log, fetched, node_view, model);
            }
        }
        self.check_delivery(&exchange, &with_records, &omitted, model);
        if response.session_id != 0 {
            sessions.insert(response.session_id, (params.epoch.wrapping_add(1), all));
        }
        self.sessions.insert(node_view.machine, sessions);
    }

    fn report_oversized(
        &mut self,
        conn: ConnId,
        what: &str,
        bytes: i64,
        max_bytes: i64,
        model: &mut Model,
    ) {
        model.violate_of(
            Subject::Conn(conn),
            Invariant::Oversized,
            format!("{what} returned {bytes} bytes in several batches, above the requested maximum of {max_bytes}"),
        );
    }
}
