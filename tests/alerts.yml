# Tests of docs/operations/monitoring/alerts.yml: promtool test rules tests/alerts.yml
rule_files: [../docs/operations/monitoring/alerts.yml]
tests:
  - name: a series whose first sample is not 0 raises an alert for ten minutes
    interval: 1m
    input_series:
      - {series: 'quorate_group_aside_records_total{job="quorate",instance="a",group="g",topic="t"}', values: _x20 3x20}
      - {series: 'quorate_group_missed_records_total{job="quorate",instance="a",group="g",topic="t"}', values: _x20 3x20}
      - {series: 'quorate_crc_failures_total{job="quorate",instance="a",where="disk"}', values: _x20 3x20}
      - {series: 'quorate_panics_total{job="quorate",instance="a"}', values: _x20 3x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 19m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 21m, exp_samples: [{labels: '{}', value: 4}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 32m, exp_samples: [{labels: '{}', value: 0}]}
  - name: a task that stays stopped keeps its alert
    interval: 1m
    input_series:
      - {series: 'quorate_panics_total{job="quorate",instance="a"}', values: 0x20 1x40}
      - {series: 'quorate_failed_tasks{job="quorate",instance="a"}', values: 0x20 1x40}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 22m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 55m, exp_samples: [{labels: '{}', value: 1}]}
  - name: an old series raises an alert when it grows
    interval: 1m
    input_series:
      - {series: 'quorate_group_aside_records_total{job="quorate",instance="a",group="g",topic="t"}', values: 0x20 3x20}
      - {series: 'quorate_group_missed_records_total{job="quorate",instance="a",group="g",topic="t"}', values: 0x20 3x20}
      - {series: 'quorate_crc_failures_total{job="quorate",instance="a",where="disk"}', values: 0x20 3x20}
      - {series: 'quorate_panics_total{job="quorate",instance="a"}', values: 0x20 3x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 5m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 22m, exp_samples: [{labels: '{}', value: 4}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 33m, exp_samples: [{labels: '{}', value: 0}]}
  - name: a violation of the zone rule raises an alert at once, and a missing zone after the time of a rolling restart
    interval: 1m
    input_series:
      - {series: 'quorate_zone_violation{job="quorate",instance="a"}', values: 0x5 1x40}
      - {series: 'quorate_zone_missing_brokers{job="quorate",instance="a"}', values: 0x5 2x40}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 4m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 20m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 40m, exp_samples: [{labels: '{}', value: 2}]}
  - name: nearly all bytes of a quota raise one alert, and all its topics raise none
    interval: 1m
    input_series:
      - {series: 'quorate_quota_used_ratio{job="quorate",instance="a",quota="topic:a.*",limit="bytes"}', values: 0.89x5 0.9x5}
      - {series: 'quorate_quota_used_ratio{job="quorate",instance="b",quota="topic:a.*",limit="bytes"}', values: 0.89x5 0.9x5}
      - {series: 'quorate_quota_used_ratio{job="quorate",instance="a",quota="topic:a.*",limit="topics"}', values: 1x11}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 4m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 8m, exp_samples: [{labels: '{}', value: 1}]}
  - name: a mirror that completes no round raises alerts, and one that does raises none
    interval: 1m
    input_series:
      - {series: 'quorate_copy_lag_seconds{job="quorate-copy",instance="a",kind="mirror"}', values: 1x20 61+60x20}
      - {series: 'quorate_copy_interval_seconds{job="quorate-copy",instance="a",kind="mirror"}', values: 1x41}
      - {series: 'quorate_copy_missed_records_total{job="quorate-copy",instance="a",kind="mirror"}', values: 0x20 6x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 19m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 26m, exp_samples: [{labels: '{}', value: 2}]}
  - name: the balancer's gauges of the metadata leader raise their alerts
    interval: 1m
    input_series:
      - {series: 'quorate_balancer_full_brokers{job="quorate",instance="a"}', values: 0x9 1x20}
      - {series: 'quorate_balancer_full_brokers{job="quorate",instance="b"}', values: 0x30}
      - {series: 'quorate_balancer_stalled_moves{job="quorate",instance="a"}', values: 0x9 2x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 9m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 11m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 16m, exp_samples: [{labels: '{}', value: 2}]}
  - name: a missed scrape raises no alert
    interval: 1m
    input_series:
      - {series: 'quorate_group_aside_records_total{job="quorate",instance="a",group="g",topic="t"}', values: 3x59 stale 3x30}
      - {series: 'quorate_group_missed_records_total{job="quorate",instance="a",group="g",topic="t"}', values: 3x59 stale 3x30}
      - {series: 'quorate_crc_failures_total{job="quorate",instance="a",where="disk"}', values: 3x59 stale 3x30}
      - {series: 'quorate_panics_total{job="quorate",instance="a"}', values: 3x59 stale 3x30}
      - {series: 'quorate_copy_missed_records_total{job="quorate-copy",instance="b",kind="mirror"}', values: 3x59 stale 3x30}
      - {series: 'up{job="quorate-copy",instance="b"}', values: 1x59 0 1x30}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[1h])) or vector(0)', eval_time: 90m, exp_samples: [{labels: '{}', value: 0}]}
  - name: a series that returns with another value after a restart raises an alert
    interval: 1m
    input_series:
      - {series: 'quorate_panics_total{job="quorate",instance="a"}', values: 3x20 stale _x30 1x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 45m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 55m, exp_samples: [{labels: '{}', value: 1}]}
  - name: a mirror that ends again and again raises an alert
    interval: 1m
    input_series:
      - {series: 'up{job="quorate-copy",instance="a"}', values: 1x9 0 1 0 1 0 1 0 1 0 1 0 1}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 11m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 20m, exp_samples: [{labels: '{}', value: 1}]}
  - name: a backup that loses a file raises an alert for ten minutes
    interval: 1m
    input_series:
      - {series: 'quorate_copy_lost_files_total{job="quorate-copy",instance="a",kind="backup"}', values: 0x20 1x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 19m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 22m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 33m, exp_samples: [{labels: '{}', value: 0}]}
  - name: a certificate for a day raises alerts in its last fifth and in its last twentieth
    interval: 1m
    input_series:
      - {series: 'quorate_tls_not_before_seconds{job="quorate",instance="a",role="broker"}', values: 0x1440}
      - {series: 'quorate_tls_not_after_seconds{job="quorate",instance="a",role="broker"}', values: 86400x1440}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 19h, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 20h, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 23h, exp_samples: [{labels: '{}', value: 2}]}
  - name: a broker that exports no start of validity raises an alert a week before the end
    interval: 1m
    input_series:
      - {series: 'quorate_tls_not_after_seconds{job="quorate",instance="a",role="broker"}', values: 605400x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 9m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 11m, exp_samples: [{labels: '{}', value: 1}]}
  - name: a CA raises an alert 183 days before its end
    interval: 1m
    input_series:
      - {series: 'quorate_tls_ca_not_before_seconds{job="quorate",instance="a",ca="peer"}', values: -141868200x20}
      - {series: 'quorate_tls_ca_not_after_seconds{job="quorate",instance="a",ca="peer"}', values: 15811800x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 9m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 11m, exp_samples: [{labels: '{}', value: 1}]}
  - name: a broker that is behind for a minute raises an alert
    interval: 1m
    input_series:
      - {series: 'quorate_metadata_behind{job="quorate",instance="a"}', values: 0x4 1 0x4 1x4}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 6m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 13m, exp_samples: [{labels: '{}', value: 1}]}
  - name: a disk that hangs for a minute raises an alert
    interval: 1m
    input_series:
      - {series: 'quorate_disk_stalled{job="quorate",instance="a"}', values: 0x4 1 0x4 1x4}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 6m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 13m, exp_samples: [{labels: '{}', value: 1}]}
  - name: a cluster whose targets disappear is down
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x10 stale}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[1d])) or vector(0)', eval_time: 10m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing",severity="critical"}[1d])) or vector(0)', eval_time: 15m, exp_samples: [{labels: '{}', value: 1}]}
  - name: a rising lag is reported as such only while the group settles records
    interval: 1m
    input_series:
      - {series: 'quorate_group_lag_records{job="quorate",instance="a",group="slow",topic="t"}', values: 0+10x40}
      - {series: 'quorate_group_lag_seconds{job="quorate",instance="a",group="slow",topic="t"}', values: 0+30x40}
      - {series: 'quorate_group_settled_records_total{job="quorate",instance="a",group="slow",topic="t"}', values: 0+5x40}
      - {series: 'quorate_group_lag_records{job="quorate",instance="a",group="hung",topic="t"}', values: 0+10x40}
      - {series: 'quorate_group_lag_seconds{job="quorate",instance="a",group="hung",topic="t"}', values: 0+30x40}
      - {series: 'quorate_group_settled_records_total{job="quorate",instance="a",group="hung",topic="t"}', values: 0x40}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing",group="slow"}[1d])) or vector(0)', eval_time: 40m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing",group="hung"}[1d])) or vector(0)', eval_time: 40m, exp_samples: [{labels: '{}', value: 0}]}
  - name: a few refusals and failures, and a steady high rate, raise no alert
    interval: 1m
    input_series:
      - {series: 'up{job="quorate",instance="a"}', values: 1x180}
      - {series: 'quorate_auth_failures_total{job="quorate",instance="a",reason="token"}', values: 0x20 3x160}
      - {series: 'quorate_authz_denied_total{job="quorate",instance="a",op="publish"}', values: 0x20 3x160}
      - {series: 'quorate_produce_records_total{job="quorate",instance="a",topic="t"}', values: 0+600000x180}
      - {series: 'quorate_group_failed_attempts_total{job="quorate",instance="a",group="g",topic="t"}', values: 0+1x180}
      - {series: 'quorate_group_settled_records_total{job="quorate",instance="a",group="g",topic="t"}', values: 0+9x180}
      - {series: 'quorate_group_aside_records_total{job="quorate",instance="a",group="g",topic="t"}', values: 0x180}
    promql_expr_test:
      - {expr: 'count(count_over_time(ALERTS{alertstate="firing"}[1d])) or vector(0)', eval_time: 3h, exp_samples: [{labels: '{}', value: 0}]}
  - name: parked records raise an alert for as long as they are parked
    interval: 1m
    input_series:
      - {series: 'quorate_group_aside{job="quorate",instance="a",group="g",topic="t"}', values: 3x60 0x5}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 60m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 62m, exp_samples: [{labels: '{}', value: 0}]}
  - name: a record that has failed five times raises an alert after three minutes
    interval: 1m
    input_series:
      - {series: 'quorate_group_failed_attempts_max{job="quorate",instance="a",group="g",topic="t"}', values: 4x9 5x9 0x5}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 12m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 13m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 21m, exp_samples: [{labels: '{}', value: 0}]}
  - name: a paused group raises one alert after an hour, and the others after its pause
    interval: 1m
    input_series:
      - {series: 'quorate_group_paused{job="quorate",instance="a",group="g",topic="t"}', values: 1x70 0x20}
      - {series: 'quorate_group_lag_records{job="quorate",instance="a",group="g",topic="t"}', values: 9x90}
      - {series: 'quorate_group_lag_seconds{job="quorate",instance="a",group="g",topic="t"}', values: 0+60x90}
      - {series: 'quorate_group_members{job="quorate",instance="a",group="g",topic="t"}', values: 1x90}
      - {series: 'quorate_group_failed_attempts_max{job="quorate",instance="a",group="g",topic="t"}', values: 9x90}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 59m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 61m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 85m, exp_samples: [{labels: '{}', value: 3}]}
  - name: a missed record raises an alert at the next evaluation, also in a paused group
    interval: 1m
    input_series:
      - {series: 'quorate_group_paused{job="quorate",instance="a",group="g",topic="t"}', values: 1x30}
      - {series: 'quorate_group_missed_records_total{job="quorate",instance="a",group="g",topic="t"}', values: 0x19 1x9}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 19m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 20m, exp_samples: [{labels: '{}', value: 1}]}
  - name: each refused webhook raises an alert, also the first one
    interval: 1m
    input_series:
      - {series: 'quorate_http_publish_errors_total{job="quorate",instance="a",status="413"}', values: _x20 1x29 2x20}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 19m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 20m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 40m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 50m, exp_samples: [{labels: '{}', value: 1}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 65m, exp_samples: [{labels: '{}', value: 0}]}
  - name: status 503 of a publish raises an alert only if it lasts
    interval: 1m
    input_series:
      - {series: 'quorate_http_publish_errors_total{job="quorate",instance="a",status="503"}', values: _x5 1 50 90x32 90+1x30}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 6m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 15m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 22m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 50m, exp_samples: [{labels: '{}', value: 0}]}
      - {expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 60m, exp_samples: [{labels: '{}', value: 1}]}
