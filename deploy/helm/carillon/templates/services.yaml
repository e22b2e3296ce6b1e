# Clients use this Service, which sends them only to ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "carillon.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector:
    {{- include "carillon.selector" . | nindent 4 }}
  ports:
    - name: api
      port: {{ .Values.service.port }}
      targetPort: api
---
# Nodes find each other through this Service. They become ready only after they have, so it must list pods that are not ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "carillon.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "carillon.selector" . | nindent 4 }}
  ports:
    - name: api
      port: 7070
      targetPort: api
