# The Prometheus of docker-compose.yml. All processes of one database share a job, because dashboards and rules combine them by it.
global:
  scrape_interval: 5s
  evaluation_interval: 15s
rule_files: [millrace.rules.yml]
scrape_configs:
  - job_name: millrace
    dns_sd_configs: # a name has an address for each replica
      - names: [relay, background, console, example]
        type: A
        port: 8481
        refresh_interval: 5s
