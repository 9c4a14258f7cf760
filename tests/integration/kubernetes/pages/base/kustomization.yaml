resources:
  - nginx.yaml
configMapGenerator:
  - name: nginx
    files: [nginx.conf]
  - name: html
    literals: [index.html=base]
