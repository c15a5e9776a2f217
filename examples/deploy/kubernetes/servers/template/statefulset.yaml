# One server. All Pods of a StatefulSet mount the same Secrets, so each server has a StatefulSet of
# its own, and its Pod and node get no other server's key. The directories ../a, ../b and ../c
# replace the word `server`.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: server
spec:
  replicas: 1
  serviceName: kvctl-peers
  # RollingUpdate ignores the PodDisruptionBudget: it would restart all servers at once. Apply
  # changes with ./rolling-restart instead.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/name: kvctl
      app.kubernetes.io/instance: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: kvctl
        app.kubernetes.io/instance: server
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
      # With three zones, the cluster survives the loss of one. Remove this rule if your nodes have
      # no zone label.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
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
            # Commands in `kubectl exec` present the server's certificate. With auth, they also
            # need --user.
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
            timeoutSeconds: 5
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
            # Only the group in fsGroup can read the key.
            defaultMode: 0440
            sources:
              - configMap: { name: kvctl }
              - secret: { name: server }
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 8Gi
