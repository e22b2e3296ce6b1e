apiVersion: v2
name: carillon
description: A distributed job scheduler in one binary
type: application
version: 0.6.0-dev
appVersion: "0.6.0-dev"
kubeVersion: ">=1.25.0-0"
