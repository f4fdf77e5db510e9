# The Helm chart of Weir. docs/operations/kubernetes.md is its manual.
apiVersion: v2
name: weir
description: A cluster of Weir, a Kafka-compatible broker
type: application
version: 0.5.0
appVersion: "0.5.0"
kubeVersion: ">=1.25.0-0"
keywords: [kafka, streaming]
