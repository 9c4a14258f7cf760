apiVersion: apps/v1
kind: Deployment
metadata:
  name: nginx
spec:
  selector:
    matchLabels:
      app: nginx
  template:
    metadata:
      labels:
        app: nginx
    spec:
      securityContext:
        runAsUser: 101
        runAsNonRoot: true
      containers:
        - name: nginx
          image: nginx
          # Slower than three failed readiness checks, which Kubernetes tolerates.
          command: [sh, -c, "sleep 25; exec nginx -e stderr -g 'daemon off;'"]
          readinessProbe:
            httpGet:
              port: 8080
            periodSeconds: 5
            timeoutSeconds: 10
          securityContext:
            readOnlyRootFilesystem: true
          volumeMounts:
            - name: config
              mountPath: /etc/nginx/nginx.conf
              subPath: nginx.conf
            - name: html
              mountPath: /srv/html
            - name: cache
              mountPath: /var/cache/nginx
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: config
          configMap:
            name: nginx
        - name: html
          configMap:
            name: html
        - name: cache
          emptyDir:
            medium: Memory
            sizeLimit: 16Mi
        - name: tmp
          emptyDir: {}
---
apiVersion: v1
kind: Service
metadata:
  name: nginx
spec:
  selector:
    app: nginx
  ports:
    - port: 80
      targetPort: 8080
