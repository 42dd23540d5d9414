variable "image" {
  type = string
}

variable "nodes" {
  type        = string
  description = "Nodes of the Sheepdog cluster: HOST[:PORT],..."
}

job "sheep-csi" {
  type = "system"

  group "driver" {
    # Volumes wait while the driver is away, so it is always restarted.
    restart {
      mode     = "delay"
      interval = "1m"
      attempts = 10
      delay    = "2s"
    }

    task "driver" {
      driver       = "docker"
      kill_timeout = "30s"

      config {
        image        = var.image
        args         = ["--node-name=${node.unique.id}"]
        privileged   = true
        network_mode = "host"
        volumes      = ["/dev:/dev", "/run/sheep-csi:/run/sheep-csi", "/run/sheep-nbd:/run/sheep-nbd"]
      }

      env {
        CSI_ENDPOINT  = "unix:///csi/csi.sock"
        SHEEP_ADDRESS = var.nodes
      }

      # The token for a secure cluster. An open one needs no variable.
      template {
        destination = "secrets/token.env"
        env         = true
        data        = <<-EOT
          {{ if nomadVarExists "nomad/jobs/sheep-csi" }}
          SHEEP_TOKEN={{ with nomadVar "nomad/jobs/sheep-csi" }}{{ .token }}{{ end }}
          {{ end }}
        EOT
      }

      csi_plugin {
        id        = "sheepdog"
        type      = "monolith"
        mount_dir = "/csi"
      }

      # The task runs one sheep-nbd for each volume on the machine.
      resources {
        memory = 2048
      }
    }
  }
}
