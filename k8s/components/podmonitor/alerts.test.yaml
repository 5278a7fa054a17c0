# Each alert has one case in which it fires and one in which it must not. A case lists all alerts that fire.
# `cargo xtask test --only k8s` extracts the groups of alerts.yaml and runs these cases with promtool.
rule_files: [alerts.json]
evaluation_interval: 1m

tests:
  - name: "StarlingNodeDown fires: a pod that is there does not answer"
    interval: 1m
    input_series:
      - {series: 'up{job="chat/starling",instance="a"}', values: '1x4 0x10'}
    promql_expr_test:
      - expr: &firing count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples: [{labels: '{alertname="StarlingNodeDown"}', value: 1}]

  - name: "StarlingNodeDown is quiet: one scrape was missed"
    interval: 1m
    input_series:
      - {series: 'up{job="chat/starling",instance="a"}', values: '1x7 0 1x5'}
    promql_expr_test: &none_at_10m
      - {expr: *firing, eval_time: 10m, exp_samples: []}

  - name: "StarlingNodeDown fires: the installation has a name prefix"
    interval: 1m
    input_series:
      - {series: 'up{job="chat/blue-starling",starling_cluster="blue-starling",instance="a"}', values: '1x4 0x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingNodeDown"}', value: 1}]}

  - name: "StarlingClusterSplit is quiet: two installations share a namespace"
    interval: 1m
    input_series:
      - {series: 'starling_slots_owned{namespace="chat",starling_cluster="blue",instance="a"}', values: '4096x20'}
      - {series: 'starling_slots_owned{namespace="chat",starling_cluster="green",instance="b"}', values: '4096x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingClusterSplit fires: the third node is alone and owns everything"
    interval: 1m
    input_series:
      - {series: 'starling_slots_owned{namespace="chat",instance="a"}', values: '2048x20'}
      - {series: 'starling_slots_owned{namespace="chat",instance="b"}', values: '2048x20'}
      - {series: 'starling_slots_owned{namespace="chat",instance="c"}', values: '4096x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingClusterSplit"}', value: 1}]}

  - name: "StarlingClusterSplit is quiet: every slot has one owner"
    interval: 1m
    input_series:
      - {series: 'starling_slots_owned{namespace="chat",instance="a"}', values: '1366x20'}
      - {series: 'starling_slots_owned{namespace="chat",instance="b"}', values: '1365x20'}
      - {series: 'starling_slots_owned{namespace="chat",instance="c"}', values: '1365x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingSlotsAtRisk fires: slots have no second copy in a cluster of three"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="single_copy"}', values: '1x20'}
      - {series: 'starling_problems{namespace="chat",instance="b",kind="single_copy"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingSlotsAtRisk"}', value: 1}]}

  - name: "StarlingSlotsAtRisk is quiet: the second copies are made at once"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="single_copy"}', values: '0x8 1 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingNodesMissing fires: a node finds none of its peers"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="nodes_missing"}', values: '0x2 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingNodesMissing"}', value: 1}]}

  - name: "StarlingNodesMissing is quiet: a peer restarts"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="nodes_missing"}', values: '0x7 1x1 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingLinkDown fires: a link is not made for long"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="link_down"}', values: '0x2 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingLinkDown"}', value: 1}]}

  - name: "StarlingLinkDown is quiet: a link was made anew"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="link_down"}', values: '0x7 1x1 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingMessagesDropped fires: a thread cannot take what it is given"
    interval: 1m
    input_series:
      - {series: 'starling_dropped_total{namespace="chat",instance="a",reason="mailbox"}', values: '0+60x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingMessagesDropped"}', value: 1}]}

  - name: "StarlingMessagesDropped is quiet: volatile messages are dropped, and a lost node took some along"
    interval: 1m
    input_series:
      - {series: 'starling_dropped_total{namespace="chat",instance="a",reason="volatile"}', values: '0+60x20'}
      - {series: 'starling_dropped_total{namespace="chat",instance="a",reason="mesh"}', values: '0x5 12x15'}
    promql_expr_test: *none_at_10m

  - name: "StarlingStoreClosed fires: the store does not open"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="store_closed"}', values: '0x2 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingStoreClosed"}', value: 1}]}

  - name: "StarlingStoreClosed is quiet: the store was opened again"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="store_closed"}', values: '0x8 1 0x5'}
    promql_expr_test: *none_at_10m

  - name: "StarlingStoreErrors fires: a write failed"
    interval: 1m
    input_series:
      - {series: 'starling_store_errors_total{namespace="chat",instance="a"}', values: '0x5 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingStoreErrors"}', value: 1}]}

  - name: "StarlingStoreErrors is quiet: a write failed an hour ago"
    interval: 1m
    input_series:
      - {series: 'starling_store_errors_total{namespace="chat",instance="a"}', values: '0x5 1x100'}
    promql_expr_test:
      - {expr: *firing, eval_time: 1h10m, exp_samples: []}

  - name: "StarlingRefusesClients fires: newcomers are refused for minutes"
    interval: 1m
    input_series:
      - {series: 'starling_rejected_total{namespace="chat",instance="a",reason="connections"}', values: '0+60x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingRefusesClients"}', value: 1}]}

  - name: "StarlingRefusesClients is quiet: clients are refused for what they ask"
    interval: 1m
    input_series:
      - {series: 'starling_rejected_total{namespace="chat",instance="a",reason="forbidden"}', values: '0+60x20'}
      - {series: 'starling_rejected_total{namespace="chat",instance="a",reason="connections"}', values: '0x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingFewDescriptors fires: nine of ten files are open"
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="starling",instance="a"}', values: '900x20'}
      - {series: 'process_max_fds{job="starling",instance="a"}', values: '1000x20'}
      - {series: 'starling_build_info{job="starling",instance="a",version="1"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingFewDescriptors"}', value: 1}]}

  - name: "StarlingFewDescriptors is quiet: the process is somebody else's"
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="other",instance="a"}', values: '900x20'}
      - {series: 'process_max_fds{job="other",instance="a"}', values: '1000x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingMemoryPressure fires: newcomers are refused for want of memory"
    interval: 1m
    input_series:
      - {series: 'starling_memory_pressure{namespace="chat",instance="a"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingMemoryPressure"}', value: 1}]}

  - name: "StarlingMemoryPressure is quiet: the peak was short"
    interval: 1m
    input_series:
      - {series: 'starling_memory_pressure{namespace="chat",instance="a"}', values: '0x8 2 0x5'}
    promql_expr_test: *none_at_10m

  - name: "StarlingOverloaded fires: one thread is late all the time"
    interval: 1m
    input_series:
      - {series: 'starling_event_loop_lag_seconds{namespace="chat",instance="a",thread="shard-0"}', values: '0.3x20'}
      - {series: 'starling_event_loop_lag_seconds{namespace="chat",instance="a",thread="admin"}', values: '0x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingOverloaded"}', value: 1}]}

  - name: "StarlingOverloaded is quiet: one thread was late once"
    interval: 1m
    input_series:
      - {series: 'starling_event_loop_lag_seconds{namespace="chat",instance="a",thread="shard-0"}', values: '0.001x8 2 0.001x8'}
      - {series: 'starling_event_loop_lag_seconds{namespace="chat",instance="a",thread="admin"}', values: '0x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingUnevenConnections fires: one node has most clients"
    interval: 1m
    input_series:
      - {series: 'starling_connections{namespace="chat",instance="a",transport="websocket"}', values: '5000x30'}
      - {series: 'starling_connections{namespace="chat",instance="b",transport="websocket"}', values: '1000x30'}
      - {series: 'starling_connections{namespace="chat",instance="c",transport="websocket"}', values: '900x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="StarlingUnevenConnections"}', value: 1}]}

  - name: "StarlingUnevenConnections is quiet: there are few clients"
    interval: 1m
    input_series:
      - {series: 'starling_connections{namespace="chat",instance="a",transport="websocket"}', values: '50x30'}
      - {series: 'starling_connections{namespace="chat",instance="b",transport="websocket"}', values: '10x30'}
      - {series: 'starling_connections{namespace="chat",instance="c",transport="websocket"}', values: '9x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 25m, exp_samples: []}

  - name: "StarlingReconnects fires: a thousand clients come back every half minute"
    interval: 1m
    input_series:
      - {series: 'starling_connections{namespace="chat",instance="a",transport="websocket"}', values: '400x30'}
      - {series: 'starling_connections{namespace="chat",instance="b",transport="websocket"}', values: '300x30'}
      - {series: 'starling_connections{namespace="chat",instance="c",transport="websocket"}', values: '300x30'}
      - {series: 'starling_connections_opened_total{namespace="chat",instance="a",transport="polling"}', values: '0+800x30'}
      - {series: 'starling_connections_opened_total{namespace="chat",instance="b",transport="polling"}', values: '0+600x30'}
      - {series: 'starling_connections_opened_total{namespace="chat",instance="c",transport="polling"}', values: '0+600x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 25m, exp_samples: [{labels: '{alertname="StarlingReconnects"}', value: 1}]}

  - name: "StarlingReconnects is quiet: a restart sent a node's clients to the others once"
    interval: 1m
    input_series:
      - {series: 'starling_connections{namespace="chat",instance="a",transport="websocket"}', values: '400x30'}
      - {series: 'starling_connections{namespace="chat",instance="b",transport="websocket"}', values: '300x30'}
      - {series: 'starling_connections{namespace="chat",instance="c",transport="websocket"}', values: '300x30'}
      - {series: 'starling_connections_opened_total{namespace="chat",instance="a",transport="polling"}', values: '0x10 400x20'}
      - {series: 'starling_connections_opened_total{namespace="chat",instance="b",transport="polling"}', values: '0x10 400x20'}
      - {series: 'starling_connections_opened_total{namespace="chat",instance="c",transport="polling"}', values: '0x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 18m, exp_samples: []}

  - name: "StarlingDrainStuck fires: a node does not come to its end"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="node_draining"}', values: '0x2 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingDrainStuck"}', value: 1}]}

  - name: "StarlingDrainStuck is quiet: a node stops as planned"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="node_draining"}', values: '0x7 1 1 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingCertificateExpires fires: the certificate ends in ten days"
    interval: 1m
    input_series:
      - {series: 'starling_tls_certificate_expiry_seconds{namespace="chat",instance="a"}', values: '864000x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingCertificateExpires"}', value: 1}]}

  - name: "StarlingCertificateExpires is quiet: it ends in twenty days, and another node has no TLS"
    interval: 1m
    input_series:
      - {series: 'starling_tls_certificate_expiry_seconds{namespace="chat",instance="a"}', values: '1728000x20'}
      - {series: 'starling_tls_certificate_expiry_seconds{namespace="chat",instance="b"}', values: '0x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingKeyRefused fires: a new certificate cannot serve"
    interval: 1m
    input_series:
      - {series: 'starling_tls_reloads_total{namespace="chat",instance="a",result="refused"}', values: '0x5 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingKeyRefused"}', value: 1}]}

  - name: "StarlingKeyRefused is quiet: a new certificate serves"
    interval: 1m
    input_series:
      - {series: 'starling_tls_reloads_total{namespace="chat",instance="a",result="refused"}', values: '0x20'}
      - {series: 'starling_tls_reloads_total{namespace="chat",instance="a",result="replaced"}', values: '0x5 1x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingNoWorker fires: the workers have not reached one node"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="no_worker"}', values: '0x2 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingNoWorker"}', value: 1}]}

  - name: "StarlingNoWorker is quiet: a worker restarts"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="no_worker"}', values: '0x8 1 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingWorkerSlow fires: handshakes keep timing out"
    interval: 1m
    input_series:
      - {series: 'starling_worker_handshakes_total{namespace="chat",instance="a",result="unanswered"}', values: '0+3x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: [{labels: '{alertname="StarlingWorkerSlow"}', value: 1}]}

  - name: "StarlingWorkerSlow is quiet: a worker stalled once"
    interval: 1m
    input_series:
      - {series: 'starling_worker_handshakes_total{namespace="chat",instance="a",result="unanswered"}', values: '0x16 30x14'}
    promql_expr_test: &none_at_20m
      - {expr: *firing, eval_time: 20m, exp_samples: []}

  - name: "StarlingWorkerOverloaded fires: a process gets more events than it can handle"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="worker_behind"}', values: '0x6 1x2 0x10'}
      - {series: 'starling_problems{namespace="chat",instance="a",kind="worker_overloaded"}', values: '0x9 1x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingWorkerOverloaded"}', value: 1}]}

  - name: "StarlingWorkerOverloaded is quiet: one long computation has ended"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="worker_overloaded"}', values: '0x8 1 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingWorkerRefusesAll fires: a worker has lost its database"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="worker_refusing"}', values: '0x2 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingWorkerRefusesAll"}', value: 1}]}

  - name: "StarlingWorkerRefusesAll is quiet: a new worker needed a moment"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="worker_refusing"}', values: '0x9 1 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingWorkerLinksFail fires: a worker froze"
    interval: 1m
    input_series:
      - {series: 'starling_worker_links_ended_total{namespace="chat",instance="a",reason="timeout"}', values: '0x5 1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingWorkerLinksFail"}', value: 1}]}

  - name: "StarlingWorkerLinksFail is quiet: workers were deployed"
    interval: 1m
    input_series:
      - {series: 'starling_worker_links_ended_total{namespace="chat",instance="a",reason="closed"}', values: '0x5 3x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingWorkerCrashes fires: two nodes have lost the same worker"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="worker_crash"}', values: '0x7 1x4 0x5'}
      - {series: 'starling_problems{namespace="chat",instance="b",kind="worker_crash"}', values: '0x7 1x4 0x5'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingWorkerCrashes"}', value: 1}]}

  - name: "StarlingWorkerCrashes is quiet: the crash is long past"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="worker_crash"}', values: '1x4 0x15'}
    promql_expr_test: *none_at_10m

  - name: "StarlingResumeFails fires: no worker came in time"
    interval: 1m
    input_series:
      - {series: 'starling_worker_moves_total{namespace="chat",instance="a",result="timeout"}', values: '0x5 400x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingResumeFails"}', value: 1}]}

  - name: "StarlingResumeFails is quiet: connections moved, and some had expired credentials"
    interval: 1m
    input_series:
      - {series: 'starling_worker_moves_total{namespace="chat",instance="a",result="resumed"}', values: '0x5 400x20'}
      - {series: 'starling_worker_moves_total{namespace="chat",instance="a",result="refused"}', values: '0x5 7x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingBackendAway fires: the application is not asked any more, and tried now and then"
    interval: 1m
    input_series:
      - {series: 'starling_backend_breaker{namespace="chat",instance="a"}', values: '2 1 2 1 2 2 1 2 2 2 2 2'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingBackendAway"}', value: 1}]}

  - name: "StarlingBackendAway is quiet: the application answers"
    interval: 1m
    input_series:
      - {series: 'starling_backend_breaker{namespace="chat",instance="a"}', values: '0x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingWebhooksLost fires: there was no room for events"
    interval: 1m
    input_series:
      - {series: 'starling_webhook_events_total{namespace="chat",instance="a",result="lost"}', values: '0x5 40x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingWebhooksLost"}', value: 1}]}

  - name: "StarlingWebhooksLost is quiet: an attempt failed and was repeated"
    interval: 1m
    input_series:
      - {series: 'starling_webhook_events_total{namespace="chat",instance="a",result="failed"}', values: '0x5 40x20'}
      - {series: 'starling_webhook_events_total{namespace="chat",instance="a",result="lost"}', values: '0x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingBridgeDown fires: Redis has never been reached"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="bridge_down"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingBridgeDown"}', value: 1}]}

  - name: "StarlingBridgeDown is quiet: Redis restarts"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="bridge_down"}', values: '0x9 1 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingApplicationDown fires: a process crashes at every start"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="application_down"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingApplicationDown"}', value: 1}]}

  - name: "StarlingApplicationDown is quiet: a process starts slowly"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="application_down"}', values: '0x7 1x2 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingEventsWithheld fires: an instance has started without its peers"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="events_withheld"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingEventsWithheld"}', value: 1}]}

  - name: "StarlingEventsWithheld is quiet: the peers start a little later"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="events_withheld"}', values: '0x7 1x2 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingKeyCollision fires: one collision, which all nodes report"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="key_collision"}', values: '0x7 1x4 0x10'}
      - {series: 'starling_problems{namespace="chat",instance="b",kind="key_collision"}', values: '0x7 1x4 0x10'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingKeyCollision"}', value: 1}]}

  - name: "StarlingKeyCollision is quiet: a move was refused"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="key_collision"}', values: '0x20'}
      - {series: 'starling_problems{namespace="chat",instance="a",kind="moves_refused"}', values: '1x20'}
    promql_expr_test: *none_at_10m

  - name: "StarlingDegraded fires: a step away from Redis was skipped"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="mixed_adapters"}', values: '1x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 15m, exp_samples: [{labels: '{alertname="StarlingDegraded"}', value: 1}]}

  - name: "StarlingDegraded is quiet: the modes differ for a moment"
    interval: 1m
    input_series:
      - {series: 'starling_problems{namespace="chat",instance="a",kind="mixed_adapters"}', values: '0x7 1x2 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingVersionsDiffer fires: an update stopped halfway"
    interval: 1m
    input_series:
      - {series: 'starling_build_info{namespace="chat",instance="a",version="1"}', values: '1x90'}
      - {series: 'starling_build_info{namespace="chat",instance="b",version="2"}', values: '1x90'}
    promql_expr_test:
      - {expr: *firing, eval_time: 80m, exp_samples: [{labels: '{alertname="StarlingVersionsDiffer"}', value: 1}]}

  - name: "StarlingVersionsDiffer is quiet: an update goes on"
    interval: 1m
    input_series:
      - {series: 'starling_build_info{namespace="chat",instance="a",version="1"}', values: '1x90'}
      - {series: 'starling_build_info{namespace="chat",instance="b",version="2"}', values: '1x90'}
    promql_expr_test: *none_at_20m

  - name: "StarlingNearlyFull fires: nine of ten connections are there"
    interval: 1m
    input_series:
      - {series: 'starling_connections{namespace="chat",instance="a",transport="websocket"}', values: '890x30'}
      - {series: 'starling_connections{namespace="chat",instance="a",transport="polling"}', values: '10x30'}
      - {series: 'starling_connections_limit{namespace="chat",instance="a"}', values: '1000x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: [{labels: '{alertname="StarlingNearlyFull"}', value: 1}]}

  - name: "StarlingNearlyFull is quiet: half of them are"
    interval: 1m
    input_series:
      - {series: 'starling_connections{namespace="chat",instance="a",transport="websocket"}', values: '490x30'}
      - {series: 'starling_connections{namespace="chat",instance="a",transport="polling"}', values: '10x30'}
      - {series: 'starling_connections_limit{namespace="chat",instance="a"}', values: '1000x30'}
    promql_expr_test: *none_at_20m

  - name: "StarlingSlowDeliveries fires: one in fifty turns takes a second"
    interval: 1m
    input_series:
      - {series: 'starling_delivery_seconds_bucket{namespace="chat",instance="a",path="local",le="0.256"}', values: '0+980x30'}
      - {series: 'starling_delivery_seconds_bucket{namespace="chat",instance="a",path="local",le="0.512"}', values: '0+980x30'}
      - {series: 'starling_delivery_seconds_bucket{namespace="chat",instance="a",path="local",le="1.024"}', values: '0+1000x30'}
      - {series: 'starling_delivery_seconds_bucket{namespace="chat",instance="a",path="local",le="+Inf"}', values: '0+1000x30'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: [{labels: '{alertname="StarlingSlowDeliveries"}', value: 1}]}

  - name: "StarlingSlowDeliveries is quiet: one in a thousand does"
    interval: 1m
    input_series:
      - {series: 'starling_delivery_seconds_bucket{namespace="chat",instance="a",path="local",le="0.256"}', values: '0+999x30'}
      - {series: 'starling_delivery_seconds_bucket{namespace="chat",instance="a",path="local",le="0.512"}', values: '0+999x30'}
      - {series: 'starling_delivery_seconds_bucket{namespace="chat",instance="a",path="local",le="1.024"}', values: '0+1000x30'}
      - {series: 'starling_delivery_seconds_bucket{namespace="chat",instance="a",path="local",le="+Inf"}', values: '0+1000x30'}
    promql_expr_test: *none_at_20m

  - name: "StarlingConfigurationRefused fires: the file has a mistake"
    interval: 1m
    input_series:
      - {series: 'starling_config_last_reload_successful{namespace="chat",instance="a"}', values: '1x5 0x25'}
    promql_expr_test:
      - {expr: *firing, eval_time: 20m, exp_samples: [{labels: '{alertname="StarlingConfigurationRefused"}', value: 1}]}

  - name: "StarlingConfigurationRefused is quiet: the mistake was mended"
    interval: 1m
    input_series:
      - {series: 'starling_config_last_reload_successful{namespace="chat",instance="a"}', values: '1x5 0x5 1x20'}
    promql_expr_test: *none_at_20m

  - name: "StarlingDiskFills fires: logs of others eat the volume"
    interval: 1m
    input_series:
      - {series: 'starling_store_free_bytes{namespace="chat",instance="a"}', values: '5000000000-5000000x180'}
      - {series: 'starling_store_disk_bytes{namespace="chat",instance="a"}', values: '1000000000x180'}
      - {series: 'starling_store_limit_bytes{namespace="chat",instance="a"}', values: '4000000000x180'}
    promql_expr_test:
      - {expr: *firing, eval_time: 2h, exp_samples: [{labels: '{alertname="StarlingDiskFills"}', value: 1}]}

  - name: "StarlingDiskFills is quiet: a young store grows, and will stop in time"
    interval: 1m
    input_series:
      - {series: 'starling_store_free_bytes{namespace="chat",instance="a"}', values: '5000000000-5000000x180'}
      - {series: 'starling_store_disk_bytes{namespace="chat",instance="a"}', values: '0+5000000x180'}
      - {series: 'starling_store_limit_bytes{namespace="chat",instance="a"}', values: '4000000000x180'}
    promql_expr_test:
      - {expr: *firing, eval_time: 2h, exp_samples: []}

  - name: "StarlingReplicationLag fires: the other node does not take copies"
    interval: 1m
    input_series:
      - {series: 'starling_history_replication_lag_seconds{namespace="chat",instance="a"}', values: '0x5 40+60x20'}
    promql_expr_test:
      - {expr: *firing, eval_time: 10m, exp_samples: [{labels: '{alertname="StarlingReplicationLag"}', value: 1}]}

  - name: "StarlingReplicationLag is quiet: a node was lost, and another took its place"
    interval: 1m
    input_series:
      - {series: 'starling_history_replication_lag_seconds{namespace="chat",instance="a"}', values: '0x7 1.4 0x10'}
    promql_expr_test: *none_at_10m

  - name: "StarlingSlowConsumers fires: one in twenty is cut off"
    interval: 1m
    input_series:
      - {series: 'starling_slow_consumers_closed_total{namespace="chat",instance="a"}', values: '0+4x40'}
      - {series: 'starling_connections{namespace="chat",instance="a",transport="websocket"}', values: '1000x40'}
      - {series: 'starling_connections{namespace="chat",instance="a",transport="polling"}', values: '10x40'}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="StarlingSlowConsumers"}', value: 1}]}

  - name: "StarlingSlowConsumers is quiet: a few of very many are"
    interval: 1m
    input_series:
      - {series: 'starling_slow_consumers_closed_total{namespace="chat",instance="a"}', values: '0+4x40'}
      - {series: 'starling_connections{namespace="chat",instance="a",transport="websocket"}', values: '15000x40'}
      - {series: 'starling_connections{namespace="chat",instance="a",transport="polling"}', values: '10x40'}
    promql_expr_test: &none_at_30m
      - {expr: *firing, eval_time: 30m, exp_samples: []}

  - name: "StarlingHandshakeErrors fires: a proxy sends every second client elsewhere"
    interval: 1m
    input_series:
      - {series: 'starling_handshake_errors_total{namespace="chat",instance="a",code="1"}', values: '0+300x40'}
      - {series: 'starling_connections_opened_total{namespace="chat",instance="a",transport="polling"}', values: '0+300x40'}
      - {series: 'starling_connections{namespace="chat",instance="a",transport="polling"}', values: '10000x40'}
    promql_expr_test:
      - {expr: *firing, eval_time: 30m, exp_samples: [{labels: '{alertname="StarlingHandshakeErrors"}', value: 1}]}

  - name: "StarlingHandshakeErrors is quiet: clients of a lost node are told once that their sessions are gone"
    interval: 1m
    input_series:
      - {series: 'starling_handshake_errors_total{namespace="chat",instance="a",code="1"}', values: '0x20 2000x20'}
      - {series: 'starling_connections_opened_total{namespace="chat",instance="a",transport="polling"}', values: '0x20 2000x20'}
      - {series: 'starling_connections{namespace="chat",instance="a",transport="polling"}', values: '10000x40'}
    promql_expr_test: *none_at_30m
