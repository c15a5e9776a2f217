resources: [../template]
patches:
  - target: { kind: StatefulSet }
    patch: |
      - { op: replace, value: kvctl-c, path: /metadata/name }
      - { op: replace, value: kvctl-c, path: /spec/selector/matchLabels/app.kubernetes.io~1instance }
      - { op: replace, value: kvctl-c, path: /spec/template/metadata/labels/app.kubernetes.io~1instance }
      - { op: replace, value: kvctl-c-tls, path: /spec/template/spec/volumes/1/projected/sources/1/secret/name }
