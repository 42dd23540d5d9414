apiVersion: apps/v1
kind: Deployment
metadata: {name: sheep-csi-controller}
spec:
  replicas: 2 # each sidecar elects its own leader
  selector:
    matchLabels: {app: sheep-csi-controller}
  template:
    metadata:
      labels: {app: sheep-csi-controller}
    spec:
      serviceAccountName: sheep-csi
      priorityClassName: system-cluster-critical
      hostNetwork: true # so that the pods' network needs no way to Sheepdog
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app: sheep-csi-controller}}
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
          image: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=2m]
          volumeMounts: [{name: socket, mountPath: /csi}]
        - name: attacher
          image: registry.k8s.io/sig-storage/csi-attacher:v4.12.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=2m]
          volumeMounts: [{name: socket, mountPath: /csi}]
        - name: resizer
          image: registry.k8s.io/sig-storage/csi-resizer:v2.2.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=2m]
          volumeMounts: [{name: socket, mountPath: /csi}]
        - name: snapshotter
          image: registry.k8s.io/sig-storage/csi-snapshotter:v8.6.0
          args: [--csi-address=/csi/csi.sock, --leader-election, --timeout=2m]
          volumeMounts: [{name: socket, mountPath: /csi}]
