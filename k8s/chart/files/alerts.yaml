# Alerts. Each has a section in docs/how-to/runbook.md and two cases in k8s/components/podmonitor/alerts.test.yaml.
#
# The node decides what is a problem, and a rule on starling_problems only sets how long one may last. The other rules
# watch rates, trends and limits, or what no single node can see.
#
# Sums are by namespace and starling_cluster, to keep clusters apart. Outside Kubernetes these labels are absent, and the
# sums cover all nodes.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: starling
  labels:
    app.kubernetes.io/name: starling
    app.kubernetes.io/part-of: starling
spec:
  groups:
    - name: starling
      rules:
        - alert: StarlingNodeDown
          # The job's name follows that of the PodMonitor, which may have a prefix or a suffix.
          expr: up{job=~"(.+/)?starling"} == 0 or up{starling_cluster!=""} == 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.instance }} cannot be scraped"
            runbook: docs/how-to/runbook.md#starlingnodedown

        - alert: StarlingClusterSplit
          # Each side of a partition owns all slots.
          expr: sum by (namespace, starling_cluster) (starling_slots_owned) > 4096
          # Membership changes converge within seconds.
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "the cluster is partitioned: {{ $value }} slots are owned, out of 4096"
            runbook: docs/how-to/runbook.md#starlingclustersplit

        - alert: StarlingSlotsAtRisk
          expr: max by (namespace, starling_cluster) (starling_problems{kind="single_copy"}) > 0
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "slots have a single copy: do not restart any node"
            runbook: docs/how-to/runbook.md#starlingslotsatrisk

        - alert: StarlingNodesMissing
          # Includes nodes that are not ready because they wait for a majority.
          expr: sum without (kind) (starling_problems{kind="nodes_missing"}) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} cannot reach some of its peers"
            runbook: docs/how-to/runbook.md#starlingnodesmissing

        - alert: StarlingLinkDown
          expr: sum without (kind) (starling_problems{kind="link_down"}) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} has no link to {{ $value }} other nodes"
            runbook: docs/how-to/runbook.md#starlinglinkdown

        - alert: StarlingDegraded
          # The failures that have no alert of their own.
          expr: |
            max by (namespace, starling_cluster, kind) (starling_problems{kind=~"not_ready|node_down|node_silent|node_distant|workers_unlinked|split_keys|mixed_adapters|unsafe"}) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "the cluster has the problem {{ $labels.kind }}: run starling status"
            runbook: docs/how-to/runbook.md#starlingdegraded

        - alert: StarlingKeyCollision
          # A node reports each collision for five minutes.
          expr: max by (namespace, starling_cluster) (starling_problems{kind="key_collision"}) > 0
          labels: {severity: warning}
          annotations:
            summary: "two processes have made the same key of workers.route_by"
            runbook: docs/how-to/runbook.md#starlingkeycollision

        - alert: StarlingMessagesDropped
          # Excludes volatile messages, and messages dropped with a slow client's connection.
          expr: sum without (reason) (rate(starling_dropped_total{reason=~"mailbox|mesh|store"}[2m])) > 0
          # A node failure causes a brief spike.
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages a second"
            runbook: docs/how-to/runbook.md#starlingmessagesdropped

        - alert: StarlingStoreClosed
          expr: sum without (kind) (starling_problems{kind="store_closed"}) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.instance }} cannot write history"
            runbook: docs/how-to/runbook.md#starlingstoreclosed

        - alert: StarlingEventsWithheld
          expr: sum without (kind) (starling_problems{kind="events_withheld"}) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} withholds old events, because its disk may have missed an erasure"
            runbook: docs/how-to/runbook.md#starlingeventswithheld

        - alert: StarlingStoreErrors
          expr: |
            increase(starling_store_errors_total[15m]) > 0
            or increase(starling_store_quarantines_total[15m]) > 0
            or increase(starling_store_damaged_sections_total[15m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "the store of {{ $labels.instance }} had I/O errors or corrupt data"
            runbook: docs/how-to/runbook.md#starlingstoreerrors

        - alert: StarlingDiskFills
          # Both must run out within a day: the free space, and the free space beyond what the store may still use. A
          # new store consumes only the first, and stops at store.max_bytes.
          expr: |
            predict_linear(starling_store_free_bytes[6h], 86400) < 0
            and predict_linear((starling_store_free_bytes + starling_store_disk_bytes - starling_store_limit_bytes)[6h:5m], 86400) < 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: "the volume of {{ $labels.instance }} will be full within a day"
            runbook: docs/how-to/runbook.md#starlingdiskfills

        - alert: StarlingReplicationLag
          # Replication normally takes about a millisecond.
          expr: starling_history_replication_lag_seconds > 1
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: "replication on {{ $labels.instance }} lags by {{ $value | humanizeDuration }}"
            runbook: docs/how-to/runbook.md#starlingreplicationlag

        - alert: StarlingRefusesClients
          expr: |
            sum without (reason) (rate(starling_rejected_total{reason=~"connections|descriptors|memory"}[2m])) > 0
          for: 3m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.instance }} is full and refuses new clients"
            runbook: docs/how-to/runbook.md#starlingrefusesclients

        - alert: StarlingNearlyFull
          expr: sum without (transport) (starling_connections) / starling_connections_limit > 0.8
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its connection limit"
            runbook: docs/how-to/runbook.md#starlingnearlyfull

        - alert: StarlingFewDescriptors
          # Other programs export these metric names too.
          expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) starling_build_info
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its open-file limit"
            runbook: docs/how-to/runbook.md#starlingfewdescriptors

        - alert: StarlingMemoryPressure
          expr: starling_memory_pressure > 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} is low on memory and sheds load (level {{ $value }} of 5)"
            runbook: docs/how-to/runbook.md#starlingmemorypressure

        - alert: StarlingSlowDeliveries
          expr: |
            histogram_quantile(
              0.99, sum by (namespace, starling_cluster, le) (rate(starling_delivery_seconds_bucket[5m]))
            ) > 0.5
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "messages take {{ $value | humanizeDuration }} to reach members"
            runbook: docs/how-to/runbook.md#starlingslowdeliveries

        - alert: StarlingOverloaded
          expr: max without (thread) (starling_event_loop_lag_seconds) > 0.1
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "an event loop of {{ $labels.instance }} lags by {{ $value | humanizeDuration }}"
            runbook: docs/how-to/runbook.md#starlingoverloaded

        - alert: StarlingUnevenConnections
          # Small numbers of clients are uneven by chance.
          expr: |
            max by (namespace, starling_cluster) (sum without (transport) (starling_connections))
            > 1.5 * avg by (namespace, starling_cluster) (sum without (transport) (starling_connections))
            and sum by (namespace, starling_cluster) (starling_connections) > 1000
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: "one node has {{ $value }} connections, far more than the others"
            runbook: docs/how-to/runbook.md#starlingunevenconnections

        - alert: StarlingReconnects
          # 2 % a second means that each client reconnects about once a minute.
          expr: |
            sum by (namespace, starling_cluster) (rate(starling_connections_opened_total[5m]))
            > 0.02 * sum by (namespace, starling_cluster) (starling_connections)
            and sum by (namespace, starling_cluster) (rate(starling_connections_opened_total[5m])) > 10
          # Longer than a rolling update of a few nodes.
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "clients reconnect repeatedly: {{ $value | humanize }} new connections a second"
            runbook: docs/how-to/runbook.md#starlingreconnects

        - alert: StarlingSlowConsumers
          # 1 % within 15 minutes. Occasional slow clients are normal.
          expr: |
            increase(starling_slow_consumers_closed_total[15m]) > 0.01 * sum without (transport) (starling_connections)
            and increase(starling_slow_consumers_closed_total[15m]) > 10
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} disconnected {{ $value | humanize }} slow clients"
            runbook: docs/how-to/runbook.md#starlingslowconsumers

        - alert: StarlingHandshakeErrors
          expr: |
            sum by (namespace, starling_cluster) (rate(starling_handshake_errors_total[5m]))
            > 0.1 * sum by (namespace, starling_cluster) (rate(starling_connections_opened_total[5m]))
            and sum by (namespace, starling_cluster) (rate(starling_handshake_errors_total[5m])) > 1
          # After a node failure, each of its clients gets one "Session ID unknown".
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "{{ $value | humanize }} handshakes a second are refused, at least one per ten new connections"
            runbook: docs/how-to/runbook.md#starlinghandshakeerrors

        - alert: StarlingDrainStuck
          # With these manifests, a drain takes about a minute and a half.
          expr: sum without (kind) (starling_problems{kind="node_draining"}) > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} has been draining for five minutes"
            runbook: docs/how-to/runbook.md#starlingdrainstuck

        - alert: StarlingCertificateExpires
          # Without TLS it is 0.
          expr: starling_tls_certificate_expiry_seconds > 0 and starling_tls_certificate_expiry_seconds - time() < 14 * 86400
          labels: {severity: warning}
          annotations:
            summary: "the certificate of {{ $labels.instance }} expires within two weeks"
            runbook: docs/how-to/runbook.md#starlingcertificateexpires

        - alert: StarlingKeyRefused
          expr: |
            increase(starling_cluster_key_reloads_total{result="refused"}[15m]) > 0
            or increase(starling_tls_reloads_total{result="refused"}[15m]) > 0
            or increase(starling_token_key_reloads_total{result="refused"}[15m]) > 0
            or increase(starling_api_key_reloads_total{result="refused"}[15m]) > 0
            or increase(starling_backend_secret_reloads_total{result="refused"}[15m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} refused a changed key or certificate and still uses the old one"
            runbook: docs/how-to/runbook.md#starlingkeyrefused

        - alert: StarlingConfigurationRefused
          expr: starling_config_last_reload_successful == 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} refused a changed configuration and still uses the old one"
            runbook: docs/how-to/runbook.md#starlingconfigurationrefused

        - alert: StarlingNoWorker
          expr: sum without (kind) (starling_problems{kind="no_worker"}) > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "{{ $labels.instance }} has no worker, so it refuses clients"
            runbook: docs/how-to/runbook.md#starlingnoworker

        - alert: StarlingApplicationDown
          # Long enough for a slow start.
          expr: sum without (kind) (starling_problems{kind="application_down"}) > 0
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: "a process of the application on {{ $labels.instance }} keeps crashing, hangs or does not start"
            runbook: docs/how-to/runbook.md#starlingapplicationdown

        - alert: StarlingWorkerSlow
          expr: increase(starling_worker_handshakes_total{result="unanswered"}[5m]) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: "workers of {{ $labels.instance }} do not reply to handshakes"
            runbook: docs/how-to/runbook.md#starlingworkerslow

        - alert: StarlingWorkerOverloaded
          expr: sum without (kind) (starling_problems{kind=~"worker_behind|worker_overloaded"}) > 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "packets wait more than a second for a worker of {{ $labels.instance }}"
            runbook: docs/how-to/runbook.md#starlingworkeroverloaded

        - alert: StarlingWorkerRefusesAll
          # The node compares each worker with the others, so the bad logins that any worker refuses do not count.
          expr: sum without (kind) (starling_problems{kind="worker_refusing"}) > 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "a worker of {{ $labels.instance }} refuses every new client"
            runbook: docs/how-to/runbook.md#starlingworkerrefusesall

        - alert: StarlingWorkerLinksFail
          # The other reasons occur in every deploy or restart.
          expr: increase(starling_worker_links_ended_total{reason=~"timeout|overflow|malformed"}[15m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} ended a worker link: {{ $labels.reason }}"
            runbook: docs/how-to/runbook.md#starlingworkerlinksfail

        - alert: StarlingWorkerCrashes
          # This also counts a crash that disconnects no client. Every node counts the same worker.
          expr: max by (namespace, starling_cluster) (starling_problems{kind="worker_crash"}) > 0
          labels: {severity: warning}
          annotations:
            summary: "a worker in {{ $labels.namespace }} has crashed, hangs or is unreachable"
            runbook: docs/how-to/runbook.md#starlingworkercrashes

        - alert: StarlingResumeFails
          # Middleware that refuses expired credentials is no fault.
          expr: increase(starling_worker_moves_total{result=~"timeout|unsaved"}[15m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} closed connections that could not move to another worker: {{ $labels.result }}"
            runbook: docs/how-to/runbook.md#starlingresumefails

        - alert: StarlingBackendAway
          expr: starling_backend_breaker > 0
          for: 1m
          labels: {severity: critical}
          annotations:
            summary: "hook calls from {{ $labels.instance }} fail, so requests that need a hook are refused"
            runbook: docs/how-to/runbook.md#starlingbackendaway

        - alert: StarlingWebhooksLost
          expr: increase(starling_webhook_events_total{result="lost"}[15m]) > 0
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} dropped {{ $value | humanize }} webhook events"
            runbook: docs/how-to/runbook.md#starlingwebhookslost

        - alert: StarlingBridgeDown
          expr: sum without (kind) (starling_problems{kind="bridge_down"}) > 0
          for: 2m
          labels: {severity: warning}
          annotations:
            summary: "{{ $labels.instance }} has no connection to Redis"
            runbook: docs/how-to/runbook.md#starlingbridgedown

        - alert: StarlingVersionsDiffer
          expr: count without (version) (count by (namespace, starling_cluster, version) (starling_build_info)) > 1
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: "{{ $value }} versions are running: a rolling update is incomplete"
            runbook: docs/how-to/runbook.md#starlingversionsdiffer
