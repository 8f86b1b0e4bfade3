# Scrapes `trialog dev -n 3 --metrics 127.0.0.1:9404`, or the nodes of compose.yaml from the host.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - prometheus-rules.yaml

scrape_configs:
  - job_name: trialog
    static_configs:
      - targets: ["127.0.0.1:9404", "127.0.0.1:9405", "127.0.0.1:9406"]
