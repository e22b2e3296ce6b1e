{{/*
The spec of a Job that runs carillon commands one after another. It takes a dict:
  root      the chart's context
  task      backup, restore or rescue
  commands  a list of argument lists
  keys      the keys of the credentials Secret that the commands read
  claim     the volume claim of a stopped node; without it, the commands call the running cluster
  archive   whether the commands read the continuous backup
*/}}
{{- define "carillon.jobSpec" -}}
{{- $values := .root.Values }}
{{- $backup := $values.backup | default dict }}
{{- $volumes := list (dict "name" "tmp" "path" "/tmp" "emptyDir" dict) }}
{{- with .keys }}
  {{- $items := list }}
  {{- range . }}
    {{- $items = append $items (dict "key" . "path" .) }}
  {{- end }}
  {{- $secret := dict "secretName" (include "carillon.credentialsSecret" $.root) "defaultMode" 288 "items" $items }}
  {{- $volumes = append $volumes (dict "name" "credentials" "path" "/etc/carillon/credentials" "secret" $secret) }}
{{- end }}
{{- if .claim }}
  {{- $volumes = append $volumes (dict "name" "data" "path" "/var/lib/carillon" "persistentVolumeClaim" (dict "claimName" .claim)) }}
{{- else if $values.tls.enabled }}
  {{- $items := list (dict "key" ($backup.caKey | default "tls.crt") "path" "ca.crt") }}
  {{- $secret := dict "secretName" (include "carillon.tlsSecret" .root) "items" $items }}
  {{- $volumes = append $volumes (dict "name" "tls" "path" "/etc/carillon/tls" "secret" $secret) }}
{{- end }}
{{- $account := include "carillon.serviceAccountName" .root }}
{{- if .archive }}
  {{- with ($values.archive | default dict).claimName }}
    {{- $volumes = append $volumes (dict "name" "archive" "path" "/var/lib/carillon-archive" "persistentVolumeClaim" (dict "claimName" .)) }}
  {{- end }}
  {{- with $values.restore.keySecretName }}
    {{- $volumes = append $volumes (dict "name" "archive-key" "path" "/etc/carillon/archive" "secret" (dict "secretName" . "defaultMode" 288)) }}
  {{- end }}
{{- else }}
  {{- $account = $backup.serviceAccountName | default $account }}
{{- end }}
{{- if and $backup.claimName (ne .task "rescue") (not .archive) }}
  {{- $volumes = append $volumes (dict "name" "backups" "path" "/backups" "persistentVolumeClaim" (dict "claimName" $backup.claimName)) }}
{{- end -}}
backoffLimit: {{ if .claim }}0{{ else }}2{{ end }}
template:
  metadata:
    # The name differs from that of the nodes, so that their Services and disruption budget ignore this pod.
    labels:
      app.kubernetes.io/name: carillon-{{ .task }}
      app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
      app.kubernetes.io/component: {{ .task }}
    annotations: {{ $backup.podAnnotations | default dict | toJson }}
  spec:
    restartPolicy: Never
    {{- include "carillon.podSettings" .root | nindent 4 }}
    {{- with $account }}
    serviceAccountName: {{ . | quote }}
    {{- end }}
    {{- range $field, $commands := dict "initContainers" (initial .commands) "containers" (list (last .commands)) }}
    {{- if $commands }}
    {{ $field }}:
      {{- range $commands }}
      - name: {{ index . 1 }}
        {{- include "carillon.containerSettings" $.root | nindent 8 }}
        args: {{ toStrings . | toJson }}
        env:
          - name: POD_NAME
            valueFrom:
              fieldRef:
                fieldPath: metadata.name
          {{- if $.archive }}
          {{- include "carillon.archiveEnv" $.root | trim | nindent 10 }}
          {{- else if $backup.env }}
          {{- toYaml $backup.env | nindent 10 }}
          {{- end }}
        resources: {{ $backup.resources | default dict | toJson }}
        volumeMounts:
          {{- range $volumes }}
          - {name: {{ .name }}, mountPath: {{ .path }}}
          {{- end }}
      {{- end }}
    {{- end }}
    {{- end }}
    volumes:
      {{- range $volumes }}
      - {{ omit . "path" | toJson }}
      {{- end }}
{{- end }}
