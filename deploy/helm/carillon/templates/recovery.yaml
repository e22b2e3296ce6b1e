{{- $name := include "carillon.name" . }}
{{- $backup := .Values.backup | default dict }}
{{- $restore := .Values.restore | default dict }}
{{- $rescue := .Values.rescue | default dict }}
{{- if or $restore.from $rescue.pod }}
{{- if or .Values.replicas (and $restore.from $rescue.pod) }}
  {{- fail "set only one of restore.from and rescue.pod, and only with replicas: 0" }}
{{- end }}
{{- if (.Values.standby | default dict).join }}
  {{- fail "a restore or rescue forms a cluster of its own; clear standby.join" }}
{{- end }}
{{- $task := ternary "rescue" "restore" (empty $restore.from) }}
{{- $claim := printf "data-%s" ($rescue.pod | default (printf "%s-0" $name)) }}
{{- $keys := list }}
{{- $command := list }}
{{- $dataKeyFlag := "--encryption-key-file" }}

{{- if $rescue.pod }}
  {{- /* If the first three pods were all empty, they would form a new cluster. */}}
  {{- if not (regexMatch (printf "^%s-[012]$" $name) $rescue.pod) }}
    {{- fail (printf "rescue.pod must be one of %s-0 to %s-2" $name $name) }}
  {{- end }}
  {{- $command = concat (list "cluster" "rescue") ($rescue.args | default list) }}
{{- else }}
  {{- range (lookup "v1" "PersistentVolumeClaim" .Release.Namespace "").items }}
    {{- if regexMatch (printf "^data-%s-[1-9][0-9]*$" $name) .metadata.name }}
      {{- fail (printf "restore.from: the volume claim %s belongs to the old cluster; delete the old claims, or restore into a new release" .metadata.name) }}
    {{- end }}
  {{- end }}
  {{- $flags := $backup.args | default list }}
  {{- if $restore.at }}
    {{- $flags = list "--at" $restore.at }}
    {{- range $flag, $value := include "carillon.archiveS3Flags" . | fromJson }}
      {{- $flags = append $flags (printf "--%s=%v" $flag $value) }}
    {{- end }}
  {{- end }}
  {{- $command = concat (list "backup" "restore" "--from" $restore.from) $flags ($restore.args | default list) }}
  {{- $dataKeyFlag = "--data-encryption-key-file" }}
  {{- if and $restore.at $restore.keySecretName }}
    {{- $command = append $command "--encryption-key-file=/etc/carillon/archive/archive-key" }}
  {{- else if $backup.encryption }}
    {{- $keys = append $keys "backup-key" }}
    {{- $command = append $command "--encryption-key-file=/etc/carillon/credentials/backup-key" }}
  {{- end }}
# The first pod finds this claim by its name. It must outlive restore.from.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $claim }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false
spec:
  {{- include "carillon.claimSpec" . | nindent 2 }}
---
{{- end }}

{{- $command = append $command "--data=/var/lib/carillon/data" }}
{{- if .Values.credentials.encryption }}
  {{- $keys = append $keys "encryption-key" }}
  {{- $command = append $command (printf "%s=/etc/carillon/credentials/encryption-key" $dataKeyFlag) }}
{{- end }}
# A Job cannot be changed, so each revision has its own. Both commands refuse to repeat work that is complete.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ trunc 45 $name }}-{{ $task }}-{{ .Release.Revision }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    app.kubernetes.io/component: {{ $task }}
spec:
  {{- include "carillon.jobSpec" (dict "root" . "task" $task "commands" (list $command) "keys" $keys "claim" $claim "archive" (and $restore.from $restore.at)) | nindent 2 }}
{{- end }}
