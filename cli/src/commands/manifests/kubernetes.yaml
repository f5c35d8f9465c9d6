# Quorate on Kubernetes 1.28 or later. First create the cluster's authorities, and give them to the brokers:
#
#   quorate cert init --cluster @NAME@ --out authority
#   kubectl -n @NAMESPACE@ create secret generic @NAME@-authority --from-file=authority/peer-ca.pem \
#     --from-file=authority/peer-ca.key --from-file=authority/client-ca.pem --from-file=authority/client-ca.key
#
# `authority/admins/admin` has the certificate of an administrator. Keep the folder secret.
apiVersion: v1
kind: ConfigMap
metadata:
  name: @NAME@
  namespace: @NAMESPACE@
data:
  quorate.toml: |
    [node]
    cluster = "@NAME@"
    data_dir = "/var/lib/quorate/data"@ACCESS@

    [tls]
    peer_ca_file = "/etc/quorate/authority/peer-ca.pem"
    client_ca_file = "/etc/quorate/authority/client-ca.pem"
    cert_file = "/var/lib/quorate/tls/cert.pem"
    key_file = "/var/lib/quorate/tls/key.pem"

    [authority]
    dir = "/etc/quorate/authority"

    [gateway]
    listen = "0.0.0.0:4750"

@PEERS@
---
# Clients connect with each broker: @NAME@-1.@NAME@.@NAMESPACE@.svc:4747 and so on.
apiVersion: v1
kind: Service
metadata:
  name: @NAME@
  namespace: @NAMESPACE@
spec:
  clusterIP: None
  # Brokers find each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: quorate
    app.kubernetes.io/instance: @NAME@
  ports:
    - {name: client, port: 4747, protocol: UDP}
    - {name: peer, port: 4748, protocol: UDP}
    - {name: https, port: 4750, protocol: TCP}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: @NAME@
  namespace: @NAMESPACE@
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: @NAME@
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: @NAME@
  namespace: @NAMESPACE@
spec:
  serviceName: @NAME@
  replicas: @BROKERS@
  ordinals: {start: 1}
  # A new cluster needs a majority of its brokers at the same time.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: quorate
      app.kubernetes.io/instance: @NAME@
  template:
    metadata:
      labels:
        app.kubernetes.io/name: quorate
        app.kubernetes.io/instance: @NAME@
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: quorate
                    app.kubernetes.io/instance: @NAME@
      containers:
        - name: broker
          image: @IMAGE@
          # After this time an empty volume joins the cluster again and never founds another one.
          args: [serve, --config, /etc/quorate/quorate.toml, --found-until, "@FOUND_UNTIL@"]
          env:
            - name: QUORATE_NODE__ID
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}}
            - name: QUORATE_NODE__NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: QUORATE_LISTENERS__ADVERTISE_CLIENT
              value: $(QUORATE_NODE__NAME).@NAME@.@NAMESPACE@.svc:4747
            - name: QUORATE_LISTENERS__ADVERTISE_PEER
              value: $(QUORATE_NODE__NAME).@NAME@.@NAMESPACE@.svc:4748
          ports:
            - {name: client, containerPort: 4747, protocol: UDP}
            - {name: peer, containerPort: 4748, protocol: UDP}
            - {name: https, containerPort: 4750, protocol: TCP}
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
            - {name: config, mountPath: /etc/quorate/quorate.toml, subPath: quorate.toml, readOnly: true}
            - {name: authority, mountPath: /etc/quorate/authority, readOnly: true}
      volumes:
        - name: config
          configMap: {name: @NAME@}
        - name: authority
          secret: {secretName: @NAME@-authority, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: @STORAGE@}}
