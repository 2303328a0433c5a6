# What happens to clients and nodes, and which alerts of docs/prometheus-alerts.yaml fire. Played by scripts/alerts.sh.
rule_files: [../docs/prometheus-alerts.yaml]
evaluation_interval: 15s
tests:
  - name: the first lock that a process loses
    interval: 15s
    input_series:
      - series: redlock_losses_total{reason="expired", instance="web-1"}
        values: 0 0 1 1
    alert_rule_test:
      - { alertname: RedlockLeasesLost, eval_time: 15s, exp_alerts: [] }
      - alertname: RedlockLeasesLost
        eval_time: 30s
        exp_alerts:
          - exp_labels: { severity: warning, reason: expired, instance: web-1 }
            exp_annotations: { summary: Clients on web-1 lost locks that they were holding }

  - name: a client that gets no locks
    interval: 15s
    input_series:
      - series: redlock_attempts_total{outcome="no quorum", instance="web-1"}
        values: 0 0 1+1x20
    alert_rule_test:
      - { alertname: RedlockClientsWithoutQuorum, eval_time: 2m, exp_alerts: [] }
      - alertname: RedlockClientsWithoutQuorum
        eval_time: 4m
        exp_alerts:
          - exp_labels: { severity: critical, outcome: no quorum, instance: web-1 }
            exp_annotations: { summary: "Clients on web-1 cannot acquire locks, because they have no quorum" }

  - name: a single attempt that fails
    interval: 15s
    input_series:
      - series: redlock_attempts_total{outcome="no quorum", instance="web-1"}
        values: 0 0 1x30
    alert_rule_test:
      - { alertname: RedlockClientsWithoutQuorum, eval_time: 3m, exp_alerts: [] }
      - { alertname: RedlockClientsWithoutQuorum, eval_time: 5m, exp_alerts: [] }

  - name: two short stalls among attempts that get a quorum, and a client whose attempts all begin to fail
    interval: 15s
    input_series:
      - series: redlock_attempts_total{outcome="no quorum", instance="wins"}
        values: 0x10 1x5 2x30
      - series: redlock_attempts_total{outcome="won", instance="wins"}
        values: 0+100x47
      - series: redlock_attempts_total{outcome="no quorum", instance="waits"}
        values: 0x10 1x5 2x30
      - series: redlock_attempts_total{outcome="contended", instance="waits"}
        values: 0+100x47
      - series: redlock_attempts_total{outcome="no quorum", instance="cut off"}
        values: 0x3 0+100x43
      - series: redlock_attempts_total{outcome="won", instance="cut off"}
        values: 0+100x3 400x43
    alert_rule_test:
      - alertname: RedlockClientsWithoutQuorum
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical, outcome: no quorum, instance: cut off }
            exp_annotations: { summary: "Clients on cut off cannot acquire locks, because they have no quorum" }

  - name: services whose tries are refused without an attempt, with rare stalls or until an outage
    interval: 1m
    input_series:
      - { series: 'redlock_attempts_total{outcome="no quorum", instance="rare"}', values: 0+1x15 }
      - { series: 'redlock_attempts_total{outcome="contended", instance="rare"}', values: 1x15 }
      - { series: 'redlock_wait_seconds_count{outcome="contended", instance="rare"}', values: 0+40x15 }
      - { series: 'redlock_wait_seconds_count{outcome="contended", kind="job", instance="rare"}', values: 0+40x15 }
      - { series: 'redlock_attempts_total{outcome="no quorum", instance="outage"}', values: 0 0+100x14 }
      - { series: 'redlock_wait_seconds_count{outcome="contended", kind="job", instance="outage"}', values: 0 100x14 }
    alert_rule_test:
      - alertname: RedlockClientsWithoutQuorum
        eval_time: 7m
        exp_alerts:
          - exp_labels: { severity: critical, outcome: no quorum, instance: outage }
            exp_annotations: { summary: "Clients on outage cannot acquire locks, because they have no quorum" }
      - alertname: RedlockAttemptsFailing
        eval_time: 15m
        exp_alerts:
          - exp_labels: { severity: warning, outcome: no quorum, instance: outage }
            exp_annotations: { summary: "On outage, 100% of the lock attempts get no quorum" }

  - name: nodes that keep stalling, rare failures, and an outage of five minutes
    interval: 1m
    input_series:
      - { series: 'redlock_attempts_total{outcome="no quorum", instance="stalls"}', values: 0+3x12 }
      - { series: 'redlock_attempts_total{outcome="won", instance="stalls"}', values: 0+97x12 }
      - { series: 'redlock_attempts_total{outcome="no quorum", instance="rare"}', values: 0+1x12 }
      - { series: 'redlock_attempts_total{outcome="contended", instance="rare"}', values: 0+99x12 }
      - { series: 'redlock_attempts_total{outcome="no quorum", instance="outage"}', values: 0x6 100+100x4 500 }
    alert_rule_test:
      - alertname: RedlockAttemptsFailing
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: warning, outcome: no quorum, instance: stalls }
            exp_annotations: { summary: "On stalls, 3% of the lock attempts get no quorum" }

  - name: one node is lost, and then another one
    interval: 1m
    input_series:
      - series: redlock_doctor_quorum_met{instance="web-1"}
        values: 1x9 0x5
      - series: redlock_doctor_tolerated_failures{instance="web-1"}
        values: 1 0x14
    alert_rule_test:
      - { alertname: RedlockNoQuorum, eval_time: 9m, exp_alerts: [] }
      - alertname: RedlockNoSpareNode
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: warning, instance: web-1 }
            exp_annotations: { summary: "One more node failure would leave web-1 without a quorum" }
      - alertname: RedlockNoQuorum
        eval_time: 12m
        exp_alerts:
          - exp_labels: { severity: critical, instance: web-1 }
            exp_annotations: { summary: "Host web-1 cannot acquire locks, because it has no quorum" }

  - name: a job that fails, and one that hangs beside a service
    interval: 30m
    input_series:
      - series: redlock_lock_exit_code{lock="nightly", instance="web-1"}
        values: 0x9 _x60 4x9
      - series: redlock_lock_held_seconds{lock="nightly", instance="web-1"}
        values: _x9 1800+1800x59 _x9
      - series: redlock_lock_held_seconds{lock="scheduler", instance="web-1"}
        values: 900000+1800x80
    alert_rule_test:
      - { alertname: RedlockJobFailed, eval_time: 4h, exp_alerts: [] }
      - { alertname: RedlockJobHangs, eval_time: 28h, exp_alerts: [] }
      - alertname: RedlockJobHangs
        eval_time: 30h
        exp_alerts:
          - exp_labels: { severity: warning, lock: nightly, instance: web-1 }
            exp_annotations: { summary: "The job nightly has been running for 1d 2h 0m 0s, and blocks further runs" }
      - alertname: RedlockJobFailed
        eval_time: 36h
        exp_alerts:
          - exp_labels: { severity: warning, lock: nightly, instance: web-1 }
            exp_annotations: { summary: The last run of nightly failed with exit code 4 }

  - name: a nightly job that max_hold ends or whose program is missing for one night, beside one that finishes
    interval: 1h
    input_series:
      - series: redlock_lock_exit_code{lock="hangs", instance="web-1"}
        values: 0x21 _x26 0x21
      - series: redlock_lock_exit_code{lock="finishes", instance="web-1"}
        values: 0x21 _x2 0x21 _x2 0x21
    alert_rule_test:
      - { alertname: RedlockJobOverdue, eval_time: 44h, exp_alerts: [] }
      - { alertname: RedlockJobOverdue, eval_time: 49h, exp_alerts: [] }
      - alertname: RedlockJobOverdue
        eval_time: 46h
        exp_alerts:
          - exp_labels: { severity: warning, lock: hangs, instance: web-1 }
            exp_annotations: { summary: The job hangs has stopped finishing its runs }

  - name: periodic jobs that stop, that never succeed, that are new, and whose last success was on a replica that is gone
    interval: 1h
    input_series:
      - series: redlock_job_last_success_timestamp_seconds{lock="stops", instance="web-1"}
        values: 0 3600x29
      - series: redlock_job_last_success_timestamp_seconds{lock="never", instance="web-1"}
        values: 0x30
      - series: redlock_job_last_success_timestamp_seconds{lock="new", instance="web-1"}
        values: _x10 0x20
      - series: redlock_job_last_success_timestamp_seconds{lock="moved", instance="web-1"}
        values: 0x9 36000
      - series: redlock_job_last_success_timestamp_seconds{lock="moved", instance="web-2"}
        values: 0x30
    alert_rule_test:
      - { alertname: RedlockPeriodicJobOverdue, eval_time: 25h, exp_alerts: [] }
      - alertname: RedlockPeriodicJobOverdue
        eval_time: 28h
        exp_alerts:
          - exp_labels: { severity: warning, lock: stops }
            exp_annotations: { summary: The periodic job stops has not succeeded on any replica for 26 hours }
          - exp_labels: { severity: warning, lock: never }
            exp_annotations: { summary: The periodic job never has not succeeded on any replica for 26 hours }

  # StatsD has no such gauge before a job's first success.
  - name: periodic jobs that never succeed, and have no time of a last success
    interval: 1m
    input_series:
      - { series: 'redlock_job_ticks_total{lock="minutely", outcome="failed"}', values: 0+1x30 stale }
      - { series: 'redlock_job_ticks_total{lock="hourly", outcome="failed"}', values: 0x59 1x59 2x59 }
    alert_rule_test:
      - alertname: RedlockPeriodicJobFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { severity: warning, lock: minutely }
            exp_annotations: { summary: The ticks of the periodic job minutely keep failing }
      - alertname: RedlockPeriodicJobFailing
        eval_time: 179m
        exp_alerts:
          - exp_labels: { severity: warning, lock: hourly }
            exp_annotations: { summary: The ticks of the periodic job hourly keep failing }
      - { alertname: RedlockPeriodicJobOverdue, eval_time: 25h, exp_alerts: [] }
      - alertname: RedlockPeriodicJobOverdue
        eval_time: 27h
        exp_alerts:
          - exp_labels: { severity: warning, lock: minutely }
            exp_annotations: { summary: The periodic job minutely has not succeeded on any replica for 26 hours }
          - exp_labels: { severity: warning, lock: hourly }
            exp_annotations: { summary: The periodic job hourly has not succeeded on any replica for 26 hours }

  - name: a periodic job whose replicas are all gone, and one that succeeds only in staging and in another service
    interval: 1h
    input_series:
      - series: redlock_job_last_success_timestamp_seconds{lock="gone", job="shop", namespace="production"}
        values: 0 3600
      - series: redlock_job_last_success_timestamp_seconds{lock="report", job="shop", namespace="production"}
        values: 0 3600x59
      - series: redlock_job_last_success_timestamp_seconds{lock="report", job="shop", namespace="staging"}
        values: 0+3600x60
      - series: redlock_job_last_success_timestamp_seconds{lock="report", job="billing", namespace="production"}
        values: 0+3600x60
    alert_rule_test:
      - { alertname: RedlockPeriodicJobOverdue, eval_time: 26h, exp_alerts: [] }
      - alertname: RedlockPeriodicJobOverdue
        eval_time: 60h
        exp_alerts:
          - exp_labels: { severity: warning, lock: gone, job: shop, namespace: production }
            exp_annotations: { summary: The periodic job gone has not succeeded on any replica for 26 hours }
          - exp_labels: { severity: warning, lock: report, job: shop, namespace: production }
            exp_annotations: { summary: The periodic job report has not succeeded on any replica for 26 hours }

  - name: a lost lock with a kind
    interval: 15s
    input_series:
      - { series: 'redlock_losses_total{kind="account", reason="denied", instance="web-1"}', values: 0 0 1 1 }
    alert_rule_test:
      - alertname: RedlockLeasesLost
        eval_time: 30s
        exp_alerts:
          - exp_labels: { severity: warning, kind: account, reason: denied, instance: web-1 }
            exp_annotations: { summary: Clients on web-1 lost account locks that they were holding }

  - name: only the cron line of list has ever written its file, until doctor writes its own
    interval: 1m
    input_series:
      - { series: 'node_textfile_mtime_seconds{file="redlock-jobs.prom"}', values: 0+60x20 }
      - { series: redlock_doctor_quorum_met, values: _x10 1x10 }
    alert_rule_test:
      - alertname: RedlockDoctorSilent
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: warning }
            exp_annotations: { summary: redlock doctor has stopped reporting metrics }
      - { alertname: RedlockDoctorSilent, eval_time: 11m, exp_alerts: [] }

  - name: elections whose leader steps down for good, that never have one, whose replicas are gone, and that have one only in staging
    interval: 1m
    input_series:
      - { series: 'redlock_leader{election="ends", instance="web-1"}', values: 1x4 0x70 }
      - { series: 'redlock_leader{election="ends", instance="web-2"}', values: 0x75 }
      - { series: 'redlock_leader{election="gone", instance="web-1"}', values: 1x4 stale }
      - { series: 'redlock_leader{election="never", namespace="production"}', values: 0x9 1x65 }
      - { series: 'redlock_leader{election="never", namespace="staging"}', values: 1x75 }
    alert_rule_test:
      - { alertname: RedlockNoLeader, eval_time: 2m, exp_alerts: [] }
      - alertname: RedlockNoLeader
        eval_time: 9m
        exp_alerts:
          - exp_labels: { severity: warning, election: ends }
            exp_annotations: { summary: The election ends has no leader }
          - exp_labels: { severity: warning, election: gone }
            exp_annotations: { summary: The election gone has no leader }
          - exp_labels: { severity: warning, election: never, namespace: production }
            exp_annotations: { summary: The election never has no leader }
      - alertname: RedlockNoLeader
        eval_time: 70m
        exp_alerts:
          - exp_labels: { severity: warning, election: ends }
            exp_annotations: { summary: The election ends has no leader }

  # The clock of a test starts at 1970, so each job has its last success after 200 minutes.
  - name: a minutely and an hourly job that begin to fail, and one that misses all its ticks
    interval: 1m
    input_series:
      - { series: 'redlock_job_ticks_total{lock="minutely", outcome="failed"}', values: 0x200 1+1x180 }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="minutely"}', values: 0+60x200 12000x180 }
      - { series: 'redlock_job_ticks_total{lock="hourly", outcome="lost", instance="web-1"}', values: 0x259 1x120 }
      - { series: 'redlock_job_ticks_total{lock="hourly", outcome="failed", instance="web-2"}', values: 0x319 1x60 }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="hourly"}', values: 0x199 12000x180 }
      - { series: 'redlock_job_ticks_total{lock="cut off", outcome="missed"}', values: 0x200 1+1x30 31x150 }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="cut off"}', values: 0+60x200 12000x30 13920+60x150 }
    alert_rule_test:
      - { alertname: RedlockPeriodicJobFailing, eval_time: 220m, exp_alerts: [] }
      - alertname: RedlockPeriodicJobFailing
        eval_time: 225m
        exp_alerts:
          - exp_labels: { severity: warning, lock: minutely }
            exp_annotations: { summary: The ticks of the periodic job minutely keep failing }
          - exp_labels: { severity: warning, lock: cut off }
            exp_annotations: { summary: The ticks of the periodic job cut off keep failing }
      - alertname: RedlockPeriodicJobFailing
        eval_time: 365m
        exp_alerts:
          - exp_labels: { severity: warning, lock: minutely }
            exp_annotations: { summary: The ticks of the periodic job minutely keep failing }
          - exp_labels: { severity: warning, lock: hourly }
            exp_annotations: { summary: The ticks of the periodic job hourly keep failing }

  # Each restart resets the last success. Beside them are a job whose runs take hours, one that fails, and one that dies once.
  - name: a minutely and an hourly job that begin to kill their process
    interval: 1m
    input_series:
      - { series: 'redlock_job_last_tick_timestamp_seconds{lock="minutely"}', values: 0+60x380 }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="minutely"}', values: 0+60x200 0x179 }
      - { series: 'redlock_job_last_tick_timestamp_seconds{lock="hourly"}', values: 8400x199 12000x59 15600x59 19200x59 22800 }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="hourly"}', values: 8400x199 12000x59 0x120 }
      - { series: 'redlock_job_last_tick_timestamp_seconds{lock="long"}', values: 0+60x380 }
      - { series: 'redlock_job_ticks_total{lock="long", outcome="skipped"}', values: 0+1x380 }
      - { series: 'redlock_job_last_tick_timestamp_seconds{lock="fails"}', values: 0+60x380 }
      - { series: 'redlock_job_ticks_total{lock="fails", outcome="failed"}', values: 0+1x380 }
      - { series: 'redlock_job_last_tick_timestamp_seconds{lock="once"}', values: 0x199 12000x180 }
    alert_rule_test:
      - { alertname: RedlockPeriodicJobUnfinished, eval_time: 220m, exp_alerts: [] }
      - alertname: RedlockPeriodicJobUnfinished
        eval_time: 225m
        exp_alerts:
          - exp_labels: { severity: warning, lock: minutely }
            exp_annotations: { summary: "The periodic job minutely has ticks, but none of its runs ends" }
      - alertname: RedlockPeriodicJobUnfinished
        eval_time: 365m
        exp_alerts:
          - exp_labels: { severity: warning, lock: minutely }
            exp_annotations: { summary: "The periodic job minutely has ticks, but none of its runs ends" }
          - exp_labels: { severity: warning, lock: hourly }
            exp_annotations: { summary: "The periodic job hourly has ticks, but none of its runs ends" }

  # The replicas are replaced after 200 and 205 minutes. No leader is scraped for two minutes each time. The deploy interrupts
  # a run of several hours twice, and the first old replica misses a tick. Another job fails every other tick, and a third fails once.
  - name: a healthy service during a rolling deploy
    interval: 1m
    input_series:
      - { series: 'redlock_leader{election="outbox", instance="old-1"}', values: 1x199 stale }
      - { series: 'redlock_leader{election="outbox", instance="old-2"}', values: 0x201 1x2 stale }
      - { series: 'redlock_leader{election="outbox", instance="new-1"}', values: _x201 0x5 1x200 }
      - { series: 'redlock_leader{election="outbox", instance="new-2"}', values: _x206 0x200 }
      - { series: 'redlock_job_ticks_total{lock="long", outcome="interrupted", instance="old-1"}', values: 0x198 1 stale }
      - { series: 'redlock_job_ticks_total{lock="long", outcome="missed", instance="old-1"}', values: 0x198 1 stale }
      - { series: 'redlock_job_ticks_total{lock="long", outcome="interrupted", instance="old-2"}', values: 0x203 1 stale }
      - { series: 'redlock_job_ticks_total{lock="long", outcome="skipped", instance="new-2"}', values: _x206 0+1x200 }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="long", instance="old-1"}', values: 60x199 stale }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="long", instance="new-2"}', values: _x206 0x200 }
      - { series: 'redlock_job_last_tick_timestamp_seconds{lock="long", instance="new-1"}', values: _x201 12060x200 }
      - { series: 'redlock_job_last_tick_timestamp_seconds{lock="long", instance="new-2"}', values: _x206 12360+60x200 }
      - { series: 'redlock_job_ticks_total{lock="flaky", outcome="failed", instance="old-2"}', values: 0+1x204 stale }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="flaky", instance="old-2"}', values: 0+60x204 stale }
      - { series: 'redlock_job_ticks_total{lock="flaky", outcome="failed", instance="new-1"}', values: _x201 0+1x200 }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="flaky", instance="new-1"}', values: _x201 0x5 12420+60x195 }
      - { series: 'redlock_job_ticks_total{lock="once", outcome="failed", instance="new-1"}', values: _x201 0x9 1x190 }
      - { series: 'redlock_job_last_success_timestamp_seconds{lock="once", instance="new-1"}', values: _x201 0x200 }
    promql_expr_test:
      - expr: count_over_time(ALERTS{alertname=~"RedlockNoLeader|RedlockPeriodicJob.*", alertstate="firing"}[400m])
        eval_time: 400m
        exp_samples: []
