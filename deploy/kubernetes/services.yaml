# Gives each pod its name. The pods must find each other before they can be ready.
# A ServiceMonitor of Prometheus selects it by its label, and so finds each node once, also one that is not ready.
apiVersion: v1
kind: Service
metadata:
  name: nodes
  labels: { app: quorumdns }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: quorumdns }
  ports:
    - { name: raft, port: 7300, protocol: TCP }
    - { name: api, port: 7380, protocol: TCP }
---
# The API and the dashboard, for clients inside Kubernetes. Any ready node can take a request.
apiVersion: v1
kind: Service
metadata:
  name: api
spec:
  selector: { app: quorumdns }
  ports:
    - { name: api, port: 7380, protocol: TCP, appProtocol: https }
---
# Each name server has a fixed address. It stays reachable while it is not ready, because a node without a majority
# still answers. The policy Local preserves the addresses of clients.
apiVersion: v1
kind: Service
metadata: { name: dns-0 }
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: ns-0 }
  ports: [{ name: dns-udp, port: 53, protocol: UDP }, { name: dns-tcp, port: 53, protocol: TCP }]
---
apiVersion: v1
kind: Service
metadata: { name: dns-1 }
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: ns-1 }
  ports: [{ name: dns-udp, port: 53, protocol: UDP }, { name: dns-tcp, port: 53, protocol: TCP }]
---
apiVersion: v1
kind: Service
metadata: { name: dns-2 }
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  publishNotReadyAddresses: true
  selector: { statefulset.kubernetes.io/pod-name: ns-2 }
  ports: [{ name: dns-udp, port: 53, protocol: UDP }, { name: dns-tcp, port: 53, protocol: TCP }]
