# Unit tests of alerts.yml, run by `make test-alerts`. Every alert must have a check in which it fires and one in which it is silent.
# Samples are a minute apart. "0+60x30" is a series that starts at 0 and grows by 60, 30 times.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a connector fails on one node and then on another
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="connector-failing"}', values: 1x2 0x12}
      - {series: 'carillon_alarm_raised{job="carillon", instance="n2", alarm="connector-failing"}', values: 0x2 1x7 0x4}
    alert_rule_test:
      - {eval_time: 4m, alertname: CarillonConnectorFailing, exp_alerts: []}
      - eval_time: 6m
        alertname: CarillonConnectorFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon}
            exp_annotations:
              summary: A relay, notification or outbox cannot deliver. Run carillon cluster status.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#connector-failing
      - {eval_time: 9m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 13m, alertname: CarillonConnectorFailing, exp_alerts: []}

  - name: a fast burn pages, ends soon after the recovery, and ignores a nearly idle queue
    interval: 1m
    input_series:
      - {series: 'carillon_queue_lateness_seconds_count{job="carillon", instance="n1", queue="mail"}', values: 0+100x120}
      - series: 'carillon_queue_lateness_seconds_bucket{job="carillon", instance="n1", queue="mail", le="10.0"}'
        values: 0+100x60 6050+50x29 7600+100x29
      - {series: 'carillon_queue_lateness_seconds_count{job="carillon", instance="n1", queue="punctual"}', values: 0+100x120}
      - {series: 'carillon_queue_lateness_seconds_bucket{job="carillon", instance="n1", queue="punctual", le="10"}', values: 0+99x120}
      - {series: 'carillon_queue_lateness_seconds_count{job="carillon", instance="n1", queue="idle"}', values: 0x70 1x50}
      - {series: 'carillon_queue_lateness_seconds_bucket{job="carillon", instance="n1", queue="idle", le="10"}', values: 0x120}
    alert_rule_test:
      - {eval_time: 70m, alertname: CarillonLatenessFastBurn, exp_alerts: []}
      - eval_time: 88m
        alertname: CarillonLatenessFastBurn
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, queue: mail}
            exp_annotations:
              summary: Queue mail is using up its lateness budget more than 14 times too fast.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#executions-start-late
      - {eval_time: 97m, alertname: CarillonLatenessFastBurn, exp_alerts: []}

  - name: a slow burn warns but does not page
    interval: 1m
    input_series:
      - {series: 'carillon_queue_lateness_seconds_count{job="carillon", instance="n1", queue="mail"}', values: 0+100x420}
      - series: 'carillon_queue_lateness_seconds_bucket{job="carillon", instance="n1", queue="mail", le="10"}'
        values: 0+92x360 33220+100x59
      - {series: 'carillon_queue_lateness_seconds_count{job="carillon", instance="n1", queue="acceptable"}', values: 0+100x420}
      - {series: 'carillon_queue_lateness_seconds_bucket{job="carillon", instance="n1", queue="acceptable", le="10"}', values: 0+95x420}
    alert_rule_test:
      - eval_time: 6h
        alertname: CarillonLatenessSlowBurn
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, queue: mail}
            exp_annotations:
              summary: Queue mail is using up its lateness budget more than 6 times too fast.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#executions-start-late
      - {eval_time: 6h, alertname: CarillonLatenessFastBurn, exp_alerts: []}
      - {eval_time: 6h30m, alertname: CarillonLatenessSlowBurn, exp_alerts: []}

  - name: firing stays behind
    interval: 1m
    input_series:
      - {series: 'carillon_firing_lag_seconds{job="carillon", instance="n1"}', values: 0 60 0 0 60x5}
    alert_rule_test:
      - {eval_time: 2m, alertname: CarillonFiringBehind, exp_alerts: []}
      - eval_time: 7m
        alertname: CarillonFiringBehind
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, instance: n1}
            exp_annotations:
              summary: n1 fires jobs more than 30 seconds late.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-is-overloaded

  - name: a backlog ages on one of the nodes
    interval: 1m
    input_series:
      - {series: 'carillon_queue_oldest_waiting_seconds{job="carillon", instance="n1", queue="mail"}', values: 0+60x30}
      - {series: 'carillon_queue_oldest_waiting_seconds{job="carillon", instance="n2", queue="mail"}', values: 0x30}
      - {series: 'carillon_queue_oldest_waiting_seconds{job="carillon", instance="n1", queue="busy"}', values: 600x30}
    alert_rule_test:
      - {eval_time: 20m, alertname: CarillonBacklogOld, exp_alerts: []}
      - eval_time: 21m
        alertname: CarillonBacklogOld
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, queue: mail}
            exp_annotations:
              summary: An execution in queue mail has been due for more than 15 minutes.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-backlog-is-old

  - name: failures and timeouts add up, and a few failures are tolerated
    interval: 1m
    input_series:
      - {series: 'carillon_queue_attempts_total{job="carillon", instance="n1", queue="mail", outcome="succeeded"}', values: 0+70x30}
      - {series: 'carillon_queue_attempts_total{job="carillon", instance="n1", queue="mail", outcome="failed"}', values: 0+15x30}
      - {series: 'carillon_queue_attempts_total{job="carillon", instance="n1", queue="mail", outcome="timed_out"}', values: 0+15x30}
      - {series: 'carillon_queue_attempts_total{job="carillon", instance="n1", queue="flaky", outcome="succeeded"}', values: 0+80x30}
      - {series: 'carillon_queue_attempts_total{job="carillon", instance="n1", queue="flaky", outcome="failed"}', values: 0+20x30}
      - {series: 'carillon_queue_attempts_total{job="carillon", instance="n1", queue="idle", outcome="failed"}', values: 0x15 3x15}
    alert_rule_test:
      - {eval_time: 4m, alertname: CarillonQueueFailing, exp_alerts: []}
      - eval_time: 25m
        alertname: CarillonQueueFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, queue: mail}
            exp_annotations:
              summary: More than a quarter of the attempts in queue mail fail.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-queue-is-failing

  - name: a failing task is noticed beside a busy healthy one, and snoozes do not hide it
    interval: 1m
    input_series:
      - {series: 'carillon_task_runs_total{job="carillon", tenant="t", queue="q", task="busy", outcome="succeeded"}', values: 0+1000x30}
      - {series: 'carillon_task_runs_total{job="carillon", tenant="t", queue="q", task="busy", outcome="failed"}', values: 0+10x30}
      - {series: 'carillon_task_runs_total{job="carillon", tenant="t", queue="q", task="broken", outcome="succeeded"}', values: 0+2x30}
      - {series: 'carillon_task_runs_total{job="carillon", tenant="t", queue="q", task="broken", outcome="failed"}', values: 0+1x30}
      - {series: 'carillon_task_runs_total{job="carillon", tenant="t", queue="q", task="broken", outcome="snoozed"}', values: 0+50x30}
      - {series: 'carillon_task_runs_total{job="carillon", tenant="t", queue="q", task="rare", outcome="failed"}', values: 0x15 2x15}
    alert_rule_test:
      - {eval_time: 4m, alertname: CarillonTaskFailing, exp_alerts: []}
      - eval_time: 25m
        alertname: CarillonTaskFailing
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, tenant: t, queue: q, task: broken}
            exp_annotations:
              summary: More than a quarter of the runs of task broken fail.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-task-is-failing-or-slower

  - name: a task that has become slower is noticed, but not one that was always slow or is still quick
    interval: 1m
    input_series:
      - {series: 'carillon_task_run_seconds_count{job="carillon", tenant="t", queue="q", task="slowed"}', values: 0+10x161}
      - {series: 'carillon_task_run_seconds_sum{job="carillon", tenant="t", queue="q", task="slowed"}', values: 0+10x120 1250+50x40}
      - {series: 'carillon_task_run_seconds_count{job="carillon", tenant="t", queue="q", task="steady"}', values: 0+10x161}
      - {series: 'carillon_task_run_seconds_sum{job="carillon", tenant="t", queue="q", task="steady"}', values: 0+600x161}
      - {series: 'carillon_task_run_seconds_count{job="carillon", tenant="t", queue="q", task="quick"}', values: 0+10x161}
      - {series: 'carillon_task_run_seconds_sum{job="carillon", tenant="t", queue="q", task="quick"}', values: 0+0.1x120 12.5+0.5x40}
    alert_rule_test:
      - {eval_time: 120m, alertname: CarillonTaskSlower, exp_alerts: []}
      - eval_time: 150m
        alertname: CarillonTaskSlower
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, tenant: t, queue: q, task: slowed}
            exp_annotations:
              summary: Task slowed takes more than three times as long as before.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-task-is-failing-or-slower

  - name: new dead letters count even in a new series, and old ones do not
    interval: 1m
    input_series:
      - {series: 'up{job="carillon", instance="n1"}', values: 1x60}
      - {series: 'carillon_queue_dead_total{job="carillon", instance="n1", tenant="acme", queue="mail"}', values: 7x19 8x40}
      - {series: 'carillon_queue_dead_total{job="carillon", instance="n1", tenant="acme", queue="new"}', values: _x20 1x40}
      - {series: 'carillon_queue_dead_total{job="carillon", instance="n1", tenant="acme", queue="restarted"}', values: 5x9 stale _x3 5x47}
    alert_rule_test:
      - {eval_time: 5m, alertname: CarillonDeadLettersGrowing, exp_alerts: []}
      - eval_time: 26m
        alertname: CarillonDeadLettersGrowing
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, tenant: acme, queue: mail}
            exp_annotations:
              summary: Queue mail of tenant acme has new dead letters.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#dead-letters-are-growing
          - exp_labels: {severity: warning, job: carillon, tenant: acme, queue: new}
            exp_annotations:
              summary: Queue new of tenant acme has new dead letters.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#dead-letters-are-growing
      - {eval_time: 40m, alertname: CarillonDeadLettersGrowing, exp_alerts: []}

  - name: a job misses its deadline, and then succeeds under a new leader
    interval: 1m
    input_series:
      - series: 'carillon_job_success_deadline_timestamp_seconds{job="carillon", instance="n1", tenant="acme", queue="mail", job_id="digest"}'
        values: 600x20
      - series: 'carillon_job_success_deadline_timestamp_seconds{job="carillon", instance="n2", tenant="acme", queue="mail", job_id="digest"}'
        values: _x20 1800x10
    alert_rule_test:
      - {eval_time: 10m, alertname: CarillonJobNotSucceeding, exp_alerts: []}
      - eval_time: 15m
        alertname: CarillonJobNotSucceeding
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, tenant: acme, queue: mail, job_id: digest}
            exp_annotations:
              summary: Job digest of tenant acme has not succeeded within its expected interval.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-recurring-job-has-not-succeeded
      - {eval_time: 21m, alertname: CarillonJobNotSucceeding, exp_alerts: []}

  - name: too many jobs are monitored
    interval: 1m
    input_series:
      - {series: 'carillon_monitored_jobs_omitted{job="carillon", instance="n1"}', values: 0x20 3x20}
    alert_rule_test:
      - {eval_time: 20m, alertname: CarillonMonitoredJobsOmitted, exp_alerts: []}
      - eval_time: 40m
        alertname: CarillonMonitoredJobsOmitted
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, instance: n1}
            exp_annotations:
              summary: n1 has more monitored jobs than it can export.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-recurring-job-has-not-succeeded

  - name: a consumer stops, and every node reports it
    interval: 1m
    input_series:
      - {series: 'carillon_event_consumer_lag_seconds{job="carillon", instance="n1", consumer="billing"}', values: 0+60x70}
      - {series: 'carillon_event_consumer_lag_seconds{job="carillon", instance="n2", consumer="billing"}', values: 0+60x70}
    alert_rule_test:
      - {eval_time: 60m, alertname: CarillonConsumerLagging, exp_alerts: []}
      - eval_time: 70m
        alertname: CarillonConsumerLagging
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, consumer: billing}
            exp_annotations:
              summary: Event consumer billing is more than an hour behind.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#an-event-consumer-is-behind

  - name: the scrape job is removed
    interval: 1m
    input_series:
      - {series: 'up{job="carillon", instance="n1"}', values: 1x10 stale}
      - {series: 'up{instance="n1", job="other"}', values: 1x30}
    alert_rule_test:
      - {eval_time: 10m, alertname: CarillonNotScraped, exp_alerts: []}
      - eval_time: 20m
        alertname: CarillonNotScraped
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus scrapes no Carillon node, so no other alert can fire.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-cannot-be-scraped

  - name: a node restarts, and later stays down
    interval: 1m
    input_series:
      - {series: 'up{job="carillon", instance="n1"}', values: 1 0 1 1 0x5}
      - {series: 'up{instance="n1", job="other"}', values: 0x10}
    alert_rule_test:
      - {eval_time: 2m, alertname: CarillonNodeDown, exp_alerts: []}
      - eval_time: 7m
        alertname: CarillonNodeDown
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, instance: n1}
            exp_annotations:
              summary: n1 cannot be scraped.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-cannot-be-scraped

  - name: one node is cut off, and then the majority is lost
    interval: 1m
    input_series:
      - {series: 'carillon_shards_without_leader{job="carillon", instance="n1"}', values: 16x20}
      - {series: 'carillon_shards_without_leader{job="carillon", instance="n2"}', values: 0x10 16x10}
      - {series: 'carillon_control_quorum{job="carillon", instance="n1"}', values: 0x20}
      - {series: 'carillon_control_quorum{job="carillon", instance="n2"}', values: 1x10 0x10}
    alert_rule_test:
      - {eval_time: 10m, alertname: CarillonQuorumLost, exp_alerts: []}
      - {eval_time: 10m, alertname: CarillonControlPlaneQuorumLost, exp_alerts: []}
      - eval_time: 15m
        alertname: CarillonQuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon}
            exp_annotations:
              summary: Shards have no leader, so their jobs do not fire.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-shard-has-no-quorum
      - eval_time: 15m
        alertname: CarillonControlPlaneQuorumLost
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon}
            exp_annotations:
              summary: The control plane has no quorum, so settings and replicas cannot be changed.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#control-plane

  - name: a replica catches up, and later cannot
    interval: 1m
    input_series:
      - {series: 'carillon_replication_lag_entries{job="carillon", instance="n1"}', values: 50000 30000 10000 0x5 20000x10}
    alert_rule_test:
      - {eval_time: 6m, alertname: CarillonReplicaLagging, exp_alerts: []}
      - eval_time: 15m
        alertname: CarillonReplicaLagging
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, instance: n1}
            exp_annotations:
              summary: A replica of a shard led by n1 is more than 10,000 entries behind.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#store-lag

  - name: a disk has little room but does not fill up
    interval: 1m
    input_series:
      - {series: 'carillon_disk_free_bytes{job="carillon", instance="n1"}', values: 2.1e10x9 1.9e10x9 2.1e10x9 1.9e10x60}
      - {series: 'carillon_disk_size_bytes{job="carillon", instance="n1"}', values: 1e11x90}
    alert_rule_test:
      - {eval_time: 20m, alertname: CarillonDiskLow, exp_alerts: []}
      - eval_time: 90m
        alertname: CarillonDiskLow
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, instance: n1}
            exp_annotations:
              summary: Less than a fifth of the data volume of n1 is free.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk
      - {eval_time: 90m, alertname: CarillonDiskAlmostFull, exp_alerts: []}

  - name: disks are nearly full, small or filling quickly
    interval: 1m
    input_series:
      - {series: 'carillon_disk_free_bytes{job="carillon", instance="n1"}', values: 4e9x90}
      - {series: 'carillon_disk_size_bytes{job="carillon", instance="n1"}', values: 1e11x90}
      - {series: 'carillon_disk_free_bytes{job="carillon", instance="n2"}', values: 1e9x90}
      - {series: 'carillon_disk_size_bytes{job="carillon", instance="n2"}', values: 2e9x90}
      - {series: 'carillon_disk_free_bytes{job="carillon", instance="n3"}', values: 30000000000-200000000x90}
      - {series: 'carillon_disk_size_bytes{job="carillon", instance="n3"}', values: 1e11x90}
      - {series: 'carillon_disk_free_bytes{job="carillon", instance="n4"}', values: 90000000000-500000000x90}
      - {series: 'carillon_disk_size_bytes{job="carillon", instance="n4"}', values: 1e11x90}
    alert_rule_test:
      - {eval_time: 4m, alertname: CarillonDiskAlmostFull, exp_alerts: []}
      - eval_time: 1h
        alertname: CarillonDiskAlmostFull
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, instance: n1}
            exp_annotations:
              summary: The data volume of n1 is almost full, or will be within four hours.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk
          - exp_labels: {severity: critical, job: carillon, instance: n2}
            exp_annotations:
              summary: The data volume of n2 is almost full, or will be within four hours.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk
          - exp_labels: {severity: critical, job: carillon, instance: n3}
            exp_annotations:
              summary: The data volume of n3 is almost full, or will be within four hours.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk

  - name: a disk fills up until new work is rejected, and each stage has one alert
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="disk-forecast"}', values: 0x4 1x14 0x30}
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="disk-reserve"}', values: 0x19 1x19 0x10}
      - {series: 'carillon_admission_refused_total{job="carillon", instance="n2", why="disk"}', values: 0x19 10+10x19}
    alert_rule_test:
      - {eval_time: 8m, alertname: CarillonDiskFilling, exp_alerts: []}
      - eval_time: 15m
        alertname: CarillonDiskFilling
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, instance: n1}
            exp_annotations:
              summary: The data volume of n1 is forecast to reach its reserve within twelve hours.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk-forecast
      - {eval_time: 15m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 20m, alertname: CarillonDiskBelowReserve, exp_alerts: []}
      - eval_time: 22m
        alertname: CarillonDiskBelowReserve
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, instance: n1}
            exp_annotations:
              summary: New work is rejected because the data volume of n1 is below its reserve.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk-reserve
      - {eval_time: 38m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 38m, alertname: CarillonSheddingLoad, exp_alerts: []}
      - {eval_time: 41m, alertname: CarillonDiskBelowReserve, exp_alerts: []}

  - name: a disk stalls once, and later keeps stalling
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="disk-stalled"}', values: 0 1 0x2 1x9 0x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: CarillonDiskStalled, exp_alerts: []}
      - eval_time: 8m
        alertname: CarillonDiskStalled
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, instance: n1}
            exp_annotations:
              summary: Writes to the data volume of n1 keep stalling.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#disk-stalled
      - {eval_time: 14m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 16m, alertname: CarillonDiskStalled, exp_alerts: []}

  - name: a clock drifts until it is no longer trusted
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="clock-offset"}', values: 0x5 1x20}
      - {series: 'carillon_clock_held{job="carillon", instance="n1"}', values: 0x15 1x10}
    alert_rule_test:
      - {eval_time: 5m, alertname: CarillonClockOffset, exp_alerts: []}
      - eval_time: 15m
        alertname: CarillonClockOffset
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, instance: n1}
            exp_annotations:
              summary: The clock of n1 differs from another node's.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#clock-and-clock-offset
      - {eval_time: 15m, alertname: CarillonClockNotTrusted, exp_alerts: []}
      - eval_time: 20m
        alertname: CarillonClockNotTrusted
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon, instance: n1}
            exp_annotations:
              summary: n1 does not trust its clock and has stopped firing jobs.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#clock-and-clock-offset
      - {eval_time: 20m, alertname: CarillonAlarm, exp_alerts: []}

  - name: a verification fails until the shard is repaired
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="verify"}', values: 0 1x10 0x5}
      - {series: 'carillon_alarm_raised{job="carillon", instance="n2", alarm="verify"}', values: 0 1x10 0x5}
    alert_rule_test:
      - eval_time: 1m
        alertname: CarillonVerificationFailed
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon}
            exp_annotations:
              summary: Verification found replicas that differ or rows that are inconsistent.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#verify
      - {eval_time: 10m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 13m, alertname: CarillonVerificationFailed, exp_alerts: []}

  - name: a read meets a row that cannot be decoded
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="corrupt-row"}', values: 0 1x10 0x5}
    alert_rule_test:
      - eval_time: 1m
        alertname: CarillonCorruptRow
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon}
            exp_annotations:
              summary: Reads are failing on a row that cannot be decoded.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#corrupt-row
      - {eval_time: 10m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 13m, alertname: CarillonCorruptRow, exp_alerts: []}

  - name: a failed split alerts once, although every node reports it
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="split-failed"}', values: 0 1x10 0x5}
      - {series: 'carillon_alarm_raised{job="carillon", instance="n2", alarm="split-failed"}', values: 0 1x10 0x5}
    alert_rule_test:
      - eval_time: 1m
        alertname: CarillonSplitFailed
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon}
            exp_annotations:
              summary: The split of a shard failed. The shard serves as before.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#split-failed
      - {eval_time: 10m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 13m, alertname: CarillonSplitFailed, exp_alerts: []}

  - name: a blocked split has its own alert
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="split-blocked"}', values: 0 1x10 0x5}
    alert_rule_test:
      - eval_time: 1m
        alertname: CarillonSplitBlocked
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon}
            exp_annotations:
              summary: An automatic split is due but cannot start. Run carillon cluster auto-split for the reason.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#split-blocked
      - {eval_time: 10m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 13m, alertname: CarillonSplitBlocked, exp_alerts: []}

  - name: server errors count, and callers' mistakes do not
    interval: 1m
    input_series:
      - {series: 'carillon_rpc_seconds_count{job="carillon", instance="n1", code="ok"}', values: 0+100x30}
      - {series: 'carillon_rpc_seconds_count{job="carillon", instance="n1", code="not_found"}', values: 0+50x30}
      - {series: 'carillon_rpc_seconds_count{job="carillon", instance="n1", code="unavailable"}', values: 0+3x15 65+20x14}
    alert_rule_test:
      - {eval_time: 15m, alertname: CarillonCallsFailing, exp_alerts: []}
      - eval_time: 30m
        alertname: CarillonCallsFailing
        exp_alerts:
          - exp_labels: {severity: critical, job: carillon}
            exp_annotations:
              summary: More than 5 % of API calls fail with a server error.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#api-calls-are-failing

  - name: a burst of rejections is tolerated, and lasting ones are not
    interval: 1m
    input_series:
      - {series: 'carillon_raft_shed_total{job="carillon", instance="n1"}', values: 0 500x15 510+10x15}
      - {series: 'carillon_admission_refused_total{job="carillon", instance="n2", why="lag"}', values: 0x16 10+10x15}
    alert_rule_test:
      - {eval_time: 12m, alertname: CarillonSheddingLoad, exp_alerts: []}
      - eval_time: 30m
        alertname: CarillonSheddingLoad
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, instance: n1}
            exp_annotations:
              summary: n1 has been rejecting new work for ten minutes.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-is-overloaded
          - exp_labels: {severity: warning, job: carillon, instance: n2}
            exp_annotations:
              summary: n2 has been rejecting new work for ten minutes.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#a-node-is-overloaded

  - name: a zone with a majority alerts once for all nodes
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="zone-majority"}', values: 0x5 1x10}
      - {series: 'carillon_alarm_raised{job="carillon", instance="n2", alarm="zone-majority"}', values: 0x5 1x10}
    alert_rule_test:
      - {eval_time: 8m, alertname: CarillonAlarm, exp_alerts: []}
      - eval_time: 15m
        alertname: CarillonAlarm
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, alarm: zone-majority}
            exp_annotations:
              summary: The alarm zone-majority is raised; see carillon cluster status.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#zone-majority

  - name: another alarm links to its own entry
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="two-voters"}', values: 0x5 1x10}
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="expander"}', values: 0x15}
    alert_rule_test:
      - {eval_time: 8m, alertname: CarillonAlarm, exp_alerts: []}
      - eval_time: 15m
        alertname: CarillonAlarm
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, alarm: two-voters}
            exp_annotations:
              summary: The alarm two-voters is raised; see carillon cluster status.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#two-voters

  - name: a sequence stays stalled while its shard changes leaders, and is then requeued
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="sequence-stalled"}', values: 0x4 1x2 0x12}
      - {series: 'carillon_alarm_raised{job="carillon", instance="n2", alarm="sequence-stalled"}', values: 0x7 1x7 0x4}
    alert_rule_test:
      - {eval_time: 8m, alertname: CarillonSequenceStalled, exp_alerts: []}
      - eval_time: 11m
        alertname: CarillonSequenceStalled
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon}
            exp_annotations:
              summary: A sequence runs nothing until its dead letter is requeued or purged.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#sequence-stalled
      - {eval_time: 15m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 18m, alertname: CarillonSequenceStalled, exp_alerts: []}

  - name: an outbox falls behind, parks a row and loses its database
    interval: 1m
    input_series:
      - {series: 'carillon_outbox_lag_seconds{job="outbox", instance="r1"}', values: 0x9 300x9 0x9}
      - {series: 'carillon_outbox_database_up{job="outbox", instance="r1"}', values: 1x29 0x9}
      - {series: 'carillon_outbox_rows{job="outbox", instance="r1", state="pending"}', values: 5x29}
      - {series: 'carillon_outbox_rows{job="outbox", instance="r1", state="parked"}', values: 0x19 1x9}
    alert_rule_test:
      - {eval_time: 12m, alertname: CarillonOutboxLagging, exp_alerts: []}
      - eval_time: 17m
        alertname: CarillonOutboxLagging
        exp_alerts: &outboxLagging
          - exp_labels: {severity: warning, job: outbox}
            exp_annotations:
              summary: Committed rows of the outbox are not becoming jobs.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#the-outbox-is-stuck
      - {eval_time: 25m, alertname: CarillonOutboxLagging, exp_alerts: []}
      - {eval_time: 37m, alertname: CarillonOutboxLagging, exp_alerts: *outboxLagging}
      - {eval_time: 17m, alertname: CarillonOutboxRowsParked, exp_alerts: []}
      - eval_time: 25m
        alertname: CarillonOutboxRowsParked
        exp_alerts:
          - exp_labels: {severity: warning, job: outbox, state: parked}
            exp_annotations:
              summary: The outbox has parked rows.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#the-outbox-is-stuck
