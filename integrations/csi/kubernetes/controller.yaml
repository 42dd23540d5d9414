apiVersion: apps/v1
kind: Deployment
metadata: {name: sheep-csi-controller}
spec:
  replicas: 2 # the sidecars elect one of them
  selector:
    matchLabels: {app: sheep-csi-controller}
  template:
    metadata:
      labels: {app: sheep-csi-controller}
    spec:
      serviceAccountName: sheep-csi
      priorityClassName: system-cluster-critical
      hostNetwork: true # so that the pods' network needs no way to Sheepdog
      volumes: [{name: socket, emptyDir: {}}]
      containers:
        - name: driver
          image: sheep-csi
          envFrom: [{configMapRef: {name: sheep-csi}}]
          env:
            - name: SHEEP_TOKEN # an open cluster needs none
              valueFrom: {secretKeyRef: {name: sheep-csi, key: token, optional: true}}
          volumeMounts: [{name: socket, mountPath: /csi}]
        - name: provisioner
          image: registry.k8s.io/sig-storage/csi-provisioner:v6.1.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=2m]
          volumeMounts: [{name: socket, mountPath: /csi}]
        - name: attacher
          image: registry.k8s.io/sig-storage/csi-attacher:v4.10.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=2m]
          volumeMounts: [{name: socket, mountPath: /csi}]
        - name: resizer
          image: registry.k8s.io/sig-storage/csi-resizer:v2.0.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=2m]
          volumeMounts: [{name: socket, mountPath: /csi}]
        - name: snapshotter
          image: registry.k8s.io/sig-storage/csi-snapshotter:v8.4.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=2m]
          volumeMounts: [{name: socket, mountPath: /csi}]
