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
  # This is the quorum. maxUnavailable would overlook a StatefulSet that has no Pod at the moment.
  minAvailable: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: kvctl
