{{/* The values under archive.s3 as JSON, by the flag names of the backup commands. */}}
{{- define "carillon.archiveS3Flags" -}}
{{- $s3 := (.Values.archive | default dict).s3 | default dict }}
{{- if and $s3.useRole $s3.secretName }}
  {{- fail "set only one of archive.s3.useRole and archive.s3.secretName" }}
{{- end }}
{{- $flags := dict }}
{{- range $flag, $value := dict "s3-endpoint" $s3.endpoint "s3-region" $s3.region "s3-use-role" $s3.useRole }}
  {{- if $value }}
    {{- $_ := set $flags $flag $value }}
  {{- end }}
{{- end }}
{{- toJson $flags }}
{{- end }}

{{/* The nodes' settings for the continuous backup, each after a line break. */}}
{{- define "carillon.archiveSettings" -}}
{{- $archive := .Values.archive | default dict }}
{{- with $archive.to }}
  {{- if not (or (hasPrefix "s3://" .) (and $archive.claimName (hasPrefix "/var/lib/carillon-archive/" (print (clean .) "/")))) }}
    {{- fail "archive.to must be s3://BUCKET/PREFIX, or a directory below /var/lib/carillon-archive with archive.claimName" }}
  {{- end }}
  {{- if and $.Values.credentials.encryption (not $archive.recipients) }}
    {{- fail "with credentials.encryption, archive.to needs archive.recipients" }}
  {{- end }}
archive-to: {{ toJson . }}
  {{- with $archive.recipients }}
archive-recipient: {{ toJson . }}
  {{- end }}
  {{- with $archive.retention }}
archive-retention: {{ toJson . }}
  {{- end }}
  {{- if hasPrefix "s3://" . }}
    {{- range $flag, $value := include "carillon.archiveS3Flags" $ | fromJson }}
archive-{{ $flag }}: {{ toJson $value }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The environment variables with the archive's access key, or nothing. */}}
{{- define "carillon.archiveEnv" -}}
{{- with $secret := ((.Values.archive | default dict).s3 | default dict).secretName }}
  {{- range list "AWS_ACCESS_KEY_ID" "AWS_SECRET_ACCESS_KEY" }}
- {{ dict "name" . "valueFrom" (dict "secretKeyRef" (dict "name" $secret "key" .)) | toJson }}
  {{- end }}
{{- end }}
{{- end }}
