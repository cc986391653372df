# Alert rules for a scrape job named "outbox". The thresholds are those of the database: outbox.set_alert() changes them for
# the server log, the webhooks and Prometheus alike.
# For a console with several databases, give each a target with labels such as {__param_db: "1", instance: billing}.
groups:
  - name: outbox
    rules:
      # The console fails the scrape when it cannot read its database. An exporter answers, and reports that in a metric.
      - alert: OutboxUnreachable
        expr: >-
          up{job="outbox"} == 0 or pg_up{job="outbox"} == 0
          or pg_exporter_last_scrape_error{job="outbox"} == 1 or cnpg_last_error{job="outbox"} == 1
          or pg_exporter_user_queries_load_error{job="outbox"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The console or exporter at {{ $labels.instance }} is down, or cannot read its database or its file of queries

      # Scrapes also succeed if the relabeling is missing, or if the only target has become a standby.
      - alert: OutboxNoMetrics
        expr: absent(outbox_process_state) unless on () ALERTS{alertname="OutboxUnreachable"}
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No target gives outbox_process_state; check the exporter's queries, the relabeling, and that the primary is scraped

      # This rule does not rely on outbox.alerts, because the process that raises alerts may be the missing one.
      - alert: OutboxProcessDown
        expr: outbox_process_state{state=~"not_running|incompatible"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.process }} is {{ $labels.state }}; outbox.workers says why"

      - alert: OutboxNotPublishing
        expr: outbox_alerts{code=~"pending_age|worker_.*|awaiting_adoption|source_.*|backlog_limit"} > 0
        labels: {severity: critical}
        annotations:
          summary: Messages do not reach Kafka in time ({{ $labels.code }}); outbox.alerts says why

      - alert: OutboxDeadLetters
        expr: outbox_dead_letters > 0
        labels: {severity: warning}
        annotations:
          summary: "Dead letters of topic {{ $labels.topic }} wait to be resent or discarded: {{ $value }}"

      - alert: OutboxSubscriptionStuck
        expr: outbox_alerts{code=~"subscription_.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: A subscription does not get on with its records ({{ $labels.code }}); outbox.subscriptions says why

      - alert: OutboxInboxStuck
        expr: outbox_alerts{code=~"inbox_.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: An inbox is full, or no program takes its records ({{ $labels.code }}); outbox.alerts says which

      - alert: OutboxRecordsHeld
        expr: outbox_inbox_held_records > 0 and outbox_inbox_oldest_age_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: "Records of subscription {{ $labels.subscription }} wait behind failed or dead ones: {{ $value }}"

      # This rule, OutboxCaptureBroken and OutboxMirrorBroken leave a database with a follower to OutboxTableNeedsDecision.
      - alert: OutboxDeadRecords
        expr: >-
          outbox_dead_records > 0
          unless ignoring (subscription, process, worker, state) outbox_process_state{process="outbox follower"}
        labels: {severity: warning}
        annotations:
          summary: "Dead records of subscription {{ $labels.subscription }} wait to be resent or discarded: {{ $value }}"

      - alert: OutboxGroupStuck
        expr: outbox_alerts{code=~"group_.*"} > 0
        labels: {severity: warning}
        annotations:
          summary: A watched consumer group does not commit, or cannot be read ({{ $labels.code }}); outbox.consumer_groups says which

      - alert: OutboxAckLate
        expr: outbox_alerts{code="ack_late"} > 0
        labels: {severity: warning}
        annotations:
          summary: A consumer has not acknowledged a message in time; outbox.missing_acks says which

      - alert: OutboxAnswersFailed
        expr: outbox_missing_acks{state="failed"} > 0
        labels: {severity: warning}
        annotations:
          summary: "Messages of topic {{ $labels.topic }}{{ with $labels.source }} from source {{ . }}{{ end }} have failed at consumer {{ $labels.consumer }}: {{ $value }}"

      - alert: OutboxCaptureBroken
        expr: >-
          outbox_capture_broken > 0
          unless ignoring (table, topic, process, worker, state) outbox_process_state{process="outbox follower"}
        labels: {severity: warning}
        annotations:
          summary: Topic {{ $labels.topic }} may differ from table {{ $labels.table }}; outbox.captures says what to run

      - alert: OutboxMirrorBroken
        expr: >-
          outbox_mirror_broken > 0
          unless ignoring (subscription, topic, process, worker, state) outbox_process_state{process="outbox follower"}
        labels: {severity: warning}
        annotations:
          summary: Table {{ $labels.subscription }} may differ from topic {{ $labels.topic }}; outbox.mirrors says what to run

      # The gauges of tables and dead records also show what the follower is about to repair. Only outbox_alerts leaves that out.
      - alert: OutboxTableNeedsDecision
        expr: >-
          outbox_alerts{code=~"capture_broken|mirror_broken|dead_records"} > 0
          and ignoring (code, process, worker, state) outbox_process_state{process="outbox follower"}
        labels: {severity: warning}
        annotations:
          summary: A table or subscription has a problem that outbox will not remove ({{ $labels.code }}); outbox.alerts says which

      - alert: OutboxNotFollowing
        expr: outbox_alerts{code=~"follow_.*"} > 0
        labels: {severity: critical}
        annotations:
          summary: A schema or one of its tables is not followed ({{ $labels.code }}); outbox.alerts says why

      - alert: OutboxUnexplainedDifference
        expr: outbox_alerts{code="unexplained_difference"} > 0
        labels: {severity: warning}
        annotations:
          summary: A table differed from its topic for no known cause, and is repaired; outbox.alerts says which

      # This rule takes every code that has no rule above.
      - alert: OutboxNeedsAttention
        expr: >-
          outbox_alerts{code!~"pending_age|worker_.*|awaiting_adoption|source_.*|backlog_limit|follow_.*|unexplained_difference",
                        code!~"dead_letters|dead_records|subscription_.*|inbox_.*|group_.*|ack_late|capture_broken|mirror_broken"} > 0
        labels: {severity: warning}
        annotations:
          summary: The alert {{ $labels.code }} is open; outbox.alerts says why
