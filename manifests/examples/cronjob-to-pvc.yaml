# Backs up to a PersistentVolumeClaim with a CronJob that runs the plugin, instead of an agent schedule. Its access file
# can only take backups, and the pod has no Kubernetes permissions. Install the agents first (kubectl etcd install),
# then:
#   kubectl apply -f manifests/examples/cronjob-to-pvc.yaml
#   kubectl etcd access save backup.json --name etcd-backup --role backup
#   kubectl -n etcd-backup create secret generic etcd-backup --from-file=access.json=backup.json
#   kubectl -n etcd-backup create job --from=cronjob/etcd-backup etcd-backup-now
# First set --cluster-name below to the name chosen at install. The access file is valid for a year. To renew it, or
# after reinstalling the agents, save it again with --overwrite and replace the Secret. The pod must be able to reach
# port 2378 on the control-plane nodes. Before Kubernetes 1.21, use batch/v1beta1.
#
# WARNING: a snapshot contains every Secret in the cluster. Anyone who can read this Secret or the volume, or create
# pods in this namespace, can read them all. An agent schedule (kubectl etcd schedule set) can encrypt its backups.
# Deleting this namespace, as `kubectl delete -f` does, deletes the claim and usually the backups on it.
apiVersion: v1
kind: Namespace
metadata:
  name: etcd-backup
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: etcd-backup
  namespace: etcd-backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 20Gi
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: etcd-backup
  namespace: etcd-backup
spec:
  schedule: '0 */2 * * *'
  # Concurrent backups would only compete for etcd's disk.
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 3
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 2
      activeDeadlineSeconds: 3600
      template:
        spec:
          automountServiceAccountToken: false
          restartPolicy: Never
          securityContext:
            runAsUser: 65532
            runAsGroup: 65532
            runAsNonRoot: true
            fsGroup: 65532
            seccompProfile:
              type: RuntimeDefault
          # The first container saves and the second prunes. The image has no shell, and pruning must not run if the
          # save failed.
          initContainers:
            - name: save
              image: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.4.0
              command: [/usr/local/bin/node, /usr/local/lib/kubectl-etcd/kubectl-etcd.cjs]
              args: [snapshot, save, /backups/]
              env: &env
                - name: HOME
                  value: /tmp
                - name: KUBECTL_ETCD_ACCESS
                  value: /access/access.json
              securityContext: &confined
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              volumeMounts: &mounts
                - name: backups
                  mountPath: /backups
                - name: tmp
                  mountPath: /tmp
                - name: access
                  mountPath: /access
                  readOnly: true
          containers:
            - name: prune
              image: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.4.0
              command: [/usr/local/bin/node, /usr/local/lib/kubectl-etcd/kubectl-etcd.cjs]
              args:
                - snapshot
                - prune
                - /backups
                - --keep-last=12
                - --keep-daily=7
                - --keep-weekly=4
                - --yes
                - --cluster-name=prod-eu1
              env: *env
              securityContext: *confined
              volumeMounts: *mounts
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: etcd-backup
            - name: tmp
              emptyDir: {}
            - name: access
              secret:
                secretName: etcd-backup
                # 0440: readable only by the pod's group.
                defaultMode: 288
