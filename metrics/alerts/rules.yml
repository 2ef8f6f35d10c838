# Alerts on the metrics of github.com/watermill-inbox/inbox/metrics. Load them with rule_files. With WithNamespace("shop"), put shop_
# before each name.
#
# Each service has its own alerts: series are aggregated only across processes, which the labels instance and pod
# identify. If your processes differ in another label, add it to every "without" clause.
#
# A failed scrape has no series, and a scrape with a slow query lacks the gauges from the database. Such a gap would restart an
# alert's wait, so last_over_time bridges up to three minutes. For a series that disappears with its problem, the last value counts
# only while inbox_up is 1 in no process. A process whose series "up" has ended is gone, and has no gap.
groups:
  - name: inbox
    rules:
      # ib.Health decides the state; "behind" and "paused" have their own alerts below. The label state is dropped, so that a change
      # between two problems does not restart the wait. The second term bridges the gaps between the scrapes of a crashing process.
      # The third term keeps a recent problem while no process reports any state, as after a slow scrape or the first crashes.
      - alert: InboxConsumerUnhealthy
        expr: |
          max without (instance, pod, state) (inbox_consumer_state{state=~"down|unready|restarting|stalled|failing"}) == 1
            or max without (instance, pod, state) (last_over_time(inbox_consumer_state{state="restarting"}[10m]))
              unless max without (instance, pod, state) (last_over_time(inbox_consumer_state{state!="restarting"}[10m]))
            or max without (instance, pod, state) (
                last_over_time(inbox_consumer_state{state=~"down|unready|stalled|failing"}[3m])
                  or last_over_time(inbox_consumer_state{state="restarting"}[5m]))
              unless ignoring (consumer) max without (instance, pod, state, consumer) (inbox_consumer_state)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} is not working."
          description: No process is ready for the consumer, or its events keep failing or hang. `inbox status` shows the state and its cause.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxconsumerunhealthy

      # A consumer with any success counts as healthy, although a poison queue may take most of its events.
      # Attempts that RetryAfter postpones count only in the second term: nothing succeeds, and ten or more events wait, and keep
      # getting more. From 1,000 events on, the count may be a lower bound that no longer grows.
      - alert: InboxMostAttemptsFail
        expr: |
          sum without (instance, pod) (rate(inbox_failures_total[5m]) - rate(inbox_postponed_total[5m]) or rate(inbox_failures_total[5m])) > 0.05
              > sum without (instance, pod) (rate(inbox_processed_total[5m]) > 0)
            or sum without (instance, pod) (rate(inbox_postponed_total[5m])) > 0
              and max without (instance, pod, state) (max_over_time(inbox_unfinished_events{state="waiting"}[5m]))
                > clamp(max without (instance, pod, state) (max_over_time(inbox_unfinished_events{state="waiting"}[5m] offset 5m)), 9, 999)
              unless sum without (instance, pod) (rate(inbox_processed_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: most attempts of {{ $labels.consumer }} fail."
          description: More attempts fail than succeed, or postponed events pile up. `inbox stale`, the dead letters or the poison queue have the errors.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxmostattemptsfail

      # Processes may be gone because a deploy has changed another label. Then there are others, with labels that are new since yesterday.
      # They may also be gone if the last processes that were scraped ran only marked consumers.
      - alert: InboxDatabaseNotReached
        expr: |
          (max without (instance, pod) (inbox_up) or max without (instance, pod) (last_over_time(inbox_up[3m]))) == 0
            or max without (instance, pod) (last_over_time(inbox_up[23h]))
              unless max without (instance, pod) (inbox_up)
              unless on (job, namespace, inbox) (max without (instance, pod) (inbox_up) unless max without (instance, pod) (inbox_up offset 1d))
              unless last_over_time((min without (instance, pod) (last_over_time(inbox_scales_to_zero[2m])))[23h:1m]) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no process can reach the database of inbox {{ $labels.inbox }}."
          description: Events are waiting in the broker. Check the database, then check that the service is running.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxdatabasenotreached

      - alert: InboxDatabaseNotReachedBySome
        expr: |
          count without (instance, pod) (last_over_time(inbox_up[3m]) == 0
              unless on (job, instance) (last_over_time(up[3m]) unless up))
            unless max without (instance, pod) (last_over_time(inbox_up[3m])) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} of its processes cannot reach the database of inbox {{ $labels.inbox }}."
          description: Messages assigned to these processes, such as whole Kafka partitions, are blocked. Check their network, or restart them.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxdatabasenotreachedbysome

      - alert: InboxSubscriberNotReady
        expr: |
          count without (instance, pod) (last_over_time(inbox_subscriber_ready[3m]) == 0
            unless on (job, instance) (last_over_time(up[3m]) unless up))
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} cannot receive messages in {{ $value }} of its processes."
          description: The subscriber has lost its broker, queue or stream, or its subscription has ended. The service's log names the cause.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxsubscribernotready

      - alert: InboxEventsUnprocessed
        expr: |
          (max without (instance, pod) (inbox_oldest_unprocessed_seconds) > 600
              or max without (instance, pod) (last_over_time(inbox_oldest_unprocessed_seconds[3m])) > 600
                unless ignoring (consumer) max without (instance, pod) (inbox_up) == 1)
            unless max without (instance, pod) (last_over_time(inbox_paused[3m])) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} has stored events that are not processed after {{ $value | humanizeDuration }}."
          description: The consumer is stopped, too slow or failing. `inbox stale` lists the events, and `inbox status` shows their states.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxeventsunprocessed

      - alert: InboxMessagesUnpublished
        expr: |
          max without (instance, pod) (inbox_oldest_unpublished_seconds) > 600
            or max without (instance, pod) (last_over_time(inbox_oldest_unpublished_seconds[3m])) > 600
              unless ignoring (consumer) max without (instance, pod) (inbox_up) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} has messages that are not published after {{ $value | humanizeDuration }}."
          description: The events were handled, but the broker lacks their messages. `inbox unpublished` lists the events and their errors.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxmessagesunpublished

      - alert: InboxConsumerPaused
        expr: |
          max without (instance, pod) (inbox_paused) == 1
            or max without (instance, pod) (last_over_time(inbox_paused[3m])) == 1
              unless ignoring (consumer) max without (instance, pod) (inbox_up) == 1
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} has been paused for half an hour."
          description: The consumer's events are stored but not handled. If the pause is no longer needed, run `inbox resume`.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxconsumerpaused

      # If there are very many dead letters, only some are counted, and how many changes with the number of topics. Then only the counter tells of new ones.
      # Collision letters share that limit, so the count may even be 0.
      - alert: InboxDeadLettersGrowing
        expr: |
          max without (instance, pod, state) (last_over_time(inbox_unfinished_events{state="dead"}[3m]))
            > (max without (instance, pod, state) (last_over_time(inbox_unfinished_events{state="dead"}[3m] offset 15m))
              or 0 * max without (instance, pod, state) (last_over_time(inbox_unfinished_events{state="dead"}[3m]))
                and ignoring (consumer) max without (instance, pod) (max_over_time(inbox_up[3m] offset 15m)) == 1)
              unless max without (instance, pod) (max_over_time(inbox_unfinished_events_at_least[20m])) == 1
            or (max without (instance, pod, state) (last_over_time(inbox_unfinished_events{state="dead"}[3m])) > 0
              or max without (instance, pod, state) (last_over_time(inbox_unfinished_events{state="dead"}[3m]))
                and max without (instance, pod) (last_over_time(inbox_unfinished_events_at_least[3m])) == 1)
              and sum without (instance, pod) (increase(inbox_dead_letters_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} has new dead letters, {{ $value }} in total."
          description: Messages were rejected or ran out of attempts. `inbox dead` shows the errors; fix the cause, then `inbox requeue`.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxdeadlettersgrowing

      - alert: InboxKeysBlocked
        expr: |
          max without (instance, pod) (inbox_blocked_keys) > 0
            or max without (instance, pod) (last_over_time(inbox_blocked_keys[3m])) > 0
              unless ignoring (consumer) max without (instance, pod) (inbox_up) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: dead letters block {{ $value }} ordering keys of {{ $labels.consumer }}."
          description: Later events of these keys wait until you requeue or discard the dead letters.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxkeysblocked

      - alert: InboxRefusedLettersStay
        expr: |
          max without (instance, pod) (inbox_refused_letters) > 0
            or max without (instance, pod) (last_over_time(inbox_refused_letters[3m])) > 0
              unless ignoring (consumer) max without (instance, pod) (inbox_up) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} has had letters of refused events for 15 minutes, now {{ $value }}."
          description: The broker may not deliver these events again, and no requeue runs their letters. `inbox dead` shows the mistake.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxrefusedlettersstay

      # The second term covers a counter that was above 0 at its first scrape, for which increase returns 0.
      - alert: InboxEventIDsCollide
        expr: |
          sum without (instance, pod) (increase(inbox_collisions_total[15m]) > 0
            or last_over_time(inbox_collisions_total[3m]) > 0 unless last_over_time(inbox_collisions_total[1h] offset 15m))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} gets duplicates whose payload differs from the first delivery."
          description: If the producer gives one id to different events, only the first event is handled. `inbox dead` lists the others as collision letters.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxeventidscollide

      - alert: InboxDuplicatesJumping
        expr: |
          sum without (instance, pod) (rate(inbox_duplicates_total[10m]))
            > 1 + 5 * (sum without (instance, pod) (rate(inbox_duplicates_total[1d] offset 10m))
              or 0 * sum without (instance, pod) (rate(inbox_duplicates_total[10m])))
        for: 10m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.consumer }} gets {{ $value | humanize }} duplicates a second, far more than in the last day."
          description: The duplicates are skipped. Look for the cause, such as rebalances, short ack deadlines or an offset reset.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxduplicatesjumping

      - alert: InboxUpkeepNotRunning
        expr: |
          time() - max without (instance, pod, duty) (last_over_time(inbox_upkeep_last_success_timestamp_seconds{duty="stale"}[3m])) > 900
            or max without (instance, pod) (max_over_time(inbox_up[3m]) == 1)
              unless max without (instance, pod, duty) (last_over_time(inbox_upkeep_last_success_timestamp_seconds{duty="stale"}[3m]))
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no process has run the upkeep of inbox {{ $labels.inbox }} in the last 15 minutes."
          description: At least one process must add ib.Plugin or call ib.Run. Otherwise no records are purged and no partitions are created.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxupkeepnotrunning

      - alert: InboxUpkeepFailing
        expr: |
          max without (instance, pod) (last_over_time(inbox_upkeep_last_failure_timestamp_seconds[3m]))
            > (max without (instance, pod) (last_over_time(inbox_upkeep_last_success_timestamp_seconds[3m]))
              or 0 * max without (instance, pod) (last_over_time(inbox_upkeep_last_failure_timestamp_seconds[3m])))
            > time() - 3600
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: upkeep of inbox {{ $labels.inbox }} fails at {{ $labels.duty }}."
          description: "`inbox status` shows the error. The task is retried with backoff. No events are lost, but the tables keep growing."
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxupkeepfailing

      - alert: InboxPurgeNotRunning
        expr: |
          time() - max without (instance, pod, duty) (last_over_time(inbox_upkeep_last_success_timestamp_seconds{duty="purge"}[3m]))
            > 3600 + 0.2 * (max without (instance, pod) (last_over_time(inbox_retention_seconds[3m])) > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: inbox {{ $labels.inbox }} has not been purged for {{ $value | humanizeDuration }}."
          description: Purging fails or takes longer than a fifth of the retention, so the table keeps growing. `inbox status` shows any error.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxpurgenotrunning

      - alert: InboxOldestPartitionNotDropped
        expr: |
          time() - max without (instance, pod) (last_over_time(inbox_oldest_partition_end_timestamp_seconds[3m]))
            > 86400 + 1.2 * (max without (instance, pod) (last_over_time(inbox_retention_seconds[3m])) > 0)
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the oldest partition of inbox {{ $labels.inbox }} ended {{ $value | humanizeDuration }} ago and has not been dropped."
          description: The partition holds unprocessed events, dead letters or unpublished messages, or the table cannot be locked. See `inbox partitions`.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxoldestpartitionnotdropped

      # The largest bucket of a classic histogram is 30 days, so more than that is not seen.
      - alert: InboxRetentionTooShort
        expr: |
          histogram_quantile(0.999, sum without (instance, pod, consumer) (rate(inbox_event_lag_seconds_bucket[1h])))
              > clamp_max(0.5 * (max without (instance, pod) (last_over_time(inbox_retention_seconds[3m])) > 0), 2591000)
            or histogram_quantile(0.999, sum without (instance, pod, consumer) (rate(inbox_event_lag_seconds[1h])))
              > 0.5 * (max without (instance, pod) (last_over_time(inbox_retention_seconds[3m])) > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: events of inbox {{ $labels.inbox }} are handled {{ $value | humanizeDuration }} after their creation, which is close to the retention."
          description: An event that is redelivered after the retention is handled again. Lengthen the retention, or find out what delays events.
          runbook_url: https://github.com/watermill-inbox/inbox/blob/main/docs/operations.md#inboxretentiontooshort
