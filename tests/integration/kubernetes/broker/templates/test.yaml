apiVersion: v1
kind: Pod
metadata:
  name: {{ .Release.Name }}-test
  annotations:
    helm.sh/hook: test
spec:
  restartPolicy: Never
  containers:
    - name: connect
      image: {{ .Values.image }}
      command: [nc, -z, {{ .Release.Name }}, "{{ .Values.port }}"]
