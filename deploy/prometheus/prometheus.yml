# An example configuration for two Weir clusters. docs/operations/alerts.md explains it.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - weir-alerts.yml

# To receive notifications, name your Alertmanager:
# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: ["alertmanager:9093"]

scrape_configs:
  - job_name: weir
    # List every node, including controller-only nodes. The job label names the cluster.
    static_configs: &nodes
      - targets: ["weir-1:9404", "weir-2:9404", "weir-3:9404"]
        labels:
          job: weir-production
      - targets: ["weir-4:9404"]
        labels:
          job: weir-staging

  - job_name: weir-groups
    metrics_path: /metrics/groups
    scrape_interval: 30s
    static_configs: *nodes
    # Both pages of a node share job and instance, so their `up` series need another label.
    relabel_configs:
      - target_label: page
        replacement: groups
