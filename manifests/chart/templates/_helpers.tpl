{{/* The plugin finds the agents by their namespace and name, so neither depends on the release. */}}
{{- define "kubectl-etcd.labels" -}}
{{- $own := dict "app.kubernetes.io/name" "kubectl-etcd-agent" "app.kubernetes.io/instance" .Release.Name "app.kubernetes.io/managed-by" .Release.Service "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_") -}}
{{- toYaml (merge $own .Values.commonLabels) -}}
{{- end -}}

{{- define "kubectl-etcd.image" -}}
{{- with .Values.image -}}
{{ .repository }}:{{ .tag | default $.Chart.AppVersion }}{{ with .digest }}@{{ . }}{{ end }}
{{- end -}}
{{- end -}}

{{- define "kubectl-etcd.metrics" -}}
{{- $address := .Values.metrics | default (ternary ":2382" "127.0.0.1:2382" .Values.monitoring.enabled) -}}
{{- if ne $address "none" }}{{ $address }}{{ end -}}
{{- end -}}

{{/*
Nonempty if the cluster is known to lack the Prometheus operator, which must not keep the backups from starting. Only
a real cluster lists kinds, so `helm template` renders everything.
*/}}
{{- define "kubectl-etcd.lacksOperator" -}}
{{- with .Capabilities.APIVersions -}}
{{- if and (.Has "apps/v1/DaemonSet") (not (.Has "monitoring.coreos.com/v1")) }}true{{ end -}}
{{- end -}}
{{- end -}}

{{/* What the agent's pod and the test's pod have in common. */}}
{{- define "kubectl-etcd.placement" -}}
automountServiceAccountToken: false
enableServiceLinks: false
hostNetwork: true
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
        {{- range list "control-plane" "master" "controlplane" "etcd" }}
        - matchExpressions:
            - key: node-role.kubernetes.io/{{ . }}
              operator: Exists
        {{- end }}
{{- with .Values.tolerations }}
tolerations:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/* The mistakes that values.schema.json cannot describe, or not in plain words. */}}
{{- define "kubectl-etcd.validate" -}}
{{- /* `helm lint` and `helm template` use the namespace "default". */ -}}
{{- if not (has .Release.Namespace (list "kubectl-etcd" "default")) -}}
  {{- fail "the agents run in the namespace kubectl-etcd: add --namespace kubectl-etcd" -}}
{{- end -}}
{{- $backups := .Values.backups -}}
{{- $stores := $backups.stores | default dict -}}
{{- $encrypts := dict -}}
{{- range $name, $store := $stores -}}
  {{- $own := ternary $store $backups (or (hasKey $store "encryptTo") (hasKey $store "encryption")) -}}
  {{- $isOff := eq (toString $own.encryption) "false" -}}
  {{- if and $isOff $own.encryptTo -}}
    {{- fail (printf "backups.stores.%s: encryptTo and encryption: false cannot be used together" $name) -}}
  {{- else if not (or $isOff $own.encryptTo $backups.encryptTo) -}}
    {{- fail (printf "backups.stores.%s: backups contain every Secret, so they need a public key in backups.encryptTo, or backups.encryption: false" $name) -}}
  {{- end -}}
  {{- $_ := set $encrypts $name (not $isOff) -}}
{{- end -}}
{{- range $name, $schedule := $backups.schedules -}}
  {{- $store := $schedule.store | default (ternary (keys $stores | join "") "" (eq (len $stores) 1)) -}}
  {{- if not (hasKey $stores $store) -}}
    {{- fail (printf "backups.schedules.%s: store must name one of backups.stores" $name) -}}
  {{- else if eq (empty $schedule.every) (empty $schedule.cron) -}}
    {{- fail (printf "backups.schedules.%s: it needs either every or cron" $name) -}}
  {{- else if and $schedule.withPki (not (get $encrypts $store)) -}}
    {{- fail (printf "backups.schedules.%s: withPki stores private keys, so it needs encryptTo" $name) -}}
  {{- end -}}
{{- end -}}
{{- end -}}
