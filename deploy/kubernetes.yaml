# Three nodes on three machines of a Kubernetes cluster. They reach each other by the names of their pods.
# Create the secrets and the nodes:
#   umask 077; for name in raft-secret encryption-secret api-token; do openssl rand -hex 32 > $name; done
#   kubectl create namespace quorumdns
#   kubectl -n quorumdns create secret generic quorumdns --from-file=raft-secret --from-file=encryption-secret \
#     --from-file=api-token
#   kubectl apply -f deploy/kubernetes.yaml
# Each pod recognizes its node by its host name. Updates replace one pod at a time.
# Delegate your zones to the external addresses of the Services dns-0, dns-1 and dns-2.
apiVersion: v1
kind: Namespace
metadata:
  name: quorumdns
  labels:
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: quorumdns
  namespace: quorumdns
data:
  cluster.toml: |
    [cluster]
    name   = "kubernetes"
    secret = "credential:raft-secret"

    [[nodes]]
    name = "ns-0"
    raft = "ns-0.nodes:7300"

    [[nodes]]
    name = "ns-1"
    raft = "ns-1.nodes:7300"

    [[nodes]]
    name = "ns-2"
    raft = "ns-2.nodes:7300"

    [raft]
    data_dir = "/var/lib/quorumdns/data" # the volume itself belongs to root

    [dns]
    listen = ["{address}:53"]

    [encryption]
    secret = "credential:encryption-secret"

    [[api.tokens]]
    name  = "operator"
    token = "credential:api-token"
---
# Gives each pod its name. The pods must find each other before they can be ready.
apiVersion: v1
kind: Service
metadata:
  name: nodes
  namespace: quorumdns
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: quorumdns }
  ports:
    - { name: raft, port: 7300, protocol: TCP }
    - { name: api, port: 7380, protocol: TCP }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ns
  namespace: quorumdns
spec:
  serviceName: nodes
  replicas: 3
  podManagementPolicy: Parallel # no pod of a new cluster is ready before all three run
  selector:
    matchLabels: { app: quorumdns }
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 30 # a pod may be ready before it has caught up
  template:
    metadata:
      labels: { app: quorumdns }
    spec:
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: quorumdns }
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
        sysctls: [{ name: net.ipv4.ip_unprivileged_port_start, value: "0" }] # port 53 without a capability
      terminationGracePeriodSeconds: 90
      containers:
        - name: quorumdns
          # Build deploy/Containerfile. Load the image on the machines, or name your registry here.
          image: localhost/quorumdns:latest
          imagePullPolicy: IfNotPresent
          args: [run, -c, /etc/quorumdns/cluster.toml]
          # The files of a Secret belong to root and to fsGroup. With "file:", nodes refuse what a group can read.
          env: [{ name: CREDENTIALS_DIRECTORY, value: /etc/quorumdns/secrets }]
          ports:
            - { name: dns-udp, containerPort: 53, protocol: UDP }
            - { name: dns-tcp, containerPort: 53, protocol: TCP }
            - { name: raft, containerPort: 7300, protocol: TCP }
            - { name: api, containerPort: 7380, protocol: TCP }
          # Without ?noleader, the loss of the majority would take the remaining pod out of the DNS service, too.
          readinessProbe:
            httpGet: { path: "/readyz?noleader", port: api }
            periodSeconds: 5
          livenessProbe:
            httpGet: { path: /healthz, port: api }
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorumdns }
            - { name: configuration, mountPath: /etc/quorumdns/cluster.toml, subPath: cluster.toml }
            - { name: secrets, mountPath: /etc/quorumdns/secrets, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            - { name: run, mountPath: /run }
      volumes:
        - name: configuration
          configMap: { name: quorumdns }
        - name: secrets
          secret: { secretName: quorumdns, defaultMode: 0440 }
        - { name: tmp, emptyDir: { medium: Memory, sizeLimit: 64Mi } }
        - { name: run, emptyDir: { medium: Memory, sizeLimit: 64Mi } }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
---
# Each name server has a fixed address. It stays reachable while it is not ready, because a node without a majority
# still answers. The policy Local preserves the addresses of clients.
apiVersion: v1
kind: Service
metadata: { name: dns-0, namespace: quorumdns }
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: ns-0 }
  ports: [{ name: dns-udp, port: 53, protocol: UDP }, { name: dns-tcp, port: 53, protocol: TCP }]
---
apiVersion: v1
kind: Service
metadata: { name: dns-1, namespace: quorumdns }
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: ns-1 }
  ports: [{ name: dns-udp, port: 53, protocol: UDP }, { name: dns-tcp, port: 53, protocol: TCP }]
---
apiVersion: v1
kind: Service
metadata: { name: dns-2, namespace: quorumdns }
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: ns-2 }
  ports: [{ name: dns-udp, port: 53, protocol: UDP }, { name: dns-tcp, port: 53, protocol: TCP }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: quorumdns
  namespace: quorumdns
spec:
  minAvailable: 2
  selector:
    matchLabels: { app: quorumdns }
