@INTRODUCTION@
apiVersion: v1
kind: ConfigMap
metadata:
  name: "@NAME@"
  namespace: "@NAMESPACE@"
data:
  quorate.toml: |
@CONFIGURATION@
---
# Clients connect with each broker: @NAME@-1.@NAME@.@NAMESPACE@.svc:4747 and so on.
apiVersion: v1
kind: Service
metadata:
  name: "@NAME@"
  namespace: "@NAMESPACE@"
spec:
  clusterIP: None
  # Brokers find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: "@NAME@"
  ports:
    - {name: client, port: 4747, protocol: UDP}
    - {name: peer, port: 4748, protocol: UDP}
    - {name: https, port: 4750, protocol: TCP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "@NAME@"
  namespace: "@NAMESPACE@"
spec:
  # A broker that is not ready may still be needed for a majority, so the default policy for unhealthy pods stays.
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: "@NAME@"
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "@NAME@"
  namespace: "@NAMESPACE@"
spec:
  serviceName: "@NAME@"
  replicas: @BROKERS@
  ordinals: {start: 1}
  # A new cluster needs all of its brokers at the same time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: "@NAME@"
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: "@NAME@"
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: @GRACE_SECONDS@
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each mount visits every file, and opens the broker's private key to the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: @UNSATISFIABLE@
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: quorate
              app.kubernetes.io/instance: "@NAME@"
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: quorate
                    app.kubernetes.io/instance: "@NAME@"
      containers:
        - name: broker
          image: "@IMAGE@"
          # A broker with an empty volume bootstraps a cluster only if all brokers answer that they are in none.
          args: [serve, --config, /etc/quorate/quorate.toml, --init]
          env:
            - name: QUORATE_NODE__ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: QUORATE_NODE__NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
@ZONE_VARIABLE@
            # A broker sees all cores of the node. With a request of 4 or more, set their number here.
            - name: QUORATE_NODE__THREADS
              value: "1"
            - name: QUORATE_LISTENERS__ADVERTISE_CLIENT
              value: $(QUORATE_NODE__NAME).@NAME@.@NAMESPACE@.svc:4747
            - name: QUORATE_LISTENERS__ADVERTISE_PEER
              value: $(QUORATE_NODE__NAME).@NAME@.@NAMESPACE@.svc:4748
@TUNNEL_VARIABLE@
@CERTIFICATE_VARIABLES@
          ports:
            - {name: client, containerPort: 4747, protocol: UDP}
            - {name: peer, containerPort: 4748, protocol: UDP}
            - {name: https, containerPort: 4750, protocol: TCP}
          # A broker answers when it has recovered its data and found the others.
          startupProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 5
            failureThreshold: 720
          livenessProbe:
            httpGet: {path: /livez, port: https, scheme: HTTPS}
            periodSeconds: 10
            failureThreshold: 6
          # An update waits until all copies are complete before it restarts the next broker.
          readinessProbe:
            httpGet: {path: /readyz/synced, port: https, scheme: HTTPS}
            periodSeconds: 5
          resources:
            requests: {cpu: 500m, memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/quorate}
            - {name: config, mountPath: /etc/quorate, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Mounted as a directory, so that changes reach a running broker.
        - name: config
          projected:
            defaultMode: 0440
            sources:
              - configMap: {name: "@NAME@"}
@CERTIFICATE_SOURCES@
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 64Mi}
  # A claim outlives its pod, so a wrong number of replicas loses no data. Delete the claim of a removed broker by hand.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: @STORAGE@}}
