# Three nodes on three machines of a Kubernetes cluster. docs/guides/install-kubernetes.md shows how to create their secrets.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: quorumdns

resources:
  - namespace.yaml
  - nodes.yaml
  - services.yaml

# The name of this ConfigMap ends in a hash of the file, so a change restarts the pods one after the other.
configMapGenerator:
  - name: quorumdns
    files: [cluster.toml]

images:
  - name: quorumdns
    newName: registry.example.com/quorumdns
    newTag: 1.0.0rc14
