# Prometheus alert rules for programs that export Quorlock's metrics. See docs/operations/metrics.md.
#
# `increase()` misses the first event of a counter that did not start at 0. Rules for rare events therefore have the form
# `(counter unless counter existed before the window) or increase(counter)`, which counts a new series in full.
groups:
  - name: quorlock
    rules:
      - alert: QuorlockQuorumUnavailable
        expr: |
          sum by (job) (rate(quorlock_acquire_total{outcome="QuorumUnavailable"}[5m]))
            / sum by (job) (rate(quorlock_acquire_total[5m]))
            > 0.05
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} cannot reach a majority of the lock servers"
          description: "{{ $value | humanizePercentage }} of acquire calls fail. Run `quorlock health --all`."

      # Unlike the previous rule, this rule also fires for a process that rarely acquires a lock.
      - alert: QuorlockTooFewVotingNodes
        expr: min by (job) (quorlock_nodes_voting / (quorlock_nodes_configured > 0)) <= 0.5
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "Too few lock servers of {{ $labels.job }} can vote"
          description: "Locks cannot be acquired, and scheduled jobs cannot start. Run `quorlock health --all`."

      - alert: QuorlockLockLost
        expr: |
          sum by (job, reason) (
            (
              quorlock_lost_total{reason!~"broken|closed|resigned"}
                unless last_over_time(quorlock_lost_total[1h] offset 10m)
            )
            or increase(quorlock_lost_total{reason!~"broken|closed|resigned"}[10m])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} lost a lock that it held ({{ $labels.reason }})"
          description: "Another process may have run the same work. The `lost` event has the lock's name."

      - alert: QuorlockLockBroken
        expr: |
          sum by (job) (
            (quorlock_lost_total{reason="broken"} unless last_over_time(quorlock_lost_total[1h] offset 10m))
            or increase(quorlock_lost_total{reason="broken"}[10m])
          ) > 0
        labels:
          severity: info
        annotations:
          summary: "An operator broke a lock that {{ $labels.job }} held"
          description: "The `lost` event shows who broke the lock and why."

      - alert: QuorlockScheduleFailed
        expr: |
          sum by (job) (
            (quorlock_firings_failed_total unless last_over_time(quorlock_firings_failed_total[1h] offset 10m))
            or increase(quorlock_firings_failed_total[10m])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: "A scheduled job of {{ $labels.job }} failed"
          description: "Find the error in the application's log. `quorlock inspect NAME` shows a schedule's last run."

      # With overlap="latest", a healthy slow job always has one firing waiting, and skips the others. In a process that
      # skips firings, one overdue firing therefore counts only after an hour in which no long runs have ended.
      - alert: QuorlockScheduleOverdue
        expr: |
          max by (job) (
            quorlock_firings_overdue > 1
            or (quorlock_firings_overdue > 0 unless increase(quorlock_firings_skipped_total[1h]) > 0)
            or (
              (quorlock_firings_overdue > 0 and quorlock_firings_overdue offset 1h > 0)
                unless on (job) sum by (job) (increase(quorlock_hold_seconds_sum[1h])) > 900
            )
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A scheduled job of {{ $labels.job }} is overdue"
          description: "An earlier run has not ended, a firing is unfinished, or there is no quorum. Run `quorlock ls --held-over 15m` and `quorlock inspect NAME`."

      # Publishers count the tickets that they replace, and workers count the tickets that arrive too late. `for` is
      # longer than the window, so that a single burst does not fire the alert.
      - alert: QuorlockTicketsExpiring
        expr: |
          sum by (job) (increase(quorlock_tickets_expired_total[30m])) > 0
            or sum by (job) (increase(quorlock_tickets_late_total[30m])) > 0
        for: 45m
        labels:
          severity: warning
        annotations:
          summary: "Tickets of {{ $labels.job }} keep expiring in the queue"
          description: "Workers are behind or stopped, or the queue loses jobs. Check the queue's length and its workers. `quorlock inspect NAME` shows a job's state."

      # The window exceeds the longest pause of 10 minutes, so the alert continues from one crash to the next.
      # `max_over_time` also counts a new worker that has already died.
      - alert: QuorlockJobsPaused
        expr: |
          sum by (job) (
            (
              max_over_time(quorlock_jobs_paused_total[15m])
                unless last_over_time(quorlock_jobs_paused_total[1h] offset 15m)
            )
            or increase(quorlock_jobs_paused_total[15m])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: "Jobs of {{ $labels.job }} are paused after crashes"
          description: "Workers died twice in a row while running these jobs. `quorlock ls` marks paused jobs. After you fix the crash, `quorlock break` or `quorlock free-queued` ends the pauses."

      - alert: QuorlockWaitersStalled
        expr: |
          sum by (job, instance) (min_over_time(quorlock_waiters[5m])) > 0
            unless sum by (job, instance) (increase(quorlock_acquire_total{outcome="acquired"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is waiting for locks and acquires none"
          description: "A lock may be stuck. Run `quorlock ls --held-over 5m`."

      - alert: QuorlockAcquireTimeouts
        expr: |
          sum by (job) (rate(quorlock_acquire_total{outcome="Timeout"}[5m]))
            / sum by (job) (rate(quorlock_acquire_total[5m]))
            > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} times out while it waits for locks"
          description: "{{ $value | humanizePercentage }} of acquire calls time out. Run `quorlock ls`."

      - alert: QuorlockRenewalsLate
        expr: |
          sum by (job) (rate(quorlock_renew_margin_seconds_bucket{le="0.5"}[5m]))
            / sum by (job) (rate(quorlock_renew_margin_seconds_count[5m]))
            > 0.01
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} renews locks shortly before they expire"
          description: "{{ $value | humanizePercentage }} of renewals had at most 0.5 s left. Check for slow servers, or increase `ttl`."

      - alert: QuorlockNodeUnavailable
        expr: max by (job) (quorlock_nodes_configured - quorlock_nodes_voting) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A lock server of {{ $labels.job }} is unavailable"
          description: "Locks fail if a majority of the servers is unavailable. Run `quorlock health --all`."

      - alert: QuorlockNodeRejectsRequests
        expr: |
          sum by (job, class) (
            (
              quorlock_node_fault_total{class=~"operator|permission|topology"}
                unless last_over_time(quorlock_node_fault_total[1h] offset 10m)
            )
            or increase(quorlock_node_fault_total{class=~"operator|permission|topology"}[10m])
          ) > 0
        labels:
          severity: warning
        annotations:
          summary: "A lock server rejects requests from {{ $labels.job }} ({{ $labels.class }})"
          description: "Retrying will not help. Run `quorlock health --all` with the application's credentials."

      - alert: QuorlockNodeLostData
        expr: |
          sum by (job) (
            (quorlock_node_guard_total{change="guarded"} unless last_over_time(quorlock_node_guard_total[1h] offset 10m))
            or increase(quorlock_node_guard_total{change="guarded"}[10m])
          ) > 0
        labels:
          severity: info
        annotations:
          summary: "A lock server of {{ $labels.job }} is new or restarted without its data"
          description: "The server does not vote until its earlier locks have expired or were written back. Do not restart another server yet."
