# Install the chart once in a Kubernetes cluster. See docs/integrate/kubernetes.md.

# Required: nodes of the Sheepdog cluster, as HOST or HOST:PORT. With storage.enabled, the IP
# address of every storage machine.
nodes: []
# Required: the driver's image with its tag. integrations/csi/image builds it.
image: ""
imagePullSecrets: []

# Volumes and machines carry this name permanently. If the driver ran here without the chart, use
# the value of the machines' label csi.sheepdog-go.github.io/cluster.
clusterName: sheepdog
# The Secret whose entry "token" is a tenant's or an operator's token. An open cluster needs none.
# With storage.enabled it must be an operator's, because an uninstall shuts the cluster down.
tokenSecret: sheep-csi
# With a tenant's token: the tenant's name and a dot. The names of new VDIs begin with it.
prefix: ""
# The provisioner may read Secrets in the chart's namespace and in these, to get encryption keys.
keyNamespaces: []

# By name. An entry may have parameters, mountOptions, reclaimPolicy, default, and keySecret: the
# name of a Secret in the chart's namespace, whose key encrypts the volumes.
storageClasses:
  sheepdog:
    parameters: {csi.storage.k8s.io/fstype: ext4}
    mountOptions: [discard] # deleted files free their space in the cluster
# The name of a VolumeSnapshotClass. It is created if Kubernetes has the snapshot CRDs.
snapshotClass: sheepdog

controller:
  replicas: 2
  hostNetwork: true # so that the pods' network needs no route to Sheepdog
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: []
  resources: {}

node:
  kubeletDir: /var/lib/kubelet
  maxVolumes: 0 # for each machine; 0: any number
  nbdOptions: "" # more options for sheep-nbd
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{operator: Exists}]
  # Set no limits: all I/O of the machine's volumes goes through the driver.
  resources: {requests: {cpu: 100m}}
  # A restart of the driver pauses its machine's volumes. With OnDelete, you choose the moment.
  updateStrategy: RollingUpdate

# Run the Sheepdog nodes in Kubernetes too, one on each selected machine.
storage:
  enabled: false
  nodeSelector: {sheepdog-go.github.io/storage: "true"}
  tolerations: [] # each needs a key
  # Required: one directory on each drive, below its mount point. Every storage machine must have
  # all of them. The first holds the node's identity.
  drives: []
  memory: 2Gi # the node's budget, and the pod's request
  cpu: 500m # the pod's request
  # The subnet of the addresses in "nodes", if they are not those that Kubernetes uses.
  network: ""
  peerNetworks: [] # up to two subnets for replication
  options: [] # more options for sheep daemon
  turnSeconds: 900 # how long a pod that must stop waits until the cluster can spare it
  joinSecret: sheep-join # blank nodes join with its entry "token"
  probePort: 7009 # on each machine's loopback address
  serviceType: ClusterIP # of the Service sheep-status, for the status page; "": none

# Objects for the Prometheus operator.
monitoring:
  enabled: false # a ScrapeConfig for all nodes
  # A Secret with a reader's "token" and the cluster's "ca-cert.pem". Without one, a secure cluster
  # needs `sheep access metrics everybody`.
  secret: ""
  rules: "" # for a PrometheusRule: --set-file monitoring.rules=scripts/monitoring/alerts.yml
  labels: {} # those by which your Prometheus selects both objects

# Changed-block tracking for backup programs. It needs the CRD SnapshotMetadataService.
snapshotMetadata:
  enabled: false
  port: 50051

sidecars:
  provisioner: registry.k8s.io/sig-storage/csi-provisioner:v6.3.0
  attacher: registry.k8s.io/sig-storage/csi-attacher:v4.12.0
  resizer: registry.k8s.io/sig-storage/csi-resizer:v2.2.0
  snapshotter: registry.k8s.io/sig-storage/csi-snapshotter:v8.6.0
  metadata: registry.k8s.io/sig-storage/csi-snapshot-metadata:v1.1.0
  registrar: registry.k8s.io/sig-storage/csi-node-driver-registrar:v2.15.0
