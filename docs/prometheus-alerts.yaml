# Alerts about lock nodes and their clients. docs/monitoring.md says what to do about each.
groups:
  - name: redlock-nodes # from `redlock doctor --prometheus`
    rules:
      - alert: RedlockNoQuorum
        expr: redlock_doctor_quorum_met == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: Host {{ $labels.instance }} cannot acquire locks, because it has no quorum
      - alert: RedlockNoSpareNode
        expr: redlock_doctor_tolerated_failures == 0 and redlock_doctor_quorum_met == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: One more node failure would leave {{ $labels.instance }} without a quorum
      - alert: RedlockNodeWithoutVote
        expr: redlock_doctor_node_votes == 0
        for: 5m # a quarantine lasts 22 s
        labels: { severity: warning }
        annotations:
          summary: Node {{ $labels.node }} does not count towards the quorum
      - alert: RedlockClockApart
        expr: abs(redlock_doctor_clock_offset_seconds) > 0.1 # the drift of a ttl of 10 s
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: The clock of {{ $labels.node }} is off by {{ $value | humanizeDuration }}
      - alert: RedlockSlowWrites
        expr: redlock_doctor_write_seconds > 0.125 # half of node_timeout
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: Writes to {{ $labels.node }} take up to {{ $value | humanizeDuration }}
      - alert: RedlockProblem
        expr: redlock_doctor_problems > 0
        for: 1h # a restart is over by then
        labels: { severity: warning }
        annotations:
          summary: redlock doctor on {{ $labels.instance }} reports {{ $value }} problem(s)
      - alert: RedlockDoctorSilent
        expr: time() - node_textfile_mtime_seconds{file=~".*redlock.*"} > 300 or absent(node_textfile_mtime_seconds{file=~".*redlock.*"})
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: redlock doctor {{ with $labels.instance }}on {{ . }} {{ end }}has stopped reporting metrics
  - name: redlock-jobs # from `redlock list --prometheus`
    rules:
      - alert: RedlockJobFailed
        expr: redlock_lock_exit_code != 0
        labels: { severity: warning }
        annotations:
          summary: The last run of {{ $labels.lock }} failed with exit code {{ $value }}
      # Services hold their locks for longer, but never leave an exit code.
      - alert: RedlockJobHangs
        expr: redlock_lock_held_seconds > 86400 and on (instance, lock) last_over_time(redlock_lock_exit_code[7d]) >= 0
        labels: { severity: warning }
        annotations:
          summary: The job {{ $labels.lock }} has been running for {{ $value | humanizeDuration }}, and blocks further runs
      # A run that loses its lock, reaches max_hold or cannot start leaves no exit code.
      - alert: RedlockJobOverdue
        expr: >-
          last_over_time(redlock_lock_exit_code[7d])
          unless on (lock) last_over_time(redlock_lock_exit_code[24h])
        labels: { severity: warning }
        annotations:
          summary: The job {{ $labels.lock }} has stopped finishing its runs
  - name: redlock-clients # from the feature `metrics`
    rules:
      - alert: RedlockLeasesLost
        expr: increase(redlock_losses_total{reason=~"expired|denied"}[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: Clients on {{ $labels.instance }} lost locks that they were holding
      - alert: RedlockClientsWithoutQuorum
        expr: >-
          rate(redlock_attempts_total{outcome="no quorum"}[2m]) > 0
          unless ignoring (outcome) rate(redlock_attempts_total{outcome=~"won|contended"}[2m]) > 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: Clients on {{ $labels.instance }} cannot acquire locks, because they have no quorum
      # 26 hours suit a daily job. The range covers replicas that are gone, and the last line spares a new job.
      - alert: RedlockPeriodicJobOverdue
        expr: >-
          time() - max by (lock, job, namespace) (max_over_time(redlock_job_last_success_timestamp_seconds[7d])) > 26 * 3600
          and on (lock, job, namespace) last_over_time(redlock_job_last_success_timestamp_seconds[6d] offset 26h)
        labels: { severity: warning }
        annotations:
          summary: The periodic job {{ $labels.lock }} has not succeeded on any replica for 26 hours
