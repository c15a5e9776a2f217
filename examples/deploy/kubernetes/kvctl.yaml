apiVersion: v1
kind: Namespace
metadata:
  name: kvctl
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
# Gives each Pod its host name.
apiVersion: v1
kind: Service
metadata:
  name: kvctl-peers
spec:
  clusterIP: None
  # A server becomes ready only after it has reached its peers.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kvctl
  ports:
    - { name: kvctl, port: 10000 }
    - { name: metrics, port: 2381 }
---
# The address for clients. It leads only to servers that are ready.
apiVersion: v1
kind: Service
metadata:
  name: kvctl
spec:
  selector:
    app.kubernetes.io/name: kvctl
  ports:
    - { name: kvctl, port: 10000 }
    - { name: https, port: 2379 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kvctl
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kvctl
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kvctl
spec:
  # Scaling does not change the members of the cluster; `kvctl member` does.
  replicas: 3
  serviceName: kvctl-peers
  # No server is ready without a quorum, so the Pods cannot start one after another.
  podManagementPolicy: Parallel
  # RollingUpdate ignores the PodDisruptionBudget: it deletes kvctl-2 even while kvctl-0 is down,
  # which loses the quorum. Apply changes with ./rolling-restart instead.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/name: kvctl
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvctl
    spec:
      automountServiceAccountToken: false
      # The Service kvctl would otherwise add variables with the prefix KVCTL_.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # Each server needs its own node. Remove this rule to try the example on fewer than three.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: kvctl
      containers:
        - name: kvctl
          image: kvctl
          args: [serve, --id, $(POD_NAME)]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - { name: KVCTL_CONFIG, value: /etc/kvctl/cluster.toml }
            # Commands in `kubectl exec` present the server's certificate.
            - { name: KVCTL_CERT, value: /etc/kvctl/$(POD_NAME).crt }
            - { name: KVCTL_CERT_KEY, value: /etc/kvctl/$(POD_NAME).key }
          ports:
            - { name: kvctl, containerPort: 10000 }
            - { name: https, containerPort: 2379 }
            - { name: metrics, containerPort: 2381 }
          # A server may take up to 10 minutes to load its data.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            failureThreshold: 300
          # /livez does not depend on the quorum, which a restart would not bring back.
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 3
          # There is no CPU limit, because throttling delays heartbeats and causes elections.
          resources:
            requests: { cpu: 500m, memory: 2560Mi }
            limits: { memory: 2560Mi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - { name: data, mountPath: /var/lib/kvctl }
            - { name: config, mountPath: /etc/kvctl, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # Commands in `kubectl exec`, such as `revert`, write their temporary files here.
        - { name: tmp, emptyDir: {} }
        - name: config
          projected:
            # Only the group in fsGroup can read the keys.
            defaultMode: 0440
            sources:
              - configMap: { name: kvctl }
              - secret: { name: kvctl-tls }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 8Gi
