{{/* Values that Carillon 0.2.0 lacked need their defaults in the templates too, because --reuse-values ignores values.yaml. */}}

{{/* The name of the StatefulSet and of the clients' Service. It leaves room for the suffixes of pod names and revision labels. */}}
{{- define "carillon.name" -}}
{{- ternary .Release.Name (printf "%s-carillon" .Release.Name) (contains "carillon" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end }}

{{- define "carillon.selector" -}}
app.kubernetes.io/name: carillon
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "carillon.labels" -}}
{{ include "carillon.selector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The DNS domain in which each pod has its name. */}}
{{- define "carillon.podDomain" -}}
{{ include "carillon.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "carillon.credentialsSecret" -}}
{{ .Values.credentials.secretName | default (printf "%s-credentials" (include "carillon.name" .)) }}
{{- end }}

{{- define "carillon.tlsSecret" -}}
{{ .Values.tls.secretName | default (printf "%s-tls" (include "carillon.name" .)) }}
{{- end }}

{{/* The nodes' ServiceAccount, or nothing for the namespace's default. */}}
{{- define "carillon.serviceAccountName" -}}
{{ if .Values.serviceAccountAnnotations }}{{ include "carillon.name" . }}{{ else }}{{ .Values.serviceAccountName }}{{ end }}
{{- end }}

{{/* The number of pods that have a configuration file. */}}
{{- define "carillon.configuredPods" -}}
{{ max 64 .Values.replicas }}
{{- end }}

{{/* The safeguards of the running release, or nothing if there is none. */}}
{{- define "carillon.currentSafeguards" -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace (include "carillon.name" .) }}
  {{- dig "metadata" "annotations" "carillon/safeguards" "helm" . }}
{{- end }}
{{- end }}

{{/* The policy is opt-in, because creating it takes rights beyond the namespace. A release that has it keeps it. */}}
{{- define "carillon.safeguards" -}}
{{- .Values.safeguards | default (ternary "policy" "helm" (eq (include "carillon.currentSafeguards" .) "policy")) }}
{{- end }}

{{/* The settings that all pods share. They do not depend on the number of pods, so scaling restarts none. */}}
{{- define "carillon.sharedSettings" -}}
{{- range list "name" "advertise" "data" "listen" "peers" "join" "locality" "insecure" "tls-cert" "tls-key" "tls-client-ca" "cluster-secret-file" "additional-cluster-secret-file" "admin-token-file" "encryption-key-file" "archive-to" "archive-recipient" "archive-retention" "archive-s3-endpoint" "archive-s3-region" "archive-s3-use-role" }}
  {{- if hasKey $.Values.config . }}
    {{- fail (printf "config.%s is set by the chart; use the values tls, credentials, locality and archive instead" .) }}
  {{- end }}
{{- end -}}
data: /var/lib/carillon/data
listen: 0.0.0.0:7070
cluster-secret-file: /etc/carillon/credentials/cluster-secret
admin-token-file: /etc/carillon/credentials/admin-token
{{- if .Values.credentials.additionalClusterSecret }}
additional-cluster-secret-file: /etc/carillon/credentials/additional-cluster-secret
{{- end }}
{{- if .Values.credentials.encryption }}
encryption-key-file: /etc/carillon/credentials/encryption-key
{{- end }}
{{- if .Values.tls.enabled }}
tls-cert: /etc/carillon/tls/tls.crt
tls-key: /etc/carillon/tls/tls.key
{{- if .Values.tls.clientCertificates }}
tls-client-ca: /etc/carillon/tls/ca.crt
{{- end }}
{{- else if .Values.tls.clientCertificates }}
{{- fail "tls.clientCertificates needs tls.enabled" }}
{{- else }}
insecure: true
{{- end }}
{{- include "carillon.archiveSettings" . }}
{{- range $key := list "relays" "notifications" "outboxes" }}
{{- if hasKey $.Values.config $key }}
  {{- fail (printf "config.%s is set by the chart; use connectors.%s instead" $key $key) }}
{{- end }}
{{- with get ($.Values.connectors | default dict) $key }}
{{ $key }}:
  {{- range . }}
  - {{ toJson . }}
  {{- end }}
{{- end }}
{{- end }}
{{- /* Helm reads numbers as floats. Unlike YAML, JSON prints large ones without an exponent. */}}
{{- range $key, $value := .Values.config }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
