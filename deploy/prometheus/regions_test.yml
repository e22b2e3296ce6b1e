rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: the standby is missing, follows, is cut off and catches up
    interval: 1m
    input_series:
      - {series: 'carillon_standby_missing_shards{job="carillon", instance="home"}', values: 4x9 0x29}
      - {series: 'carillon_standby_lag_seconds{job="carillon", instance="home"}', values: 0x9 30x9 60+60x9 0.4x9}
      - {series: 'carillon_alarm_raised{job="carillon", instance="home", alarm="standby-behind"}', values: 1x9 0x9 1x9 0x9}
      - {series: 'carillon_shards_without_leader{job="carillon", instance="home"}', values: 0x39}
      - {series: 'carillon_shards_without_leader{job="carillon", instance="standby"}', values: 0x19 4x9 0x9}
      - {series: 'carillon_control_quorum{job="carillon", instance="home"}', values: 1x39}
      - {series: 'carillon_control_quorum{job="carillon", instance="standby"}', values: 1x19 0x9 1x9}
    alert_rule_test:
      - {eval_time: 4m, alertname: CarillonStandbyBehind, exp_alerts: []}
      - eval_time: 9m
        alertname: CarillonStandbyBehind
        exp_alerts: &behind
          - exp_labels: {severity: warning, job: carillon}
            exp_annotations:
              summary: A shard's standby is missing or more than 30 seconds behind. Run carillon region status --shards.
              runbook_url: https://github.com/carillon-scheduler/carillon/blob/main/docs/operations/runbook.md#standby-behind
      - {eval_time: 19m, alertname: CarillonStandbyBehind, exp_alerts: []}
      - {eval_time: 29m, alertname: CarillonStandbyBehind, exp_alerts: *behind}
      - {eval_time: 29m, alertname: CarillonAlarm, exp_alerts: []}
      - {eval_time: 29m, alertname: CarillonQuorumLost, exp_alerts: []}
      - {eval_time: 29m, alertname: CarillonControlPlaneQuorumLost, exp_alerts: []}
      - {eval_time: 31m, alertname: CarillonStandbyBehind, exp_alerts: []}
