# A continuous backup to S3. Create its Secrets, and add this file to kustomization.yaml:
#
#   kvctl --config cluster.toml cert issue --client backup
#   kubectl -n kvctl create secret generic kvctl-backup-tls \
#       --from-file=certs/ca.crt --from-file=certs/backup.crt --from-file=certs/backup.key
#   kubectl -n kvctl create secret generic kvctl-backup-s3 --from-file=credentials=FILE
#
# For a role instead of keys, name a service account and delete the lines about `kvctl-backup-s3`
# and AWS_SHARED_CREDENTIALS_FILE.
#
# With auth, the user `backup` needs the role `root`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kvctl-backup
spec:
  # An archive has one writer.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: kvctl-backup
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvctl-backup
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: backup
          image: kvctl
          args: [backup, run, "s3://BUCKET/kvctl", --keep, 7d, --metrics, "0.0.0.0:9379"]
          workingDir: /tmp
          env:
            - { name: AWS_REGION, value: us-east-1 }
            - { name: AWS_SHARED_CREDENTIALS_FILE, value: /etc/kvctl/credentials }
            - { name: KVCTL_CONFIG, value: /etc/kvctl/cluster.toml }
            - { name: KVCTL_CERT, value: /etc/kvctl/backup.crt }
            - { name: KVCTL_CERT_KEY, value: /etc/kvctl/backup.key }
          ports:
            - { name: metrics, containerPort: 9379 }
          resources:
            requests: { cpu: 100m, memory: 128Mi }
            # The backup needs less than 512Mi. A command that reads the archive needs as much as a
            # server without its cache.
            limits: { memory: 2560Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: config, mountPath: /etc/kvctl, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # `history`, `revert` and `backup extract` write here when they run in this Pod.
        - { name: tmp, emptyDir: {} }
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: kvctl }
              - secret: { name: kvctl-backup-tls }
              - secret: { name: kvctl-backup-s3 }
