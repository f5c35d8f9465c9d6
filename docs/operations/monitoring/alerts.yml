# Alerts for a Quorate cluster: load them with rule_files, see README.md beside this file.
#
# Each runbook_url points into the manual of the Debian package. If you serve the manual, replace the start of these links.
#
# increase() does not count the first sample of a series. So where one event matters, a series also counts with its whole value
# if that differs from the last one before the range. A plain `X offset 10m` would be empty ten minutes after a missed scrape.
groups:
  - name: quorate
    rules:
      - alert: QuorateClusterDown
        # The range covers targets that service discovery has removed.
        expr: group by (job) (last_over_time(up{job="quorate"}[1d])) unless max by (job) (up{job="quorate"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No broker of the cluster answers"
          description: "The other alerts have no data meanwhile. quorate doctor shows whether clients are affected too."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#the-cluster-is-down
      - alert: QuorateBrokerDown
        expr: up{job="quorate"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Ask another broker how the cluster is: quorate cluster status."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#brokers-or-replicas-are-missing
      - alert: QuoratePartitionsOffline
        expr: max by (job) (quorate_offline_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} partitions have no leader"
          description: "Nothing can be published to them or read from them. A majority of their brokers has to come back."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#brokers-or-replicas-are-missing
      - alert: QuoratePartitionsUnderReplicated
        expr: max by (job) (quorate_under_replicated_partitions) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} partitions have fewer complete copies than they should"
          description: "Nothing is lost, but one more broker may be needed than is there. Look for one that is down or behind."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#brokers-or-replicas-are-missing
      - alert: QuorateMetadataBehind
        expr: quorate_metadata_behind > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is behind with the metadata"
          description: "It misses new topics, rules and revocations. Check its disk, its links to the other brokers, and that a majority is up."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#brokers-or-replicas-are-missing
      - alert: QuorateZoneViolation
        expr: max by (job) (quorate_zone_violation) > 0
        labels: {severity: warning}
        annotations:
          summary: "One zone has too many replicas of a partition or of the metadata"
          description: "The loss of that zone may stop them. quorate cluster status names the zone and the next step."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#brokers-or-replicas-are-missing
      - alert: QuorateZoneMissing
        expr: max by (job) (quorate_zone_missing_brokers) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} brokers have no zone, but others have one"
          description: "They count as one zone, wherever they run. quorate cluster status names them: set node.zone and restart them."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#brokers-or-replicas-are-missing
      - alert: QuorateDiskLow
        expr: quorate_disk_free_bytes / quorate_disk_total_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          description: "Give topics a shorter retention, move partitions, or enlarge the volume."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#space-or-memory-runs-out
      - alert: QuorateDiskFull
        expr: quorate_disk_free_bytes / quorate_disk_total_bytes < 0.05
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its disk left"
          description: "It refuses to publish below storage.disk_stop_percent, and gives its leaderships away."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#space-or-memory-runs-out
      - alert: QuorateDiskStalled
        expr: quorate_disk_stalled > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} does not respond"
          description: "Other brokers take over its partitions where they can. Check the disk and the kernel's log."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-disk-is-slow
      - alert: QuorateReleaseBlocked
        expr: sum by (job) (quorate_release_blocked_records) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanize }} finished records stay on disk, because an earlier record is parked, delayed or not finished"
          description: "The topic grows until that record is done. quorate cluster status names its group, partition and offset, and the next step."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#space-or-memory-runs-out
      - alert: QuorateDedupWindowShort
        expr: min by (job, topic) (quorate_dedup_window_short_seconds)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} remembers message ids for only {{ $value | humanizeDuration }}"
          description: "A later duplicate is stored again. quorate cluster status names the cause and the next step."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#space-or-memory-runs-out
      - alert: QuorateQuotaNearlyFull
        expr: max by (job, quota) (quorate_quota_used_ratio{limit="bytes"}) >= 0.9
        labels: {severity: warning}
        annotations:
          summary: "The topics of {{ $labels.quota }} store {{ $value | humanizePercentage }} of their quota"
          description: "At 100 % they refuse new records. Delete records or topics, lower their retention, or raise the quota with quorate quota set."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#space-or-memory-runs-out
      - alert: QuorateTableFilling
        expr: max by (job, table) (quorate_table_used_ratio) >= 0.8
        labels: {severity: warning}
        annotations:
          summary: "The table {{ $labels.table }} has reached {{ $value | humanizePercentage }} of its limit"
          description: "At 100 % new entries are refused. quorate cluster status names the command that removes some."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#space-or-memory-runs-out
      - alert: QuorateClusterFull
        expr: max by (job) (quorate_balancer_full_brokers) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Brokers with a nearly full disk whose replicas no other broker can take: {{ $value }}"
          description: "Add a broker, enlarge the disks, or lower the retention of topics. quorate cluster balance names the brokers."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#space-or-memory-runs-out
      - alert: QuorateMoveStalled
        expr: max by (job) (quorate_balancer_stalled_moves) > 0
        labels: {severity: warning}
        annotations:
          summary: "Moves of partitions without progress: {{ $value }}"
          description: "quorate cluster balance lists them. Start the brokers that are down, or run quorate cluster move TOPIC PARTITION --cancel."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#brokers-or-replicas-are-missing
      - alert: QuorateCertificateExpires
        expr: >-
          quorate_tls_not_after_seconds - time() < 7 * 86400
          unless quorate_tls_not_after_seconds - time() >= (quorate_tls_not_after_seconds - quorate_tls_not_before_seconds) / 5
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew it at your CA, or issue another one: quorate cert issue broker NAME --ca DIR --san HOST."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-certificate-expires
      - alert: QuorateCertificateExpiresToday
        expr: >-
          quorate_tls_not_after_seconds - time() < 86400
          unless quorate_tls_not_after_seconds - time() >= (quorate_tls_not_after_seconds - quorate_tls_not_before_seconds) / 20
        labels: {severity: critical}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "After that neither clients nor other brokers connect to it."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-certificate-expires
      - alert: QuorateCaExpires
        expr: >-
          quorate_tls_ca_not_after_seconds - time() < 183 * 86400
          unless quorate_tls_ca_not_after_seconds - time() >= (quorate_tls_ca_not_after_seconds - quorate_tls_ca_not_before_seconds) / 5
        labels: {severity: warning}
        annotations:
          summary: "A {{ $labels.ca }} CA of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Replace the CAs as the manual describes. That takes more than a month."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-certificate-expires
      - alert: QuorateMemoryFull
        expr: rate(quorate_memory_refusals_total[2m]) > 0 or quorate_memory_bytes{pool="partitions"} > ignoring(pool) group_left quorate_memory_limit_bytes / 2
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is short of memory for {{ $labels.pool }}"
          description: "Give the broker more memory, add brokers, or lower the load."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#space-or-memory-runs-out
      - alert: QuorateFlushesSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(quorate_fsync_latency_seconds_bucket[5m]))) > 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "One flush in a hundred takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
          description: "Every ack waits for flushes. Look at what else uses the disk."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-disk-is-slow
      - alert: QuorateLeadersChangeOften
        expr: sum by (job) (increase(quorate_raft_leader_changes_total[10m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "Partitions changed their leader about {{ $value | printf \"%.0f\" }} times within ten minutes"
          description: "Unless brokers were restarted or drained: look for lost packets, slow disks and stalled tasks."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#brokers-or-replicas-are-missing
      - alert: QuorateChecksumsWrong
        expr: >-
          (increase(quorate_crc_failures_total[10m]) > 0
          or (quorate_crc_failures_total unless quorate_crc_failures_total == last_over_time(quorate_crc_failures_total[6h] offset 10m))) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} met bytes that do not match their checksum ({{ $labels.where }})"
          description: "On a disk: that replica is made anew from its peers; look at the disk. From producers: memory or network of the client."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-broker-reports-a-fault
      - alert: QuoratePacketsDropped
        expr: increase(quorate_udp_rcvbuf_errors_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "The kernel dropped packets for {{ $labels.instance }} ({{ $labels.plane }})"
          description: "Allow larger buffers: sysctl -w net.core.rmem_max=8388608, then restart the broker. If they are: it lacks CPU."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-broker-reports-a-fault
      - alert: QuoratePanic
        expr: >-
          (increase(quorate_panics_total[10m]) > 0
          or (quorate_panics_total unless quorate_panics_total == last_over_time(quorate_panics_total[6h] offset 10m))) > 0
          or quorate_failed_tasks > 0
        labels: {severity: critical}
        annotations:
          summary: "A task of {{ $labels.instance }} panicked"
          description: "Please report what the log says. Restart the broker if it has the alarm task_failed."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-broker-reports-a-fault
      - alert: QuorateGroupLagRises
        expr: >-
          max by (job, group, topic) (quorate_group_lag_seconds) > 60
          and deriv(sum by (job, group, topic) (quorate_group_lag_records - quorate_group_delayed_records or quorate_group_lag_records)[15m:1m]) * 900 > 10
          and sum by (job, group, topic) (rate(quorate_group_settled_records_total[5m])) > 0
          unless max by (job, group, topic) (quorate_group_paused) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in {{ $labels.topic }}"
          description: "It settles fewer records than become due. quorate group jobs {{ $labels.group }} shows whether one record blocks the others, or all are slow."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-group-falls-behind
      - alert: QuorateGroupWithoutMembers
        expr: >-
          sum by (job, group, topic) (quorate_group_lag_records - quorate_group_delayed_records or quorate_group_lag_records) > 0
          and max by (job, group, topic) (quorate_group_members) == 0
          unless max by (job, group, topic) (quorate_group_paused) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} records of {{ $labels.topic }} wait for the consumer group {{ $labels.group }}, which has no members"
          description: "Start its members. If it is not needed any more: quorate group delete {{ $labels.group }}."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-group-has-no-members
      - alert: QuorateGroupSettlesNothing
        expr: >-
          sum by (job, group, topic) (quorate_group_lag_records - quorate_group_delayed_records or quorate_group_lag_records) > 0
          and max by (job, group, topic) (quorate_group_members) > 0
          unless sum by (job, group, topic) (increase(quorate_group_settled_records_total[10m])) > 0
          unless max by (job, group, topic) (quorate_group_paused) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} has members, but settles no record of {{ $labels.topic }}"
          description: "Its handlers hang or fail. quorate group jobs {{ $labels.group }} names the records and their holders."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-job-hangs
      - alert: QuorateGroupMissesRecords
        expr: >-
          sum by (job, group, topic) (increase(quorate_group_missed_records_total[10m]) > 0
          or (quorate_group_missed_records_total unless quorate_group_missed_records_total == last_over_time(quorate_group_missed_records_total[6h] offset 10m))) > 0
        labels: {severity: critical}
        annotations:
          summary: "About {{ $value | printf \"%.0f\" }} records of {{ $labels.topic }} were removed before the consumer group {{ $labels.group }} had handled them"
          description: "Raise the retention of the topic, or start more members."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-group-falls-behind
      - alert: QuorateRecordsSetAside
        expr: >-
          sum by (job, group, topic) (quorate_group_aside) > 0
          or sum by (job, group, topic) (increase(quorate_group_aside_records_total[10m]) > 0
          or (quorate_group_aside_records_total unless quorate_group_aside_records_total == last_over_time(quorate_group_aside_records_total[6h] offset 10m))) > 0
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} has parked about {{ $value | printf \"%.0f\" }} records of {{ $labels.topic }}"
          description: "quorate group parked {{ $labels.group }} lists them with their reasons, and quorate group redrive {{ $labels.group }} delivers them again."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#jobs-fail
      - alert: QuorateDeadLetters
        expr: >-
          sum by (job, group, topic) (increase(quorate_group_dead_letters_total[10m]) > 0
          or (quorate_group_dead_letters_total unless quorate_group_dead_letters_total == last_over_time(quorate_group_dead_letters_total[6h] offset 10m))) > 0
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} has moved about {{ $value | printf \"%.0f\" }} records of {{ $labels.topic }} to its dead-letter topic"
          description: "Their header quorate-why has the reason. After the repair, run quorate group redrive {{ $labels.group }} --dead-letters."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#jobs-become-dead-letters
      - alert: QuorateAttemptsFail
        expr: >-
          sum by (job, group, topic) (increase(quorate_group_failed_attempts_total[10m]))
          > sum by (job, group, topic) (increase(quorate_group_settled_records_total[10m]) - increase(quorate_group_aside_records_total[10m]))
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Most attempts of the consumer group {{ $labels.group }} fail in {{ $labels.topic }}"
          description: "quorate group jobs {{ $labels.group }} --state retrying has the reasons."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#jobs-fail
      - alert: QuorateJobKeepsFailing
        expr: >-
          max by (job, group, topic) (quorate_group_failed_attempts_max) >= 5
          unless max by (job, group, topic) (quorate_group_paused) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "A record of {{ $labels.topic }} has failed {{ $value }} times in the consumer group {{ $labels.group }}"
          description: "quorate group jobs {{ $labels.group }} --state retrying names the record and the reason."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#jobs-fail
      - alert: QuorateGroupPaused
        expr: max by (job, group) (quorate_group_paused) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} has been paused for more than an hour"
          description: "Retention continues meanwhile. quorate group resume {{ $labels.group }} ends the pause."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-group-is-paused
      - alert: QuorateRecordUnfinished
        expr: >-
          max by (job, group, topic) (quorate_group_lag_seconds) > 900
          and max by (job, group, topic) (quorate_group_members) > 0
          unless max by (job, group, topic) (quorate_group_paused) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The consumer group {{ $labels.group }} has not finished a record of {{ $labels.topic }} for {{ $value | humanizeDuration }}"
          description: "quorate group jobs {{ $labels.group }} --state running names the record and its holder."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-job-hangs
      - alert: QuorateCredentialsRefused
        expr: sum by (job, reason) (rate(quorate_auth_failures_total[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The brokers keep refusing credentials ({{ $labels.reason }})"
          description: "A token or a certificate has probably expired. The brokers' logs have the client's address and the reason."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#credentials-are-refused
      - alert: QuorateAccessDenied
        expr: sum by (job, op) (rate(quorate_authz_denied_total[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The brokers keep denying access ({{ $labels.op }})"
          description: "The log message `access denied` names the principal and what it may not do."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#access-is-denied
      - alert: QuoratePublishRefused
        expr: >-
          sum by (job, status) (increase(quorate_http_publish_errors_total{status!~"429|5.."}[10m]) > 0
          or (quorate_http_publish_errors_total{status!~"429|5.."} unless quorate_http_publish_errors_total == last_over_time(quorate_http_publish_errors_total[6h] offset 10m))) > 0
        labels: {severity: warning}
        annotations:
          summary: "About {{ $value | printf \"%.0f\" }} HTTP requests to publish were refused with status {{ $labels.status }}"
          description: "Most senders drop such a request. The log message `request refused` has the sender's address and the topic."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#http-publishes-are-refused
      - alert: QuoratePublishUnavailable
        expr: sum by (job) (rate(quorate_http_publish_errors_total{status=~"429|5.."}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "HTTP requests to publish keep getting status 429 or 5xx"
          description: "Senders retry only for a limited time. The log message `request failed` has the topic and the cause."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#http-publishes-are-refused
      - alert: QuoratePublishFlood
        expr: >-
          ((sum by (job, topic) (rate(quorate_produce_records_total[5m])) > 1000
          unless sum by (job, topic) (rate(quorate_produce_records_total[5m])) < 10 * sum by (job, topic) (rate(quorate_produce_records_total[1h] offset 1h)))
          or (sum by (job, topic) (rate(quorate_produce_bytes_total[5m])) > 10e6
          unless sum by (job, topic) (rate(quorate_produce_bytes_total[5m])) < 10 * sum by (job, topic) (rate(quorate_produce_bytes_total[1h] offset 1h))))
          and on (job) up offset 2h == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.topic }} gets more than ten times its earlier traffic"
          description: "Find its publisher, and slow it down with quorate quota set."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-topic-is-flooded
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
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-mirror-or-a-backup-fails
      - alert: QuorateCopyLags
        expr: quorate_copy_lag_seconds > 60 + 3 * quorate_copy_interval_seconds
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.kind }} at {{ $labels.instance }} lacks the last {{ $value | humanizeDuration }}"
          description: "No round has been complete since then. Its log names the cluster, store or topic that fails."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-mirror-or-a-backup-fails
      - alert: QuorateCopyMissesRecords
        expr: >-
          (increase(quorate_copy_missed_records_total[10m]) > 0
          or (quorate_copy_missed_records_total unless quorate_copy_missed_records_total == last_over_time(quorate_copy_missed_records_total[6h] offset 10m))) > 0
        labels: {severity: warning}
        annotations:
          summary: "About {{ $value | printf \"%.0f\" }} records were deleted before the {{ $labels.kind }} at {{ $labels.instance }} had copied them"
          description: "Its log names the partitions. Raise their retention, or shorten --every."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-mirror-or-a-backup-fails
      - alert: QuorateBackupLosesFiles
        expr: >-
          (increase(quorate_copy_lost_files_total[10m]) > 0
          or (quorate_copy_lost_files_total unless quorate_copy_lost_files_total == last_over_time(quorate_copy_lost_files_total[6h] offset 10m))) > 0
        labels: {severity: critical}
        annotations:
          summary: "The backup at {{ $labels.instance }} has lost files"
          description: "It copies their topics anew, but earlier points may be lost. Find what deletes or damages files, and run quorate backup verify."
          runbook_url: file:///usr/share/doc/quorate/manual/reference/runbooks.md#a-mirror-or-a-backup-fails
