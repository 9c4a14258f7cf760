apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}
data:
  settings.conf: |
    {{- .Values.config | nindent 4 }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ .Release.Name }}-data
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 100Mi
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
spec:
  type: LoadBalancer
  selector:
    app.kubernetes.io/instance: {{ .Release.Name }}
  ports:
    - name: mqtt
      port: {{ .Values.port }}
      targetPort: mqtt
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name }}
spec:
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name }}
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: {{ .Release.Name }}
      annotations:
        checksum/config: {{ .Values.config | sha256sum }}
    spec:
      securityContext:
        fsGroup: 1883
      initContainers:
        - name: configure
          image: {{ .Values.image }}
          command: [sh, -c]
          args:
            - (echo "listener $(PORT)"; cat /settings/settings.conf) > /state/mosquitto.conf
          env:
            - name: PORT
              value: "11883"
          securityContext:
            runAsUser: 0
          volumeMounts:
            - name: settings
              mountPath: /settings
            - name: state
              mountPath: /state
      containers:
        - name: mosquitto
          image: {{ .Values.image }}
          command: [mosquitto, -c, /state/mosquitto.conf]
          ports:
            - name: mqtt
              containerPort: 11883
          livenessProbe:
            tcpSocket:
              port: mqtt
            periodSeconds: 5
            timeoutSeconds: 10
          securityContext:
            runAsUser: 1883
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: state
              mountPath: /state
      volumes:
        - name: settings
          configMap:
            name: {{ .Release.Name }}
        - name: state
          persistentVolumeClaim:
            claimName: {{ .Release.Name }}-data
