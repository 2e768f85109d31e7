# Home: the node with the ingress, the web UI and the databases. A cluster has exactly one.

# Requests from other pods, and from an Ingress or a Gateway.
apiVersion: v1
kind: Service
metadata:
  name: cleave
spec:
  selector:
    app: cleave-home
  ports:
    - name: http
      port: 80
      targetPort: http
---
# The address of home for machines that join.
apiVersion: v1
kind: Service
metadata:
  name: home
spec:
  clusterIP: None
  # Machines can join before home is ready for requests.
  publishNotReadyAddresses: true
  selector:
    app: cleave-home
  ports:
    - name: cluster
      port: 7443
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: home
spec:
  serviceName: home
  replicas: 1
  selector:
    matchLabels:
      app: cleave-home
  template:
    metadata:
      labels:
        app: cleave-home
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # With the default, each start would give the group access to private keys, and Cleave refuses such keys.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: cleave
          image: cleave
          args: ["up", "--config", "/etc/cleave/cleave.toml", "--listen", "$(POD_IP)"]
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
          ports:
            - name: http
              containerPort: 8080
            - name: api
              containerPort: 7070
          # The ports are open before the handlers serve. The probe does not check the certificate, and needs no token.
          readinessProbe:
            httpGet:
              scheme: HTTPS
              port: api
              path: /readyz
            periodSeconds: 5
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: configuration
              mountPath: /etc/cleave
            - name: temporary
              mountPath: /tmp
      volumes:
        - name: configuration
          configMap:
            name: cleave
        - name: temporary
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            storage: 10Gi
