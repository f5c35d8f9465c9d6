# Alerts for a Quorate cluster: load them with rule_files, see README.md beside this file.
#
# increase() does not count the first sample of a series. So where one event matters, a series also counts with its whole value
# if that differs from the last one before the range. A plain `X offset 10m` would be empty ten minutes after a missed scrape.
groups:
  - name: quorate
    rules:
      - alert: QuorateBrokerDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Ask another broker how the cluster is: quorate cluster status."
      - alert: QuoratePartitionsOffline
        expr: max by (job) (quorate_offline_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "Nothing can be published to them or read from them. A majority of their brokers has to come back."
      - alert: QuoratePartitionsUnderReplicated
        expr: max by (job) (quorate_under_replicated_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have fewer complete copies than they should"
          description: "Nothing is lost, but one more broker may be needed than is there. Look for one that is down or behind."
      - alert: QuorateMetadataBehind
        expr: quorate_metadata_behind > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is behind with the metadata"
          description: "It misses new topics, rules and revocations. Check its disk, its links to the other brokers, and that a majority is up."
      - alert: QuorateZoneViolation
        expr: max by (job) (quorate_zone_violation) > 0
        labels: {severity: warning}
        annotations:
          summary: "One zone has too many replicas of a partition or of the metadata"
          description: "The loss of that zone may stop them. quorate cluster status names the zone and the next step."
      - alert: QuorateZoneMissing
        expr: max by (job) (quorate_zone_missing_brokers) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers have no zone, but others have one"
          description: "They count as one zone, wherever they run. quorate cluster status names them: set node.zone and restart them."
      - alert: QuorateDiskLow
        expr: quorate_disk_free_bytes / quorate_disk_total_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          description: "Give topics a shorter retention, move partitions, or enlarge the volume."
      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes / quorate_disk_total_bytes < 0.05
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          description: "It refuses to publish below storage.disk_stop_percent, and gives its leaderships away."
      - alert: QuorateDiskStalled
        expr: quorate_disk_stalled > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} does not respond"
          description: "Other brokers take over its partitions where they can. Check the disk and the kernel's log."
      - alert: QuorateReleaseBlocked
        expr: sum by (job) (quorate_release_blocked_records) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} finished records stay on disk, because an earlier record is parked, delayed or not finished"
          description: "The topic grows until that record is done. quorate cluster status names its group, partition and offset, and the next step."
      - alert: QuorateDedupWindowShort
        expr: min by (job, topic) (quorate_dedup_window_short_seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} remembers message ids for only {{ $value | humanizeDuration }}"
          description: "A later duplicate is stored again. quorate cluster status names the cause and the next step."
      - alert: QuorateQuotaNearlyFull
        expr: max by (job, quota) (quorate_quota_used_ratio{limit="bytes"}) >= 0.9
        labels: {severity: warning}
        annotations:
          summary: "The topics of {{ $labels.quota }} store {{ $value | humanizePercentage }} of their quota"
          description: "At 100 % they refuse new records. Delete records or topics, lower their retention, or raise the quota with quorate quota set."
      - alert: QuorateTableFilling
        expr: max by (job, table) (quorate_table_used_ratio) >= 0.8
        labels: {severity: warning}
        annotations:
          summary: "The table {{ $labels.table }} has reached {{ $value | humanizePercentage }} of its limit"
          description: "At 100 % new entries are refused. quorate cluster status names the command that removes some."
      - alert: QuorateClusterFull
        expr: max by (job) (quorate_balancer_full_brokers) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Brokers with a nearly full disk whose replicas no other broker can take: {{ $value }}"
          description: "Add a broker, enlarge the disks, or lower the retention of topics. quorate cluster balance names the brokers."
      - alert: QuorateMoveStalled
        expr: max by (job) (quorate_balancer_stalled_moves) > 0
        labels: {severity: warning}
        annotations:
          summary: "Moves of partitions without progress: {{ $value }}"
          description: "quorate cluster balance lists them. Start the brokers that are down, or run quorate cluster move TOPIC PARTITION --cancel."
      - alert: QuorateCertificateExpires
        expr: >-
          quorate_tls_not_after_seconds - time() < 7 * 86400
          unless quorate_tls_not_after_seconds - time() >= (quorate_tls_not_after_seconds - quorate_tls_not_before_seconds) / 5
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew it at your CA, or issue another one: quorate cert issue broker NAME --ca DIR --san HOST."
      - alert: QuorateCertificateExpiresToday
        expr: >-
          quorate_tls_not_after_seconds - time() < 86400
          unless quorate_tls_not_after_seconds - time() >= (quorate_tls_not_after_seconds - quorate_tls_not_before_seconds) / 20
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "After that neither clients nor other brokers connect to it."
      - alert: QuorateCaExpires
        expr: >-
          quorate_tls_ca_not_after_seconds - time() < 183 * 86400
          unless quorate_tls_ca_not_after_seconds - time() >= (quorate_tls_ca_not_after_seconds - quorate_tls_ca_not_before_seconds) / 5
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.ca }} CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the CAs as the manual describes. That takes more than a month."
      - alert: QuorateMemoryFull
        expr: rate(quorate_memory_refusals_total[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses clients for lack of memory for {{ $labels.pool }}"
          description: "Give the broker more memory, add brokers, or lower the load."
      - alert: QuorateFlushesSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_fsync_latency_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One flush in a hundred takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "Every ack waits for flushes. Look at what else uses the disk."
      - alert: QuorateLeadersChangeOften
        expr: sum by (job) (increase(quorate_raft_leader_changes_total[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Partitions changed their leader {{ $value | humanize }} times within ten minutes"
          description: "Unless brokers were restarted or drained: look for lost packets, slow disks and stalled tasks."
      - alert: QuorateChecksumsWrong
        expr: >-
          (increase(quorate_crc_failures_total[10m]) > 0
          or (quorate_crc_failures_total unless quorate_crc_failures_total == last_over_time(quorate_crc_failures_total[6h] offset 10m))) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} met bytes that do not match their checksum ({{ $labels.where }})"
          description: "On a disk: that replica is made anew from its peers; look at the disk. From producers: memory or network of the client."
      - alert: QuoratePacketsDropped
        expr: increase(quorate_udp_rcvbuf_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The kernel dropped packets for {{ $labels.instance }} ({{ $labels.plane }})"
          description: "Allow larger buffers: sysctl -w net.core.rmem_max=8388608, then restart the broker. If they are: it lacks CPU."
      - alert: QuoratePanic
        expr: >-
          (increase(quorate_panics_total[10m]) > 0
          or (quorate_panics_total unless quorate_panics_total == last_over_time(quorate_panics_total[6h] offset 10m))) > 0
        labels: {severity: critical}
        annotations:
          summary: "A task of {{ $labels.instance }} panicked"
          description: "What it served was ended, nothing else. Please report what the log says."
      - alert: QuorateGroupLagRises
        expr: >-
          max by (job, group, topic) (quorate_group_lag_seconds) > 60
          and deriv(sum by (job, group, topic) (quorate_group_lag_records)[15m:1m]) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}"
          description: "It settles fewer records than are published. Start more members, up to one per partition, or make them faster."
      - alert: QuorateGroupWithoutMembers
        expr: >-
          sum by (job, group, topic) (quorate_group_lag_records - quorate_group_delayed_records or quorate_group_lag_records) > 0
          and max by (job, group, topic) (quorate_group_members) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records of {{ $labels.topic }} wait for the consumer group {{ $labels.group }}, which has no members"
          description: "Start its members. If it is not needed any more: quorate group delete {{ $labels.group }}."
      - alert: QuorateGroupSettlesNothing
        expr: >-
          sum by (job, group, topic) (quorate_group_lag_records - quorate_group_delayed_records or quorate_group_lag_records) > 0
          and max by (job, group, topic) (quorate_group_members) > 0
          unless sum by (job, group, topic) (increase(quorate_group_settled_records_total[10m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} has members, but settles no record of {{ $labels.topic }}"
          description: "Its handlers hang or fail, or all its records are delayed. See the logs of its members, and quorate group describe {{ $labels.group }}."
      - alert: QuorateGroupMissesRecords
        expr: >-
          sum by (job, group, topic) (increase(quorate_group_missed_records_total[10m]) > 0
          or (quorate_group_missed_records_total unless quorate_group_missed_records_total == last_over_time(quorate_group_missed_records_total[6h] offset 10m))) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value | humanize }} records of {{ $labels.topic }} were removed before the consumer group {{ $labels.group }} had handled them"
          description: "Raise the retention of the topic, or start more members."
      - alert: QuorateRecordsSetAside
        expr: >-
          sum by (job, group, topic) (increase(quorate_group_aside_records_total[10m]) > 0
          or (quorate_group_aside_records_total unless quorate_group_aside_records_total == last_over_time(quorate_group_aside_records_total[6h] offset 10m))) > 0
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} has parked {{ $value | humanize }} records of {{ $labels.topic }}"
          description: "It could not handle them, and will not get them again. The log of the partition's leader names each with its reason."
  # For `quorate mirror` and `quorate backup create --follow`, with --metrics-listen.
  - name: quorate-copy
    rules:
      - alert: QuorateCopyDown
        # An average, because a process that ends and is started again answers some of the scrapes.
        expr: avg_over_time(up{job="quorate-copy"}[5m]) < 0.75
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The mirror or backup at {{ $labels.instance }} does not run, or ends again and again"
          description: "See journalctl -u quorate-mirror, or -u quorate-backup."
      - alert: QuorateCopyLags
        expr: quorate_copy_lag_seconds > 60 + 3 * quorate_copy_interval_seconds
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.kind }} at {{ $labels.instance }} lacks the last {{ $value | humanizeDuration }}"
          description: "No round has been complete since then. Its log names the cluster, store or topic that fails."
      - alert: QuorateCopyMissesRecords
        expr: >-
          (increase(quorate_copy_missed_records_total[10m]) > 0
          or (quorate_copy_missed_records_total unless quorate_copy_missed_records_total == last_over_time(quorate_copy_missed_records_total[6h] offset 10m))) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} records were deleted before the {{ $labels.kind }} at {{ $labels.instance }} had copied them"
          description: "Its log names the partitions. Raise their retention, or shorten --every."
      - alert: QuorateBackupLosesFiles
        expr: >-
          (increase(quorate_copy_lost_files_total[10m]) > 0
          or (quorate_copy_lost_files_total unless quorate_copy_lost_files_total == last_over_time(quorate_copy_lost_files_total[6h] offset 10m))) > 0
        labels: {severity: critical}
        annotations:
          summary: "The backup at {{ $labels.instance }} has lost files"
          description: "It copies their topics anew, but earlier points may be lost. Find what deletes or damages files, and run quorate backup verify."
