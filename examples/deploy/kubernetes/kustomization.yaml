# Three servers with mutual TLS. Run ./create-certificates, then `kubectl apply -k .`.
# See docs/operating/INSTALL.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
# The host names in cluster.toml contain the namespace.
namespace: kvctl
resources:
  - kvctl.yaml
  - servers/a
  - servers/b
  - servers/c
images:
  # Add `newName` with the name of the image in your registry.
  - name: kvctl
    newTag: 0.3.0
configMapGenerator:
  - name: kvctl
    files: [cluster.toml]
secretGenerator:
  # ca.key and root.key give full access, and must stay out of the Secrets.
  - name: kvctl-a-tls
    files: [certs/ca.crt, certs/kvctl-a-0.crt, certs/kvctl-a-0.key]
  - name: kvctl-b-tls
    files: [certs/ca.crt, certs/kvctl-b-0.crt, certs/kvctl-b-0.key]
  - name: kvctl-c-tls
    files: [certs/ca.crt, certs/kvctl-c-0.crt, certs/kvctl-c-0.key]
generatorOptions:
  # With constant names, renewed certificates reach the running servers, which reload them.
  disableNameSuffixHash: true
