namespace: pages
resources:
  - ../base
images:
  - name: nginx
    newTag: "1.28"
replicas:
  - name: nginx
    count: 2
configMapGenerator:
  - name: html
    behavior: replace
    literals: [index.html=overlay]
patches:
  - target:
      kind: Service
    patch: |
      - {op: add, path: /spec/type, value: NodePort}
      - {op: add, path: /spec/ports/0/nodePort, value: 30080}
