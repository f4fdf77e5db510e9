# Scrapes the three nodes of compose.yaml and evaluates Weir's alert rules.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - weir-alerts.yml

scrape_configs:
  - job_name: weir
    static_configs: &nodes
      - targets: ["weir-1:9404", "weir-2:9404", "weir-3:9404"]
        labels:
          job: weir

  - job_name: weir-groups
    metrics_path: /metrics/groups
    scrape_interval: 30s
    static_configs: *nodes
    # Both pages of a node share job and instance, so their `up` series need another label.
    relabel_configs:
      - target_label: page
        replacement: groups
