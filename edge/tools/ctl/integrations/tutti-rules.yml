# Alerting rules for a Tutti fleet. Prometheus sends the alerts to your Alertmanager.
groups:
  - name: tutti
    rules:
      - alert: TuttiHubGone
        expr: up{job="tutti"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The hub is down; devices keep running without it."
      - alert: TuttiWorkWithoutPlace
        expr: tutti_deployment_replicas_unplaced > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas of {{ $labels.deployment }} cannot be scheduled."
          action: "edgectl describe deployment {{ $labels.deployment }}"
      - alert: TuttiReplicasUnhealthy
        expr: tutti_deployment_replicas_healthy < tutti_deployment_replicas_expected - tutti_deployment_replicas_closed
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Only {{ $value }} replicas of {{ $labels.deployment }} are healthy."
          action: "edgectl ps"
      - alert: TuttiNodeGone
        expr: tutti_node_up == 0 unless on (node) tutti_node_info{state="closed"}
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} at {{ $labels.site }} is not reporting."
          action: "edgectl describe node {{ $labels.node }}"
      - alert: TuttiDiskFilling
        expr: tutti_node_disk_free_bytes / tutti_node_disk_total_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} has {{ $value | humanizePercentage }} of its disk left."
      - alert: TuttiNodeHot
        expr: tutti_node_temp_celsius > 80
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.node }} is at {{ $value }} °C."
      - alert: TuttiClockWrong
        expr: abs(tutti_node_clock_offset_seconds) > 60
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ $labels.node }} is {{ $value }} s off from the hub's."
      - alert: TuttiCertificateEnds
        expr: tutti_node_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.node }} expires in {{ $value | humanizeDuration }}."
