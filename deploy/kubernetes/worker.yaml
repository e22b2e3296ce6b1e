# Workers for the queue "mail" of a cluster that is installed as docs/operations/kubernetes.md describes. Replace the image and the command,
# and create the Secret:
#
#   token=$(carillon tokens create mail-worker --role worker --tenant '*' --queue mail)
#   kubectl -n jobs create secret generic mail-worker --from-literal=token="$token" --from-file=certs/ca.pem
apiVersion: apps/v1
kind: Deployment
metadata: {name: mail-worker, namespace: jobs}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: mail-worker}
  template:
    metadata:
      labels: {app.kubernetes.io/name: mail-worker}
    spec:
      terminationGracePeriodSeconds: 60 # more than --grace, --kill-after and 10 seconds together
      securityContext: {fsGroup: 65532}
      containers:
        - name: worker
          image: REGISTRY/mail-worker:VERSION
          command: [carillon, work, --queue, mail, --concurrency, "10", --, /app/send-mail]
          env:
            - {name: CARILLON_ADDR, value: "https://carillon.jobs.svc:7070"}
            - {name: CARILLON_TLS_CA, value: /etc/carillon/ca.pem}
            - {name: CARILLON_TOKEN_FILE, value: /etc/carillon/token}
            - {name: CARILLON_HEALTH_ADDRESS, value: ":8081"}
          startupProbe:
            httpGet: {path: /healthz, port: 8081}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: 8081}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          volumeMounts:
            - {name: credentials, mountPath: /etc/carillon, readOnly: true}
      volumes:
        - name: credentials
          secret: {secretName: mail-worker, defaultMode: 0440}
