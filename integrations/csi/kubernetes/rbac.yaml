# The rights of the controller's sidecars. The driver itself never calls Kubernetes.
apiVersion: v1
kind: ServiceAccount
metadata: {name: sheep-csi}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: sheep-csi}
rules:
  - apiGroups: [""]
    resources: [nodes, pods]
    verbs: [get, list, watch]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [persistentvolumeclaims, persistentvolumeclaims/status]
    verbs: [get, list, watch, update, patch]
  - apiGroups: [""]
    resources: [events]
    verbs: [list, watch, create, update, patch]
  - apiGroups: [storage.k8s.io]
    resources: [storageclasses, csinodes, volumeattributesclasses]
    verbs: [get, list, watch]
  - apiGroups: [storage.k8s.io]
    resources: [volumeattachments, volumeattachments/status]
    verbs: [get, list, watch, patch]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshotclasses]
    verbs: [get, list, watch]
  - apiGroups: [snapshot.storage.k8s.io]
    resources: [volumesnapshots, volumesnapshotcontents, volumesnapshotcontents/status]
    verbs: [get, list, watch, update, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: sheep-csi}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: sheep-csi}
subjects: [{kind: ServiceAccount, name: sheep-csi, namespace: sheepdog}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: sheep-csi}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get, list, watch, create, update, delete]
  - apiGroups: [""]
    resources: [secrets] # the keys of encrypted volumes
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: sheep-csi}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: sheep-csi}
subjects: [{kind: ServiceAccount, name: sheep-csi, namespace: sheepdog}]
