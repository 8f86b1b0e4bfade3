//! Every metric, with its name and help text. The manual's reference is generated from a scrape.
//!
//! `kafka_*` names are those that Strimzi's JMX rules and Kafka Exporter produce. Metrics without such a name are `trialog_*`.

mod balance;
mod memory;
mod share;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use trialog_base::config::Config;
use trialog_base::config::limits::Limit;
use trialog_base::config::quotas::QuotaKind;
use trialog_base::event::{EvictionReason, FailoverReason, FailoverRole};
use trialog_core::node::gauges::{
    DirectoryGauges, Gauges, LeaderGauges, OffsetGauges, ReplicaGauges,
};
use trialog_wire::wire::Str;

use super::counters::{Counters, RequestCounters, TopicCounters};
use super::encoder::Label::{Number, Text};
use super::encoder::{Encoder, Labels};
use super::system;
use crate::events::ConnectionWarning;

/// The data of one scrape.
#[derive(Debug)]
pub struct Snapshot {
    pub config: Arc<Config>,
    pub counters: Counters,
    pub gauges: Gauges,
    /// The longest wait of each group in which a record waits.
    pub stuck_for: BTreeMap<Str, Duration>,
    /// Of the node's thread.
    pub idle_ratio: Option<f64>,
}

impl Collector for Snapshot {
    fn encode(&self, encoder: DescriptorEncoder) -> fmt::Result {
        let out = &mut Encoder(encoder);
        self.node(out)?;
        self.requests(out)?;
        self.throttles(out)?;
        self.quorum(out)?;
        self.disks(out)?;
        self.memory(out)?;
        if self.config.roles().controller {
            self.controller(out)?;
            self.balance(out)?;
        }
        // Dashboards count brokers by the presence of these series.
        if self.config.roles().broker {
            self.traffic(out)?;
            self.replication(out)?;
            self.replication_throttles(out)?;
            self.partitions(out)?;
            self.cleaner(out)?;
            self.tiered_storage(out)?;
            self.groups(out)?;
            self.share_groups(out)?;
            self.limits(out)?;
        }
        process(out)
    }
}

impl Snapshot {
    fn node(&self, out: &mut Encoder) -> fmt::Result {
        let id = Number(self.config.node_id());
        out.gauges(
            "trialog_build_info",
            "Always 1.",
            [(
                [("node", id), ("version", Text(env!("CARGO_PKG_VERSION")))],
                1,
            )],
        )?;
        out.gauges(
            "kafka_broker_info",
            "1 on a broker.",
            self.config.roles().broker.then_some(([("id", id)], 1)),
        )?;
        out.gauge(
            "trialog_ready",
            "1 if /readyz succeeds.",
            u32::from(self.gauges.is_serving),
        )?;
        out.gauge(
            "trialog_metrics_omitted",
            "Topics, replicas, groups and offsets that have no series because of a limit.",
            self.gauges.totals.omitted_rows,
        )?;
        out.gauges(
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
            "Idle share of the event loop since the previous scrape, from 0 to 1.",
            unlabeled(self.idle_ratio),
        )?;
        let listeners = self
            .config
            .listeners()
            .iter()
            .map(|listener| [("listener", Text(&listener.name))]);
        out.gauges(
            "kafka_server_socket_server_metrics_connection_count",
            "Open incoming connections.",
            listeners.zip(self.gauges.connections.iter().copied()),
        )?;
        out.counters(
            "trialog_authorization_denials_total",
            "Requests that the ACLs denied entirely or in part, by the type of the first denied resource.",
            (self.counters.denials.iter()).map(|(kind, count)| ([("resource_type", Text(kind.name()))], *count)),
        )?;
        let reasons = ConnectionWarning::TLS.map(|kind| [("event", Text(kind.name()))]);
        out.counters(
            "trialog_tls_failures_total",
            "Incoming and outgoing connections that ended with a TLS error, by the event in the log.",
            reasons.into_iter().zip(self.counters.tls_failures),
        )?;
        out.counter(
            "kafka_server_socket_server_metrics_successful_authentication_total",
            "Successful SASL logins, including re-authentications.",
            self.counters.logins,
        )?;
        out.counter(
            "kafka_server_socket_server_metrics_failed_authentication_total",
            "Rejected SASL logins, including re-authentications.",
            self.counters.failed_logins,
        )?;
        out.counter(
            "trialog_peer_failures_total",
            "Failed connections to other nodes.",
            self.counters.peer_failures,
        )
    }

    fn throttles(&self, out: &mut Encoder) -> fmt::Result {
        let kinds = QuotaKind::ALL.map(|kind| {
            (
                [("quota", Text(kind.key()))],
                self.counters.throttles[kind as usize],
            )
        });
        out.counters(
            "trialog_throttled_total",
            "Requests and new connections that exceeded a quota.",
            kinds.iter().map(|(labels, (count, _))| (*labels, *count)),
        )?;
        out.counters(
            "trialog_throttled_seconds_total",
            "The sum of the delays that quotas imposed.",
            kinds
                .iter()
                .map(|(labels, (_, sum))| (*labels, sum.as_secs_f64())),
        )
    }

    fn limits(&self, out: &mut Encoder) -> fmt::Result {
        let labels = |limit: Limit| [("property", Text(limit.property()))];
        let usage = |limit: Limit| self.gauges.limits[limit as usize];
        out.gauges(
            "trialog_limit_used",
            "Producer ids, transactional ids, groups, offsets, bytes, or replicas and topics that count towards a limit. For a limit on each partition, those of the fullest one.",
            Limit::ALL.map(|limit| (labels(limit), usage(limit).used)),
        )?;
        out.gauges(
            "trialog_limit_capacity",
            "The value of trialog_limit_used at which the limit is reached. Only a reserve for other clients remains.",
            Limit::ALL.map(|limit| (labels(limit), usage(limit).capacity)),
        )?;
        let rejections = &self.counters.limit_rejections;
        out.counters(
            "trialog_limit_rejections_total",
            "New producer ids, transactional ids, groups and topics that a limit rejected.",
            Limit::ALL.map(|limit| {
                (
                    labels(limit),
                    rejections.get(limit.property()).copied().unwrap_or(0),
                )
            }),
        )
    }

    fn replication_throttles(&self, out: &mut Encoder) -> fmt::Result {
        let sides =
            (self.gauges.throttles).map(|status| ([("side", Text(status.side.name()))], status));
        out.gauges(
            "trialog_replication_throttle_bytes_per_second",
            "The throttled replication rate of this broker as leader or as follower, or -1 if none is set.",
            sides.map(|(labels, status)| (labels, status.rate.map_or(-1, u64::cast_signed))),
        )?;
        out.gauges(
            "trialog_replication_throttle_held_replicas",
            "Replicas that are waiting for a replication throttle.",
            sides.map(|(labels, status)| (labels, status.held)),
        )?;
        let bytes = self.counters.throttled_bytes;
        out.counters(
            "trialog_replication_throttle_bytes_total",
            "Batch bytes that counted towards a replication throttle, including those of in-sync replicas.",
            sides.map(|(labels, status)| (labels, bytes[status.side as usize])),
        )
    }

    fn requests(&self, out: &mut Encoder) -> fmt::Result {
        let kinds = || {
            self.counters
                .requests
                .iter()
                .map(|(kind, counters)| (("request", Text(kind.name())), counters))
        };
        let each = |value: fn(&RequestCounters) -> u64| {
            kinds().map(move |(label, counters)| ([label], value(counters)))
        };
        out.counters(
            "kafka_network_requestmetrics_requests_total",
            "Completed requests. Fetch is split into FetchConsumer and FetchFollower.",
            each(|kind| kind.latency.count()),
        )?;
        let errors = kinds().flat_map(|(label, counters)| {
            counters.errors.iter().filter_map(move |(code, count)| {
                Some(([label, ("error", Text(code.name()?))], *count))
            })
        });
        out.counters(
            "kafka_network_requestmetrics_errors_total",
            "Error codes in responses. NONE counts the responses without an error.",
            errors,
        )?;
        out.histograms(
            "trialog_request_duration_seconds",
            "From a request's arrival until its response is queued; 0 if it waits for nothing.",
            kinds().map(|(label, counters)| ([label], &counters.latency)),
        )?;
        out.counters(
            "trialog_request_bytes_total",
            "Size of requests.",
            each(|kind| kind.request_bytes),
        )?;
        out.counters(
            "trialog_response_bytes_total",
            "Size of responses.",
            each(|kind| kind.response_bytes),
        )
    }

    fn quorum(&self, out: &mut Encoder) -> fmt::Result {
        let quorum = &self.gauges.quorum;
        out.gauges(
            "kafka_server_raftmetrics_current_state",
            "Always 1. The label is the role in the metadata quorum.",
            [([("current_state", Text(quorum.state))], 1)],
        )?;
        out.gauge(
            "kafka_server_raftmetrics_current_leader",
            "Id of the quorum leader, or -1.",
            quorum.leader.0,
        )?;
        out.gauge(
            "kafka_server_raftmetrics_current_vote",
            "Id of the candidate voted for in this epoch, or -1.",
            quorum.vote.0,
        )?;
        out.gauge(
            "kafka_server_raftmetrics_current_epoch",
            "Quorum epoch.",
            quorum.epoch.0,
        )?;
        out.gauge(
            "kafka_server_raftmetrics_high_watermark",
            "High watermark of the metadata log.",
            quorum.high_watermark.0,
        )?;
        out.gauge(
            "kafka_server_raftmetrics_log_end_offset",
            "End of the local metadata log.",
            quorum.log_end.0,
        )?;
        out.counter(
            "trialog_controller_changes_total",
            "New active controllers that this node has seen.",
            self.counters.controller_changes,
        )
    }

    fn disks(&self, out: &mut Encoder) -> fmt::Result {
        let directories = || {
            self.gauges
                .directories
                .iter()
                .map(|directory| ([("path", Text(&directory.path))], directory))
        };
        let space: Vec<_> = directories()
            .filter_map(|(labels, directory)| Some((labels, system::disk_space(&directory.path)?)))
            .collect();
        out.gauges(
            "trialog_log_dir_free_bytes",
            "Available space on the file system of a log directory.",
            space.iter().map(|(labels, (free, _))| (*labels, *free)),
        )?;
        out.gauges(
            "trialog_log_dir_capacity_bytes",
            "Size of the file system of a log directory.",
            space.iter().map(|(labels, (_, total))| (*labels, *total)),
        )?;
        out.gauges(
            "trialog_log_dir_full",
            "1 while a log directory rejects writes for lack of space.",
            directories().map(|(labels, directory)| (labels, u32::from(directory.is_full))),
        )?;
        out.gauges(
            "trialog_log_dir_stalled",
            "1 while the disk of a log directory completes no writes or no syncs.",
            directories().map(|(labels, directory)| (labels, u32::from(directory.is_stalled))),
        )?;
        let waits = || directories().map(|(labels, directory)| (labels, directory.waits));
        out.counters(
            "trialog_log_dir_commits_total",
            "Journal writes and segment syncs that producers have waited for.",
            waits().map(|(labels, waits)| (labels, waits.commits)),
        )?;
        out.counters(
            "trialog_log_dir_commit_wait_seconds_total",
            "Duration of the commits in trialog_log_dir_commits_total. For the journal it starts at the append of the first batch.",
            waits().map(|(labels, waits)| (labels, waits.commit_time.as_secs_f64())),
        )?;
        out.counters(
            "trialog_log_dir_saturated_seconds_total",
            "Time in which a producer's write was waiting for the disk, for 25 ms or longer.",
            waits().map(|(labels, waits)| (labels, waits.saturated_time.as_secs_f64())),
        )?;
        out.gauges(
            "trialog_log_dir_cordoned",
            "1 while a log directory is in cordoned.log.dirs.",
            directories().map(|(labels, directory)| (labels, u32::from(directory.is_cordoned))),
        )?;
        out.gauges(
            "trialog_log_dir_stray_bytes",
            "Bytes of the stray and corrupt logs that are set aside in a log directory.",
            directories().map(|(labels, directory)| (labels, directory.stray_bytes)),
        )?;
        let is_offline = |directory: &&DirectoryGauges| directory.is_offline;
        out.gauge(
            "kafka_log_logmanager_offlinelogdirectorycount",
            "Failed log directories.",
            self.gauges.directories.iter().filter(is_offline).count(),
        )?;
        out.histograms(
            "trialog_sync_duration_seconds",
            "Time to sync one set of files to disk, including queueing. Background syncs do not count.",
            [([], &self.counters.syncs)],
        )
    }

    /// Standby controllers report 0, so that a sum over all nodes is correct.
    fn controller(&self, out: &mut Encoder) -> fmt::Result {
        let Gauges { totals, topics, .. } = &self.gauges;
        let mut gauge = |name, help, value: usize| {
            out.gauge(
                name,
                help,
                if self.gauges.is_active_controller {
                    value
                } else {
                    0
                },
            )
        };
        gauge(
            "kafka_controller_kafkacontroller_activecontrollercount",
            "1 on the active controller.",
            1,
        )?;
        gauge(
            "kafka_controller_kafkacontroller_activebrokercount",
            "Unfenced brokers.",
            self.gauges.active_brokers,
        )?;
        gauge(
            "kafka_controller_kafkacontroller_fencedbrokercount",
            "Fenced brokers.",
            self.gauges.fenced_brokers,
        )?;
        gauge(
            "kafka_controller_kafkacontroller_globaltopiccount",
            "Topics in the cluster.",
            totals.topics,
        )?;
        gauge(
            "kafka_controller_kafkacontroller_globalpartitioncount",
            "Partitions in the cluster.",
            totals.partitions,
        )?;
        gauge(
            "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
            "Partitions not led by their first replica.",
            totals.imbalanced_partitions,
        )?;
        // The controller does not know that a partition's last replica is offline, so its broker
        // counts it. The sum over all nodes has each partition once.
        let leaderless = usize::from(self.gauges.is_active_controller) * totals.offline_partitions;
        out.gauge(
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "Partitions without a leader, on the active controller, plus those that this broker leads with an offline replica.",
            leaderless + totals.unserved_partitions,
        )?;
        out.counter(
            "kafka_controller_controllerstats_uncleanleaderelections_total",
            "Elections of a leader that may lack committed records.",
            self.counters.unclean_elections,
        )?;
        let failovers = FailoverRole::ALL.into_iter().flat_map(|role| {
            FailoverReason::ALL.map(|reason| {
                let labels = [("role", Text(role.name())), ("reason", Text(reason.name()))];
                (
                    labels,
                    &self.counters.failovers[role as usize][reason as usize],
                )
            })
        });
        out.histograms(
            "trialog_failover_duration_seconds",
            "From the first sign of a node's failure until this controller has committed its replacement.",
            failovers,
        )?;
        out.gauges(
            "kafka_topic_partitions",
            "Partitions of a topic.",
            topics
                .iter()
                .map(|(topic, count)| ([("topic", Text(topic))], *count)),
        )
    }

    fn traffic(&self, out: &mut Encoder) -> fmt::Result {
        let counters = &self.counters;
        // Idle topics report 0, so that `rate` sees their first records.
        let topics: Vec<(&str, TopicCounters)> = self
            .gauges
            .local_topics
            .iter()
            .map(|topic| {
                (
                    topic.as_str(),
                    counters.topics.get(topic).copied().unwrap_or_default(),
                )
            })
            .chain(counters.other_topics.map(|others| ("(other)", others)))
            .collect();
        let mut counter = |name, help, value: fn(&TopicCounters) -> u64| {
            out.counters(
                name,
                help,
                topics
                    .iter()
                    .map(|(topic, counters)| ([("topic", Text(topic))], value(counters))),
            )
        };
        counter(
            "kafka_server_brokertopicmetrics_messagesin_total",
            "Records from producers.",
            |topic| topic.produced.records,
        )?;
        counter(
            "kafka_server_brokertopicmetrics_bytesin_total",
            "Batch bytes from producers.",
            |topic| topic.produced.bytes,
        )?;
        counter(
            "kafka_server_brokertopicmetrics_bytesout_total",
            "Batch bytes to consumers.",
            |topic| topic.consumed.bytes,
        )?;
        counter(
            "kafka_server_brokertopicmetrics_totalproducerequests_total",
            "Writes to a partition.",
            |topic| topic.produced.succeeded + topic.produced.failed,
        )?;
        counter(
            "kafka_server_brokertopicmetrics_failedproducerequests_total",
            "Failed writes to a partition.",
            |topic| topic.produced.failed,
        )?;
        counter(
            "kafka_server_brokertopicmetrics_totalfetchrequests_total",
            "Consumer reads of a partition that returned records or failed.",
            |topic| topic.consumed.succeeded + topic.consumed.failed,
        )?;
        counter(
            "kafka_server_brokertopicmetrics_failedfetchrequests_total",
            "Failed consumer reads of a partition.",
            |topic| topic.consumed.failed,
        )?;
        out.counter(
            "kafka_server_brokertopicmetrics_replicationbytesin_total",
            "Batch bytes from leaders.",
            counters.replication_bytes_in,
        )?;
        out.counter(
            "kafka_server_brokertopicmetrics_replicationbytesout_total",
            "Batch bytes to followers.",
            counters.replication_bytes_out,
        )
    }

    fn tiered_storage(&self, out: &mut Encoder) -> fmt::Result {
        let remote = &self.gauges.remote;
        out.gauge(
            "trialog_remote_store_failing",
            "1 while the object store fails or is slow, a segment is damaged, or the remote metadata cannot be written.",
            i64::from(remote.is_failing),
        )?;
        out.gauge(
            "trialog_remote_metadata_lagging_partitions",
            "Partitions of the remote metadata topic that this broker has not read to their end.",
            remote.lagging_metadata_partitions,
        )?;
        out.gauge(
            "trialog_remote_segments",
            "Remote segments in the cluster.",
            remote.segments,
        )?;
        out.gauge(
            "trialog_remote_upload_lag_bytes",
            "Closed segments that this broker still has to upload.",
            self.gauges.totals.upload_lag_bytes,
        )?;
        out.counter(
            "trialog_remote_requests_total",
            "Requests to the object store.",
            remote.requests,
        )?;
        out.counter(
            "trialog_remote_errors_total",
            "Requests to the object store that failed or timed out.",
            remote.errors,
        )?;
        out.counter(
            "trialog_remote_uploaded_bytes_total",
            "Bytes written to the object store.",
            remote.uploaded_bytes,
        )?;
        out.counter(
            "trialog_remote_downloaded_bytes_total",
            "Bytes read from the object store.",
            remote.downloaded_bytes,
        )
    }

    fn cleaner(&self, out: &mut Encoder) -> fmt::Result {
        out.gauge(
            "kafka_log_logcleanermanager_uncleanable_partitions_count",
            "Replicas whose last cleaning pass failed, at a corrupt batch or a full disk.",
            self.gauges.totals.uncleanable_replicas,
        )?;
        out.gauge(
            "trialog_damaged_replicas",
            "Replicas with a corrupt or missing batch whose repair has not begun.",
            self.gauges.totals.damaged_replicas,
        )?;
        out.gauge(
            "trialog_clock_error_seconds",
            "How far this machine's clock is ahead of the time that the node trusts; negative if it is behind, and 0 within a minute.",
            self.gauges.clock_error_ms / 1000,
        )?;
        out.counter(
            "trialog_scrubbed_bytes_total",
            "Bytes of segments that the scrubber has verified.",
            self.gauges.scrubbed_bytes,
        )?;
        out.counter(
            "trialog_cleaner_passes_total",
            "Completed cleaning passes.",
            self.counters.cleaning_passes,
        )?;
        out.counter(
            "trialog_cleaner_input_bytes_total",
            "Size of the cleaned segments before their cleaning.",
            self.counters.cleaned_bytes_before,
        )?;
        out.counter(
            "trialog_cleaner_output_bytes_total",
            "Size of the cleaned segments after their cleaning.",
            self.counters.cleaned_bytes_after,
        )
    }

    fn replication(&self, out: &mut Encoder) -> fmt::Result {
        let (totals, counters) = (&self.gauges.totals, &self.counters);
        out.gauge(
            "kafka_server_replicamanager_partitioncount",
            "Replicas on this broker.",
            totals.replicas,
        )?;
        out.gauge(
            "kafka_server_replicamanager_offlinereplicacount",
            "Replicas that are corrupt, missing or in a failed directory.",
            totals.offline_replicas,
        )?;
        out.counter(
            "trialog_replica_repairs_total",
            "Corrupt logs that were set aside to be replicated again.",
            self.counters.repairs,
        )?;
        out.gauge(
            "trialog_repairing_replicas",
            "Replicas that replace a corrupt log and have not caught up.",
            totals.repairing_replicas,
        )?;
        out.gauge(
            "trialog_moving_replicas",
            "Replicas that are moving to another log directory.",
            totals.moving_replicas,
        )?;
        out.gauge(
            "kafka_server_replicamanager_leadercount",
            "Partitions that this broker leads.",
            totals.leaders,
        )?;
        out.gauge(
            "kafka_server_replicamanager_underreplicatedpartitions",
            "Led partitions with a replica outside the ISR.",
            totals.under_replicated,
        )?;
        out.gauge(
            "kafka_server_replicamanager_underminisrpartitioncount",
            "Led partitions whose ISR is below min.insync.replicas.",
            totals.under_min_isr,
        )?;
        out.counter(
            "trialog_unverified_leaderships_total",
            "Partitions that this broker began to lead after a restart, without having compared its log with another replica.",
            counters.unverified_leaderships,
        )?;
        out.counter(
            "trialog_committed_records_missing_total",
            "Times that a follower had committed records which its leader lacked.",
            counters.missing_committed_records,
        )?;
        out.counter(
            "kafka_server_replicamanager_isrshrinks_total",
            "ISR changes of led partitions that removed a replica.",
            counters.isr_shrinks,
        )?;
        out.counter(
            "kafka_server_replicamanager_isrexpands_total",
            "ISR changes of led partitions that added a replica.",
            counters.isr_expands,
        )?;
        out.counter(
            "trialog_leader_changes_total",
            "Leader changes of partitions with a replica on this broker.",
            counters.leader_changes,
        )
    }

    fn partitions(&self, out: &mut Encoder) -> fmt::Result {
        let replicas = &self.gauges.replicas;
        out.gauges(
            "kafka_log_log_size",
            "Bytes in the segments of a replica.",
            replicas
                .iter()
                .map(|replica| (partition_labels(replica), replica.size_bytes)),
        )?;
        let mut gauge = |name, help, value: fn(&LeaderGauges) -> i64| {
            out.gauges(
                name,
                help,
                replicas.iter().filter_map(|replica| {
                    Some((partition_labels(replica), value(replica.leader.as_ref()?)))
                }),
            )
        };
        gauge(
            "kafka_cluster_partition_replicascount",
            "Replication factor.",
            |leader| leader.replicas as i64,
        )?;
        gauge(
            "kafka_cluster_partition_laststableoffsetlag",
            "Committed offsets that an open transaction hides from read_committed consumers.",
            |leader| leader.high_watermark.since(leader.last_stable),
        )?;
        gauge(
            "trialog_partition_blocked_offset",
            "The first offset of the oldest open transaction, or -1.",
            |leader| match leader.last_stable < leader.high_watermark {
                true => leader.last_stable.0,
                false => -1,
            },
        )?;
        gauge(
            "kafka_cluster_partition_underminisr",
            "1 if the ISR is below min.insync.replicas.",
            |leader| (leader.in_sync < leader.min_in_sync).into(),
        )?;
        gauge(
            "kafka_cluster_partition_atminisr",
            "1 if the ISR has exactly min.insync.replicas members.",
            |leader| (leader.in_sync == leader.min_in_sync).into(),
        )?;
        gauge(
            "kafka_topic_partition_replicas",
            "Replication factor.",
            |leader| leader.replicas as i64,
        )?;
        gauge(
            "kafka_topic_partition_in_sync_replica",
            "Size of the ISR.",
            |leader| leader.in_sync as i64,
        )?;
        gauge(
            "kafka_topic_partition_under_replicated_partition",
            "1 if a replica is outside the ISR.",
            |leader| (leader.in_sync < leader.replicas).into(),
        )?;
        gauge(
            "kafka_topic_partition_leader_is_preferred",
            "1 if the first replica leads.",
            |leader| leader.is_preferred.into(),
        )?;
        gauge(
            "kafka_topic_partition_oldest_offset",
            "Log start offset.",
            |leader| leader.start.0,
        )?;
        gauge(
            "kafka_topic_partition_current_offset",
            "High watermark.",
            |leader| leader.high_watermark.0,
        )
    }

    fn groups(&self, out: &mut Encoder) -> fmt::Result {
        let Gauges {
            groups, offsets, ..
        } = &self.gauges;
        let Counters {
            rebalances,
            evictions,
            ..
        } = &self.counters;
        out.gauges(
            "kafka_consumergroup_members",
            "Members of a group.",
            groups
                .iter()
                .map(|(id, members)| ([("consumergroup", Text(id))], *members)),
        )?;
        out.gauges(
            "kafka_consumergroup_current_offset",
            "Committed offset, or -1 if the group reads the partition and has none.",
            offsets.iter().map(|row| (offset_labels(row), row.offset)),
        )?;
        out.gauges(
            "kafka_consumergroup_lag",
            "High watermark minus committed offset, or minus the log start without a commit.",
            offsets
                .iter()
                .filter_map(|row| Some((offset_labels(row), row.lag?))),
        )?;
        out.gauges(
            "trialog_group_stuck_seconds",
            "The longest time for which a record has waited in a partition without a new commit of the group's members.",
            groups.iter().map(|(id, _)| {
                let wait = self.stuck_for.get(id).copied().unwrap_or_default();
                ([("consumergroup", Text(id))], wait.as_secs_f64())
            }),
        )?;
        out.counters(
            "trialog_group_rebalances_total",
            "Rebalances started, by reason.",
            rebalances
                .iter()
                .map(|(reason, count)| ([("reason", Text(reason.name()))], *count)),
        )?;
        out.counters(
            "trialog_group_evictions_total",
            "Members removed after a timeout, by reason.",
            [
                EvictionReason::SessionTimeout,
                EvictionReason::RebalanceTimeout,
            ]
            .map(|reason| {
                (
                    [("reason", Text(reason.name()))],
                    evictions.get(&reason).copied().unwrap_or(0),
                )
            }),
        )
    }
}

fn process(out: &mut Encoder) -> fmt::Result {
    let field = system::process_field;
    out.counters(
        "process_cpu_seconds_total",
        "User and system CPU time.",
        unlabeled(system::process_cpu_seconds()),
    )?;
    out.gauges(
        "process_resident_memory_bytes",
        "Resident memory.",
        unlabeled(field("status", "VmRSS:").map(|kib| kib << 10)),
    )?;
    out.gauges(
        "process_open_fds",
        "Open file descriptors.",
        unlabeled(system::open_descriptors()),
    )?;
    out.gauges(
        "process_max_fds",
        "Limit of open file descriptors.",
        unlabeled(field("limits", "Max open files")),
    )?;
    out.gauges(
        "kafka_server_kafkaserver_linux_disk_read_bytes",
        "Bytes that the process has read from storage.",
        unlabeled(field("io", "read_bytes:")),
    )?;
    out.gauges(
        "kafka_server_kafkaserver_linux_disk_write_bytes",
        "Bytes that the process has written to storage.",
        unlabeled(field("io", "write_bytes:")),
    )
}

/// One series without labels, or none if the value is unknown.
fn unlabeled<V>(value: Option<V>) -> Option<(Labels<'static, 0>, V)> {
    value.map(|value| ([], value))
}

fn partition_labels(replica: &ReplicaGauges) -> Labels<'_, 2> {
    [
        ("topic", Text(&replica.topic)),
        ("partition", Number(replica.partition)),
    ]
}

fn offset_labels(row: &OffsetGauges) -> Labels<'_, 3> {
    let (group, topic, partition) = &row.key;
    [
        ("consumergroup", Text(group)),
        ("topic", Text(topic)),
        ("partition", Number(*partition)),
    ]
}
