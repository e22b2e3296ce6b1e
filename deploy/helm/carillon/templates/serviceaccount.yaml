{{- with .Values.serviceAccountAnnotations }}
{{- if $.Values.serviceAccountName }}
  {{- fail "set only one of serviceAccountName and serviceAccountAnnotations" }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "carillon.serviceAccountName" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" $ | nindent 4 }}
  annotations: {{ toJson . }}
{{- end }}
