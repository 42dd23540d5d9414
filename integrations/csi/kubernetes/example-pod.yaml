apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  storageClassName: sheepdog
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: v1
kind: Pod
metadata: {name: example}
spec:
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  containers:
    - name: shell
      image: debian:12-slim
      command: [sh, -c, "date >>/data/starts; cat /data/starts; exec sleep infinity"]
      volumeMounts: [{name: data, mountPath: /data}]
