//! The reports and queries that concern only one checker, such as a member's commit. Each is passed to that checker with the shared model.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use trialog_metadata::Image;
use trialog_share::ShareKey;
use trialog_sim_base::ids::{Bounds, GroupNo, TopicNo, TopicPartition};
use trialog_sim_base::net::{ClientId, MachineId};
use trialog_sim_base::records::RecordId;
use trialog_sim_base::{Rule, Subject};
use trialog_sim_check_coordinator::transactions::AbortedTransaction;
use trialog_sim_machine::Machine;
use trialog_sim_model::coverage::Coverage;
use trialog_sim_model::lookup::Lookup;
use trialog_sim_model::observation::Check;
use trialog_sim_model::{Log, NodeView};
use trialog_wire::ids::ConnId;
use trialog_wire::wire::{RegisterBrokerRecord, Str};

use crate::checker::Checker;
use crate::compaction::Replica;
use crate::groups::{CommitEnd, CommitNo, GroupRules, Member};
use crate::risk::Risk;
use crate::transactions::{Consumed, Stream, TxnNo, TxnRecord};

impl Checker {
    // A call through `DerefMut` cannot have arguments that borrow the checker or its owner, so this
    // repeats the model's method.

    /// See [`Model::violate_of`](trialog_sim_model::Model::violate_of).
    pub fn violate_of(
        &mut self,
        subject: impl Into<Subject>,
        rule: impl Into<Rule>,
        message: String,
    ) {
        self.model.violate_of(subject, rule, message);
    }

    // Members of consumer groups.

    /// Declares a group, with its id and its rules.
    pub fn group_rules(&mut self, group: GroupNo, name: &str, rules: GroupRules) {
        self.model.name_group(group, name);
        self.groups.group_rules(group, rules);
    }

    /// A member receives `offsets`. Those that its group has received before are redeliveries.
    pub fn count_redeliveries(&mut self, group: GroupNo, tp: TopicPartition, offsets: Range<i64>) {
        let count = self.groups.redeliveries(group, tp, offsets);
        if !self.model.rollbacks.includes(tp) {
            self.risk.add_redeliveries(count);
        }
    }

    /// The coordinator has accepted a request that the member sent at `requested_at`, so its session lasts at least until `until`.
    pub fn session_renewed(&mut self, member: Member, requested_at: u64, until: u64) {
        self.groups
            .session_renewed(member, requested_at, until, &mut self.model);
    }

    /// A member received these partitions as its assignment in this generation or epoch.
    pub fn assigned(
        &mut self,
        member: Member,
        epoch: i32,
        partitions: &BTreeSet<TopicPartition>,
        until: u64,
    ) {
        self.groups
            .assigned(member, epoch, partitions, until, &mut self.model);
    }

    /// A member has stopped reading these partitions.
    pub fn revoked(
        &mut self,
        member: Member,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) {
        self.groups.revoked(member, partitions);
    }

    /// A member sends a commit.
    pub fn commits(&mut self, group: GroupNo, tp: TopicPartition, offset: i64) -> CommitNo {
        self.groups.commits(group, tp, offset, &self.model)
    }

    /// A member received a response that determines the outcome of its commit.
    pub fn commit_ended(
        &mut self,
        member: Member,
        tp: TopicPartition,
        commit: CommitNo,
        end: CommitEnd,
    ) {
        self.groups
            .commit_ended(member, tp, commit, end, &mut self.model);
    }

    /// An OffsetFetch sent at `requested_at` returned the committed offset of a partition; `None` if there is none.
    pub fn committed_offset_fetched(
        &mut self,
        group: GroupNo,
        tp: TopicPartition,
        fetched: Option<i64>,
        requested_at: u64,
    ) {
        self.groups
            .committed_offset_fetched(group, tp, fetched, requested_at, &mut self.model);
    }

    /// A member resumes at `offset`, the group's committed offset.
    pub fn resumes(&mut self, group: GroupNo, tp: TopicPartition, offset: i64) {
        self.groups.resumes(group, tp, offset, &mut self.model);
    }

    /// A member starts at the first record, because no offset is committed or the committed one is out of range.
    pub fn resets(&mut self, group: GroupNo, tp: TopicPartition, offset: i64) {
        self.groups.resets(group, tp, offset);
    }

    /// A member has read everything up to `next`.
    pub fn read_up_to(&mut self, group: GroupNo, tp: TopicPartition, next: i64) {
        self.groups.read_up_to(group, tp, next);
    }

    /// Whether every partition of these topics has an owner in the group.
    #[must_use]
    pub fn is_fully_assigned(&self, group: GroupNo, topics: &[TopicNo]) -> bool {
        self.groups.is_fully_assigned(group, topics, &self.model)
    }

    /// A client is about to delete a share group whose id no other client uses. It checks the result itself.
    pub fn share_group_deleting(&mut self, id: Str) {
        self.coordinators.share_group_deleting(id);
    }

    /// A ShareFetch for an assigned partition has failed `now`, because its group has no state for it.
    pub fn share_state_missing(&mut self, key: &ShareKey, now: u64) {
        self.shares.state_missing(key, now, &mut self.model);
    }

    // Transactional producers and their readers.

    /// A source or a copier starts, or stops for good.
    pub fn set_writer(&mut self, pipeline: u32, is_source: bool, client: ClientId, runs: bool) {
        self.transactions
            .set_writer(pipeline, is_source, client, runs);
    }

    /// A client begins a transaction.
    pub fn begin_transaction(&mut self, client: ClientId, consumed: Option<Consumed>) -> TxnNo {
        self.transactions.begin_transaction(client, consumed)
    }

    /// A Produce response has acknowledged `record` at `offset`.
    pub fn transactional_ack(&mut self, stream: Stream, offset: i64, record: TxnRecord) {
        self.transactions
            .transactional_ack(stream, offset, record, &mut self.model);
    }

    /// The producer is about to send EndTxn for a commit.
    pub fn request_commit(&mut self, number: TxnNo) {
        self.transactions.request_commit(number);
    }

    /// Evidence shows that a transaction has committed.
    pub fn transaction_committed(&mut self, number: TxnNo, evidence: impl FnOnce() -> String) {
        self.transactions
            .transaction_committed(number, evidence, &mut self.model);
    }

    /// Evidence shows that a transaction has not committed, and never will.
    pub fn transaction_aborted(&mut self, number: TxnNo, evidence: impl FnOnce() -> String) {
        self.transactions
            .transaction_aborted(number, evidence, &mut self.model);
    }

    /// A `read_committed` fetch has covered `range`, and returned `records` to the consumer.
    pub fn read_committed(
        &mut self,
        stream: Stream,
        range: Range<i64>,
        records: &BTreeMap<i64, TxnRecord>,
    ) {
        self.transactions
            .read_committed(stream, range, records, &mut self.model);
    }

    /// Declares a topic for transactions. No fault corrupts it, and no client deletes it.
    pub fn follow_transactions(&mut self, topic: String, producers_expire: bool) {
        self.transaction_model.follow(topic, producers_expire);
    }

    /// A client has received the last stable offset of a partition.
    pub fn stable_offset_received(&mut self, stream: Stream, offset: i64) {
        let partition = (stream.topic().into(), stream.index);
        self.transaction_model
            .stable_offset_received(&partition, offset, &mut self.model);
    }

    /// A `read_committed` fetch has returned `records` and the list `aborted`.
    pub fn batches_received(
        &mut self,
        stream: Stream,
        records: &Bytes,
        aborted: Vec<AbortedTransaction>,
    ) {
        let partition = (stream.topic().into(), stream.index);
        self.transaction_model
            .batches_received(&partition, records, aborted, &mut self.model);
    }

    /// A fetch has returned a marker.
    pub fn marker_read(&mut self, stream: Stream, producer_id: i64, offset: i64, timestamp: i64) {
        self.transactions
            .marker_read(stream, producer_id, offset, timestamp);
    }

    /// The partition, producer id and offset of each marker that is younger than `age_ms` by every broker's clock.
    pub fn recent_markers(&self, age_ms: i64) -> impl Iterator<Item = (Stream, i64, i64)> {
        self.transactions.recent_markers(age_ms, &self.model)
    }

    /// The offset of `input` that a stable OffsetFetch must at least return from now on.
    #[must_use]
    pub fn committed_position(&self, input: Stream) -> i64 {
        self.transactions.committed_position(input)
    }

    /// A stable OffsetFetch has returned `offset`, whose metadata names its transaction.
    pub fn position_fetched(&mut self, input: Stream, offset: i64, of: Option<TxnNo>, min: i64) {
        self.transactions
            .position_fetched(input, offset, of, min, &mut self.model);
    }

    /// Have the sources stopped, and are all their committed records copied?
    #[must_use]
    pub fn is_input_copied(&self, inputs: impl IntoIterator<Item = Stream>) -> bool {
        self.transactions.is_input_copied(inputs)
    }

    /// Have all writers stopped, and is `position` past every acknowledged record?
    #[must_use]
    pub fn is_stream_read(&self, stream: Stream, position: i64) -> bool {
        self.transactions.is_stream_read(stream, position)
    }

    // The measurements of risk.

    /// The measurements so far.
    #[must_use]
    pub fn risk(&self) -> &Risk {
        self.risk.risk()
    }

    /// How many simulated seconds before `end` have acknowledged a write with `acks=all`.
    #[must_use]
    pub fn seconds_with_commits(&self, end: u64) -> u64 {
        self.risk.seconds_with_commits(end)
    }

    /// A producer of the plan received an acknowledgement for `records`, the first at offset `base`.
    pub fn track_ack(
        &mut self,
        records: &[RecordId],
        partition: TopicPartition,
        base: i64,
        acks: i16,
    ) {
        self.risk
            .track_ack(records, partition, base, acks, &mut self.model);
    }

    /// A batch that has waited since `created` is acknowledged.
    pub fn write_succeeded(&mut self, tp: TopicPartition, created: u64) {
        self.risk.write_succeeded(tp, created, &self.model);
    }

    /// A batch that has waited since `created` reaches its delivery timeout.
    pub fn write_timed_out(&mut self, tp: TopicPartition, created: u64) {
        self.risk.write_timed_out(tp, created, &self.model);
    }

    /// Compares the acknowledgements with the final read.
    pub fn count_losses(&mut self, is_failure: bool) {
        self.risk.count_losses(is_failure, &mut self.model);
    }

    // Consumers.

    /// The leader epochs of the records that were read from a partition, each with the last offset read.
    #[must_use]
    pub fn leader_epochs(&self, tp: TopicPartition) -> Vec<(i32, i64)> {
        self.reads.leader_epochs(tp, &self.model)
    }

    /// Checks an OffsetForLeaderEpoch response: the greatest epoch up to `requested` is `returned`, and its end offset is `end`.
    pub fn epoch_ended(
        &mut self,
        reader: &str,
        tp: TopicPartition,
        requested: (i32, i64),
        returned: (i32, i64),
    ) {
        self.reads
            .epoch_ended(reader, tp, requested, returned, &mut self.model);
    }

    /// Checks a reported log start offset.
    pub fn check_log_start(
        &mut self,
        reader: &str,
        tp: TopicPartition,
        start: i64,
        bounds: Bounds,
    ) {
        self.reads
            .check_log_start(reader, tp, start, bounds, &mut self.model);
    }

    /// Checks the high watermarks in two consecutive responses to one consumer.
    pub fn high_watermarks(&mut self, consumer: &str, tp: TopicPartition, before: i64, after: i64) {
        self.reads
            .high_watermarks(consumer, tp, before, after, &mut self.model);
    }

    /// Checks the response to a lookup by timestamp.
    pub fn looked_up(&mut self, lookup: Lookup) {
        self.reads.looked_up(lookup, &mut self.model);
    }

    /// The final consumer has read one partition from its log start offset to its end.
    pub fn read_to_end(&mut self, tp: TopicPartition, start: i64, end: i64) {
        self.reads.read_to_end(tp, start, end, &mut self.model);
    }

    // The replicas of compacted topics.

    /// Copies the replica's committed records that the history lacks.
    pub fn learn_committed(&mut self, replica: &Replica<'_>) {
        self.compaction.learn_committed(replica, &mut self.model);
    }

    /// Checks a replica's files.
    pub fn check_compacted(&mut self, replica: &Replica<'_>, cleaned: Option<i64>) {
        self.compaction
            .check_compacted(replica, cleaned, &mut self.model);
    }

    // Connections, and the responses on them.

    /// True if a request on `conn` waits for a response that must be checked.
    #[must_use]
    pub fn awaits_response(&self, conn: ConnId) -> bool {
        self.responses.awaits_response(conn)
    }

    /// The run has a client that sets quotas.
    pub fn expect_quotas(&mut self) {
        self.responses.expect_quotas();
    }

    /// A node pauses a connection for `delay` on its own clock, which may be slow.
    pub fn connection_throttled(&mut self, conn: ConnId, delay: Duration) {
        self.responses
            .connection_throttled(conn, delay, &mut self.model);
    }

    /// The network has dropped a connection between two nodes without notifying them.
    pub fn connection_dropped_silently(&mut self) {
        self.responses.connection_dropped_silently(&self.model);
    }

    /// Compares the responses to admins with the newest image of the metadata.
    pub fn audit_topics(&mut self, node_view: &NodeView<'_>) {
        self.responses.audit_topics(node_view, &mut self.model);
    }

    /// The cluster is quiet. Returns whether it must stay so, because it has an expired segment.
    pub fn awaits_retention(&mut self) -> bool {
        self.retention.is_awaited(&mut self.model)
    }

    // The cluster.

    /// An operator requests an unclean election.
    pub fn unclean_election_requested(&mut self, log: Log) {
        self.replicas.unclean_election_requested(log);
    }

    /// A scenario wipes or restores the disks of `machine`.
    pub fn disks_destroyed(&mut self, machine: MachineId) {
        self.replicas.disks_destroyed(machine);
    }

    /// The disks of `machine` are destroyed. `image` is the newest metadata. Returns the partitions that need an unclean election.
    pub fn disks_lost(&mut self, machine: MachineId, image: &Image) -> Vec<(Str, i32)> {
        self.replicas.disks_lost(machine, image, &mut self.model)
    }

    /// The APIs and error codes of all responses so far.
    #[must_use]
    pub fn coverage(&self) -> &Coverage {
        self.cluster.coverage()
    }

    /// Whether a replica outside the ISR may be waiting for a replication throttle.
    pub fn is_throttling(&mut self, machines: &[Machine]) -> bool {
        self.cluster.is_throttling(machines, &self.model)
    }

    /// Whether the controller on machine `at` must keep the id of this fenced broker from a clone.
    pub fn reserves_id(
        &self,
        at: MachineId,
        broker: &RegisterBrokerRecord,
        machines: &[Machine],
    ) -> bool {
        self.cluster.reserves_id(at, broker, machines, &self.model)
    }

    /// Checks only the voter sets in the nodes' snapshots.
    pub fn audit_voters(&mut self, machines: &[Machine]) {
        self.voter_changes
            .on_cluster_audit(machines, &mut self.model);
    }

    /// Audits the quorum. Returns whether all committed metadata is on the disks of a machine other than `except`.
    pub fn others_hold_metadata(&mut self, except: MachineId, machines: &[Machine]) -> bool {
        self.quorum.on_cluster_audit(machines, &mut self.model);
        let mut disks = Vec::from_iter(machines.iter().map(|machine| &machine.disk));
        disks.remove(except);
        self.quorum.is_held_by_any(&disks)
    }

    /// A machine is about to get new disks.
    pub fn metadata_log_lost(&mut self, machine: MachineId, machines: &[Machine]) {
        self.quorum.log_lost(machine, &machines[machine].disk);
        self.model.forget_syncs(machine);
    }
}
