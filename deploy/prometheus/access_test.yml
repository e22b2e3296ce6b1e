rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: a node is cut off from the control plane for ten minutes
    interval: 1m
    input_series:
      - {series: 'carillon_alarm_raised{job="carillon", instance="n1", alarm="access-stale"}', values: 1x9 0x4}
    alert_rule_test:
      - {eval_time: 0m, alertname: CarillonAccessStale, exp_alerts: []}
      - eval_time: 1m
        alertname: CarillonAccessStale
        exp_alerts:
          - exp_labels: {severity: warning, job: carillon, instance: n1}
            exp_annotations:
              summary: Revocations of tokens and bindings do not reach n1.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#access-stale
      - {eval_time: 9m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 10m, alertname: CarillonAccessStale, exp_alerts: []}
