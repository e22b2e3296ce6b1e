{{- $archive := .Values.archive | default dict -}}
{{- $connectors := .Values.connectors | default dict -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "carillon.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  annotations:
    carillon/safeguards: {{ include "carillon.safeguards" . }}
    carillon/configured-pods: {{ include "carillon.configuredPods" . | quote }}
spec:
  serviceName: {{ include "carillon.name" . }}-nodes
  replicas: {{ .Values.replicas }}
  # No node is ready without a majority, so the pods must start together. safeguards.yaml makes an update wait for them.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    # Without this, a pod that is deleted during an update may return with the old template.
    rollingUpdate: {partition: 0}
  minReadySeconds: {{ .Values.minReadySeconds }}
  selector:
    matchLabels:
      {{- include "carillon.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "carillon.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        {{- /* The localities of further pods are left out, because that list grows when the cluster does. */}}
        {{- $localities := .Values.locality.perPod | default list }}
        {{- $localities = slice $localities 0 (min 3 (len $localities)) }}
        checksum/settings: {{ print (include "carillon.sharedSettings" .) .Values.clusterDomain $localities (.Values.locality.region | default "") | sha256sum | quote }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- include "carillon.podSettings" . | nindent 6 }}
      {{- with include "carillon.serviceAccountName" . }}
      serviceAccountName: {{ . | quote }}
      {{- end }}
      terminationGracePeriodSeconds: {{ include "carillon.gracePeriod" . }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.zones }}
          labelSelector:
            matchLabels:
              {{- include "carillon.selector" . | nindent 14 }}
      {{- if .Values.spread.onePodPerMachine }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "carillon.selector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: carillon
          {{- include "carillon.containerSettings" . | nindent 10 }}
          args: [serve, --config, /etc/carillon/config/$(POD_NAME).yaml]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- if .Values.locality.fromPodLabels }}
            - name: POD_REGION
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/region']
            - name: POD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: CARILLON_LOCALITY
              value: region=$(POD_REGION),zone=$(POD_ZONE)
            {{- end }}
            {{- with and $archive.to (include "carillon.archiveEnv" .) }}
            {{- trim . | nindent 12 }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: api
              containerPort: 7070
          # Both paths work without TLS or credentials. /healthz also succeeds while the node starts or waits for its peers.
          startupProbe:
            httpGet: {path: /healthz, port: api}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /healthz, port: api}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: "/readyz?shards=any", port: api}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 3
          {{- with include "carillon.preStopSeconds" . | int }}
          lifecycle:
            preStop:
              sleep: {seconds: {{ . }}}
          {{- end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/carillon}
            - {name: tmp, mountPath: /tmp}
            - {name: config, mountPath: /etc/carillon/config, readOnly: true}
            - {name: credentials, mountPath: /etc/carillon/credentials, readOnly: true}
            {{- if .Values.tls.enabled }}
            - {name: tls, mountPath: /etc/carillon/tls, readOnly: true}
            {{- end }}
            {{- if and $archive.to $archive.claimName }}
            - {name: archive, mountPath: /var/lib/carillon-archive}
            {{- end }}
            {{- if $connectors.secretName }}
            - {name: connectors, mountPath: /etc/carillon/connectors, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        - name: config
          configMap:
            name: {{ include "carillon.name" . }}
        # The files of a Secret belong to root and to the pod's fsGroup. 288 is the mode 0440.
        - name: credentials
          secret:
            secretName: {{ include "carillon.credentialsSecret" . | quote }}
            defaultMode: 288
        {{- if .Values.tls.enabled }}
        - name: tls
          secret:
            secretName: {{ include "carillon.tlsSecret" . | quote }}
            defaultMode: 288
        {{- end }}
        {{- if and $archive.to $archive.claimName }}
        - name: archive
          persistentVolumeClaim:
            claimName: {{ $archive.claimName | quote }}
        {{- end }}
        {{- with $connectors.secretName }}
        - name: connectors
          secret:
            secretName: {{ . | quote }}
            defaultMode: 288
            optional: true
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        {{- include "carillon.claimSpec" . | nindent 8 }}
