{{- /* The files in monitoring/ are copies of those in manifests/monitoring. A test checks that they agree. */ -}}
{{- if .Values.monitoring.enabled }}
{{- if regexMatch "^(none|127\\..*|\\[::1\\].*|localhost:.*)$" .Values.metrics }}
  {{- fail "monitoring.enabled needs metrics that Prometheus can reach, such as metrics: \":2382\"" }}
{{- end }}
{{- $labels := merge (include "kubectl-etcd.labels" . | fromYaml) .Values.monitoring.labels }}
{{- $port := include "kubectl-etcd.metrics" . | splitList ":" | last }}
{{- if not (include "kubectl-etcd.lacksOperator" .) }}
{{- range list "podmonitor.yaml" "prometheusrule.yaml" }}
{{- $object := $.Files.Get (print "monitoring/" .) | replace ":2382" (print ":" $port) | fromYaml }}
{{- $_ := set $object.metadata "labels" $labels }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: kubectl-etcd-dashboard
  namespace: kubectl-etcd
  labels:
    {{- toYaml (merge (dict) $labels (dict "grafana_dashboard" "1")) | nindent 4 }}
data:
  kubectl-etcd.json: |
    {{- .Files.Get "monitoring/kubectl-etcd.json" | trimSuffix "\n" | nindent 4 }}
{{- end }}
