# Helm values for prometheus-adapter. They expose each pod's `starling_connections`, summed over transports.
rules:
  custom:
    - seriesQuery: starling_connections{namespace!="",pod!=""}
      resources:
        overrides:
          namespace: {resource: namespace}
          pod: {resource: pod}
      metricsQuery: sum by (<<.GroupBy>>) (<<.Series>>{<<.LabelMatchers>>})
