apiVersion: v2
name: ottla
description: A cluster of Ottla, the server side of Apache Kafka rebuilt in Rust
type: application
version: 0.1.0
appVersion: "0.1.0"
kubeVersion: ">=1.29.0-0"
keywords: [kafka, streaming, messaging]
annotations:
  licenses: Apache-2.0
