# A cluster of one home node and two machines. To apply it: kubectl apply -k packaging/kubernetes
# docs/operate/cluster.md has all steps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: cleave
resources:
  - namespace.yaml
  - home.yaml
  - machines.yaml
configMapGenerator:
  # A change of this file restarts home.
  - name: cleave
    files:
      - cleave.toml
images:
  # The image of `cargo xtask image`, in a registry that the cluster can reach.
  - name: cleave
    newName: registry.example.org/cleave
    newTag: 0.1.0
