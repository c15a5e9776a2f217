# Three servers with mutual TLS. Run ./create-certificates, then `kubectl apply -k .`.
# See docs/operating/DEPLOYMENT.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# The host names in cluster.toml contain the namespace.
namespace: kvctl
resources:
  - kvctl.yaml
images:
  # Add `newName` with the name of the image in your registry.
  - name: kvctl
    newTag: 0.1.3
configMapGenerator:
  - name: kvctl
    files: [cluster.toml]
secretGenerator:
  # ca.key and root.key give full access, and must stay out of the Secret.
  - name: kvctl-tls
    files:
      - certs/ca.crt
      - certs/kvctl-0.crt
      - certs/kvctl-0.key
      - certs/kvctl-1.crt
      - certs/kvctl-1.key
      - certs/kvctl-2.crt
      - certs/kvctl-2.key
generatorOptions:
  # With constant names, renewed certificates reach the running servers, which reload them.
  disableNameSuffixHash: true
