{{- $name := include "carillon.name" . }}
{{- $domain := include "carillon.podDomain" . }}
{{- $localities := .Values.locality.perPod }}
{{- if and $localities .Values.locality.fromPodLabels }}
  {{- fail "set only one of locality.fromPodLabels and locality.perPod" }}
{{- end }}
{{- if and .Values.replicas (gt (len $localities) (int .Values.replicas)) }}
  {{- fail "locality.perPod has more entries than there are replicas" }}
{{- end }}
{{- $region := .Values.locality.region }}
{{- if and $region .Values.locality.fromPodLabels }}
  {{- fail "set only one of locality.fromPodLabels and locality.region" }}
{{- end }}
{{- $otherRegion := (.Values.standby | default dict).join }}
{{- if and $otherRegion (not $region) (not .Values.locality.fromPodLabels) }}
  {{- fail "standby.join needs locality.region or locality.fromPodLabels" }}
{{- end }}
{{- range $otherRegion }}
  {{- if regexMatch (printf "^%s-[0-9]+[.]" $name) . }}
    {{- fail "standby.join: the other region's pods have the same names as these; install the standby under another release name" }}
  {{- end }}
{{- end }}
# Each pod has its own file, because the first three form the cluster and the others join it. The spare files are for kubectl scale.
# With another region, all pods join: three empty ones cannot tell whether the cluster lives on there.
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
    {{- $locality := "" }}
    {{- if lt $pod (len $localities) }}
      {{- $locality = index $localities $pod }}
    {{- end }}
    {{- if and $region (not (contains "region=" $locality)) }}
      {{- $locality = printf "region=%s,%s" $region $locality | trimSuffix "," }}
    {{- end }}
    {{- with $locality }}
    locality: {{ . | quote }}
    {{- end }}
    {{- if and (lt $pod 3) (not $otherRegion) }}
    peers:
      {{- range until 3 }}
      {{ $name }}-{{ . }}: {{ $name }}-{{ . }}.{{ $domain }}:7070
      {{- end }}
    {{- else }}
    join:
      {{- range $otherRegion }}
      - {{ . | quote }}
      {{- end }}
      {{- /* After a failover, a standby's new pod can only join through its own release. */}}
      {{- range without (until 3) $pod }}
      - {{ $name }}-{{ . }}.{{ $domain }}:7070
      {{- end }}
    {{- end }}
    {{- include "carillon.sharedSettings" $ | nindent 4 }}
  {{- end }}
