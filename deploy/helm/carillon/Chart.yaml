apiVersion: v2
name: carillon
description: A distributed job scheduler in one binary
type: application
version: 0.2.0
kubeVersion: ">=1.25.0-0"
