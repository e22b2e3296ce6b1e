# Every shard has three replicas however many nodes there are, so any two nodes may hold a shard's majority.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "carillon.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "carillon.selector" . | nindent 6 }}
