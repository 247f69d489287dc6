# Unit tests of alerts.yml. Run them with `make test-alerts`.
#
# In each test, the alert must fire for the job `shop` and for no other job. Samples are one minute apart.
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: Many calls fail without a quorum
    interval: 1m
    input_series:
      - series: 'quorlock_acquire_total{job="shop", outcome="acquired"}'
        values: 0+50x30
      - series: 'quorlock_acquire_total{job="shop", outcome="QuorumUnavailable"}'
        values: 0+50x10 500x20
      - series: 'quorlock_acquire_total{job="rare", outcome="acquired"}'
        values: 0+99x30
      - series: 'quorlock_acquire_total{job="rare", outcome="QuorumUnavailable"}'
        values: 0+1x30
      - series: 'quorlock_acquire_total{job="contended", outcome="Timeout"}'
        values: 0+50x30
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorlockQuorumUnavailable
        exp_alerts: []
      - eval_time: 8m
        alertname: QuorlockQuorumUnavailable
        exp_alerts:
          - exp_labels: { job: shop, severity: critical }
            exp_annotations:
              summary: "shop cannot reach a majority of the lock servers"
              description: "50% of acquire calls fail. Run `quorlock health --all`."
      - eval_time: 20m
        alertname: QuorlockQuorumUnavailable
        exp_alerts: []

  - name: A lock is lost
    interval: 1m
    input_series:
      - series: 'quorlock_lost_total{job="shop", reason="expired"}'
        values: 0x20 1x20
      - series: 'quorlock_lost_total{job="planned", reason="broken"}'
        values: 0+1x40
      - series: 'quorlock_lost_total{job="planned", reason="closed"}'
        values: 0+1x40
      - series: 'quorlock_lost_total{job="planned", reason="resigned"}'
        values: 0+1x40
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorlockLockLost
        exp_alerts: []
      - eval_time: 22m
        alertname: QuorlockLockLost
        exp_alerts:
          - exp_labels: { job: shop, reason: expired, severity: warning }
            exp_annotations:
              summary: "shop lost a lock that it held (expired)"
              description: "Another process may have run the same work. The `lost` event has the lock's name."
      - eval_time: 35m
        alertname: QuorlockLockLost
        exp_alerts: []

  - name: The first loss creates the series
    interval: 1m
    input_series:
      - series: 'quorlock_lost_total{job="shop", reason="majority"}'
        values: _x20 1x20
    alert_rule_test:
      - eval_time: 19m
        alertname: QuorlockLockLost
        exp_alerts: []
      - eval_time: 21m
        alertname: QuorlockLockLost
        exp_alerts:
          - exp_labels: { job: shop, reason: majority, severity: warning }
            exp_annotations:
              summary: "shop lost a lock that it held (majority)"
              description: "Another process may have run the same work. The `lost` event has the lock's name."
      - eval_time: 35m
        alertname: QuorlockLockLost
        exp_alerts: []

  - name: A gap in scraping does not repeat an old loss
    interval: 1m
    input_series:
      - series: 'quorlock_lost_total{job="shop", reason="expired"}'
        values: 1x20 stale _x15 1x20
    alert_rule_test:
      - eval_time: 40m
        alertname: QuorlockLockLost
        exp_alerts: []

  - name: A lock is broken
    interval: 1m
    input_series:
      - series: 'quorlock_lost_total{job="shop", reason="broken"}'
        values: 0x20 1x20
      - series: 'quorlock_lost_total{job="other", reason="expired"}'
        values: 0+1x40
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorlockLockBroken
        exp_alerts: []
      - eval_time: 22m
        alertname: QuorlockLockBroken
        exp_alerts:
          - exp_labels: { job: shop, severity: info }
            exp_annotations:
              summary: "An operator broke a lock that shop held"
              description: "The `lost` event shows who broke the lock and why."
      - eval_time: 35m
        alertname: QuorlockLockBroken
        exp_alerts: []

  - name: Callers wait, and none acquires a lock
    interval: 1m
    input_series:
      - series: 'quorlock_waiters{job="shop", instance="a"}'
        values: 3x20 0x10
      - series: 'quorlock_acquire_total{job="shop", instance="a", outcome="acquired"}'
        values: 7x30
      - series: 'quorlock_waiters{job="busy", instance="b"}'
        values: 3x30
      - series: 'quorlock_acquire_total{job="busy", instance="b", outcome="acquired"}'
        values: 0+5x30
      - series: 'quorlock_waiters{job="idle", instance="c"}'
        values: 0x30
      - series: 'quorlock_acquire_total{job="idle", instance="c", outcome="acquired"}'
        values: 7x30
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorlockWaitersStalled
        exp_alerts: []
      - eval_time: 15m
        alertname: QuorlockWaitersStalled
        exp_alerts:
          - exp_labels: { job: shop, instance: a, severity: warning }
            exp_annotations:
              summary: "a is waiting for locks and acquires none"
              description: "A lock may be stuck. Run `quorlock ls --held-over 5m`."
      - eval_time: 25m
        alertname: QuorlockWaitersStalled
        exp_alerts: []

  - name: Many calls time out
    interval: 1m
    input_series:
      - series: 'quorlock_acquire_total{job="shop", outcome="acquired"}'
        values: 0+75x30
      - series: 'quorlock_acquire_total{job="shop", outcome="Timeout"}'
        values: 0+25x20 500x10
      - series: 'quorlock_acquire_total{job="rare", outcome="acquired"}'
        values: 0+95x30
      - series: 'quorlock_acquire_total{job="rare", outcome="Timeout"}'
        values: 0+5x30
      - series: 'quorlock_acquire_total{job="polling", outcome="contended"}'
        values: 0+95x30
    alert_rule_test:
      - eval_time: 9m
        alertname: QuorlockAcquireTimeouts
        exp_alerts: []
      - eval_time: 15m
        alertname: QuorlockAcquireTimeouts
        exp_alerts:
          - exp_labels: { job: shop, severity: warning }
            exp_annotations:
              summary: "shop times out while it waits for locks"
              description: "25% of acquire calls time out. Run `quorlock ls`."
      - eval_time: 30m
        alertname: QuorlockAcquireTimeouts
        exp_alerts: []

  - name: Renewals are late
    interval: 1m
    input_series:
      - series: 'quorlock_renew_margin_seconds_bucket{job="shop", le="0.5"}'
        values: 0+10x20 200x10
      - series: 'quorlock_renew_margin_seconds_count{job="shop"}'
        values: 0+100x30
      - series: 'quorlock_renew_margin_seconds_bucket{job="timely", le="0.5"}'
        values: 0x30
      - series: 'quorlock_renew_margin_seconds_bucket{job="timely", le="10"}'
        values: 0+100x30
      - series: 'quorlock_renew_margin_seconds_count{job="timely"}'
        values: 0+100x30
    alert_rule_test:
      - eval_time: 9m
        alertname: QuorlockRenewalsLate
        exp_alerts: []
      - eval_time: 15m
        alertname: QuorlockRenewalsLate
        exp_alerts:
          - exp_labels: { job: shop, severity: warning }
            exp_annotations:
              summary: "shop renews locks shortly before they expire"
              description: "10% of renewals had at most 0.5 s left. Check for slow servers, or increase `ttl`."
      - eval_time: 30m
        alertname: QuorlockRenewalsLate
        exp_alerts: []

  - name: One server fails, then a second, and both recover
    interval: 1m
    input_series:
      - series: 'quorlock_nodes_configured{job="shop"}'
        values: 3x200
      - series: 'quorlock_nodes_voting{job="shop"}'
        values: 3x10 2x140 1x10 3x30
      - series: 'quorlock_nodes_configured{job="brief"}'
        values: 3x200
      - series: 'quorlock_nodes_voting{job="brief"}'
        values: 3x138 1 1 3x50
    alert_rule_test:
      - eval_time: 140m
        alertname: QuorlockNodeUnavailable
        exp_alerts:
          - exp_labels: { job: shop, severity: warning }
            exp_annotations:
              summary: "A lock server of shop is unavailable"
              description: "Locks fail if a majority of the servers is unavailable. Run `quorlock health --all`."
      - eval_time: 140m
        alertname: QuorlockTooFewVotingNodes
        exp_alerts: []
      - eval_time: 160m
        alertname: QuorlockTooFewVotingNodes
        exp_alerts:
          - exp_labels: { job: shop, severity: critical }
            exp_annotations:
              summary: "Too few lock servers of shop can vote"
              description: "Locks cannot be acquired, and scheduled jobs cannot start. Run `quorlock health --all`."
      - eval_time: 165m
        alertname: QuorlockNodeUnavailable
        exp_alerts: []
      - eval_time: 165m
        alertname: QuorlockTooFewVotingNodes
        exp_alerts: []

  - name: A server rejects requests
    interval: 1m
    input_series:
      - series: 'quorlock_node_fault_total{job="shop", class="permission"}'
        values: _x20 3x20
      - series: 'quorlock_node_fault_total{job="network", class="timeout"}'
        values: 0+1x40
    alert_rule_test:
      - eval_time: 19m
        alertname: QuorlockNodeRejectsRequests
        exp_alerts: []
      - eval_time: 22m
        alertname: QuorlockNodeRejectsRequests
        exp_alerts:
          - exp_labels: { job: shop, class: permission, severity: warning }
            exp_annotations:
              summary: "A lock server rejects requests from shop (permission)"
              description: "Retrying will not help. Run `quorlock health --all` with the application's credentials."
      - eval_time: 35m
        alertname: QuorlockNodeRejectsRequests
        exp_alerts: []

  - name: A server restarts without its data
    interval: 1m
    input_series:
      - series: 'quorlock_node_guard_total{job="shop", change="guarded"}'
        values: 0x20 1x20
      - series: 'quorlock_node_guard_total{job="other", change="admitted"}'
        values: 0+1x40
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorlockNodeLostData
        exp_alerts: []
      - eval_time: 22m
        alertname: QuorlockNodeLostData
        exp_alerts:
          - exp_labels: { job: shop, severity: info }
            exp_annotations:
              summary: "A lock server of shop is new or restarted without its data"
              description: "The server does not vote until its earlier locks have expired or were written back. Do not restart another server yet."
      - eval_time: 35m
        alertname: QuorlockNodeLostData
        exp_alerts: []

  - name: Firings pile up in a process whose other schedule skips firings
    interval: 1m
    input_series:
      - series: 'quorlock_firings_overdue{job="shop"}'
        values: 1x79 2x20
      - series: 'quorlock_firings_skipped_total{job="shop"}'
        values: 0+1x100
      - series: 'quorlock_hold_seconds_sum{job="shop"}'
        values: 0+60x100
    alert_rule_test:
      - eval_time: 94m
        alertname: QuorlockScheduleOverdue
        exp_alerts: []
      - eval_time: 96m
        alertname: QuorlockScheduleOverdue
        exp_alerts:
          - exp_labels: { job: shop, severity: warning }
            exp_annotations:
              summary: "A scheduled job of shop is overdue"
              description: "An earlier run has not ended, a firing is unfinished, or there is no quorum. Run `quorlock ls --held-over 15m` and `quorlock inspect NAME`."

  - name: A job is requeued only once in each long pause
    interval: 1m
    input_series:
      - series: 'quorlock_jobs_paused_total{job="shop"}'
        values: 0x19 1x10 2x40
      - series: 'quorlock_jobs_paused_total{job="healthy"}'
        values: 0x70
      - series: 'quorlock_jobs_paused_total{job="restarted"}'
        values: 7x25 0x45
    alert_rule_test:
      - eval_time: 19m
        alertname: QuorlockJobsPaused
        exp_alerts: []
      - eval_time: 20m
        alertname: QuorlockJobsPaused
        exp_alerts: &paused
          - exp_labels: { job: shop, severity: warning }
            exp_annotations:
              summary: "Jobs of shop are paused after crashes"
              description: "Workers died twice in a row while running these jobs. `quorlock ls` marks paused jobs. After you fix the crash, `quorlock break` or `quorlock free-queued` ends the pauses."
      - eval_time: 30m
        alertname: QuorlockJobsPaused
        exp_alerts: *paused
      - eval_time: 42m
        alertname: QuorlockJobsPaused
        exp_alerts: *paused
      - eval_time: 47m
        alertname: QuorlockJobsPaused
        exp_alerts: []

  - name: A paused job keeps resetting its worker's counter
    interval: 1m
    input_series:
      - series: 'quorlock_jobs_paused_total{job="shop"}'
        values: 0x19 2+2x9 stale _ 2+2x9 stale _ 1x30
    alert_rule_test:
      - eval_time: 31m
        alertname: QuorlockJobsPaused
        exp_alerts: *paused
      - eval_time: 43m
        alertname: QuorlockJobsPaused
        exp_alerts: *paused
      - eval_time: 54m
        alertname: QuorlockJobsPaused
        exp_alerts: *paused
      - eval_time: 60m
        alertname: QuorlockJobsPaused
        exp_alerts: []

  - name: Each worker of a paused job is new, and is scraped only once
    interval: 1m
    input_series:
      - series: 'quorlock_jobs_paused_total{job="shop", instance="a"}'
        values: _x20 1 stale
      - series: 'quorlock_jobs_paused_total{job="shop", instance="b"}'
        values: _x32 1 stale
    alert_rule_test:
      - eval_time: 20m
        alertname: QuorlockJobsPaused
        exp_alerts: *paused
      - eval_time: 31m
        alertname: QuorlockJobsPaused
        exp_alerts: *paused
      - eval_time: 43m
        alertname: QuorlockJobsPaused
        exp_alerts: *paused
      - eval_time: 48m
        alertname: QuorlockJobsPaused
        exp_alerts: []

  - name: Tickets keep expiring in the queue
    interval: 1m
    input_series:
      # The ticket of one job expires after 10, 30 and 70 minutes.
      - series: 'quorlock_tickets_expired_total{job="publisher"}'
        values: 0x9 1x19 2x39 3x60
      - series: 'quorlock_tickets_late_total{job="worker"}'
        values: 0x9 1+1x60 61x60
      - series: 'quorlock_tickets_expired_total{job="burst"}'
        values: 0x9 5000x120
      - series: 'quorlock_tickets_late_total{job="burst"}'
        values: 0x14 5000x115
      - series: 'quorlock_tickets_expired_total{job="restarted"}'
        values: 7x20 0x110
    alert_rule_test:
      - eval_time: 54m
        alertname: QuorlockTicketsExpiring
        exp_alerts: []
      - eval_time: 56m
        alertname: QuorlockTicketsExpiring
        exp_alerts:
          - exp_labels: { job: publisher, severity: warning }
            exp_annotations:
              summary: "Tickets of publisher keep expiring in the queue"
              description: "Workers are behind or stopped, or the queue loses jobs. Check the queue's length and its workers. `quorlock inspect NAME` shows a job's state."
          - exp_labels: { job: worker, severity: warning }
            exp_annotations:
              summary: "Tickets of worker keep expiring in the queue"
              description: "Workers are behind or stopped, or the queue loses jobs. Check the queue's length and its workers. `quorlock inspect NAME` shows a job's state."
      - eval_time: 105m
        alertname: QuorlockTicketsExpiring
        exp_alerts: []
