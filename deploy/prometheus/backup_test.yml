# Unit tests of the backup alerts in alerts.yml. They span more than a day, so they use a longer step than alerts_test.yml.
rule_files: [alerts.yml]
evaluation_interval: 15m
tests:
  - name: a backup is missed and then taken
    interval: 15m
    input_series:
      - {series: 'carillon_backup_last_success_timestamp_seconds{job="carillon", instance="n1"}', values: 60x108 97200x4}
    alert_rule_test:
      - {eval_time: 26h, alertname: CarillonBackupOld, exp_alerts: []}
      - eval_time: 26h30m
        alertname: CarillonBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon}
            exp_annotations:
              summary: The newest backup is more than 26 hours old.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#taking-a-backup
      - {eval_time: 26h30m, alertname: CarillonBackupMissing, exp_alerts: []}
      - {eval_time: 27h15m, alertname: CarillonBackupOld, exp_alerts: []}

  - name: a new cluster has a day for its first backup
    interval: 15m
    input_series:
      - {series: 'carillon_backup_last_success_timestamp_seconds{job="carillon", instance="n1"}', values: 0x108}
    alert_rule_test:
      - {eval_time: 25h, alertname: CarillonBackupMissing, exp_alerts: []}
      - eval_time: 27h
        alertname: CarillonBackupMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon}
            exp_annotations:
              summary: The cluster has never been backed up.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#taking-a-backup
      - {eval_time: 27h, alertname: CarillonBackupOld, exp_alerts: []}

  - name: clusters that archive need no full backups
    interval: 15m
    input_series:
      - {series: 'carillon_backup_last_success_timestamp_seconds{job="carillon", instance="n1"}', values: 60x108}
      - {series: 'carillon_archive_recovery_point_timestamp_seconds{job="carillon", instance="n1"}', values: 0+900x108}
      - {series: 'carillon_backup_last_success_timestamp_seconds{job="carillon-new", instance="n1"}', values: 0x108}
      - {series: 'carillon_archive_recovery_point_timestamp_seconds{job="carillon-new", instance="n1"}', values: 0+900x108}
    alert_rule_test:
      - {eval_time: 27h, alertname: CarillonBackupOld, exp_alerts: []}
      - {eval_time: 27h, alertname: CarillonBackupMissing, exp_alerts: []}
      - {eval_time: 27h, alertname: CarillonArchiveBehind, exp_alerts: []}

  - name: the archive has no recovery point, works, stalls and catches up
    interval: 15m
    input_series:
      - {series: 'carillon_archive_recovery_point_timestamp_seconds{job="carillon", instance="n1"}', values: 0 0 0 2695 2695 2695 5395}
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="archive-behind"}', values: 1 1 1 0 1 1 0}
    alert_rule_test:
      - eval_time: 30m
        alertname: CarillonArchiveBehind
        exp_alerts: &behind
          - exp_labels: {severity: warning, job: carillon}
            exp_annotations:
              summary: The continuous backup is more than a minute behind. Run carillon cluster status for the reason.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#archive-behind
      - {eval_time: 30m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 45m, alertname: CarillonArchiveBehind, exp_alerts: []}
      - {eval_time: 60m, alertname: CarillonArchiveBehind, exp_alerts: []}
      - {eval_time: 75m, alertname: CarillonArchiveBehind, exp_alerts: *behind}
      - {eval_time: 90m, alertname: CarillonArchiveBehind, exp_alerts: []}
