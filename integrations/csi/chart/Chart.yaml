apiVersion: v2
name: sheep-csi
description: Sheepdog, a replicated block store, and its CSI driver
home: https://github.com/sheepdog-go/sheepdog
version: 0.12.0-dev
appVersion: 0.12.0-dev
kubeVersion: ">=1.34.0-0"
