resources: [../template]
patches:
  - target: { kind: StatefulSet }
    patch: |
      - { op: replace, value: kvctl-b, path: /metadata/name }
      - { op: replace, value: kvctl-b, path: /spec/selector/matchLabels/app.kubernetes.io~1instance }
      - { op: replace, value: kvctl-b, path: /spec/template/metadata/labels/app.kubernetes.io~1instance }
      - { op: replace, value: kvctl-b-tls, path: /spec/template/spec/volumes/1/projected/sources/1/secret/name }
