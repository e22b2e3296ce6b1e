{{/* What the pods of the nodes and of the Jobs have in common. */}}
{{- define "carillon.podSettings" -}}
automountServiceAccountToken: {{ .Values.automountServiceAccountToken | default false }}
# Kubernetes would otherwise add variables whose names start with CARILLON_.
enableServiceLinks: false
securityContext:
  {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{- define "carillon.containerSettings" -}}
image: {{ printf "%s:%s" .Values.image.repository .Values.image.tag | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
terminationMessagePolicy: FallbackToLogsOnError
{{- end }}

{{- define "carillon.claimSpec" -}}
accessModes: [ReadWriteOnce]
{{- with .Values.persistence.storageClass }}
storageClassName: {{ . | quote }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.persistence.size | quote }}
{{- end }}

{{/* The image has no sleep program, and the kubelet has had its own since Kubernetes 1.30. */}}
{{- define "carillon.preStopSeconds" -}}
{{- if semverCompare ">=1.30.0-0" .Capabilities.KubeVersion.Version }}
  {{- ternary .Values.preStopSeconds 5 (hasKey .Values "preStopSeconds") }}
{{- end }}
{{- end }}

{{/* The grace period covers the preStop delay and the shutdown. A timeout that Helm cannot parse counts as the longest valid one. */}}
{{- define "carillon.gracePeriod" -}}
{{- $timeout := get .Values.config "shutdown-timeout" | default "15s" }}
{{- range .Values.extraEnv }}
  {{- if eq .name "CARILLON_SHUTDOWN_TIMEOUT" }}
    {{- $timeout = .value }}
  {{- end }}
{{- end }}
{{- $epoch := toDate "2006-01-02T15:04:05Z07:00" "1970-01-01T00:00:00Z" }}
{{- $seconds := dateModify (toString $timeout) $epoch | unixEpoch | int | default 3600 }}
{{- max .Values.terminationGracePeriodSeconds (add (include "carillon.preStopSeconds" .) $seconds 5) }}
{{- end }}
