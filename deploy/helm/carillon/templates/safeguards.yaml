{{- $name := include "carillon.name" . }}
{{- $mode := include "carillon.safeguards" . }}
{{- $replicas := int .Values.replicas }}
{{- $removeFirst := "run carillon cluster drain and carillon cluster remove-node first, and wait until the pod is not ready" }}

{{- /* These checks stop helm upgrade before it changes anything. An update proceeds from the last pod to the first. */}}
{{- $running := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if and $running $replicas (ne $mode "none") }}
  {{- $updateWaits := and (eq $mode "policy") (eq (include "carillon.currentSafeguards" .) "policy") }}
  {{- $down := "" }}
  {{- range $ordinal := until (int $running.spec.replicas) }}
    {{- $podName := printf "%s-%d" $name $ordinal }}
    {{- $pod := lookup "v1" "Pod" $.Release.Namespace $podName }}
    {{- $ready := false }}
    {{- range dig "status" "conditions" list $pod }}
      {{- $ready = or $ready (and (eq .type "Ready") (eq .status "True") (not $pod.metadata.deletionTimestamp)) }}
    {{- end }}
    {{- if not $ready }}
      {{- $down = $podName }}
    {{- else if ge $ordinal $replicas }}
      {{- fail (printf "replicas: %s is still a node of the cluster; %s" $podName $removeFirst) }}
    {{- else if and $down (not $updateWaits) }}
      {{- fail (printf "%s is not ready, and an update would also stop %s; wait for it, or set safeguards=none" $down $podName) }}
    {{- end }}
  {{- end }}
{{- end }}

{{- if eq $mode "policy" }}
{{- $policy := printf "%s.%s.carillon" $name .Release.Namespace }}
# With podManagementPolicy: Parallel, the StatefulSet controller deletes a pod whether or not the earlier ones are available. This
# policy refuses that, and the controller retries. Its parameter is the StatefulSet.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $policy }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  annotations:
    # If the policy or its binding were deleted and created again, the API server would give it an outdated StatefulSet. So both stay,
    # and the StatefulSet's annotation turns them on.
    helm.sh/resource-policy: keep
spec:
  failurePolicy: Ignore
  paramKind: {apiVersion: apps/v1, kind: StatefulSet}
  matchConstraints:
    namespaceSelector:
      matchLabels:
        kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [pods]}
      - {apiGroups: [apps], apiVersions: [v1], operations: [UPDATE], resources: [statefulsets, statefulsets/scale], resourceNames: [{{ $name }}]}
  variables:
    - name: settings
      expression: "(request.kind.kind == 'StatefulSet' ? dyn(object) : dyn(params)).metadata.?annotations.orValue({})"
    - name: enabled
      expression: variables.settings[?'carillon/safeguards'].orValue('') == 'policy'
    # A deletion without a grace period comes from the kubelet, or from kubectl delete --force.
    - name: stopsNode
      expression: >-
        request.operation == 'DELETE' && request.options.?gracePeriodSeconds.orValue(1) > 0 && !has(oldObject.metadata.deletionTimestamp) &&
        oldObject.metadata.?ownerReferences.orValue([]).exists(o, o.uid == params.metadata.uid) &&
        oldObject.status.?conditions.orValue([]).exists(c, c.type == 'Ready' && c.status == 'True') &&
        variables.enabled && params.spec.replicas > 0 && !has(params.metadata.deletionTimestamp)
    - name: updates
      expression: >-
        request.userInfo.username.endsWith(':statefulset-controller') || params.metadata.generation != params.status.observedGeneration ||
        oldObject.metadata.labels['controller-revision-hash'] != params.status.updateRevision
    # The requested number of pods, or 0 if it does not change.
    - name: scale
      expression: >-
        request.operation == 'UPDATE' && variables.enabled && oldObject.metadata.uid == params.metadata.uid &&
        object.spec.?replicas.orValue(0) != oldObject.spec.?replicas.orValue(0) ? object.spec.?replicas.orValue(0) : 0
  validations:
    - expression: "!variables.stopsNode || int(oldObject.metadata.name.substring({{ add1 (len $name) }})) < params.spec.replicas"
      message: "the pod is still a node of the cluster; {{ $removeFirst }}"
    - expression: >-
        !variables.stopsNode || !variables.updates ||
        params.status.?availableReplicas.orValue(0) >= params.spec.replicas && params.status.replicas == params.spec.replicas
      message: the update waits until all pods are available
    - expression: variables.scale == 0 || variables.scale >= 3
      message: a cluster needs at least 3 pods; scale to 0 to stop it
    - expression: variables.scale == 0 || variables.scale >= params.status.?readyReplicas.orValue(0)
      message: "the last pod is still a node of the cluster; {{ $removeFirst }}"
    - expression: variables.scale == 0 || variables.scale <= int(variables.settings['carillon/configured-pods'])
      message: that many pods have no configuration; raise replicas with helm upgrade
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $policy }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
spec:
  policyName: {{ $policy }}
  validationActions: [Deny]
  paramRef:
    name: {{ $name }}
    namespace: {{ .Release.Namespace | quote }}
    parameterNotFoundAction: Allow
{{- end }}
