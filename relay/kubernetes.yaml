# outbox-relay in Kubernetes, under the policy "restricted". docs/relay.md makes the Secret.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: outbox-relay
spec:
  replicas: 1 # a second one waits, and takes over if this one's node is lost
  minReadySeconds: 20 # A wrong address of Kafka takes some seconds to show.
  strategy:
    # The old pod hands over when the new one has reached the source and Kafka.
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  selector:
    matchLabels: {app.kubernetes.io/name: outbox-relay}
  template:
    metadata:
      labels: {app.kubernetes.io/name: outbox-relay}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 999 # any will do; on OpenShift, leave this line out
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: relay
          image: registry.example.org/outbox:1.2.0-18-trixie
          args: [outbox-relay]
          env:
            - {name: OUTBOX_LISTEN, value: "0.0.0.0:8432"}
          envFrom:
            - secretRef: {name: outbox-relay}
          ports:
            - {name: console, containerPort: 8432}
          startupProbe:
            httpGet: {path: /livez, port: console}
            periodSeconds: 1
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: console}
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: console}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 512Mi, ephemeral-storage: 1Gi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: tmp
          emptyDir: {sizeLimit: 1Gi}
---
apiVersion: v1
kind: Service
metadata:
  name: outbox-relay
spec:
  selector: {app.kubernetes.io/name: outbox-relay}
  # A relay is not ready while its source is away, and that is when people need the console and the metrics.
  publishNotReadyAddresses: true
  ports:
    - {name: console, port: 8432, targetPort: console}
