# Unit tests of alerts.yml: `promtool test rules alerts_test.yml`. Each test also has a series or
# a time for which the alert must not fire.
rule_files: [alerts.yml]

tests:
  - name: a cluster has no leader if no server has one, or if all are down
    interval: 1m
    input_series:
      - {series: 'up{job="kvctl-split", instance="a"}', values: 1x5}
      - {series: 'etcd_server_has_leader{job="kvctl-split", instance="a"}', values: 1 0x4}
      - {series: 'up{job="kvctl-dead", instance="a"}', values: 1 0x4}
      - {series: 'etcd_server_has_leader{job="kvctl-dead", instance="a"}', values: 1 stale}
      - {series: 'up{job="kvctl", instance="a"}', values: 0x5}
      - {series: 'etcd_server_has_leader{job="kvctl", instance="b"}', values: 1x5}
      - {series: 'etcd_server_has_leader{job="etcd", instance="a"}', values: 0x5}
    alert_rule_test:
      - {alertname: KvctlNoLeader, eval_time: 1m, exp_alerts: []}
      - alertname: KvctlNoLeader
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvctl-split}
            exp_annotations:
              summary: kvctl-split has no leader. Writes and linearizable reads fail.
              runbook: docs/operating/OPERATIONS.md#no-leader
          - exp_labels: {severity: critical, job: kvctl-dead}
            exp_annotations:
              summary: kvctl-dead has no leader. Writes and linearizable reads fail.
              runbook: docs/operating/OPERATIONS.md#no-leader

  - name: the quorum is at risk with 2 of 3 voters and a learner, but not with 4 of 5 or 1 of 1
    interval: 1m
    input_series:
      - {series: 'kvctl_voters{job="kvctl-3", instance="a"}', values: 3x10}
      - {series: 'etcd_server_has_leader{job="kvctl-3", instance="a"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kvctl-3", instance="b"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kvctl-3", instance="c"}', values: 0x10}
      - {series: 'etcd_server_has_leader{job="kvctl-3", instance="d"}', values: 1x10}
      - {series: 'etcd_server_is_learner{job="kvctl-3", instance="d"}', values: 1x10}
      - {series: 'kvctl_voters{job="kvctl-5", instance="a"}', values: 5x10}
      - {series: 'etcd_server_has_leader{job="kvctl-5", instance="a"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kvctl-5", instance="b"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kvctl-5", instance="c"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kvctl-5", instance="d"}', values: 1x10}
      - {series: 'kvctl_voters{job="kvctl-1", instance="a"}', values: 1x10}
      - {series: 'etcd_server_has_leader{job="kvctl-1", instance="a"}', values: 1x10}
    alert_rule_test:
      - alertname: KvctlQuorumAtRisk
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvctl-3}
            exp_annotations:
              summary: kvctl-3 has 2 available voters and cannot lose another.
              runbook: docs/operating/OPERATIONS.md#unreachable-member

  - name: a member is down, then partitioned, then not a target; another one only restarts
    interval: 1m
    input_series:
      - {series: 'etcd_server_has_leader{job="kvctl", instance="a"}', values: 1x11}
      - {series: 'up{job="kvctl", instance="b"}', values: 0x3 1x3 stale}
      - {series: 'etcd_server_has_leader{job="kvctl", instance="b"}', values: _x4 0x3 stale}
      - series: 'kvctl_follower_last_contact_seconds{job="kvctl", instance="a", follower="s2"}'
        values: 60+60x11
      - {series: 'up{job="kvctl", instance="c"}', values: 1 0 0 0 1x7}
    alert_rule_test:
      - alertname: KvctlMemberDown
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: b}
            exp_annotations:
              summary: b is down or cannot reach the leader.
              runbook: docs/operating/OPERATIONS.md#unreachable-member
      - alertname: KvctlMemberDown
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: b}
            exp_annotations:
              summary: b is down or cannot reach the leader.
              runbook: docs/operating/OPERATIONS.md#unreachable-member
      - alertname: KvctlMemberDown
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, follower: s2}
            exp_annotations:
              summary: s2 is down or cannot reach the leader.
              runbook: docs/operating/OPERATIONS.md#unreachable-member

  - name: the loss of all targets is reported
    interval: 1m
    input_series:
      - {series: 'up{job="kvctl", instance="a"}', values: 1x5 stale}
      - {series: 'up{job="etcd", instance="a"}', values: 1x11}
    alert_rule_test:
      - {alertname: KvctlNotMonitored, eval_time: 5m, exp_alerts: []}
      - alertname: KvctlNotMonitored
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: >-
                No job whose name starts with "kvctl" has a target, so no other alert can fire.
              runbook: docs/operating/MONITORING.md#prometheus

  - name: a replacement is reported for an hour
    interval: 1m
    input_series:
      - {series: 'kvctl_member_replacements_total{job="kvctl", instance="a"}', values: 0x5 1x90}
    alert_rule_test:
      - eval_time: 10m
        alertname: KvctlMemberReplaced
        exp_alerts:
          - exp_labels: {job: kvctl, severity: warning}
            exp_annotations:
              summary: The leader of kvctl has replaced a member that lost its data or moved.
              runbook: docs/operating/OPERATIONS.md#replace-a-member
      - {eval_time: 80m, alertname: KvctlMemberReplaced}

  - name: an election per minute is too frequent, but a rolling restart is not
    interval: 1m
    input_series:
      - {series: 'etcd_server_leader_changes_seen_total{job="kvctl", instance="a"}', values: 1+1x15}
      - series: 'etcd_server_leader_changes_seen_total{job="kvctl-restart", instance="a"}'
        values: 9x5 10 11 1 2 3x6
    alert_rule_test:
      - alertname: KvctlFrequentElections
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl}
            exp_annotations:
              summary: The leader of kvctl changed 15 times in 15 minutes.
              runbook: docs/operating/OPERATIONS.md#frequent-elections

  - name: a follower lags if it responds and is more than a minute behind
    interval: 1m
    input_series:
      - series: 'etcd_server_proposals_committed_total{job="kvctl", instance="a"}'
        values: 0+60000x11
      - series: 'kvctl_follower_lag_entries{job="kvctl", instance="a", follower="slow"}'
        values: 70000x11
      - series: 'kvctl_follower_last_contact_seconds{job="kvctl", instance="a", follower="slow"}'
        values: 0x11
      - series: 'kvctl_follower_lag_entries{job="kvctl", instance="a", follower="busy"}'
        values: 5000x11
      - series: 'kvctl_follower_last_contact_seconds{job="kvctl", instance="a", follower="busy"}'
        values: 0x11
      - series: 'kvctl_follower_lag_entries{job="kvctl", instance="a", follower="dead"}'
        values: 70000+60000x11
      - series: 'kvctl_follower_last_contact_seconds{job="kvctl", instance="a", follower="dead"}'
        values: 70+60x11
    alert_rule_test:
      - alertname: KvctlFollowerLagging
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: a, follower: slow}
            exp_annotations:
              summary: slow is more than a minute behind the leader.
              runbook: docs/operating/OPERATIONS.md#lagging-follower

  - name: the data of one server differs
    interval: 1m
    input_series:
      - {series: 'kvctl_state_mismatch{job="kvctl", instance="a"}', values: 0 1}
      - {series: 'kvctl_state_mismatch{job="kvctl", instance="b"}', values: 0 0}
    alert_rule_test:
      - alertname: KvctlDataMismatch
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvctl, instance: a}
            exp_annotations:
              summary: The data of a differs from that of other members.
              runbook: docs/operating/BACKUP.md#data-mismatch

  - name: one server repairs a damaged value, and another cannot
    interval: 1m
    input_series:
      - {series: 'kvctl_value_damaged{job="kvctl", instance="a"}', values: 2x5}
      - {series: 'kvctl_value_damaged{job="kvctl", instance="b"}', values: 0x4 1}
      - {series: 'kvctl_value_damaged{job="kvctl", instance="c"}', values: 1 0x4}
    alert_rule_test:
      - alertname: KvctlValueDamaged
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvctl, instance: a}
            exp_annotations:
              summary: a has damaged values that it could not repair.
              runbook: docs/operating/BACKUP.md#corruption

  - name: a disk fills up, and then its server refuses writes
    interval: 1m
    input_series:
      - {series: 'kvctl_disk_size_bytes{job="kvctl", instance="a"}', values: 1000x7}
      - {series: 'kvctl_disk_free_bytes{job="kvctl", instance="a"}', values: 100x5 0 0}
      - {series: 'kvctl_writes_refused{job="kvctl", instance="a"}', values: 0x5 1 1}
      - {series: 'kvctl_disk_size_bytes{job="kvctl", instance="b"}', values: 1000x7}
      - {series: 'kvctl_disk_free_bytes{job="kvctl", instance="b"}', values: 200x7}
      - {series: 'kvctl_writes_refused{job="kvctl", instance="b"}', values: 0x7}
    alert_rule_test:
      - alertname: KvctlDiskAlmostFull
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: a}
            exp_annotations:
              summary: The disk of a is 90% full.
              runbook: docs/operating/OPERATIONS.md#full-disk
      - alertname: KvctlWritesRefused
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvctl, instance: a}
            exp_annotations:
              summary: a refuses writes because its disk or the quota is full.
              runbook: docs/operating/OPERATIONS.md#full-disk-and-quota

  - name: keys count against the quota, but history does not
    interval: 1m
    input_series:
      - {series: 'etcd_server_quota_backend_bytes{job="kvctl", instance="a"}', values: 1000x11}
      - {series: 'etcd_mvcc_db_total_size_in_bytes{job="kvctl", instance="a"}', values: 1000x11}
      - {series: 'kvctl_keys_bytes{job="kvctl", instance="a"}', values: 100x5 900x5}
    alert_rule_test:
      - {alertname: KvctlQuotaAlmostFull, eval_time: 5m, exp_alerts: []}
      - alertname: KvctlQuotaAlmostFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl}
            exp_annotations:
              summary: The keys of kvctl use 90% of the quota.
              runbook: docs/operating/OPERATIONS.md#storage-quota

  - name: a prefix near its quota is reported
    interval: 1m
    input_series:
      - {series: 'kvctl_prefix_quota_used_percent{job="kvctl", instance="a"}', values: 89x5 95x5}
    alert_rule_test:
      - {alertname: KvctlPrefixQuotaAlmostFull, eval_time: 5m, exp_alerts: []}
      - alertname: KvctlPrefixQuotaAlmostFull
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl}
            exp_annotations:
              summary: A prefix of kvctl uses 95% of its quota.
              runbook: docs/operating/ZONES_AND_TENANTS.md#prefix-quotas

  - name: a server near its limit of connections is reported
    interval: 1m
    input_series:
      - {series: 'kvctl_client_connections_max{job="kvctl", instance="a"}', values: 1000x5}
      - {series: 'kvctl_client_connections{job="kvctl", instance="a"}', values: 900x5}
      - {series: 'kvctl_client_connections_max{job="kvctl", instance="b"}', values: 1000x5}
      - {series: 'kvctl_client_connections{job="kvctl", instance="b"}', values: 500x5}
    alert_rule_test:
      - alertname: KvctlConnectionsNearLimit
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: a}
            exp_annotations:
              summary: a has 900 clients and may soon reject more.
              runbook: docs/operating/OPERATIONS.md#resource-limits

  - name: a certificate with 13 days left is reported, but not one with 15
    interval: 1m
    input_series:
      - series: 'kvctl_certificate_expiry_timestamp_seconds{job="kvctl", instance="a", use="peer"}'
        values: 1123200x5
      - series: 'kvctl_certificate_expiry_timestamp_seconds{job="kvctl", instance="b", use="peer"}'
        values: 1296000x5
    alert_rule_test:
      - alertname: KvctlCertificateExpiring
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: a, use: peer}
            exp_annotations:
              summary: The peer certificate of a expires within 14 days.
              runbook: docs/operating/SECURITY.md#renew-certificates

  - name: fsync is slow if 2 % of the calls take long, but not if 0.5 % do
    interval: 1m
    input_series:
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvctl", instance="a", le="0.064"}'
        values: 0+980x15
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvctl", instance="a", le="0.256"}'
        values: 0+1000x15
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvctl", instance="a", le="+Inf"}'
        values: 0+1000x15
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvctl", instance="b", le="0.064"}'
        values: 0+995x15
      - series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kvctl", instance="b", le="+Inf"}'
        values: 0+1000x15
    alert_rule_test:
      - alertname: KvctlSlowFsync
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: a}
            exp_annotations:
              summary: The p99 fsync latency of a is 160ms.
              runbook: docs/operating/OPERATIONS.md#slow-disks-and-links

  - name: one server that sees another cluster is enough, but a short contact is not
    interval: 1m
    input_series:
      - {series: 'kvctl_other_cluster{job="kvctl", instance="a"}', values: 0 1 1}
      - {series: 'kvctl_other_cluster{job="kvctl", instance="b"}', values: 0 0 0}
      - {series: 'kvctl_other_cluster{job="kvctl-test", instance="c"}', values: 0 0 1}
    alert_rule_test:
      - alertname: KvctlOtherCluster
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: critical, job: kvctl}
            exp_annotations:
              summary: Another cluster with the same name as kvctl is running.
              runbook: docs/operating/ZONES_AND_TENANTS.md#two-clusters-with-the-same-name

  - name: a sync that hangs is reported, but one that has ended is not
    interval: 1m
    input_series:
      - {series: 'kvctl_wal_sync_pending_seconds{job="kvctl", instance="a"}', values: 0 0 30 90}
      - {series: 'kvctl_wal_sync_pending_seconds{job="kvctl", instance="b"}', values: 0 0 30 0}
    alert_rule_test:
      - alertname: KvctlSyncHangs
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: a}
            exp_annotations:
              summary: A sync of a has been hanging for 1m 30s.
              runbook: docs/operating/OPERATIONS.md#slow-disks-and-links

  - name: a slow link is reported across a change of the leader, but a short one or a disk is not
    interval: 1m
    input_series:
      - series: 'kvctl_member_slow{job="kvctl", instance="a", member="s3", cause="slow_link"}'
        values: 1x3 stale
      - series: 'kvctl_member_slow{job="kvctl", instance="b", member="s3", cause="slow_link"}'
        values: _x4 1x3
      - series: 'kvctl_member_slow{job="kvctl", instance="b", member="s2", cause="slow_link"}'
        values: 0x4 1x2
      - series: 'kvctl_member_slow{job="kvctl", instance="a", member="s1", cause="slow_disk"}'
        values: 1x7
    alert_rule_test:
      - alertname: KvctlSlowLink
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, member: s3}
            exp_annotations:
              summary: Round trips between s3 and its peers are slow.
              runbook: docs/operating/OPERATIONS.md#slow-disks-and-links

  - name: requests are slow if 2 % take long, but not if 0.5 % or only administrative ones do
    interval: 1m
    input_series:
      - series: >-
          kvctl_request_duration_seconds_bucket{job="kvctl",instance="a",type="write",le="0.256"}
        values: 0+980x15
      - series: >-
          kvctl_request_duration_seconds_bucket{job="kvctl",instance="a",type="write",le="1.024"}
        values: 0+1000x15
      - series: >-
          kvctl_request_duration_seconds_bucket{job="kvctl",instance="a",type="write",le="+Inf"}
        values: 0+1000x15
      - series: >-
          kvctl_request_duration_seconds_bucket{job="kvctl",instance="a",type="read",le="0.256"}
        values: 0+995x15
      - series: >-
          kvctl_request_duration_seconds_bucket{job="kvctl",instance="a",type="read",le="1.024"}
        values: 0+1000x15
      - series: >-
          kvctl_request_duration_seconds_bucket{job="kvctl",instance="a",type="read",le="+Inf"}
        values: 0+1000x15
      - series: >-
          kvctl_request_duration_seconds_bucket{job="kvctl",instance="a",type="admin",le="1.024"}
        values: 0+0x15
      - series: >-
          kvctl_request_duration_seconds_bucket{job="kvctl",instance="a",type="admin",le="+Inf"}
        values: 0+10x15
    alert_rule_test:
      - alertname: KvctlSlowRequests
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: a, type: write}
            exp_annotations:
              summary: The p99 latency of write requests at a is 640ms.
              runbook: docs/operating/OPERATIONS.md#slow-requests

  - name: repeated stalls are reported, but a single long one is not
    interval: 1m
    input_series:
      - {series: 'kvctl_event_loop_stall_seconds_total{job="kvctl", instance="a"}', values: 0+3x15}
      - series: 'kvctl_event_loop_stall_seconds_total{job="kvctl", instance="b"}'
        values: 0x11 30x3
    alert_rule_test:
      - alertname: KvctlEventLoopStalls
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: kvctl, instance: a}
            exp_annotations:
              summary: The event loop of a is stalled 5% of the time.
              runbook: docs/operating/OPERATIONS.md#slow-requests

  - name: a backup is stale if it lags or is down, but not after a short outage
    interval: 1m
    input_series:
      - {series: 'kvctl_backup_age_seconds{job="backup-kvctl", instance="a"}', values: 5+60x20}
      - series: 'kvctl_backup_age_seconds{job="backup-kvctl", instance="b"}'
        values: 5x10 65+60x10
      - {series: 'up{job="backup-kvctl", instance="c"}', values: 0x20}
    alert_rule_test:
      - alertname: KvctlBackupStale
        eval_time: 20m
        exp_alerts:
          - exp_labels: {severity: warning, job: backup-kvctl, instance: a}
            exp_annotations:
              summary: The backup at a is down, or its archive is not current.
              runbook: docs/operating/BACKUP.md#back-up-continuously
          - exp_labels: {severity: warning, job: backup-kvctl, instance: c}
            exp_annotations:
              summary: The backup at c is down, or its archive is not current.
              runbook: docs/operating/BACKUP.md#back-up-continuously
