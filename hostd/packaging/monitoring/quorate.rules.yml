# Rules for Prometheus. Each alert has a runbook in the manual, under docs/reference/runbooks.
groups:
  - name: quorate-recording
    rules:
      - record: quorate:host_cpu:ratio_rate5m
        expr: '1 - sum by (instance) (rate(quorate_host_cpu_seconds_total{mode=~"idle|iowait"}[5m])) / sum by (instance) (rate(quorate_host_cpu_seconds_total[5m]))'
      - record: quorate:vm_cpu:cores_rate5m
        expr: 'sum by (vm, name) (rate(quorate_vm_cpu_seconds_total[5m]))'
      - record: quorate:vm_disk:request_seconds_rate5m
        expr: 'sum by (vm, name, disk) (rate(quorate_vm_disk_seconds_total[5m])) / sum by (vm, name, disk) (rate(quorate_vm_disk_reads_total[5m]) + rate(quorate_vm_disk_writes_total[5m]) + rate(quorate_vm_disk_flushes_total[5m]))'
      - record: quorate:disk_sync:seconds_rate5m
        expr: 'rate(quorate_disk_wal_sync_seconds[5m]) / rate(quorate_disk_wal_syncs[5m])'
  - name: quorate-alerts
    rules:
      - alert: QuorateHostSilent
        expr: 'up{job="quorate"} == 0'
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} cannot be scraped'
          runbook: docs/reference/runbooks/QuorateHostSilent.md
      - alert: QuorateNoLeader
        expr: 'quorate_raft_has_leader == 0'
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: '{{ $labels.instance }} has no Raft leader'
          runbook: docs/reference/runbooks/QuorateNoLeader.md
      - alert: QuorateHostLost
        expr: 'max by (status) (quorate_hosts{status="NonResponsive"}) > 0'
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: 'a host is unreachable'
          runbook: docs/reference/runbooks/QuorateHostLost.md
      - alert: QuorateAlarm
        expr: 'quorate_alarms > 0'
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has an active alarm; run quorate status'
          runbook: docs/reference/runbooks/QuorateAlarm.md
      - alert: QuorateVmNotUp
        expr: 'quorate_vm_status{status=~"Unknown|Paused|WaitForLaunch"} == 1'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'VM {{ $labels.name }} is {{ $labels.status }}'
          runbook: docs/reference/runbooks/QuorateVmNotUp.md
      - alert: QuorateLeaseShort
        expr: 'quorate_lease_remaining_seconds < 5'
        for: 15s
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has not had its leases renewed for several seconds'
          runbook: docs/reference/runbooks/QuorateLeaseShort.md
      - alert: QuorateSlowSync
        expr: 'quorate:disk_sync:seconds_rate5m > 0.1'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} takes {{ $value | humanizeDuration }} to fsync its Raft log'
          runbook: docs/reference/runbooks/QuorateSlowSync.md
      - alert: QuorateFollowerBehind
        expr: 'quorate_peer_lag_entries > 10000'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'host {{ $labels.peer }} is {{ $value }} entries behind the leader'
          runbook: docs/reference/runbooks/QuorateFollowerBehind.md
      - alert: QuorateStorageFull
        expr: 'quorate_host_storage_bytes{kind="available"} / ignoring (kind) quorate_host_storage_bytes{kind="total"} < 0.1'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.directory }} on {{ $labels.instance }} has {{ $value | humanizePercentage }} left'
          runbook: docs/reference/runbooks/QuorateStorageFull.md
      - alert: QuorateSiteBackupFailing
        expr: 'max without (instance) (quorate_site_backup_failing) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The site is not being backed up to repository {{ $labels.repository }}'
          runbook: docs/reference/runbooks/QuorateSiteBackupFailing.md
      - alert: QuorateStandbyOverdue
        expr: 'max without (instance) (quorate_standby_vms{state="overdue"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} standby VMs have missed their recovery point objective'
          runbook: docs/reference/runbooks/QuorateStandbyOverdue.md
      - alert: QuorateFailoverClaimsFailing
        expr: 'max without (instance) (quorate_standby_claims_failing) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: 'The failover claims in repository {{ $labels.repository }} cannot be exchanged'
          runbook: docs/reference/runbooks/QuorateFailoverClaimsFailing.md
      - alert: QuorateBackupOverdue
        expr: 'max without (instance) (quorate_backup_vms{coverage="overdue"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} VMs have missed their recovery point objective'
          runbook: docs/reference/runbooks/QuorateBackupOverdue.md
      - alert: QuorateBackupDamaged
        expr: 'max without (instance) (quorate_backup_damaged) > 0'
        for: 0m
        labels: { severity: critical }
        annotations:
          summary: '{{ $value }} backups in repository {{ $labels.repository }} cannot be restored'
          runbook: docs/reference/runbooks/QuorateBackupDamaged.md
      - alert: QuorateDrillFailed
        expr: 'max without (instance) (quorate_backup_drills{result="failed"}) > 0'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $value }} VMs have failed their restore drill'
          runbook: docs/reference/runbooks/QuorateDrillFailed.md
      - alert: QuorateLiveRestoreStalled
        expr: 'max without (instance) (max_over_time(quorate_backup_live_restore_disks{state="stalled"}[3m])) > 0'
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: 'The live restore of {{ $value }} disks is stalled'
          runbook: docs/reference/runbooks/QuorateLiveRestoreStalled.md
      - alert: QuorateMemoryShort
        expr: 'quorate_host_memory_bytes{kind="available"} / ignoring (kind) quorate_host_memory_bytes{kind="total"} < 0.05'
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} has {{ $value | humanizePercentage }} of its memory left'
          runbook: docs/reference/runbooks/QuorateMemoryShort.md
      - alert: QuorateReadersTooSlow
        expr: 'increase(quorate_events_overflows_total[10m]) > 0'
        for: 0m
        labels: { severity: warning }
        annotations:
          summary: '{{ $labels.instance }} closed event streams of slow clients'
          runbook: docs/reference/runbooks/QuorateReadersTooSlow.md
      - alert: QuorateNoWatchdog
        expr: 'quorate_fence_watchdog_armed == 0'
        for: 15m
        labels: { severity: info }
        annotations:
          summary: '{{ $labels.instance }} has no armed watchdog'
          runbook: docs/reference/runbooks/QuorateNoWatchdog.md
