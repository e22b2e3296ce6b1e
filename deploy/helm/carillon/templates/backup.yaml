{{- $backup := .Values.backup | default dict }}
{{- if $backup.to }}
{{- if not (or (hasPrefix "s3://" $backup.to) (and $backup.claimName (hasPrefix "/backups/" (print (clean $backup.to) "/")))) }}
  {{- fail "backup.to must be s3://BUCKET/PREFIX, or a directory below /backups with backup.claimName" }}
{{- end }}
{{- if and .Values.replicas .Values.credentials.encryption (not $backup.encryption) }}
  {{- fail "with credentials.encryption, backup.to needs backup.encryption and the key backup-key in the credentials Secret" }}
{{- end }}
{{- $name := include "carillon.name" . }}
{{- $location := printf "%s/$(POD_NAME)" (trimSuffix "/" $backup.to) }}
{{- $address := $backup.address | default (printf "%s.%s.svc:%d" $name .Release.Namespace (int .Values.service.port)) }}
{{- $create := list "backup" "create" "--to" $location "--addr" $address "--token-file" "/etc/carillon/credentials/admin-token" }}
{{- if .Values.tls.enabled }}
  {{- $create = append $create "--tls-ca=/etc/carillon/tls/ca.crt" }}
{{- end }}
{{- $keys := list "admin-token" }}
{{- $flags := $backup.args | default list }}
{{- if $backup.encryption }}
  {{- $keys = append $keys "backup-key" }}
  {{- $flags = append $flags "--encryption-key-file=/etc/carillon/credentials/backup-key" }}
{{- end }}
{{- $commands := list (concat $create $flags) (concat (list "backup" "verify" "--from" $location) $flags) }}
# Each backup is named after its pod, so that no attempt finds its destination in use.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ trunc 45 $name }}-backup
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  schedule: {{ $backup.schedule | default "@daily" | quote }}
  suspend: {{ not (and $backup.schedule .Values.replicas) }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      {{- include "carillon.jobSpec" (dict "root" . "task" "backup" "commands" $commands "keys" $keys) | nindent 6 }}
{{- else if $backup.schedule }}
  {{- fail "backup.schedule needs backup.to" }}
{{- end }}
