apiVersion: v1
kind: Namespace
metadata:
  name: sheepdog
  labels: {pod-security.kubernetes.io/enforce: privileged}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: csi.sheepdog-go.github.io}
spec:
  attachRequired: true
  fsGroupPolicy: File
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: sheepdog}
provisioner: csi.sheepdog-go.github.io
allowVolumeExpansion: true
parameters: {csi.storage.k8s.io/fstype: ext4}
mountOptions: [discard] # deleted files free their space in the cluster
