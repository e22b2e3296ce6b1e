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
