# Backs up to a PersistentVolumeClaim with a CronJob that runs the plugin, instead of an agent schedule. Its access file
# can only take backups, and the pod has no Kubernetes permissions. docs/guides/cronjob.md has the steps.
#
# Fill in --cluster-name and --encrypt-to below, and apply cronjob-volume.yaml first. Before Kubernetes 1.21, use
# batch/v1beta1.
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
          initContainers:
            # Prunes first, so that lowering the rules frees a full volume. The newest verified backup always stays. A
            # failure here must not stop the backup, so the script ignores the exit code; the image has no shell.
            - name: make-room
              image: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.5.0
              command:
                - /usr/local/bin/node
                - --eval
                - "child_process.spawnSync(process.execPath, process.argv.slice(1), {stdio: 'inherit'})"
                - /usr/local/lib/kubectl-etcd/kubectl-etcd.cjs
              args: &prune
                - snapshot
                - prune
                - /backups
                - --keep-last=12
                - --keep-daily=7
                - --keep-weekly=4
                - --yes
                - --cluster-name=prod-eu1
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
            - name: save
              image: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.5.0
              command: [/usr/local/bin/node, /usr/local/lib/kubectl-etcd/kubectl-etcd.cjs]
              # The public key from `age-keygen -o key.txt`. The job fails until you fill it in.
              args: [snapshot, save, /backups/, --encrypt-to=YOUR-AGE-RECIPIENT]
              env: *env
              securityContext: *confined
              volumeMounts: *mounts
          containers:
            - name: prune
              image: ghcr.io/kubectl-etcd/kubectl-etcd-agent:v0.5.0
              command: [/usr/local/bin/node, /usr/local/lib/kubectl-etcd/kubectl-etcd.cjs]
              args: *prune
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
