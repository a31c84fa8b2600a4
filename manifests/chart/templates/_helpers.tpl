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

{{/* Empty for `helm lint` and `helm template`: only a real cluster lists kinds. */}}
{{- define "kubectl-etcd.hasCluster" -}}
{{- if .Capabilities.APIVersions.Has "apps/v1/DaemonSet" }}true{{ end -}}
{{- end -}}

{{/* Nonempty if the cluster is known to lack the Prometheus operator, which must not keep the backups from starting. */}}
{{- define "kubectl-etcd.lacksOperator" -}}
{{- if and (include "kubectl-etcd.hasCluster" .) (not (.Capabilities.APIVersions.Has "monitoring.coreos.com/v1")) }}true{{ end -}}
{{- end -}}

{{/* What the agents follow. They read `hostKey` as a list, and older ones don't know `accept`. */}}
{{- define "kubectl-etcd.declaration" -}}
{{- $backups := deepCopy .Values.backups -}}
{{- if not $backups.accept }}{{ $_ := unset $backups "accept" }}{{ end -}}
{{- range $backups.stores -}}
  {{- if kindIs "string" .hostKey }}{{ $_ := set . "hostKey" (list .hostKey) }}{{ end -}}
{{- end -}}
{{- toYaml (dict "clusterName" .Values.clusterName "backups" $backups) -}}
{{- end -}}

{{/* The user's affinity, narrowed to the control plane. Any one term may match, so each term needs a role. */}}
{{- define "kubectl-etcd.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- $nodes := $affinity.nodeAffinity | default dict -}}
{{- $required := $nodes.requiredDuringSchedulingIgnoredDuringExecution | default dict -}}
{{- $terms := list -}}
{{- range $term := $required.nodeSelectorTerms | default (list dict) -}}
  {{- range list "control-plane" "master" "controlplane" "etcd" -}}
    {{- $role := dict "key" (print "node-role.kubernetes.io/" .) "operator" "Exists" -}}
    {{- $terms = append $terms (set (deepCopy $term) "matchExpressions" (prepend ($term.matchExpressions | default list) $role)) -}}
  {{- end -}}
{{- end -}}
{{- $_ := set $nodes "requiredDuringSchedulingIgnoredDuringExecution" (dict "nodeSelectorTerms" $terms) -}}
{{- toYaml (set $affinity "nodeAffinity" $nodes) -}}
{{- end -}}

{{/* The variables for the values under `agent`, which are missing after an upgrade with --reuse-values. */}}
{{- define "kubectl-etcd.agentVariables" -}}
{{- $agent := .Values.agent | default dict -}}
{{- $limits := $agent.limits | default dict -}}
{{- if eq (toString $agent.runIn) "pod" }}
  {{- if $limits }}{{ fail "agent.limits is for an agent on the host; with agent.runIn: pod, use resources.limits" }}{{ end }}
KUBECTL_ETCD_RUN_IN: pod
{{- end }}
{{- if ne (toString $agent.keepKeys) "true" }}
KUBECTL_ETCD_KEEP_KEYS: 'false'
{{- end }}
{{- with $limits.memory }}
  {{- $mebibytes := mulf (regexFind "^[0-9.]+" .) (ternary 1024 1 (hasSuffix "Gi" .)) | int }}
  {{- if or (not (regexMatch "^[0-9.]+[MG]i$" .)) (lt $mebibytes 256) }}
    {{- fail "agent.limits.memory must be at least 256Mi, in Mi or Gi" }}
  {{- end }}
KUBECTL_ETCD_MAX_MEMORY_MIB: {{ quote $mebibytes }}
{{- end }}
{{- with $limits.cpu }}
  {{- $millis := mulf (trimSuffix "m" (toString .)) (ternary 1 1000 (hasSuffix "m" (toString .))) | int }}
  {{- if lt $millis 100 }}{{ fail "agent.limits.cpu must be at least 100m, such as 500m or 2" }}{{ end }}
KUBECTL_ETCD_MAX_MILLICPUS: {{ quote $millis }}
{{- end }}
{{- with .Values.extraEnv }}
KUBECTL_ETCD_EXTRA_ENV: "{{ range . }}{{ .name }},{{ end }}"
{{- end }}
{{- end -}}

{{/* What the agent's pod and the test's pod have in common. */}}
{{- define "kubectl-etcd.placement" -}}
automountServiceAccountToken: false
enableServiceLinks: false
hostNetwork: true
affinity:
  {{- include "kubectl-etcd.affinity" . | nindent 2 }}
{{- with .Values.nodeSelector }}
nodeSelector:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.imagePullSecrets }}
imagePullSecrets:
  {{- toYaml . | nindent 2 }}
{{- end }}
{{- end -}}

{{/*
The agents' tolerations, narrowed so that the test isn't scheduled on a node that is down. Such a node has the NoExecute
taint `unreachable`, and a toleration can't exclude a key. So "every taint" becomes every NoSchedule taint, and the
NoExecute taints that Rancher's control planes have.
*/}}
{{- define "kubectl-etcd.testTolerations" -}}
{{- $unreachable := "node.kubernetes.io/unreachable" -}}
{{- /* This matches no taint. It stops the API server from adding its own toleration for the key. */ -}}
{{- $tolerations := list (dict "key" $unreachable "operator" "Equal" "value" "never" "effect" "NoExecute") -}}
{{- range .Values.tolerations -}}
  {{- if .key -}}
    {{- if ne .key $unreachable }}{{ $tolerations = append $tolerations . }}{{ end -}}
  {{- else -}}
    {{- if ne (toString .effect) "NoExecute" -}}
      {{- $tolerations = append $tolerations (dict "operator" "Exists" "effect" (.effect | default "NoSchedule")) -}}
    {{- end -}}
    {{- if eq (.effect | default "NoExecute") "NoExecute" -}}
      {{- range list "CriticalAddonsOnly" "node-role.kubernetes.io/etcd" "node-role.kubernetes.io/control-plane" "node-role.kubernetes.io/master" -}}
        {{- $tolerations = append $tolerations (dict "key" . "operator" "Exists" "effect" "NoExecute") -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- toYaml $tolerations -}}
{{- end -}}

{{/* Takes a path and a list of keys. The schema's error would print the value, which may be a private key. */}}
{{- define "kubectl-etcd.validateKeys" -}}
{{- range .keys -}}
  {{- if not (regexMatch "^age1[0-9a-z]{58,}$" .) -}}
    {{- fail (printf "%s.encryptTo takes public keys (age1...), never a private key. To print the public key: age-keygen -y key.txt" $.path) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* Takes a path, a URL, its allowed schemes, and the setting for secrets. Never prints the URL. */}}
{{- define "kubectl-etcd.validateUrl" -}}
{{- /* A secret key may contain a slash, but a port followed by a path is no password. */ -}}
{{- $hasSlash := and (regexMatch "://[^/@:\\[]*:.*@" .url) (not (regexMatch "://[^/@:]*:[0-9]+/" .url)) -}}
{{- if or $hasSlash (regexMatch "://[^/]*:[^/]*@" .url) -}}
  {{- fail (printf "%s must not contain a password, because anyone who can read the pods would see it: use %s" .path .secret) -}}
{{- else if not (regexMatch (printf "^(%s)://.+" (join "|" .schemes)) .url) -}}
  {{- fail (printf "%s must be a URL that starts with one of %s://" .path (join "://, " .schemes)) -}}
{{- end -}}
{{- end -}}

{{/* Takes a path and a schedule. The schema's error would show only the regular expression. */}}
{{- define "kubectl-etcd.validateTimes" -}}
{{- $every := list "^((1|2|3|4|5|6|10|12|15|20|30|60|120)(m|min)|(1|2|3|4|6|8|12|24)h|1d)$" "an interval that divides evenly into an hour or a day, such as 30m, 2h or 1d (for other times, use cron)" -}}
{{- $cron := list "^\\s*(@[a-z]+|\\S+(\\s+\\S+){4})\\s*$" "a cron expression, such as \"0 5 * * 0\" for Sundays at 05:00" -}}
{{- $duration := list "^([0-9]+(\\.[0-9]+)?(ms|min|[smhdwy]))+$" "a duration such as 90s, 5m, 1h30m or 15d" -}}
{{- $jitter := list (printf "^0$|%s" (first $duration)) (last $duration) -}}
{{- range $key, $form := dict "every" $every "cron" $cron "drill" $cron "increments" $duration "maxAge" $duration "timeout" $duration "jitter" $jitter -}}
  {{- $value := toString (get $.schedule $key) -}}
  {{- if and (hasKey $.schedule $key) (not (regexMatch (first $form) $value)) -}}
    {{- fail (printf "%s.%s takes %s, not %q" $.path $key (last $form) $value) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* The mistakes that values.schema.json cannot describe, or not in plain words. */}}
{{- define "kubectl-etcd.validate" -}}
{{- /* Whoever may write Secrets in the release's namespace can alter Helm's records. Offline, Helm assumes "default". */ -}}
{{- $isOfflineDefault := and (eq .Release.Namespace "default") (not (include "kubectl-etcd.hasCluster" .)) -}}
{{- if not (or (eq .Release.Namespace "kubectl-etcd") $isOfflineDefault) -}}
  {{- fail "the agents run in the namespace kubectl-etcd: add --namespace kubectl-etcd" -}}
{{- end -}}
{{- if has (int .Values.port) (list 2379 2380 2381) -}}
  {{- fail "port: etcd itself uses the ports 2379 to 2381; choose another, such as 2378" -}}
{{- end -}}
{{- $backups := .Values.backups -}}
{{- include "kubectl-etcd.validateKeys" (dict "path" "backups" "keys" $backups.encryptTo) -}}
{{- $stores := $backups.stores | default dict -}}
{{- $encrypts := dict -}}
{{- range $name, $store := $stores -}}
  {{- $path := printf "backups.stores.%s" $name -}}
  {{- include "kubectl-etcd.validateKeys" (dict "path" $path "keys" $store.encryptTo) -}}
  {{- range $key, $schemes := dict "url" (list "s3" "azure" "gs" "sftp" "exec" "node") "endpoint" (list "https" "http") -}}
    {{- if hasKey $store $key -}}
      {{- include "kubectl-etcd.validateUrl" (dict "path" (printf "%s.%s" $path $key) "url" (get $store $key) "schemes" $schemes "secret" "existingSecret") -}}
    {{- end -}}
  {{- end -}}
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
  {{- $path := printf "backups.schedules.%s" $name -}}
  {{- include "kubectl-etcd.validateTimes" (dict "path" $path "schedule" $schedule) -}}
  {{- range $schedule.notify -}}
    {{- include "kubectl-etcd.validateUrl" (dict "path" (printf "%s.notify" $path) "url" . "schemes" (list "https" "http" "exec") "secret" "notifySecret") -}}
  {{- end -}}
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
