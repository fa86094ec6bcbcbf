apiVersion: v1
kind: Namespace
metadata:
  name: quorumdns
  labels:
    pod-security.kubernetes.io/enforce: restricted
