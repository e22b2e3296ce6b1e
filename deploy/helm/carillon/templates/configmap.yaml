{{- $name := include "carillon.name" . }}
{{- $domain := include "carillon.podDomain" . }}
{{- $localities := .Values.locality.perPod }}
{{- if and $localities .Values.locality.fromPodLabels }}
  {{- fail "set only one of locality.fromPodLabels and locality.perPod" }}
{{- end }}
{{- if and .Values.replicas (gt (len $localities) (int .Values.replicas)) }}
  {{- fail "locality.perPod has more entries than there are replicas" }}
{{- end }}
# Each pod has its own file, because the first three form the cluster and the others join it. The spare files are for kubectl scale.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
data:
  {{- range $pod := until (include "carillon.configuredPods" . | int) }}
  {{ $name }}-{{ $pod }}.yaml: |
    name: {{ $name }}-{{ $pod }}
    advertise: {{ $name }}-{{ $pod }}.{{ $domain }}
    {{- if lt $pod (len $localities) }}
    locality: {{ index $localities $pod | quote }}
    {{- end }}
    {{- if lt $pod 3 }}
    peers:
      {{- range until 3 }}
      {{ $name }}-{{ . }}: {{ $name }}-{{ . }}.{{ $domain }}:7070
      {{- end }}
    {{- else }}
    join:
      {{- range until 3 }}
      - {{ $name }}-{{ . }}.{{ $domain }}:7070
      {{- end }}
    {{- end }}
    {{- include "carillon.sharedSettings" $ | nindent 4 }}
  {{- end }}
