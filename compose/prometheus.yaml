# Scrape targets, and the alerting rules from the chart.
global: { scrape_interval: 5s, evaluation_interval: 5s }
rule_files: [/etc/prometheus/alerts.yaml]
scrape_configs:
  - job_name: bloodraven
    static_configs:
      - targets:
          - admission:8080
          - status-writer:8080
          - fencer:8080
          - lag-watcher:8080
          - promoter:8080
          - dragonfly-promoter:8080
          - topology-manager:8080
          - publisher:8080
  - job_name: bloodraven-sidecar
    static_configs:
      - targets: [iad:8080, pdx:8080, ord:8080]
