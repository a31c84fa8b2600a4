# Alerts on the agents' metrics (kubectl etcd install --metrics :2382; see docs/reference/metrics.md). For plain Prometheus, use
# the contents of `spec` as a rule file.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: kubectl-etcd
  namespace: kubectl-etcd
  labels:
    app.kubernetes.io/name: kubectl-etcd-agent
spec:
  groups:
    - name: kubectl-etcd.members
      rules:
        - alert: EtcdQuorumLost
          # If all members are down, none is left to report how many are up.
          expr: max by (job) (kubectl_etcd_members_may_be_lost) < 0 or max by (job) (kubectl_etcd_member_up) == 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: etcd has lost its quorum, nothing can be written
            description: Save what is there first (kubectl etcd snapshot save), then ask kubectl etcd doctor.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/outage.md
        - alert: EtcdQuorumAtRisk
          expr: min by (job) (kubectl_etcd_members_may_be_lost) == 0 and max by (job) (kubectl_etcd_voting_members) > 1
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: one more member lost, and etcd has no quorum
            description: kubectl etcd doctor says which member is not well, and which command brings it back.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/members.md
        - alert: EtcdMemberDown
          expr: kubectl_etcd_member_up == 0 and on (instance) kubectl_etcd_fenced == 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: etcd on {{ $labels.node }} does not answer
            description: kubectl etcd logs {{ $labels.node }} says why; kubectl etcd doctor says what to do.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/members.md
        - alert: EtcdFormerMemberRunning
          expr: max by (job) (kubectl_etcd_former_members_running) > 0
          for: 1m
          labels:
            severity: critical
          annotations:
            summary: a member that was left out runs again with the old data
            description: Clients may be writing to a second cluster. kubectl etcd doctor says where, and how to stop it.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/fences.md#a-node-without-an-agent
        - alert: EtcdMemberSetBack
          expr: kubectl_etcd_member_set_back{missing!="nothing"} == 1
          labels:
            severity: critical
          annotations:
            summary: etcd on {{ $labels.node }} came back with less than it had, and votes
            description: Acknowledged writes may be lost. kubectl etcd doctor says what it had, and what to do.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/doctor-checks.md#a-member-restarted-with-missing-data
        - alert: EtcdMemberDamaged
          expr: kubectl_etcd_member_damaged == 1
          labels:
            severity: critical
          annotations:
            summary: The etcd database on {{ $labels.node }} is damaged
            description: It cannot be backed up, and etcd may crash or return wrong data. kubectl etcd doctor says how to repair it.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/snapshots.md#a-damaged-member
        - alert: EtcdAgentDown
          expr: up{job=~".*kubectl-etcd.*"} == 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: the agent on {{ $labels.instance }} cannot be scraped
            description: Without it this node takes no backups and cannot be repaired from elsewhere. kubectl etcd version shows which agents answer.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/metrics.md#alerts
        - alert: EtcdAgentsAbsent
          # Every other alert needs an agent to report it, or at least a target to scrape.
          expr: absent(kubectl_etcd_agent_info)
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: No kubectl-etcd agent reports, so etcd may have no backups
            description: If the control-plane machines were replaced, run kubectl etcd install and set up the backups again. Otherwise check that Prometheus scrapes the agents.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/metrics.md#alerts
        - alert: EtcdAgentMissing
          expr: count by (job) (kubectl_etcd_agent_info) < max by (job) (kubectl_etcd_voting_members)
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: Some etcd members have no agent
            description: Backups stop when the last agent is gone. kubectl etcd install --auto-enroll covers new nodes from now on.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/install.md#upgrade-or-add-a-node
        - alert: EtcdAgentNotEnrolled
          expr: kubectl_etcd_agent_enrolled == 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: The agent on {{ $labels.node }} is not enrolled, and takes no backups
            description: kubectl etcd install enrolls it; with --auto-enroll, new nodes are covered from now on.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/install.md#upgrade-or-add-a-node
        - alert: EtcdNoAgentEnrolled
          expr: max by (job) (kubectl_etcd_agent_enrolled) == 0
          for: 10m
          labels:
            severity: critical
          annotations:
            summary: No agent is enrolled, so etcd has no scheduled backups
            description: Run kubectl etcd install, and set up the backups again.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/backups.md
        - alert: EtcdAlarm
          expr: kubectl_etcd_alarm == 1
          labels:
            severity: critical
          annotations:
            summary: etcd has raised {{ $labels.alarm }}
            description: kubectl etcd doctor says what it means and what cures it.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/database.md#alarms
        - alert: EtcdDatabaseNearQuota
          expr: kubectl_etcd_member_db_size_bytes / kubectl_etcd_member_quota_bytes > 0.85
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: the database on {{ $labels.node }} has {{ $value | humanizePercentage }} of its quota
            description: At 100 % etcd takes no more writes. kubectl etcd snapshot usage shows what takes the room.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/maintenance.md#free-space
        - alert: EtcdCertificateExpires
          expr: kubectl_etcd_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          labels:
            severity: warning
          annotations:
            summary: the certificate {{ $labels.certificate }} on {{ $labels.node }} expires in {{ $value | humanizeDuration }}
            description: kubectl etcd certs check, then kubectl etcd certs renew --all.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/certs.md
        - alert: EtcdAccessFileExpires
          expr: max by (job, owner, role) (kubectl_etcd_access_file_needs_renewal) == 1
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: The access file of {{ $labels.owner }} expires soon, or has expired
            description: An expired file cannot reach the agents during an outage. kubectl etcd status prints the command that renews it.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/access.md#renew
        - alert: EtcdOperationOpen
          expr: kubectl_etcd_operation_open == 1
          for: 2h
          labels:
            severity: warning
          annotations:
            summary: an operation on {{ $labels.node }} was begun and not ended
            description: kubectl etcd operation list shows it, and how to go on or back. An open restore, recovery or rebuild holds up the backups.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/guides/outage.md#if-a-repair-stops-half-way
    - name: kubectl-etcd.backups
      rules:
        - alert: EtcdBackupOverdue
          # Use any node's report, since the node that took the backup may be off. Zero means that there is no backup
          # yet.
          expr: >-
            max by (job, schedule) (kubectl_etcd_schedule_must_have_run_timestamp_seconds)
            > on (job, schedule) (max by (job, schedule) (kubectl_etcd_schedule_last_done_timestamp_seconds)
            or 0 * max by (job, schedule) (kubectl_etcd_schedule_must_have_run_timestamp_seconds))
          for: 5m
          labels:
            severity: critical
          annotations:
            summary: the schedule {{ $labels.schedule }} has missed its backup on every node
            description: kubectl etcd schedule status says what failed, and where.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/schedules.md#when-backups-fail
        - alert: EtcdBackupChainBroken
          # The agents start a new chain by themselves; this fires if that has not worked.
          expr: max by (job, schedule) (kubectl_etcd_backup_problem{problem="backup-chain-broken"}) > 0
          for: 15m
          labels:
            severity: critical
          annotations:
            summary: the newest backups of {{ $labels.schedule }} cannot be restored
            description: kubectl etcd schedule status names the file, and the newest moment that can be restored.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/schedules.md#broken-chains
        - alert: EtcdBackupsAtRisk
          # The problems that are left out have alerts of their own.
          expr: >-
            max by (job, schedule, problem)
            (kubectl_etcd_backup_problem{problem!~"backup-overdue|backup-chain-broken|backup-failed|drill-failed"}) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: the backups or scheduled maintenance of etcd need attention ({{ $labels.problem }})
            description: kubectl etcd schedule status says what is wrong, and what to do.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/schedules.md#can-i-restore
        - alert: EtcdBackupFails
          expr: max by (job, schedule) (kubectl_etcd_backup_problem{problem="backup-failed"}) > 0
          for: 15m
          labels:
            severity: warning
          annotations:
            summary: backups of {{ $labels.schedule }} fail
            description: kubectl etcd schedule status shows the last failure in its own words.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/schedules.md#when-backups-fail
        - alert: EtcdNoVerifiedBackup
          # Fires only if a schedule should have taken a newer backup. A weekly backup is usually older than this, and
          # manual backups are never due.
          expr: >-
            time() - max by (job, schedule) (kubectl_etcd_backup_last_verified_timestamp_seconds) > 26 * 3600
            and on (job, schedule) max by (job, schedule) (kubectl_etcd_schedule_must_have_run_timestamp_seconds)
            > on (job, schedule) max by (job, schedule) (kubectl_etcd_backup_last_verified_timestamp_seconds)
          labels:
            severity: critical
          annotations:
            summary: the newest verified backup of {{ $labels.schedule }} is {{ $value | humanizeDuration }} old
            description: kubectl etcd schedule status says why, and kubectl etcd schedule run takes one at once.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/schedules.md#when-backups-fail
        - alert: EtcdDrillFails
          # If the agents can't reach each other, the one whose drill failed doesn't know that a later one has passed.
          expr: >-
            max by (job, schedule) (kubectl_etcd_backup_problem{problem="drill-failed"}) > 0
            unless max by (job, schedule) (kubectl_etcd_drill_last_success_timestamp_seconds)
            > max by (job, schedule) (kubectl_etcd_drill_last_failure_timestamp_seconds)
          labels:
            severity: critical
          annotations:
            summary: the last trial restore of {{ $labels.schedule }} failed
            description: kubectl etcd schedule status says what failed, and prints the drill that clears this alert if it passes.
            runbook_url: https://github.com/kubectl-etcd/kubectl-etcd/blob/main/docs/reference/schedules.md#drills
