{{- if .Values.snapshotMetadata.enabled }}
{{- $host := printf "sheep-csi-metadata.%s.svc" .Release.Namespace }}
{{- $port := .Values.snapshotMetadata.port }}
{{- /* An upgrade keeps the certificate. */}}
{{- $tls := (lookup "v1" "Secret" .Release.Namespace "sheep-csi-metadata").data }}
{{- if not $tls }}
{{- $ca := genCA "sheep-csi-metadata" 3650 }}
{{- $cert := genSignedCert $host nil (list $host) 3650 $ca }}
{{- $tls = dict "ca.crt" (b64enc $ca.Cert) "tls.crt" (b64enc $cert.Cert) "tls.key" (b64enc $cert.Key) }}
{{- end }}
apiVersion: v1
kind: Secret
metadata: {name: sheep-csi-metadata, namespace: {{ quote .Release.Namespace }}}
type: kubernetes.io/tls
data: {{ toJson $tls }}
---
apiVersion: v1
kind: Service
metadata: {name: sheep-csi-metadata, namespace: {{ quote .Release.Namespace }}}
spec:
  selector: {app: sheep-csi-controller}
  ports: [{port: {{ $port }}}]
---
apiVersion: cbt.storage.k8s.io/v1beta1
kind: SnapshotMetadataService
metadata: {name: {{ include "sheep.driver" . }}}
spec:
  address: "{{ $host }}:{{ $port }}"
  audience: {{ include "sheep.driver" . }}
  caCert: {{ get $tls "ca.crt" }}
{{- end }}
