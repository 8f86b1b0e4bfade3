# Prometheus rules. They expect one scrape job per cluster, with a name that begins with "trialog".
groups:
  - name: trialog
    rules:
      # A coordinator omits the lag of a partition whose leader does not respond to it. This adds it from the leader's own scrape.
      # The offset -1 means that the group has no commit there, so its lag counts from the log start.
      - record: kafka_consumergroup_lag
        expr: |
          clamp_min(
            max by (job, topic, partition) (kafka_topic_partition_current_offset)
            - on (job, topic, partition) group_right ()
            (
              max by (job, consumergroup, topic, partition) (kafka_consumergroup_current_offset >= 0)
              or
              max by (job, consumergroup, topic, partition) (kafka_consumergroup_current_offset) * 0
              + on (job, topic, partition) group_left
              max by (job, topic, partition) (kafka_topic_partition_oldest_offset)
            ),
            0
          )
          unless on (job, consumergroup, topic, partition) kafka_consumergroup_lag{instance!=""}

      - alert: TrialogNodeDown
        expr: up{job=~"trialog.*"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond to scrapes."
          description: "Start the node, mirror or backup. If it exited on its own, the end of its log says why."

      - alert: TrialogNodeNotReady
        expr: trialog_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running but does not serve clients."
          description: "Check its log and its connection to the controllers."

      - alert: TrialogNoActiveController
        expr: sum by (job) (kafka_controller_kafkacontroller_activecontrollercount) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} active controllers."
          description: "The quorum needs a majority of its voters running and connected."

      - alert: TrialogOfflinePartitions
        expr: sum by (job) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader, or one that cannot serve them."
          description: "Reads and writes fail. `trialog status` names the partitions, the causes and the remedies."

      - alert: TrialogUnderMinIsr
        expr: sum by (job) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions are below min.insync.replicas."
          description: "Writes with acks=all fail. `trialog status` names the missing replicas."

      - alert: TrialogTransactionBlocksReaders
        expr: changes(trialog_partition_blocked_offset[2m]) + (trialog_partition_blocked_offset < bool 0) == 0
        for: 18m
        labels: {severity: warning}
        annotations:
          summary: "A transaction has blocked {{ $labels.topic }}-{{ $labels.partition }} for 20 minutes."
          description: "read_committed consumers get no new records. `trialog status` prints the command that ends it."

      - alert: TrialogUnderReplicatedPartitions
        expr: sum by (job) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions are under-replicated."
          description: "`trialog status` names the missing replicas."

      - alert: TrialogSelfHealingBlocked
        expr: sum by (job, state) (trialog_balance_moves{state=~"outage|no-target|racks"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Self-healing cannot move {{ $value }} partitions: {{ $labels.state }}."
          description: "Start the brokers that are down, or add one. `trialog cluster balance` has the remedy for this obstacle."

      - alert: TrialogSelfHealingSlow
        expr: max by (job) (trialog_balance_oldest_move_seconds) > 21600
        labels: {severity: warning}
        annotations:
          summary: "A move of self-healing has run for {{ $value | humanizeDuration }}."
          description: "`trialog cluster balance` names the partition. If its writes exceed trialog.balance.rate, raise that."

      - alert: TrialogUncleanLeaderElection
        expr: increase(kafka_controller_controllerstats_uncleanleaderelections_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "A replica outside the ISR became a leader."
          description: "Committed records may be lost. The log of {{ $labels.instance }} names the partition."

      - alert: TrialogCommittedRecordsMissing
        # A broker finds them right after its start, usually before the first scrape, so increase() would miss them.
        expr: trialog_committed_records_missing_total > 0
        labels: {severity: critical}
        annotations:
          summary: "A leader lacks committed records that {{ $labels.instance }} has."
          description: "The log of that broker names the partition and the kept records. The alert lasts until that broker restarts."

      - alert: TrialogOfflineReplicas
        expr: kafka_server_replicamanager_offlinereplicacount > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} offline replicas."
          description: "It repairs a corrupt replica once another one leads. Its log names the damaged files."

      - alert: TrialogDamagedReplicas
        expr: trialog_damaged_replicas > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} damaged replicas that it cannot repair yet."
          description: "A repair needs enough other replicas in sync. trialog status names the partitions."

      - alert: TrialogOfflineLogDirectory
        expr: kafka_log_logmanager_offlinelogdirectorycount > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A log directory of {{ $labels.instance }} has failed."
          description: "Repair or replace the disk, then restart the node."

      - alert: TrialogDiskSpaceLow
        expr: trialog_log_dir_free_bytes / trialog_log_dir_capacity_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} free."
          description: "Add space, or lower the retention of its topics. For tiered topics, check the object store, and lower only local.retention.ms."

      - alert: TrialogDiskFull
        expr: trialog_log_dir_full > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} is full."
          description: "Free some space. The node resumes without a restart."

      - alert: TrialogDiskStalled
        expr: trialog_log_dir_stalled > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} has stalled."
          description: "Check whether its file system is frozen or its device hangs. The node resumes without a restart."

      - alert: TrialogSlowSyncs
        expr: histogram_quantile(0.99, rate(trialog_sync_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 sync time of {{ $labels.instance }} is {{ $value | humanizeDuration }}."
          description: "Writes with acks=all wait for these syncs. Check the disk."

      - alert: TrialogClockWrong
        expr: trialog_clock_error_seconds != 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}."
          description: "trialog status names the effect. Correct the clock before you restart the node."

      - alert: TrialogFrequentRebalances
        expr: sum by (job) (increase(trialog_group_rebalances_total[5m])) > 30
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Consumer groups keep rebalancing."
          description: "The brokers log each rebalance with its group and reason."

      - alert: TrialogLimitNearlyReached
        expr: trialog_limit_used / trialog_limit_capacity > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of {{ $labels.property }}."
          description: "Find the client that keeps creating producers, transactional ids, groups or topics, or raise the property."

      - alert: TrialogLimitReached
        expr: increase(trialog_limit_rejections_total[5m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} rejects new clients at {{ $labels.property }}."
          description: "The broker logs limit_reached with the rejected id or partition. Raise the property with `trialog cluster config`."

      - alert: TrialogClientsWaitForMemory
        expr: avg_over_time(trialog_memory_budget_wait_seconds[2m]) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The memory budget {{ $labels.budget }} of {{ $labels.instance }} keeps connections waiting."
          description: "Look for slow clients, a slow network or a slow disk, or give the node more memory. `trialog status` has the remedy for this budget."

      - alert: TrialogTieredStorageFailing
        expr: trialog_remote_store_failing + trialog_remote_metadata_lagging_partitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use the object store, or cannot read __remote_log_metadata."
          description: "Tiered topics grow on its disks, and reads of remote records may fail. The broker's log has the cause."

      - alert: TrialogUploadsFallBehind
        expr: deriv(trialog_remote_upload_lag_bytes[30m]) > 1000
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The upload backlog of {{ $labels.instance }} keeps growing."
          description: "Check the speed of the object store, remote.log.manager.copy.max.bytes.per.second, and open transactions."

      - alert: TrialogUncleanablePartitions
        expr: kafka_log_logcleanermanager_uncleanable_partitions_count > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot compact {{ $value }} partitions."
          description: "They grow until a retry succeeds. The broker logs cleaning_failed with the cause."

      # A healthy consumer that started at the end has no commit in an idle partition, and some never commit. So a partition
      # without a commit counts only while it receives records, and only for a group that has a commit elsewhere.
      - alert: TrialogConsumerLag
        expr: |
          sum by (job, consumergroup, topic) (
            kafka_consumergroup_lag
            and on (job, consumergroup, topic, partition)
            (
              kafka_consumergroup_current_offset >= 0
              or
              kafka_consumergroup_current_offset
              and on (job, topic, partition) delta(kafka_topic_partition_current_offset[5m]) > 0
              and on (job, consumergroup) kafka_consumergroup_current_offset >= 0
            )
          ) > 100000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} is {{ $value }} records behind in {{ $labels.topic }}."
          description: "`trialog group describe` shows its members and partitions."

      # Keep the threshold above the commit interval of your consumers.
      - alert: TrialogConsumerStuck
        expr: trialog_group_stuck_seconds > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Group {{ $labels.consumergroup }} has been stuck at a record for {{ $value | humanizeDuration }}."
          description: "`trialog group describe` names the partition and its member. Check that consumer's log."

      - alert: TrialogMetricsOmitted
        expr: trialog_metrics_omitted > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} omits the series of {{ $value }} partitions, groups or offsets."
          description: "Consumer lag may be incomplete. Delete unused groups, or add brokers."

  # These need the --metrics of `trialog backup run` and `trialog mirror run`.
  - name: trialog-transfers
    rules:
      - alert: TrialogBackupOld
        expr: trialog_backup_age_seconds > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The backup of {{ $labels.instance }} lacks the last {{ $value | humanizeDuration }}."
          description: "`trialog backup list` names the topics that lag, and the log has any error of the store. A long first copy also fires this."

      # An open transaction may hold the offsets back for 15 minutes, twice in a row.
      - alert: TrialogCopiedGroupOffsetsOld
        expr: (trialog_backup_group_offsets_age_seconds or trialog_mirror_group_offsets_age_seconds) > 1800
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The group offsets that {{ $labels.instance }} has copied are {{ $value | humanizeDuration }} old."
          description: "Consumers would repeat that much after a restore or a forced promotion. Its log names the open transaction, or the topic that lags or is stopped."

      # The lag in offsets does not grow while the source is unreachable, but the age does.
      - alert: TrialogMirrorBehind
        expr: trialog_mirror_age_seconds > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror {{ $labels.instance }} is {{ $value | humanizeDuration }} behind."
          description: "`trialog mirror status --from SOURCE` shows the lag and the time left. A long first copy also fires this, and so does a mirror without topics."

      - alert: TrialogMirrorTopicsStopped
        expr: trialog_mirror_stopped_topics > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The mirror {{ $labels.instance }} has stopped {{ $value }} topics."
          description: "Its log and `trialog mirror status --from SOURCE` say why, and what to do."
