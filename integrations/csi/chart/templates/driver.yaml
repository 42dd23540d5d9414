apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: {{ include "sheep.driver" . }}}
spec:
  attachRequired: true
  fsGroupPolicy: File
{{- range $name, $class := .Values.storageClasses }}
{{- if not (kindIs "invalid" $class) }}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: {{ quote $name }}
  {{- if $class.default }}
  annotations: {storageclass.kubernetes.io/is-default-class: "true"}
  {{- end }}
provisioner: {{ include "sheep.driver" $ }}
allowVolumeExpansion: true
reclaimPolicy: {{ default "Delete" $class.reclaimPolicy }}
mountOptions: {{ default list $class.mountOptions | toJson }}
parameters:
  {{- range $key, $value := $class.parameters }}
  {{- /* Helm reads numbers as floats, and would print 1000000 as 1e+06. */}}
  {{ quote $key }}: {{ ternary (toJson $value) $value (kindIs "float64" $value) | quote }}
  {{- end }}
  {{- with $class.keySecret }}
  encrypted: "true"
  csi.storage.k8s.io/provisioner-secret-name: {{ quote . }}
  csi.storage.k8s.io/provisioner-secret-namespace: {{ quote $.Release.Namespace }}
  csi.storage.k8s.io/node-stage-secret-name: {{ quote . }}
  csi.storage.k8s.io/node-stage-secret-namespace: {{ quote $.Release.Namespace }}
  {{- end }}
{{- end }}
{{- end }}
{{- if and .Values.snapshotClass (.Capabilities.APIVersions.Has "snapshot.storage.k8s.io/v1") }}
---
apiVersion: snapshot.storage.k8s.io/v1
kind: VolumeSnapshotClass
metadata: {name: {{ quote .Values.snapshotClass }}}
driver: {{ include "sheep.driver" . }}
deletionPolicy: Delete
{{- end }}
