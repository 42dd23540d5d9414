apiVersion: apps/v1
kind: DaemonSet
metadata: {name: sheep-csi-node}
spec:
  selector:
    matchLabels: {app: sheep-csi-node}
  template:
    metadata:
      labels: {app: sheep-csi-node}
    spec:
      automountServiceAccountToken: false
      priorityClassName: system-node-critical
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      hostNetwork: true # the kernel offers NBD's netlink interface only there
      terminationGracePeriodSeconds: 600 # an unmount or mkfs must end, and each sheep-nbd flushes
      containers:
        # It has no memory limit: all I/O of this machine's volumes goes through it.
        - name: driver
          image: sheep-csi
          args: ["--node-name=$(NODE_NAME)"]
          envFrom: [{configMapRef: {name: sheep-csi}}]
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - name: SHEEP_TOKEN # an open cluster needs none
              valueFrom: {secretKeyRef: {name: sheep-csi, key: token, optional: true}}
          resources: {requests: {cpu: 100m}}
          securityContext: {privileged: true}
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: kubelet, mountPath: /var/lib/kubelet, mountPropagation: Bidirectional}
            - {name: dev, mountPath: /dev}
            - {name: stages, mountPath: /run/sheep-csi}
            - {name: locks, mountPath: /run/sheep-nbd}
        - name: registrar
          image: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
          args:
            - --csi-address=/csi/csi.sock
            - --kubelet-registration-path=/var/lib/kubelet/plugins/sheep-csi/csi.sock
          volumeMounts:
            - {name: socket, mountPath: /csi}
            - {name: registration, mountPath: /registration}
      volumes:
        - name: socket
          hostPath: {path: /var/lib/kubelet/plugins/sheep-csi, type: DirectoryOrCreate}
        - {name: registration, hostPath: {path: /var/lib/kubelet/plugins_registry, type: Directory}}
        - {name: kubelet, hostPath: {path: /var/lib/kubelet, type: Directory}}
        - {name: dev, hostPath: {path: /dev, type: Directory}}
        # With these two, the next pod serves the devices that this one leaves.
        - {name: stages, hostPath: {path: /run/sheep-csi, type: DirectoryOrCreate}}
        - {name: locks, hostPath: {path: /run/sheep-nbd, type: DirectoryOrCreate}}
