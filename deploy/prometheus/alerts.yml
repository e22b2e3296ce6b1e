# Alert rules for Carillon. docs/operations/monitoring.md explains how to install and adjust them.
# Each cluster must be scraped as one Prometheus job whose name begins with "carillon".
groups:
  # The objective: in each queue, 99 % of executions start within 10 seconds of their scheduled time. A burn rate of 1 uses up
  # the other 1 % in 30 days. Prometheus 3 stores le="10" as "10.0".
  - name: carillon-lateness
    interval: 1m # the alerts count late starts by multiplying a sum of rates by 60
    rules:
      - record: job_queue:carillon_starts:rate5m
        expr: sum by (job, queue) (rate(carillon_queue_lateness_seconds_count[5m]))
      - record: job_queue:carillon_late_starts:rate5m
        expr: |
          job_queue:carillon_starts:rate5m
          - sum by (job, queue) (rate(carillon_queue_lateness_seconds_bucket{le=~"10|10.0"}[5m]))
      - record: job_queue:carillon_late_starts:ratio30m
        expr: sum_over_time(job_queue:carillon_late_starts:rate5m[30m]) / sum_over_time(job_queue:carillon_starts:rate5m[30m])
      - record: job_queue:carillon_late_starts:ratio1h
        expr: sum_over_time(job_queue:carillon_late_starts:rate5m[1h]) / sum_over_time(job_queue:carillon_starts:rate5m[1h])
      - record: job_queue:carillon_late_starts:ratio6h
        expr: sum_over_time(job_queue:carillon_late_starts:rate5m[6h]) / sum_over_time(job_queue:carillon_starts:rate5m[6h])
      # The short window ends the alert soon after a recovery. The minimum count keeps a nearly idle queue from paging.
      - alert: CarillonLatenessFastBurn
        expr: |
          job_queue:carillon_late_starts:ratio1h > 14.4 * 0.01
          and job_queue:carillon_late_starts:rate5m / job_queue:carillon_starts:rate5m > 14.4 * 0.01
          and sum_over_time(job_queue:carillon_late_starts:rate5m[1h]) * 60 >= 10
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Queue {{ $labels.queue }} is using up its lateness budget more than 14 times too fast."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#executions-start-late"
      - alert: CarillonLatenessSlowBurn
        expr: |
          job_queue:carillon_late_starts:ratio6h > 6 * 0.01
          and job_queue:carillon_late_starts:ratio30m > 6 * 0.01
          and sum_over_time(job_queue:carillon_late_starts:rate5m[6h]) * 60 >= 10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} is using up its lateness budget more than 6 times too fast."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#executions-start-late"
      - alert: CarillonFiringBehind
        expr: carillon_firing_lag_seconds > 30
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} fires jobs more than 30 seconds late."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-is-overloaded"

  - name: carillon-jobs
    rules:
      # Lateness is measured when an execution starts, so only this alert notices a queue without workers.
      - alert: CarillonBacklogOld
        expr: max by (job, queue) (carillon_queue_oldest_waiting_seconds) > 15 * 60
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "An execution in queue {{ $labels.queue }} has been due for more than 15 minutes."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-backlog-is-old"
      - alert: CarillonQueueFailing
        expr: |
          sum by (job, queue) (increase(carillon_queue_attempts_total{outcome=~"failed|timed_out|lost"}[15m])) >= 10
          and
            sum by (job, queue) (rate(carillon_queue_attempts_total{outcome=~"failed|timed_out|lost"}[15m]))
            / sum by (job, queue) (rate(carillon_queue_attempts_total[15m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than a quarter of the attempts in queue {{ $labels.queue }} fail."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-queue-is-failing"
      - alert: CarillonTaskFailing
        expr: |
          sum by (job, tenant, queue, task) (increase(carillon_task_runs_total{outcome=~"failed|timed_out|lost"}[15m])) >= 5
          and
            sum by (job, tenant, queue, task) (rate(carillon_task_runs_total{outcome=~"failed|timed_out|lost"}[15m]))
            / sum by (job, tenant, queue, task) (rate(carillon_task_runs_total{outcome!~"cancelled|snoozed"}[15m])) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "More than a quarter of the runs of task {{ $labels.task }} fail."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-task-is-failing-or-slower"
      # The mean of the last 15 minutes is compared with that of six hours, which end an hour ago.
      - alert: CarillonTaskSlower
        expr: |
          sum by (job, tenant, queue, task) (rate(carillon_task_run_seconds_sum[15m]))
            / sum by (job, tenant, queue, task) (rate(carillon_task_run_seconds_count[15m]))
          > 0.1 + 3 *
            sum by (job, tenant, queue, task) (rate(carillon_task_run_seconds_sum[6h] offset 1h))
            / sum by (job, tenant, queue, task) (rate(carillon_task_run_seconds_count[6h] offset 1h))
          and sum by (job, tenant, queue, task) (increase(carillon_task_run_seconds_count[15m])) >= 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Task {{ $labels.task }} takes more than three times as long as before."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-task-is-failing-or-slower"
      # A queue's series appears at its first activity, possibly above 0, which increase() does not count.
      - alert: CarillonDeadLettersGrowing
        expr: |
          sum by (job, tenant, queue) (
            (carillon_queue_dead_total unless last_over_time(carillon_queue_dead_total[15m] offset 15m))
              and on (job, instance) (up offset 15m)
            or increase(carillon_queue_dead_total[15m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "Queue {{ $labels.queue }} of tenant {{ $labels.tenant }} has new dead letters."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#dead-letters-are-growing"
      # Only leaders raise the alarm, whereas a replica that is cut off keeps reporting carillon_sequences_stalled.
      - alert: CarillonSequenceStalled
        expr: max by (job) (carillon_alarm_raised{alarm="sequence-stalled"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A sequence runs nothing until its dead letter is requeued or purged."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#sequence-stalled"
      - alert: CarillonConnectorFailing
        expr: max by (job) (carillon_alarm_raised{alarm="connector-failing"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A relay, notification or outbox cannot deliver. Run carillon cluster status."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#connector-failing"
      # Jobs opt in with the label carillon/expect-success. Paused jobs count too, because repeated failures can pause a job.
      - alert: CarillonJobNotSucceeding
        expr: max by (job, tenant, queue, job_id) (carillon_job_success_deadline_timestamp_seconds) < time()
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Job {{ $labels.job_id }} of tenant {{ $labels.tenant }} has not succeeded within its expected interval."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-recurring-job-has-not-succeeded"
      - alert: CarillonMonitoredJobsOmitted
        expr: carillon_monitored_jobs_omitted > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has more monitored jobs than it can export."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-recurring-job-has-not-succeeded"
      - alert: CarillonConsumerLagging
        expr: max by (job, consumer) (carillon_event_consumer_lag_seconds) > 3600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Event consumer {{ $labels.consumer }} is more than an hour behind."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#an-event-consumer-is-behind"

  - name: carillon-cluster
    rules:
      - alert: CarillonNotScraped
        expr: absent(up{job=~"carillon.*"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus scrapes no Carillon node, so no other alert can fire."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-cannot-be-scraped"
      - alert: CarillonNodeDown
        expr: up{job=~"carillon.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-cannot-be-scraped"
      # The minimum ignores a node that is cut off from a working majority.
      - alert: CarillonQuorumLost
        expr: min by (job) (carillon_shards_without_leader) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Shards have no leader, so their jobs do not fire."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-shard-has-no-quorum"
      - alert: CarillonControlPlaneQuorumLost
        expr: max by (job) (carillon_control_quorum) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The control plane has no quorum, so settings and replicas cannot be changed."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#control-plane"
      - alert: CarillonReplicaLagging
        expr: carillon_replication_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A replica of a shard led by {{ $labels.instance }} is more than 10,000 entries behind."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#store-lag"
      - alert: CarillonDiskLow
        expr: carillon_disk_free_bytes / carillon_disk_size_bytes < 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Less than a fifth of the data volume of {{ $labels.instance }} is free."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk"
      - alert: CarillonDiskAlmostFull
        expr: |
          carillon_disk_free_bytes / carillon_disk_size_bytes < 0.05
          or carillon_disk_free_bytes < 2 ^ 30
          or carillon_disk_free_bytes / carillon_disk_size_bytes < 0.2 and predict_linear(carillon_disk_free_bytes[1h], 4 * 3600) < 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The data volume of {{ $labels.instance }} is almost full, or will be within four hours."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk"
      # The node's forecast allows for compactions and expiring history, and warns before the disk is low.
      - alert: CarillonDiskFilling
        expr: max without (alarm) (carillon_alarm_raised{alarm="disk-forecast"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The data volume of {{ $labels.instance }} is forecast to reach its reserve within twelve hours."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk-forecast"
      - alert: CarillonDiskBelowReserve
        expr: max without (alarm) (carillon_alarm_raised{alarm="disk-reserve"}) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "New work is rejected because the data volume of {{ $labels.instance }} is below its reserve."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk-reserve"
      # One stall raises the alarm for about 30 s, so this needs several.
      - alert: CarillonDiskStalled
        expr: max without (alarm) (carillon_alarm_raised{alarm="disk-stalled"}) == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Writes to the data volume of {{ $labels.instance }} keep stalling."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk-stalled"
      - alert: CarillonAccessStale
        expr: max without (alarm) (carillon_alarm_raised{alarm="access-stale"}) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Revocations of tokens and bindings do not reach {{ $labels.instance }}."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#access-stale"
      - alert: CarillonClockNotTrusted
        expr: carillon_clock_held == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not trust its clock and has stopped firing jobs."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#clock-and-clock-offset"
      # The alarm follows --clock-step-limit, which a fixed threshold would not.
      - alert: CarillonClockOffset
        expr: max without (alarm) (carillon_alarm_raised{alarm="clock-offset"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from another node's."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#clock-and-clock-offset"
      # Unlike carillon_verify_violations_total, the alarm survives a restart and lasts until the shard is repaired.
      - alert: CarillonVerificationFailed
        expr: max by (job) (carillon_alarm_raised{alarm="verify"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "Verification found replicas that differ or rows that are inconsistent."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#verify"
      - alert: CarillonCorruptRow
        expr: max by (job) (carillon_alarm_raised{alarm="corrupt-row"}) == 1
        labels: {severity: critical}
        annotations:
          summary: "Reads are failing on a row that cannot be decoded."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#corrupt-row"
      - alert: CarillonSplitFailed
        expr: max by (job) (carillon_alarm_raised{alarm="split-failed"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "The split of a shard failed. The shard serves as before."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#split-failed"
      - alert: CarillonSplitBlocked
        expr: max by (job) (carillon_alarm_raised{alarm="split-blocked"}) == 1
        labels: {severity: warning}
        annotations:
          summary: "An automatic split is due but cannot start. Run carillon cluster auto-split for the reason."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#split-blocked"
      # The recovery point is 0 until the first bases have been uploaded.
      - alert: CarillonArchiveBehind
        expr: time() - max by (job) (carillon_archive_recovery_point_timestamp_seconds) > 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The continuous backup is more than a minute behind. Run carillon cluster status for the reason."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#archive-behind"
      # Only a cluster with regions has these metrics. The home's nodes report a growing lag when the standby is unreachable.
      - alert: CarillonStandbyBehind
        expr: max by (job) (carillon_standby_lag_seconds) > 30 or max by (job) (carillon_standby_missing_shards) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A shard's standby is missing or more than 30 seconds behind. Run carillon region status --shards."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#standby-behind"
      # A cluster with a continuous backup needs no full backups.
      - alert: CarillonBackupOld
        expr: |
          time() - (max by (job) (carillon_backup_last_success_timestamp_seconds) > 0) > 26 * 3600
          unless max by (job) (carillon_archive_recovery_point_timestamp_seconds)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The newest backup is more than 26 hours old."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#taking-a-backup"
      - alert: CarillonBackupMissing
        expr: |
          max by (job) (carillon_backup_last_success_timestamp_seconds) == 0
          unless max by (job) (carillon_archive_recovery_point_timestamp_seconds)
        for: 26h
        labels: {severity: warning}
        annotations:
          summary: "The cluster has never been backed up."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#taking-a-backup"
      - alert: CarillonCallsFailing
        expr: |
          sum by (job) (increase(carillon_rpc_seconds_count{code=~"internal|unknown|unavailable|data_loss"}[5m])) >= 10
          and
            sum by (job) (rate(carillon_rpc_seconds_count{code=~"internal|unknown|unavailable|data_loss"}[5m]))
            / sum by (job) (rate(carillon_rpc_seconds_count[5m])) > 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "More than 5 % of API calls fail with a server error."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#api-calls-are-failing"
      - alert: CarillonSheddingLoad
        expr: |
          rate(carillon_raft_shed_total[5m]) > 0
          or sum without (why) (rate(carillon_admission_refused_total{why!="disk"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has been rejecting new work for ten minutes."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-is-overloaded"
      # Every alarm that has no alert of its own.
      - alert: CarillonAlarm
        expr: max by (job, alarm) (carillon_alarm_raised{alarm!~"access-stale|archive-behind|clock|clock-offset|connector-failing|corrupt-row|disk|disk-forecast|disk-reserve|disk-stalled|sequence-stalled|split-blocked|split-failed|standby-behind|store-lag|verify"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The alarm {{ $labels.alarm }} is raised; see carillon cluster status."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#{{ $labels.alarm }}"

  # These metrics come from nodes with outboxes, or from carillon outbox run. Scrape the latter as one job for each outbox, such as "outbox".
  - name: carillon-outbox
    rules:
      - alert: CarillonOutboxLagging
        expr: max by (job) (carillon_outbox_lag_seconds) > 120 or max by (job) (carillon_outbox_database_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Committed rows of the outbox are not becoming jobs."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#the-outbox-is-stuck"
      - alert: CarillonOutboxRowsParked
        expr: max by (job, state) (carillon_outbox_rows{state=~"parked|ambiguous"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The outbox has {{ $labels.state }} rows."
          runbook_url: "https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#the-outbox-is-stuck"
