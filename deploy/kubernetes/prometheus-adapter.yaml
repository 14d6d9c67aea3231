# Add this rule to the configuration of prometheus-adapter. It gives the autoscalers the age of the oldest event.
# An autoscaler adds up the series that it gets, so the query returns one.
externalRules:
  - seriesQuery: '{__name__=~"millrace_outbox_oldest_pending_seconds|millrace_consumer_oldest_unfinished_seconds"}'
    resources: {namespaced: false}
    metricsQuery: max(<<.Series>>{<<.LabelMatchers>>})
