# Lets Prometheus find every pod by DNS. Pods that are not ready stay listed, because their metrics say why.
apiVersion: v1
kind: Service
metadata:
  name: millrace-metrics
  labels: {app.kubernetes.io/name: millrace}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: millrace}
  ports:
    - {name: metrics, port: 8481, targetPort: metrics}
