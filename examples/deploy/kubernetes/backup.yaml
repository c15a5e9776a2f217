# A continuous backup to S3. Create its Secrets, and add this file to kustomization.yaml:
#
#   kvctl --config cluster.toml cert issue --client backup
#   kubectl -n kvctl create secret generic kvctl-backup-tls \
#       --from-file=certs/ca.crt --from-file=certs/backup.crt --from-file=certs/backup.key
#   kubectl -n kvctl create secret generic kvctl-backup-s3 --from-file=credentials=FILE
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
            limits: { memory: 512Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: config, mountPath: /etc/kvctl, readOnly: true }
      volumes:
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - configMap: { name: kvctl }
              - secret: { name: kvctl-backup-tls }
              - secret: { name: kvctl-backup-s3 }
