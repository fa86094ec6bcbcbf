# Three nodes on three machines of a Kubernetes cluster. They use the machines' addresses, because name servers
# need fixed addresses. Label the machines:
#   kubectl label node WORKER1 WORKER2 WORKER3 quorumdns=node
# Write their addresses into the ConfigMap below. Then create the secrets and the nodes:
#   kubectl create namespace quorumdns
#   kubectl -n quorumdns create secret generic quorumdns --from-file=raft-secret --from-file=encryption-secret \
#     --from-file=api-token
#   kubectl apply -f deploy/kubernetes.yaml
# Each pod recognizes its node by the address. Updates replace one pod at a time.
apiVersion: v1
kind: Namespace
metadata:
  name: quorumdns
  labels:
    pod-security.kubernetes.io/enforce: privileged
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
    secret = "file:/etc/quorumdns/secrets/raft-secret"

    [[nodes]]
    name = "ns1"
    raft = "198.51.100.1:7300"
    api  = "http://198.51.100.1:7380"

    [[nodes]]
    name = "ns2"
    raft = "198.51.100.2:7300"
    api  = "http://198.51.100.2:7380"

    [[nodes]]
    name = "ns3"
    raft = "198.51.100.3:7300"
    api  = "http://198.51.100.3:7380"

    [raft]
    data_dir = "/var/lib/quorumdns"

    [dns]
    listen = ["{address}:53"]

    [encryption]
    secret = "file:/etc/quorumdns/secrets/encryption-secret"

    [[api.tokens]]
    name  = "operator"
    token = "file:/etc/quorumdns/secrets/api-token"
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: quorumdns
  namespace: quorumdns
spec:
  selector:
    matchLabels: { app: quorumdns }
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: { maxUnavailable: 1 }
  minReadySeconds: 10
  template:
    metadata:
      labels: { app: quorumdns }
    spec:
      nodeSelector: { quorumdns: node }
      hostNetwork: true
      dnsPolicy: Default
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 20
      containers:
        - name: quorumdns
          # Build deploy/Containerfile. Load the image on the machines, or name your registry here.
          image: localhost/quorumdns:latest
          imagePullPolicy: IfNotPresent
          args: [run, -c, /etc/quorumdns/cluster.toml]
          ports:
            - { name: dns-udp, containerPort: 53, protocol: UDP }
            - { name: dns-tcp, containerPort: 53, protocol: TCP }
            - { name: raft, containerPort: 7300, protocol: TCP }
            - { name: api, containerPort: 7380, protocol: TCP }
          readinessProbe:
            httpGet: { path: /readyz, port: api }
            periodSeconds: 5
          livenessProbe:
            httpGet: { path: /healthz, port: api }
            periodSeconds: 10
            failureThreshold: 6
          resources:
            requests: { cpu: 250m, memory: 256Mi }
            limits: { memory: 1Gi }
          securityContext:
            # With hostNetwork, port 53 needs this capability, and Kubernetes gives it only to root.
            runAsUser: 0
            runAsGroup: 0
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL], add: [NET_BIND_SERVICE] }
            seccompProfile: { type: RuntimeDefault }
          volumeMounts:
            - { name: data, mountPath: /var/lib/quorumdns }
            - { name: configuration, mountPath: /etc/quorumdns/cluster.toml, subPath: cluster.toml }
            - { name: secrets, mountPath: /etc/quorumdns/secrets, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            - { name: run, mountPath: /run }
      volumes:
        - name: data
          hostPath: { path: /var/lib/quorumdns, type: DirectoryOrCreate }
        - name: configuration
          configMap: { name: quorumdns }
        - name: secrets
          secret: { secretName: quorumdns, defaultMode: 0400 }
        - { name: tmp, emptyDir: { medium: Memory, sizeLimit: 64Mi } }
        - { name: run, emptyDir: { medium: Memory, sizeLimit: 64Mi } }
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
