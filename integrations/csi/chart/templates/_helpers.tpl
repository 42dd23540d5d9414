{{- define "sheep.driver" -}}csi.sheepdog-go.github.io{{- end }}

{{/* The environment of every driver container. */}}
{{- define "sheep.env" -}}
- {name: CSI_ENDPOINT, value: "unix:///csi/csi.sock"}
- {name: SHEEP_ADDRESS, value: {{ join "," .Values.nodes | quote }}}
- {name: SHEEP_CSI_CLUSTER_NAME, value: {{ quote .Values.clusterName }}}
- name: SHEEP_TOKEN
  valueFrom: {secretKeyRef: {name: {{ quote .Values.tokenSecret }}, key: token, optional: true}}
{{- end }}
