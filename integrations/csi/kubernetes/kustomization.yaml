# Enter your nodes and your image, then: kubectl apply -k .
# A secure cluster needs the Secret sheep-csi first: see docs/integrate/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: sheepdog
configMapGenerator:
  - name: sheep-csi
    literals:
      - SHEEP_ADDRESS=10.0.0.1,10.0.0.2,10.0.0.3
      # After a restore into a new cluster, the former one's id:
      # - SHEEP_CSI_CLUSTER_NAME=
      - CSI_ENDPOINT=unix:///csi/csi.sock
images:
  - name: sheep-csi
    newName: images.example.org/sheep-csi
    newTag: "1"
resources: [driver.yaml, rbac.yaml, controller.yaml, node.yaml]
