# Prometheus alert rules for kvctl. Each job whose name starts with "kvctl" is one cluster.
#
# `critical` means that requests fail, or that one more failure stops the cluster. `runbook` is the
# procedure in kvctl's manual. After a change, run `promtool test rules alerts_test.yml`.
groups:
  - name: kvctl-availability
    rules:
      - record: job:kvctl_voters:max
        expr: max by (job) (kvctl_voters{job=~"kvctl.*"} and etcd_server_has_leader == 1)

      - record: job:kvctl_available_voters:count
        expr: |
          count by (job) (
            etcd_server_has_leader{job=~"kvctl.*"} == 1 unless etcd_server_is_learner == 1
          )

      # A server that cannot be scraped counts as one without a leader, so that the alert also
      # fires when all servers are down.
      - alert: KvctlNoLeader
        expr: max by (job) (etcd_server_has_leader{job=~"kvctl.*"} or 0 * up{job=~"kvctl.*"}) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has no leader. Writes and linearizable reads fail."
          runbook: docs/operating/OPERATIONS.md#no-leader

      # The last comparison excludes complete clusters of one or two voters, which never tolerate
      # a failure.
      - alert: KvctlQuorumAtRisk
        expr: |
          (job:kvctl_available_voters:count <= floor(job:kvctl_voters:max / 2) + 1)
            < job:kvctl_voters:max
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} available voters and cannot lose another."
          runbook: docs/operating/OPERATIONS.md#unreachable-member

      # The parts find a server that is down, one that is partitioned or has lost its data, and a
      # member that is not a target. The last part is suppressed so that no member appears twice.
      - alert: KvctlMemberDown
        expr: |
          up{job=~"kvctl.*"} == 0
          or (etcd_server_has_leader{job=~"kvctl.*"} == 0 and on (job) etcd_server_has_leader == 1)
          or (
            max by (job, follower) (kvctl_follower_last_contact_seconds{job=~"kvctl.*"}) > 30
            unless on (job) (up == 0 or etcd_server_has_leader == 0)
          )
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.follower $labels.instance }} is down or cannot reach the leader."
          runbook: docs/operating/OPERATIONS.md#unreachable-member

      - alert: KvctlNotMonitored
        expr: absent(up{job=~"kvctl.*"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No job whose name starts with "kvctl" has a target, so no other alert can fire.
          runbook: docs/operating/MONITORING.md#prometheus

      # The cause may be a disk that is not mounted, so every replacement deserves a look.
      - alert: KvctlMemberReplaced
        expr: sum by (job) (increase(kvctl_member_replacements_total{job=~"kvctl.*"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} has replaced a member that lost its data or moved."
          runbook: docs/operating/OPERATIONS.md#replace-a-member

      # A rolling restart of five servers can change the leader five times.
      - alert: KvctlFrequentElections
        expr: |
          round(max by (job) (
            increase(etcd_server_leader_changes_seen_total{job=~"kvctl.*"}[15m])
          )) > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.job }} changed {{ $value }} times in 15 minutes."
          runbook: docs/operating/OPERATIONS.md#frequent-elections

      # The follower responds, but lacks more entries than were committed in the last minute. A
      # fixed number of entries would not suit both idle and busy clusters.
      - alert: KvctlFollowerLagging
        expr: |
          (kvctl_follower_lag_entries{job=~"kvctl.*"} and kvctl_follower_last_contact_seconds <= 30)
            > on (job, instance) group_left ()
          (
            etcd_server_proposals_committed_total{job=~"kvctl.*"}
              - etcd_server_proposals_committed_total offset 1m
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.follower }} is more than a minute behind the leader."
          runbook: docs/operating/OPERATIONS.md#lagging-follower

  - name: kvctl-capacity
    rules:
      - alert: KvctlWritesRefused
        expr: kvctl_writes_refused{job=~"kvctl.*"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses writes because its disk or the quota is full."
          runbook: docs/operating/OPERATIONS.md#full-disk-and-quota

      - alert: KvctlDataMismatch
        expr: kvctl_state_mismatch{job=~"kvctl.*"} == 1
        labels: {severity: critical}
        annotations:
          summary: "The data of {{ $labels.instance }} differs from that of other members."
          runbook: docs/operating/BACKUP.md#data-mismatch

      # Both clusters may accept writes. Only the servers that reach the other one report it.
      - alert: KvctlOtherCluster
        expr: max by (job) (kvctl_other_cluster{job=~"kvctl.*"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Another cluster with the same name as {{ $labels.job }} is running.
          runbook: docs/operating/ZONES_AND_TENANTS.md#two-clusters-with-the-same-name

      # A server repairs a value from its peers, so damage that lasts needs an operator.
      - alert: KvctlValueDamaged
        expr: kvctl_value_damaged{job=~"kvctl.*"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has damaged values that it could not repair."
          runbook: docs/operating/BACKUP.md#corruption

      - alert: KvctlDiskAlmostFull
        expr: 1 - kvctl_disk_free_bytes{job=~"kvctl.*"} / kvctl_disk_size_bytes > 0.85
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          runbook: docs/operating/OPERATIONS.md#full-disk

      # The history does not count, because the leader compacts it to stay within the quota.
      - alert: KvctlQuotaAlmostFull
        expr: |
          max by (job) (kvctl_keys_bytes{job=~"kvctl.*"} / etcd_server_quota_backend_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The keys of {{ $labels.job }} use {{ $value | humanizePercentage }} of the quota.
          runbook: docs/operating/OPERATIONS.md#storage-quota

      - alert: KvctlPrefixQuotaAlmostFull
        expr: max by (job) (kvctl_prefix_quota_used_percent{job=~"kvctl.*"}) >= 90
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A prefix of {{ $labels.job }} uses {{ $value }}% of its quota.
          runbook: docs/operating/ZONES_AND_TENANTS.md#prefix-quotas

      # A server keeps about 650 descriptors in reserve, and rejects clients rather than use them.
      - alert: KvctlConnectionsNearLimit
        expr: kvctl_client_connections{job=~"kvctl.*"} > 0.8 * kvctl_client_connections_max
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} clients and may soon reject more."
          runbook: docs/operating/OPERATIONS.md#resource-limits

      - alert: KvctlCertificateExpiring
        expr: kvctl_certificate_expiry_timestamp_seconds{job=~"kvctl.*"} - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.use }} certificate of {{ $labels.instance }} expires within 14 days.
          runbook: docs/operating/SECURITY.md#renew-certificates

  - name: kvctl-backup
    rules:
      # The age is infinite until the first base is complete.
      - alert: KvctlBackupStale
        expr: kvctl_backup_age_seconds > 60 or up{job=~"backup-kvctl.*"} == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The backup at {{ $labels.instance }} is down, or its archive is not current."
          runbook: docs/operating/BACKUP.md#back-up-continuously

  - name: kvctl-latency
    rules:
      - alert: KvctlSlowFsync
        expr: |
          histogram_quantile(
            0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~"kvctl.*"}[5m])
          ) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The p99 fsync latency of {{ $labels.instance }} is {{ $value | humanizeDuration }}.
          runbook: docs/operating/OPERATIONS.md#slow-disks-and-links

      # A sync enters the histogram only when it ends.
      - alert: KvctlSyncHangs
        expr: kvctl_wal_sync_pending_seconds{job=~"kvctl.*"} > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            A sync of {{ $labels.instance }} has been hanging for {{ $value | humanizeDuration }}.
          runbook: docs/operating/OPERATIONS.md#slow-disks-and-links

      # The leader measures round trips, and names itself if all of them are slow. The aggregation
      # keeps the alert active when another server takes over the measurement.
      - alert: KvctlSlowLink
        expr: max by (job, member) (kvctl_member_slow{job=~"kvctl.*", cause="slow_link"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Round trips between {{ $labels.member }} and its peers are slow.
          runbook: docs/operating/OPERATIONS.md#slow-disks-and-links

      - alert: KvctlSlowRequests
        expr: |
          histogram_quantile(
            0.99, rate(kvctl_request_duration_seconds_bucket{job=~"kvctl.*", type!="admin"}[5m])
          ) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The p99 latency of {{ $labels.type }} requests at {{ $labels.instance }} is
            {{ $value | humanizeDuration }}.
          runbook: docs/operating/OPERATIONS.md#slow-requests

      - alert: KvctlEventLoopStalls
        expr: rate(kvctl_event_loop_stall_seconds_total{job=~"kvctl.*"}[5m]) > 0.02
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The event loop of {{ $labels.instance }} is stalled {{ $value | humanizePercentage }} of
            the time.
          runbook: docs/operating/OPERATIONS.md#slow-requests
