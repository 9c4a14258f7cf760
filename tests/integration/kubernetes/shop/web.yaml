apiVersion: v1
kind: ConfigMap
metadata:
  name: web
  namespace: shop
data:
  web.py: |
    import signal
    import sys
    from contextlib import closing
    from http.server import BaseHTTPRequestHandler
    from socketserver import ThreadingTCPServer

    import psycopg2

    QUERIES = {
        "/orders": "SELECT string_agg(item, ',' ORDER BY item) FROM orders",
        "/max-connections": "SHOW max_connections",
    }

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            text = "ok"
            if self.path in QUERIES:
                with closing(psycopg2.connect(connect_timeout=5)) as db, db.cursor() as cursor:
                    cursor.execute(QUERIES[self.path])
                    (text,) = cursor.fetchone()
            self.wfile.write(f"HTTP/1.0 200 OK\r\n\r\n{text}".encode())

    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    ThreadingTCPServer(("", 8080), Handler).serve_forever()
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: web-env
  namespace: shop
data:
  PGHOST: db.shop.svc.cluster.local
  PGUSER: postgres
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: shop
spec:
  selector:
    matchLabels:
      app: web
  template:
    metadata:
      labels:
        app: web
    spec:
      containers:
        - name: web
          image: python:3.15-slim
          command: [python3, /app/web.py]
          envFrom:
            - configMapRef:
                name: web-env
          env:
            - name: PGPASSWORD
              valueFrom:
                secretKeyRef:
                  name: db
                  key: password
          ports:
            - name: http
              containerPort: 8080
          readinessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 5
            timeoutSeconds: 10
          startupProbe:
            tcpSocket:
              port: http
            failureThreshold: 30
          resources:
            limits:
              cpu: 0.5
              memory: 128M
          volumeMounts:
            - name: app
              mountPath: /app
      volumes:
        - name: app
          configMap:
            name: web
---
apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: shop
spec:
  selector:
    app: web
  ports:
    - name: http
      port: 80
      targetPort: http
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: web
  namespace: shop
spec:
  rules:
    - host: shop.example
      http:
        paths:
          - path: /orders
            pathType: Prefix
            backend:
              service:
                name: web
                port:
                  name: http
          - path: /max-connections
            pathType: Exact
            backend:
              service:
                name: web
                port:
                  number: 80
